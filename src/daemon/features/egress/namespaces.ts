import { namespaceOf } from '../../../lib/fair-share.ts';

/** Isolates namespaces from each other where egress Services share a limit (safety rule 14). */

export type Abridged<Item> = { readonly items: readonly Item[]; readonly namespaces: readonly string[] };

/** Fits a list into `maxEntries` by collapsing the largest namespaces to one entry each. Undefined if there are too many namespaces. */
export function abridged<Item>(
  items: readonly Item[],
  serviceOf: (item: Item) => string | undefined,
  most: number,
): Abridged<Item> | undefined {
  const groups = Map.groupBy(items, (item) => namespaceOf(serviceOf(item) ?? ''));
  if (groups.size > most) return undefined;
  const namespaces: string[] = [];
  let count = items.length;
  for (const [namespace, own] of [...groups].sort(([, left], [, right]) => right.length - left.length)) {
    if (count <= most) break;
    groups.delete(namespace);
    namespaces.push(namespace);
    count -= own.length - 1;
  }
  return { items: [...groups.values()].flat(), namespaces };
}
