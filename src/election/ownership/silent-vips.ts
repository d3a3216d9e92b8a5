/**
 * Tracks silent VIPs: members report that their live owner does not answer ARP or NDP for them (`layer2-coordinator/vip-verifier.ts`). A
 * standby acquires such a VIP (safety rule 12). If it stays silent there, the network is the likely cause, and further moves are
 * damped.
 *
 * A single reporter may just be unable to reach the owner (safety rule 15), so a second report is needed unless no other host can probe.
 */

import { type DamperPolicy, type DamperStatus, FlapDamper } from '../../lib/flap-damper.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { canVerify, reportsVip } from '../../placement/facts/silence.ts';
import { attachmentOf } from '../attachments.ts';
import { detectionMs } from '../failure-detector/detector-timing.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../types.ts';

/** The growing delay in ms before a VIP moves again, when earlier moves did not make it answer ARP or NDP. */
const SILENT_VIP_MOVE_DAMPING = {
  firstDelay: 60_000,
  factor: 2,
  maxDelay: 3_600_000,
  isExpiryExclusive: true,
};
/** If a moved VIP is reported as not answering ARP again within this many `verifyIntervalMs()`, the move did not help. */
const DAMPING_EXPIRY_INTERVALS = 8;
/** Extra intervals before flap damping expires, per additional VIP that does not answer ARP. Hosts probe moved VIPs one at a time. */
const EXTRA_INTERVALS_PER_VIP = 2;
const MAX_EXPIRY_INTERVALS = 40;

/** How often a host checks by ARP or NDP that one VIP of each neighbour answers. Grows with the failure detection time. */
export function verifyIntervalMs(settings: ElectionSettings): number {
  return Math.max(1_500, 2 * detectionMs(settings));
}

export type SilentVip = {
  readonly owner: MemberName;
  /** How many times in a row the VIP has moved and still did not answer ARP or NDP. */
  readonly moves: number;
  /** When the top-ranked standby may acquire the VIP. Lower-ranked hosts wait longer. */
  readonly moveAt: Instant;
};

/** A VIP whose owner does not or did not answer ARP. `damper.stableSince` is when it recovered or moved; NEVER until then. */
type SilentVipEntry = SilentVip & { readonly damper: FlapDamper; hasMoved: boolean };

export type SilentVipsOptions = {
  readonly settings: ElectionSettings;
  readonly self: MemberName;
  readonly ownedBy: (owner: MemberName) => Iterable<Ip>;
  /** The subnets in which the owner should answer ARP or NDP for the VIP; none if it withholds the VIP on purpose. */
  readonly expectedOn: (ip: Ip, owner: MemberName) => readonly SegmentKey[];
};

export class SilentVips {
  readonly #options: SilentVipsOptions;
  readonly #liveMembers = new Map<MemberName, MemberMeta>();
  /** The live members that report VIPs as not answering ARP or NDP. */
  readonly #reporters = new Map<MemberName, MemberMeta>();
  /** The VIPs that are or recently were silent; at most one entry per VIP in use. */
  readonly #entries = new Map<Ip, SilentVipEntry>();
  /** VIPs that moved because they did not answer ARP or NDP, and that this host has not probed at their new owner yet. */
  readonly movedVipsToProbe = new Set<Ip>();
  /** VIPs that only one member reports as not answering ARP or NDP. A second report is needed before they move. */
  #singleReportVips: ReadonlySet<Ip> = new Set();
  readonly reportedVipsToProbe = new Set<Ip>();
  /** The owners that any member reports as not answering ARP or NDP for a VIP. */
  reportedOwners: readonly MemberName[] = [];
  /** Incremented whenever a VIP is confirmed as not answering ARP or NDP, or recovers. */
  revision = 0;
  #needsUpdate = false;
  readonly #damperPolicy: DamperPolicy;

