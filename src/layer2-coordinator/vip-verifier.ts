/**
 * Verifies that neighbouring hosts answer ARP or NDP for their VIPs (safety rules 12 and 13). Also double-checks other hosts'
 * reports. It probes one VIP of each neighbour per interval, round-robin. A VIP that does not reply for an interval is reported in
 * gossip until it replies. If a sample of the owner's other VIPs fails too, the report covers all its VIPs in that subnet.
 * `election/ownership/silent-vips.ts` then moves the VIPs.
 */

import { attachmentOf } from '../election/attachments.ts';
import type { Election } from '../election/election.ts';
import type { MemberName, SegmentKey, SilenceReport } from '../election/types.ts';
import type { Reachability, Target } from '../iface/probing/reachability.ts';
import type { IfIndex } from '../iface/types.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { after, type Instant, NEVER } from '../lib/time.ts';
import type { OwnFacts } from '../placement/facts/facts.ts';
import { silenceFacts } from '../placement/facts/silence.ts';

export const VERIFIER_USER = 'verification';
/** The most VIPs per owner that this host reports as not answering ARP or NDP. It reports further VIPs after these have moved. */
export const MAX_REPORTED_VIPS = 8;
/** How many hosts double-check a report that a VIP does not answer ARP. The owner's neighbours may be unable to. */
const CONFIRMING_HOST_COUNT = 3;
/**
 * How much longer an overloaded host waits before it probes a newly claimed VIP, unless its owner is reported already. If all hosts
 * are overloaded, the owner is only slow to add the VIP, and reports and moves would add to the load.
 */
export const OVERLOAD_GRACE_MS = 120_000;

export type VipVerifierOptions = {
  readonly election: Election;
  readonly reachability: Reachability;
  readonly intervalMs: number;
  /** The subnets and VIP networks in which this host can probe now. */
  readonly links: () => readonly VerifiedLink[];
};

export type VerifiedLink = {
  readonly key: SegmentKey;
  readonly ifIndex: IfIndex;
  /** The members whose VIPs this host verifies there. */
  readonly neighbours: readonly MemberName[];
  /** The IPs to probe to test this host's link: those in `gossip.reference`, or else the gateways. */
  readonly references: readonly Ip[];
  readonly isVipNetwork?: boolean;
};

/** The progress of probing one other host's VIPs in one subnet, and which of them did not reply. */
type ProbeProgress = SilenceReport & {
  link: VerifiedLink;
  readonly ips: Set<Ip>;
  isAll: boolean;
  /** Iterates round-robin over the owner's VIPs. */
  cursor?: Iterator<Ip> | undefined;
  /** The VIP that is being probed. If it does not reply, `others` holds a sample of its owner's other VIPs to probe too. */
  current?: { readonly ip: Ip; others?: readonly Ip[] } | undefined;
  /** The owner's VIP that most recently replied to a probe. */
  lastAnswered?: Ip;
  /** No machine replied to our probes, so this host's own link may be down. Other hosts must not wait for its result. */
  cannotVerify?: boolean | undefined;
};

export class VipVerifier {
  readonly #options: VipVerifierOptions;
  /** The probing state for each host that this host checks, per subnet: its neighbours, and hosts that others have reported. */
  #ownerProgress: readonly ProbeProgress[] = [];
  #nextRoundAt: Instant;

  constructor(options: VipVerifierOptions, now: Instant) {
    this.#options = options;
    this.#nextRoundAt = after(now, options.intervalMs);
  }

  deadline(): Instant {
    const isIdle = this.#ownerProgress.length === 0 && this.#options.election.ownership.claims().size === 0;
    return isIdle ? NEVER : this.#nextRoundAt;
  }

  /** Starts the next round, in which one VIP of each monitored host is probed. Call this at `deadline()`. */
  advance(isEnabled: boolean, now: Instant): void {
    this.#nextRoundAt = after(now, this.#options.intervalMs);
    this.#ownerProgress = isEnabled ? this.#ownersToProbe() : [];
    this.updateReports(now);
    for (const progress of this.#ownerProgress) {
      if (progress.current !== undefined) continue;
      const ip = this.#priorityVip(progress, now) ?? this.#nextVip(progress, now);
      progress.current = ip && { ip };
      progress.isAll &&= ip !== undefined;
      progress.cannotVerify &&= ip !== undefined;
    }
    this.#updateTargets(now);
  }

