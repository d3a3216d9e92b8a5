/** In a planned hand-over, both hosts briefly answer for the VIP on purpose. The log must not present that as a duplicate owner. */

import type { MemberName } from '../../election/types.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';

/** How long after a hand-over the new owner expects frames of the previous one. The overlap is shorter, but that host may be busy. */
export const EXPECTED_OVERLAP_MS = 1_000;

export type ElectionView = {
  readonly ownership: { isOffered(ip: Ip): boolean };
  grants(): ReadonlyMap<Ip, unknown>;
};

export class PlannedOverlaps {
  /** For held VIPs that came by a hand-over. The election forgets how a VIP came as soon as this host has it. */
  readonly #handOvers = new Map<Ip, { readonly from: MemberName; readonly until: Instant }>();

  /** Call this with each report of a VIP. */
  observe({ report, entry }: Pick<NamedReport, 'report' | 'entry'>, now: Instant): void {
    if (report.kind === 'held' && entry?.kind === 'hand-over')
      this.#handOvers.set(report.ip, { from: entry.from, until: after(now, EXPECTED_OVERLAP_MS) });
    else if (report.kind === 'dropped') this.#handOvers.delete(report.ip);
  }

  /** Whether `member` is expected to answer for the VIP. */
  isExpected(ip: Ip, member: MemberName, election: ElectionView | undefined, now: Instant): boolean {
    if (election === undefined) return false;
    const handOver = this.#handOvers.get(ip);
    if (handOver?.from === member && now <= handOver.until) return true;
    // On the previous owner, the overlap may have ended between the frame and its report.
    return election.ownership.isOffered(ip) || !election.grants().has(ip);
  }
}