  constructor(options: SilentVipsOptions) {
    this.#options = options;
    const entries = this.#entries;
    this.#damperPolicy = {
      ...SILENT_VIP_MOVE_DAMPING,
      get expiryMs() {
        const intervals = DAMPING_EXPIRY_INTERVALS + EXTRA_INTERVALS_PER_VIP * (entries.size - 1);
        return Math.min(intervals, MAX_EXPIRY_INTERVALS) * verifyIntervalMs(options.settings);
      },
    };
  }

  get(ip: Ip): SilentVip | undefined {
    const entry = this.#entries.get(ip);
    return entry?.damper.stableSince === NEVER ? entry : undefined;
  }

  /** The remaining delay before a VIP that does not answer ARP may move again, for status output; undefined without a delay. */
  damperStatus(ip: Ip, now: Instant): DamperStatus | undefined {
    const { moves: flaps = 0, moveAt = now } = this.get(ip) ?? {};
    return moveAt > now ? { kind: 'silent-vip', flaps, remainingMs: moveAt - now } : undefined;
  }

  count(): number {
    return this.#entries.values().reduce((sum, { damper }) => sum + Number(damper.stableSince === NEVER), 0);
  }

  /** Whether the VIP has just moved away from `owner` because that host did not answer ARP or NDP for it. */
  hasMovedFrom(ip: Ip, owner: MemberName): boolean {
    const entry = this.#entries.get(ip);
    return entry?.hasMoved === true && entry.owner === owner && this.movedVipsToProbe.has(ip);
  }

  /** The live hosts, drained or not, that can send ARP or NDP probes for the VIPs of `owner` in this subnet. */
  probers(owner: MemberName, segment: SegmentKey): readonly MemberName[] {
    const canProbe = (meta: MemberMeta) =>
      attachmentOf(meta, segment) !== undefined && canVerify(meta.facts, segment);
    return [...this.#liveMembers].flatMap(([name, meta]) => (name !== owner && canProbe(meta) ? name : []));
  }

  /** Updates a member's metadata. Pass undefined for a member that is gone, so that its reports of silent VIPs are dropped. */
  memberChanged(name: MemberName, meta: MemberMeta | undefined): void {
    // Re-evaluate the reports after any member's change. An owner may now withhold a VIP on purpose, or a new host may confirm a report.
    this.invalidate();
    if (meta === undefined) this.#liveMembers.delete(name);
    else this.#liveMembers.set(name, meta);
    if (meta?.facts.silentOwners !== undefined) this.#reporters.set(name, meta);
    else this.#reporters.delete(name);
    this.invalidate();
  }

  /** Makes the next `update()` evaluate the members' reports again. Call when claims or the VIPs in use change. */
  invalidate(): void {
    this.#needsUpdate ||= this.#reporters.size > 0;
  }

  /** Records that a VIP has moved away from the host `from`. The reports that it does not answer ARP may have ended already. */
  moved(ip: Ip, from: MemberName, now: Instant, to?: MemberName): void {
    const entry = this.#entries.get(ip);
    // The VIP is back on the host where it did not answer ARP. Keep its entry, so that the next move is delayed.
    if (entry?.hasMoved === true && entry.owner === to && !entry.damper.hasExpired(now)) return;
    if (entry?.owner !== from || entry.hasMoved || entry.damper.hasExpired(now)) return this.#forget(ip);
    entry.hasMoved = true;
    entry.damper.stableSince = now;
    this.movedVipsToProbe.add(ip);
  }

  /** Evaluates the members' reports. Returns the VIPs that stopped answering ARP or NDP, and those that recovered. */
  update(
    now: Instant,
  ): { readonly newlySilent: readonly Ip[]; readonly recovered: readonly Ip[] } | undefined {
    if (!this.#needsUpdate) return undefined;
    this.#needsUpdate = false;
    const reported = this.#confirmedReports();
    const [newlySilent, recovered]: [Ip[], Ip[]] = [[], []];
    for (const [ip, entry] of this.#entries) {
      if (entry.damper.hasExpired(now)) this.#forget(ip);
      if (entry.damper.stableSince !== NEVER || reported.get(ip) === entry.owner) continue;
      entry.damper.stableSince = now;
      recovered.push(ip);
    }
    for (const [ip, owner] of reported) {
      if (this.get(ip) !== undefined) continue;
      this.#entries.set(ip, nextEntry(this.#entries.get(ip), owner, this.#damperPolicy, now));
      this.movedVipsToProbe.delete(ip);
      newlySilent.push(ip);
    }
    if (newlySilent.length + recovered.length > 0) this.revision += 1;
    return { newlySilent, recovered };
  }

  /** Maps each VIP that does not answer ARP to its owner. Needs reports from two members, or from the only member that can probe. */
  #confirmedReports(): ReadonlyMap<Ip, MemberName> {
    const { self, ownedBy, expectedOn } = this.#options;
    const isVerificationOff = this.#liveMembers.get(self)?.facts.isVerificationOff;
    const reporters = isVerificationOff ? [] : [...this.#reporters];
    const reportersOf = (owner: MemberName) =>
      reporters.filter(([, meta]) => meta.facts.silentOwners?.has(owner));
    this.reportedOwners = [...this.#liveMembers.keys()].filter((owner) => reportersOf(owner).length > 0);
    const [reported, reportedOnce] = [new Map<Ip, MemberName>(), new Set<Ip>()];
    for (const owner of this.reportedOwners) {
      const [ownerReporters, probers] = [reportersOf(owner), new Map<SegmentKey, readonly MemberName[]>()];
      for (const ip of ownedBy(owner))
        for (const key of expectedOn(ip, owner)) {
          const [first, second] = ownerReporters.filter(([, meta]) => reportsVip(meta.facts, owner, key, ip));
          if (first === undefined) continue;
          if (!probers.has(key)) probers.set(key, this.probers(owner, key));
          if (second !== undefined || probers.get(key)?.every((name) => name === first[0]))
            reported.set(ip, owner);
          else reportedOnce.add(ip);
        }
    }
    for (const ip of this.#singleReportVips.difference(reportedOnce)) this.reportedVipsToProbe.delete(ip);
    for (const ip of reportedOnce.difference(this.#singleReportVips)) this.reportedVipsToProbe.add(ip);
    this.#singleReportVips = reportedOnce;
    return reported;
  }

  #forget(ip: Ip): void {
    this.#entries.delete(ip);
    this.movedVipsToProbe.delete(ip);
  }
}

function nextEntry(
  previous: SilentVipEntry | undefined,
  owner: MemberName,
  policy: DamperPolicy,
  now: Instant,
): SilentVipEntry {
  // Delay the next move if the last one did not help, or if an earlier delay is still running for the same owner.
  const isDamped = previous?.hasMoved === true || (previous?.owner === owner && previous.moveAt > now);
  if (!isDamped) return { owner, moves: 0, moveAt: now, damper: new FlapDamper(policy), hasMoved: false };
  const { damper } = previous;
  damper.stableSince = NEVER;
  if (!previous.hasMoved) return previous;
  damper.recordFlap();
  return { owner, moves: damper.flaps, moveAt: after(now, damper.delay), damper, hasMoved: false };
}
