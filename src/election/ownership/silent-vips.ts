import { type DamperPolicy, type DamperStatus, FlapDamper } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { isBefore030 } from '../../lib/version.ts';
import { detectionMs } from '../failure-detector/detector-timing.ts';
import { segmentOf } from '../member-segments.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../types.ts';
import { tagsOf } from '../wire/member-tags.ts';
import { canVerify, reportsOwner, reportsVip } from '../wire/silence-tags.ts';

/**
 * Tracks silent VIPs: members report that their live owner does not answer ARP or NDP for them (`failover/vip-verifier.ts`). A
 * standby acquires such a VIP (safety rule 12). If it stays silent there, the network is the likely cause, and further moves are
 * damped.
 *
 * A single reporter may just be unable to reach the owner (safety rule 15), so a second report is needed unless no other host can probe.
 */

const DAMPING = { firstDelay: 60_000, factor: 2, maxDelay: 3_600_000, isExpiryExclusive: true };
/** A report against the new owner within this many verification intervals means that the move did not help. */
const EXPIRY_INTERVALS = 8;
/** Moved VIPs are verified one after another, so each one extends the expiry, up to a limit. */
const INTERVALS_PER_VIP = 2;
const MAX_EXPIRY_INTERVALS = 40;

/** How often a host probes one VIP of each neighbour. Grows with the failure detection time. */
export function verifyIntervalMs(settings: ElectionSettings): number {
  return Math.max(1_500, 2 * detectionMs(settings));
}

export type SilentVip = {
  readonly owner: MemberName;
  /** Consecutive moves after which the VIP stayed silent. */
  readonly moves: number;
  /** When the first standby may acquire the VIP. */
  readonly moveAt: Instant;
};

/** `damper.stableSince`: when the report ended or the VIP moved; NEVER while the VIP is silent. */
type Entry = SilentVip & { readonly damper: FlapDamper; hasMoved: boolean };

export type SilentVipsOptions = {
  readonly settings: ElectionSettings;
  readonly self: MemberName;
  readonly ownedBy: (owner: MemberName) => Iterable<Ip>;
  /** The segments on which the owner should answer for the VIP; none if it withholds the VIP on purpose. */
  readonly expectedOn: (ip: Ip, owner: MemberName) => readonly SegmentKey[];
};

export class SilentVips {
  readonly #options: SilentVipsOptions;
  /** The live members, this host included. */
  readonly #members = new Map<MemberName, MemberMeta>();
  /** The live members that report silent VIPs. */
  readonly #reporters = new Map<MemberName, MemberMeta>();
  /** Bounded by the wanted VIPs. */
  readonly #entries = new Map<Ip, Entry>();
  /** Silent VIPs that have moved, and that this host has not verified since. */
  readonly unverified = new Set<Ip>();
  /** VIPs whose single report needs a second one. `unconfirmed`: those that this host has not probed yet. */
  #reportedOnce: ReadonlySet<Ip> = new Set();
  readonly unconfirmed = new Set<Ip>();
  /** The owners of VIPs that a member reports as silent. */
  reportedOwners: readonly MemberName[] = [];
  /** Incremented when the set of silent VIPs changes. */
  revision = 0;
  #isOutdated = false;
  readonly #damping: DamperPolicy;

