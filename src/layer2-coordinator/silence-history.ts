import type { Ownership } from '../election/ownership/ownership.ts';
import type { MemberName, SegmentKey } from '../election/types.ts';
import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';

/**
 * How long this host remains the last choice for a VIP for which it did not answer ARP. It cannot retest a VIP that has moved, so it
 * assumes that the fault lasts. If none of its VIPs in a subnet answered, it is the last choice for the whole subnet.
 */
export const HISTORY_RETENTION_MS = 3_600_000;
/** The most VIPs that this host gossips as having failed ARP here. With more, it gossips their whole subnets instead. */
const MAX_LISTED_VIPS = 8;

type SilentVipEntry = {
  readonly segments: readonly SegmentKey[];
  readonly seenAt: Instant;
  isHostsFault: boolean;
};

/**
 * Remembers the VIPs that moved away because this host did not answer ARP or NDP for them, so that they do not move back. `lbctl rebalance`,
 * `lbctl undrain` or a restart on this host clears the history.
 */
export class SilenceHistory {
  readonly #hostName: MemberName;
  readonly #ownership: Ownership;
  readonly #graceMs: number;
  /** The VIPs for which this host did not answer ARP or NDP. Bounded by the VIPs that it owned within `HISTORY_RETENTION_MS`. */
  readonly #silentVips = new Map<Ip, SilentVipEntry>();

  /** `graceMs`: how long to remember a failed VIP that is still on this host after the reports stop. It may be about to move. */
  constructor(self: MemberName, ownership: Ownership, graceMs: number) {
    this.#hostName = self;
    this.#ownership = ownership;
    this.#graceMs = graceMs;
  }

  get vips(): readonly Ip[] {
    return [...this.#silentVips.keys()];
  }

  update(now: Instant): void {
    const { silentVips } = this.#ownership;
    if (this.#silentVips.size === 0 && silentVips.count() === 0) return;
    const owned = this.#ownership.claims().ownedBy(this.#hostName);
    const segmentsOf = (ip: Ip) => this.#ownership.answeringSubnets(ip, this.#hostName);
    const { silent = [], working = [] } = Object.groupBy(owned, (ip) =>
      silentVips.get(ip) === undefined ? 'working' : 'silent',
    );
    const workingSegments = new Set(silent.length === 0 ? [] : working.flatMap(segmentsOf));
    for (const ip of silent) {
      const segments = segmentsOf(ip);
      const isHostsFault =
        silentVips.get(ip)?.moves === 0 && !segments.some((key) => workingSegments.has(key));
      this.#silentVips.set(ip, { segments, seenAt: now, isHostsFault });
    }
    for (const [ip, entry] of this.#silentVips) {
      if (now > after(entry.seenAt, owned.has(ip) ? this.#graceMs : HISTORY_RETENTION_MS))
        this.#silentVips.delete(ip);
      // The VIP does not answer ARP on its new owner either. So this host was not at fault, and its other VIPs are not affected.
      else if (!owned.has(ip) && silentVips.get(ip) !== undefined) entry.isHostsFault = false;
    }
  }

  /** Forgets that this host failed to answer ARP. Called when an operator signals a fix with `lbctl undrain` or `lbctl rebalance`. */
  clear(): void {
    this.#silentVips.clear();
  }

  /** The VIPs and subnets for which this host gossips that it is the last choice. */
  subjects(): readonly string[] {
    const hasTooManyVips = this.#silentVips.size > MAX_LISTED_VIPS;
    return [...this.#silentVips].flatMap(([ip, { segments, isHostsFault }]): readonly (Ip | SegmentKey)[] =>
      isHostsFault || hasTooManyVips ? segments : [ip],
    );
  }
}
