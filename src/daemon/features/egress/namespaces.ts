/** Shortens gossiped lists so that one namespace with many egress Services cannot crowd out the others (safety rule 14). */

import { namespaceOf } from '../../../lib/fair-share.ts';

export type CollapsedList<Item> = { readonly items: readonly Item[]; readonly namespaces: readonly string[] };

/** Fits a list into `maxEntries` by collapsing the largest namespaces to one entry each. Undefined if there are too many namespaces. */
export function collapseByNamespace<Item>(
  items: readonly Item[],
  serviceOf: (item: Item) => string | undefined,
  maxEntries: number,
): CollapsedList<Item> | undefined {
  const groups = Map.groupBy(items, (item) => namespaceOf(serviceOf(item) ?? ''));
  if (groups.size > maxEntries) return undefined;
  const namespaces: string[] = [];
  let count = items.length;
  for (const [namespace, group] of [...groups].sort(([, left], [, right]) => right.length - left.length)) {
    if (count <= maxEntries) break;
    groups.delete(namespace);
    namespaces.push(namespace);
    count -= group.length - 1;
  }
  return { items: [...groups.values()].flat(), namespaces };
}