  constructor(options: SilentVipsOptions) {
    this.#options = options;
    const entries = this.#entries;
    this.#damping = {
      ...DAMPING,
      get expiryMs() {
        const intervals = EXPIRY_INTERVALS + INTERVALS_PER_VIP * (entries.size - 1);
        return Math.min(intervals, MAX_EXPIRY_INTERVALS) * verifyIntervalMs(options.settings);
      },
    };
  }

  get(ip: Ip): SilentVip | undefined {
    const entry = this.#entries.get(ip);
    return entry?.damper.stableSince === NEVER ? entry : undefined;
  }

  /** Undefined unless the VIP is silent and its next move is delayed. */
  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    const { moves: flaps = 0, moveAt = now } = this.get(ip) ?? {};
    return moveAt > now ? { kind: 'silent-vip', flaps, remainingMs: moveAt - now } : undefined;
  }

  count(): number {
    return this.#entries.values().reduce((sum, { damper }) => sum + Number(damper.stableSince === NEVER), 0);
  }

  /** Whether the VIP has just moved away from `owner` because it was silent there. */
  hasMovedFrom(ip: Ip, owner: MemberName): boolean {
    const entry = this.#entries.get(ip);
    return entry?.hasMoved === true && entry.owner === owner && this.unverified.has(ip);
  }

  get hasOlderMembers(): boolean {
    return this.#members.values().some(({ version }) => isBefore030(version));
  }

  /** The live hosts, drained or not, that can verify reports about `owner` on a segment. */
  probers(owner: MemberName, segment: SegmentKey): readonly MemberName[] {
    const canProbe = (meta: MemberMeta) =>
      segmentOf({ meta }, segment) !== undefined &&
      !isBefore030(meta.version) &&
      canVerify(tagsOf(meta), segment);
    return [...this.#members].flatMap(([name, meta]) => (name !== owner && canProbe(meta) ? name : []));
  }

  /** `meta` is undefined for a member that is gone, whose reports may be outdated. */
  memberChanged(name: MemberName, meta: MemberMeta | undefined): void {
    // Every member matters: an owner's tags can exempt its VIPs, and any host may be needed for a second report.
    this.invalidate();
    if (meta === undefined) this.#members.delete(name);
    else this.#members.set(name, meta);
    if (meta !== undefined && tagsOf(meta).hasSilenceReports) this.#reporters.set(name, meta);
    else this.#reporters.delete(name);
    this.invalidate();
  }

  /** Call when claims or wanted VIPs change. */
  invalidate(): void {
    this.#isOutdated ||= this.#reporters.size > 0;
  }

  /** The VIP has moved away from `from`. Its report may have ended already, because the new owner answers ARP. */
  moved(ip: Ip, from: MemberName, now: Instant, to?: MemberName): void {
    const entry = this.#entries.get(ip);
    // The VIP is back on the host where it was silent, perhaps after a report that we missed. The next move must be damped.
    if (entry?.hasMoved === true && entry.owner === to && !entry.damper.hasExpired(now)) return;
    if (entry?.owner !== from || entry.hasMoved || entry.damper.hasExpired(now)) return this.#forget(ip);
    entry.hasMoved = true;
    entry.damper.stableSince = now;
    this.unverified.add(ip);
  }

  /** Applies the reports. Returns the VIPs that became silent, and those that recovered. */
  update(now: Instant): { readonly begun: readonly Ip[]; readonly ended: readonly Ip[] } | undefined {
    if (!this.#isOutdated) return undefined;
    this.#isOutdated = false;
    const reported = this.#confirmedReports();
    const [begun, ended]: [Ip[], Ip[]] = [[], []];
    for (const [ip, entry] of this.#entries) {
      if (entry.damper.hasExpired(now)) this.#forget(ip);
      if (entry.damper.stableSince !== NEVER || reported.get(ip) === entry.owner) continue;
      entry.damper.stableSince = now;
      ended.push(ip);
    }
    for (const [ip, owner] of reported) {
      if (this.get(ip) !== undefined) continue;
      this.#entries.set(ip, nextEntry(this.#entries.get(ip), owner, this.#damping, now));
      this.unverified.delete(ip);
      begun.push(ip);
    }
    if (begun.length + ended.length > 0) this.revision += 1;
    return { begun, ended };
  }

  /** The VIPs with enough reports, and their owners. Records the other reported VIPs as unconfirmed. */
  #confirmedReports(): ReadonlyMap<Ip, MemberName> {
    const { self, ownedBy, expectedOn } = this.#options;
    const isVerificationOff = tagsOf(this.#members.get(self) ?? {}).isVerificationOff;
    const reporters = isVerificationOff ? [] : [...this.#reporters];
    const reportersOf = (owner: MemberName) =>
      reporters.filter(([, meta]) => reportsOwner(tagsOf(meta), owner));
    this.reportedOwners = [...this.#members.keys()].filter((owner) => reportersOf(owner).length > 0);
    const [reported, reportedOnce] = [new Map<Ip, MemberName>(), new Set<Ip>()];
    for (const owner of this.reportedOwners) {
      const [witnesses, probers] = [reportersOf(owner), new Map<SegmentKey, readonly MemberName[]>()];
      for (const ip of ownedBy(owner))
        for (const key of expectedOn(ip, owner)) {
          const isReporting = reportsVip(owner, key, ip);
          const [first, second] = witnesses.filter(([, meta]) => isReporting(tagsOf(meta)));
          if (first === undefined) continue;
          if (!probers.has(key)) probers.set(key, this.probers(owner, key));
          if (second !== undefined || probers.get(key)?.every((name) => name === first[0]))
            reported.set(ip, owner);
          else reportedOnce.add(ip);
        }
    }
    for (const ip of this.#reportedOnce.difference(reportedOnce)) this.unconfirmed.delete(ip);
    for (const ip of reportedOnce.difference(this.#reportedOnce)) this.unconfirmed.add(ip);
    this.#reportedOnce = reportedOnce;
    return reported;
  }

  #forget(ip: Ip): void {
    this.#entries.delete(ip);
    this.unverified.delete(ip);
  }
}

function nextEntry(
  previous: Entry | undefined,
  owner: MemberName,
  policy: DamperPolicy,
  now: Instant,
): Entry {
  // A report that ends and comes back does not end the back-off.
  const isDamped = previous?.hasMoved === true || (previous?.owner === owner && previous.moveAt > now);
  if (!isDamped) return { owner, moves: 0, moveAt: now, damper: new FlapDamper(policy), hasMoved: false };
  const { damper } = previous;
  damper.stableSince = NEVER;
  if (!previous.hasMoved) return previous;
  damper.recordFlap();
  return { owner, moves: damper.flaps, moveAt: after(now, damper.delay), damper, hasMoved: false };
}
