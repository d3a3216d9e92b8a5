/**
 * A batch that replaces a table is atomic for the ruleset, but not for a packet that is in the hook at that moment: it can miss both
 * the old and the new rules. So a temporary table with the new rules overlaps the replacement (ADR 29):
 *
 *   lbd        old rules ────────────┤ ├──── new rules ────────►
 *   lbd-next             ├────────── new rules ──────────┤
 *
 * A packet that one table accepts also passes the other, so a table's rules must be safe to apply twice.
 */

import { NFT_MSG_DELTABLE } from './constants.ts';
import type { NetfilterRequest } from './message.ts';
import { TableRequests, tableNameOf } from './requests.ts';

export type Overlap = {
  /** The batch that creates the temporary tables. Empty if no existing table is replaced. */
  readonly begin: readonly NetfilterRequest[];
  /** The batch that removes them. It also removes those that a killed lbd has left beside a table that is no longer wanted. */
  readonly end: readonly NetfilterRequest[];
  /** For each table that the batch replaces or removes, whether it exists afterwards. */
  readonly existence: ReadonlyMap<string, boolean>;
};

/** Plans the batches before and after `batch`. `mayExist` takes the keys of `existence`. */
export function overlapOf(batch: readonly NetfilterRequest[], mayExist: (key: string) => boolean): Overlap {
  const begin: NetfilterRequest[] = [];
  const end: NetfilterRequest[] = [];
  const existence = new Map<string, boolean>();
  for (const [key, requests] of Map.groupBy(batch, (each) => `${each.family} ${tableNameOf(each)}`)) {
    const deletion = requests.findLast(({ type }) => type === NFT_MSG_DELTABLE);
    if (deletion === undefined) continue;
    const isReplaced = deletion !== requests.at(-1);
    existence.set(key, isReplaced);
    if (!mayExist(key)) continue;
    const temporary = new TableRequests(deletion.family, `${tableNameOf(deletion)}-next`);
    if (isReplaced) for (const request of requests) begin.push(temporary.retarget(request));
    end.push(...temporary.remove());
  }
  return { begin, end, existence };
}
