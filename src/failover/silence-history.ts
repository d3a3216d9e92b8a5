import type { Ownership } from '../election/ownership/ownership.ts';
import type { MemberName, SegmentKey } from '../election/types.ts';
import { WAS_SILENT, wasSilentTag } from '../election/wire/silence-tags.ts';
import type { Ip } from '../lib/ip.ts';
import { after, type Instant } from '../lib/time.ts';

/**
 * How long this host remembers and gossips that it did not answer ARP for a VIP. It cannot test a VIP that has moved, so it assumes
 * that the fault lasts. All hosts rank it last for that VIP, or for the whole segment if none of its VIPs answered there.
 */

export const HISTORY_RETENTION_MS = 3_600_000;
/** Overflow: the host ranks last on the whole segments of its silent VIPs. */
const MAX_VIP_TAGS = 8;

type Entry = { readonly segments: readonly SegmentKey[]; readonly seenAt: Instant; isHostsFault: boolean };

export class SilenceHistory {
  readonly #self: MemberName;
  readonly #ownership: Ownership;
  readonly #graceMs: number;
  /** Bounded by the VIPs that this host has owned within HISTORY_RETENTION_MS. */
  readonly #entries = new Map<Ip, Entry>();

  /** `graceMs`: how long before a VIP moves its silence report may end. */
  constructor(self: MemberName, ownership: Ownership, graceMs: number) {
    this.#self = self;
    this.#ownership = ownership;
    this.#graceMs = graceMs;
  }

  get vips(): readonly Ip[] {
    return [...this.#entries.keys()];
  }

  update(now: Instant): void {
    const { silentVips } = this.#ownership;
    if (this.#entries.size === 0 && silentVips.count() === 0) return;
    const owned = this.#ownership.claims().ownedBy(this.#self);
    const segmentsOf = (ip: Ip) => this.#ownership.expectedOn(ip, this.#self);
    const { silent = [], working = [] } = Object.groupBy(owned, (ip) =>
      silentVips.get(ip) === undefined ? 'working' : 'silent',
    );
    const workingSegments = new Set(silent.length === 0 ? [] : working.flatMap(segmentsOf));
    for (const ip of silent) {
      const segments = segmentsOf(ip);
      const isHostsFault =
        silentVips.get(ip)?.moves === 0 && !segments.some((key) => workingSegments.has(key));
      this.#entries.set(ip, { segments, seenAt: now, isHostsFault });
    }
    for (const [ip, entry] of this.#entries) {
      if (now > after(entry.seenAt, owned.has(ip) ? this.#graceMs : HISTORY_RETENTION_MS))
        this.#entries.delete(ip);
      // A VIP that is also silent on its new owner says nothing about this host's other VIPs.
      else if (!owned.has(ip) && silentVips.get(ip) !== undefined) entry.isHostsFault = false;
    }
  }

  /** Call when an operator signals that the host is fixed. */
  clear(): void {
    this.#entries.clear();
  }

  /** Empty while an older version is a member: that would still rank this host first, and each would wait for the other in a failover. */
  tags(): readonly number[] {
    if (this.#entries.size === 0 || this.#ownership.silentVips.hasOlderMembers) return [];
    const isFull = this.#entries.size > MAX_VIP_TAGS;
    const subjects = [...this.#entries].flatMap(
      ([ip, { segments, isHostsFault }]): readonly (Ip | SegmentKey)[] =>
        isHostsFault || isFull ? segments : [ip],
    );
    return [WAS_SILENT, ...new Set(subjects).values().map(wasSilentTag)];
  }
}