  /** Updates which VIPs this host reports as not answering ARP or NDP, from the probe results so far. */
  updateReports(now: Instant): void {
    const { reachability } = this.#options;
    for (const progress of this.#ownerProgress) {
      for (const ip of progress.ips)
        if (reachability.of(ip).answer !== 'no' || !this.#shouldAnswer(progress, ip, now))
          progress.ips.delete(ip);
      this.#evaluateProbe(progress, now);
    }
    this.#updateTargets(now);
  }

  reports(): readonly SilenceReport[] {
    return this.#ownerProgress.filter(hasReport);
  }

  /** The VIPs that do not answer ARP or NDP, for this host's gossip metadata. */
  facts(): OwnFacts {
    const reports = this.#ownerProgress.filter((each) => hasReport(each) && this.#mayReport(each));
    const unverifiableSubnets = this.#ownerProgress.flatMap(({ cannotVerify, segment }) =>
      cannotVerify ? segment : [],
    );
    return { ...silenceFacts(reports), unverifiableSubnets };
  }

  #evaluateProbe(progress: ProbeProgress, now: Instant): void {
    const { reachability, intervalMs } = this.#options;
    const { current } = progress;
    if (current === undefined) return;
    const { answer, silentMs, unansweredMs } = reachability.of(current.ip);
    const shouldAnswer = this.#shouldAnswer(progress, current.ip, now);
    // Wait one interval for a reply. Wait two while this host's own link is untested, because one lost frame can delay the link test.
    const isPending =
      answer === 'no' ? silentMs < intervalMs : answer !== 'yes' && unansweredMs < 2 * intervalMs;
    if (answer === 'no' && !progress.isAll) current.others ??= this.#sampleOthers(progress, current.ip, now);
    // A slow link test delays the sample too. Without its results, the owner's VIPs would be reported one by one.
    const awaitsOthers =
      answer === 'no' &&
      silentMs < 2 * intervalMs &&
      current.others?.some((ip) => reachability.of(ip).answer === 'unknown');
    if (shouldAnswer && (isPending || awaitsOthers)) return;
    progress.current = undefined;
    if (!shouldAnswer) return;
    progress.cannotVerify = answer === 'unknown';
    if (answer === 'yes') progress.lastAnswered = current.ip;
    // `others` are the owner's extra VIPs that were probed for comparison. Skip those that have since moved or lost their Service.
    const others = current.others?.filter((ip) => this.#shouldAnswer(progress, ip, now)) ?? [];
    const areOthersSilent = others.length > 0 && others.every((ip) => reachability.of(ip).answer === 'no');
    progress.isAll = answer === 'no' && (progress.isAll || areOthersSilent);
    if (progress.isAll) progress.ips.clear();
    else if (answer === 'no' && progress.ips.size < MAX_REPORTED_VIPS) progress.ips.add(current.ip);
  }

  /** Whether to gossip that a VIP does not answer. If no other host can confirm the failure, a gateway must reply to prove our link works. */
  #mayReport(progress: ProbeProgress): boolean {
    const references = this.#requiredGateways(progress);
    return (
      references.length === 0 || references.some((ip) => this.#options.reachability.of(ip).answer === 'yes')
    );
  }

