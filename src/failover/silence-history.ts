import type { Ownership } from '../election/ownership/ownership.ts';
import type { MemberName, SegmentKey } from '../election/types.ts';
import { WAS_SILENT_TAG, wasSilentTag } from '../election/wire/silence-tags.ts';
import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';

/**
 * How long this host gossips that it failed to answer ARP for a VIP. It cannot retest a VIP that has moved, so it assumes that the
 * fault lasts. Meanwhile it is the last choice for that VIP, or for the whole subnet if none of its VIPs answered there.
 */

export const HISTORY_RETENTION_MS = 3_600_000;
/** The most VIPs that this host lists as not having answered ARP. Above that, it is the last choice for their whole subnets. */
const MAX_VIP_TAGS = 8;

type SilentVipEntry = {
  readonly segments: readonly SegmentKey[];
  readonly seenAt: Instant;
  isHostsFault: boolean;
};

/** Remembers the VIPs that moved away because this host did not answer ARP or NDP for them, so that they do not move back. */
export class SilenceHistory {
  readonly #self: MemberName;
  readonly #ownership: Ownership;
  readonly #graceMs: number;
  /** The VIPs for which this host did not answer ARP or NDP. Bounded by the VIPs that it owned within `HISTORY_RETENTION_MS`. */
  readonly #silentVips = new Map<Ip, SilentVipEntry>();

  /** `graceMs`: how long to remember a VIP that is no longer reported as unanswered but is still here, as it may be about to move. */
  constructor(self: MemberName, ownership: Ownership, graceMs: number) {
    this.#self = self;
    this.#ownership = ownership;
    this.#graceMs = graceMs;
  }

  get vips(): readonly Ip[] {
    return [...this.#silentVips.keys()];
  }

  update(now: Instant): void {
    const { silentVips } = this.#ownership;
    if (this.#silentVips.size === 0 && silentVips.count() === 0) return;
    const owned = this.#ownership.claims().ownedBy(this.#self);
    const segmentsOf = (ip: Ip) => this.#ownership.answeringSubnets(ip, this.#self);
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
      // The VIP does not answer ARP on its new owner either, so the fault is not this host's and does not affect its other VIPs.
      else if (!owned.has(ip) && silentVips.get(ip) !== undefined) entry.isHostsFault = false;
    }
  }

  /** Forgets that this host failed to answer ARP. Called when an operator signals a fix with `lbctl undrain` or `lbctl rebalance`. */
  clear(): void {
    this.#silentVips.clear();
  }

  /** The history as hashes for gossip. Empty while an older lbd is a member: it would pick another standby, and failover would stall. */
  tags(): readonly number[] {
    if (this.#silentVips.size === 0 || this.#ownership.silentVips.hasOlderMembers) return [];
    const isFull = this.#silentVips.size > MAX_VIP_TAGS;
    const subjects = [...this.#silentVips].flatMap(
      ([ip, { segments, isHostsFault }]): readonly (Ip | SegmentKey)[] =>
        isHostsFault || isFull ? segments : [ip],
    );
    return [WAS_SILENT_TAG, ...new Set(subjects).values().map(wasSilentTag)];
  }
}