  #requiredGateways({ owner, segment, link }: ProbeProgress): readonly Ip[] {
    const { election } = this.#options;
    const probers = election.ownership.silentVips.probers(owner, segment);
    return probers.some((name) => name !== election.swim.self.name) ? [] : link.references;
  }

  #updateTargets(now: Instant): void {
    const { election, reachability, intervalMs } = this.#options;
    const targets = this.#ownerProgress.flatMap((progress): readonly Target[] => {
      const { owner, segment, link, ips, current } = progress;
      const { ifIndex } = link;
      const { mac, ip: ownerIp } = attachmentOf(election.swim.member(owner)?.meta, segment) ?? {};
      // A VIP network may isolate the hosts from each other without disturbing gossip. So a VIP is silent only if its owner replies.
      const vipTarget = (ip: Ip, everyMs: number): Target => {
        if (link.isVipNetwork !== true || ownerIp === undefined) return { ip, mac, ifIndex, everyMs };
        const witnesses = familyOf(ownerIp) === familyOf(ip) ? [{ ip: ownerIp, mac }] : [];
        return { ip, mac, ifIndex, everyMs, witnesses, via: mac };
      };
      const probed = current === undefined ? [] : [current.ip, ...(current.others ?? [])];
      const references = hasReport(progress) || current?.others ? this.#requiredGateways(progress) : [];
      return [
        ...probed.map((ip) => vipTarget(ip, intervalMs)),
        ...[...ips].map((ip) => vipTarget(ip, intervalMs * ips.size)),
        ...references.map((ip) => ({ ip, ifIndex, everyMs: intervalMs })),
      ];
    });
    reachability.watch(VERIFIER_USER, targets, now);
  }

  #ownersToProbe(): readonly ProbeProgress[] {
    const { election, links } = this.#options;
    const { silentVips } = election.ownership;
    const self = election.swim.self.name;
    return links().flatMap((link) => {
      const { key: segment, ifIndex, neighbours } = link;
      const shouldConfirm = (owner: MemberName) =>
        owner !== self &&
        silentVips.probers(owner, segment).filter((name) => name < self).length < CONFIRMING_HOST_COUNT;
      const owners = new Set([...neighbours, ...silentVips.reportedOwners.filter(shouldConfirm)]);
      return [...owners].map((owner) => {
        const isSame = (one: ProbeProgress) =>
          one.owner === owner && one.segment === segment && one.link.ifIndex === ifIndex;
        const progress = this.#ownerProgress.find(isSame) ?? {
          owner,
          segment,
          ips: new Set<Ip>(),
          isAll: false,
        };
        return Object.assign(progress, { link });
      });
    });
  }

  #shouldAnswer({ owner, segment }: ProbeProgress, ip: Ip, now: Instant): boolean {
    return this.#options.election.ownership.shouldAnswer(ip, owner, segment, now);
  }

  /** A VIP to probe before all others, because another host reported that it does not answer ARP, or it has just moved for that reason. */
  #priorityVip(progress: ProbeProgress, now: Instant): Ip | undefined {
    const { reportedVipsToProbe, movedVipsToProbe } = this.#options.election.ownership.silentVips;
    for (const waiting of [reportedVipsToProbe, movedVipsToProbe])
      for (const ip of waiting) if (this.#needsProbe(progress, ip, now) && waiting.delete(ip)) return ip;
    return undefined;
  }

  #needsProbe(progress: ProbeProgress, ip: Ip, now: Instant): boolean {
    return !progress.ips.has(ip) && this.#shouldAnswer(progress, ip, now);
  }

  /** The owner's next VIP in round-robin order that should answer ARP or NDP and is not yet reported as failing. */
  #nextVip(progress: ProbeProgress, now: Instant): Ip | undefined {
    const { ownership, detector } = this.#options.election;
    const owned = ownership.claims().ownedBy(progress.owner);
    const hasGrace =
      detector.isOverloaded(now) && !ownership.silentVips.reportedOwners.includes(progress.owner);
    const settledBy = hasGrace ? after(now, -OVERLOAD_GRACE_MS) : now;
    // Visit each VIP at most once. The extra iteration is the one in which the cursor wraps around.
    for (let remaining = owned.size + 1; remaining > 0; remaining--) {
      progress.cursor ??= owned.values();
      const { done, value: ip } = progress.cursor.next();
      if (done) progress.cursor = undefined;
      else if (this.#needsProbe(progress, ip, settledBy)) return ip;
    }
    return undefined;
  }

  /** Picks up to three more VIPs of the owner to probe: the last that replied, and two far apart. Adjacent VIPs often fail together. */
  #sampleOthers(progress: ProbeProgress, silentVip: Ip, now: Instant): readonly Ip[] {
    const owned = [...this.#options.election.ownership.claims().ownedBy(progress.owner)];
    const samples = [1, 2].flatMap((thirds) => {
      const start = (owned.indexOf(silentVip) + Math.round((owned.length * thirds) / 3)) % owned.length;
      const rotated = [...owned.slice(start), ...owned.slice(0, start)];
      return rotated.find((ip) => ip !== silentVip && this.#needsProbe(progress, ip, now)) ?? [];
    });
    return [...new Set([progress.lastAnswered ?? silentVip, ...samples])].filter(
      (ip) => ip !== silentVip && this.#needsProbe(progress, ip, now),
    );
  }
}

function hasReport({ isAll, ips }: SilenceReport): boolean {
  return isAll || ips.size > 0;
}
