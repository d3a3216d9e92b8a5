/**
 * Decides when a standby may add the VIPs of a failed owner: only after ARP or NDP probes get no reply (safety rule 3). The VIPs of
 * one previous owner on one NIC form a group, and lbd probes a few samples on behalf of the group. If some VIPs expire while others
 * still answer, lbd probes each individually, because a kernel may keep the last renewed ones longer.
 *
 *   probing ──no reply, and the minimum delay has passed──► free: the standby may add all waiting VIPs
 *     │ ▲ └──a standby with a lower MAC probes too──► yielding ──COMPETING_PROBE_WAIT_MS──► probing
 *     │ └──a poll times out── polling: the previous owner still answers; its VIPs get unicast probes (polls) in rotation
 *     └──the previous owner replies──►┘
 *
 * - A switch with ARP suppression (RFC 9161) keeps answering with the MAC of a host that is off. So if the previous owner's node IP
 *   is silent, lbd ignores replies for its VIPs from `PROXY_GRACE_MS` after their kernel lifetime has expired.
 * - Silence counts only if this host has connectivity: a peer, or the previous owner's node IP, must answer a frame that was sent
 *   between the first and the last probe (`ConnectivityOf`). Until then lbd keeps probing. With only two hosts, the expiry of the
 *   kernel lifetime is enough.
 * - A previous owner that stops answering altogether may be isolated, and gets time to release its VIPs (`earliestFailoverAt()`).
 * - A stall of this process does not restart the probes, but the last one must follow it (`last-probe.ts`).
 * - A reply from any other MAC is a conflict. That VIP leaves the group, and the others are probed individually.
 *
 * Memory is bounded by the waiting VIPs, and frames by the host's shared probe budget.
 */

import type { MemberName, PreviousOwner, ReplyEvidence } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex, MemberDaemonState } from '../types.ts';
import type { ArpNdpSender } from '../wire/arp-ndp-sender.ts';
import type { RecentArpNdpSenders } from '../wire/recent-senders.ts';
import {
  dueAt,
  EXPIRY_SAMPLE_COUNT,
  earliestFailoverAt,
  earlyExpiredVip,
  FAILOVER_PROBE_INTERVAL_MS,
  type FailoverGroup,
  hasLifetimeExpired,
  hasRepliedSincePoll,
  isAnsweredBySwitch,
  isNearExpiry,
  mayHoldOtherVips,
  nextIsolatedProbeAt,
  nextNodeIpPollAt,
  nextPollAt,
  onNodeIpReply,
  POLL_TIMEOUT_MS,
  type PollingPhase,
  type ProbingPhase,
  pollTimeoutAt,
  probeUntil,
  proxyDeadline,
  repeatLastProbe,
  startProbing,
  startRecheck,
} from './failover-probe-group.ts';
import { type AddressFilter, lastWaitMs, repeatAt, STALL_THRESHOLD_MS } from './last-probe.ts';
import { type ProbeFrame, probeBudget } from './probing.ts';

export const SAMPLE_COUNT = 3;
/** The most VIPs of one failed host that lbd probes at once. The sample grows when another standby probes other VIPs of that host. */
const MAX_SAMPLED_VIPS = EXPIRY_SAMPLE_COUNT + SAMPLE_COUNT;
/** A failover sends extra probes while no other host replies. After this many, it slows down, and a reply restarts the probe series. */
const BACKOFF_AFTER_PROBES = 3;
export const COMPETING_PROBE_WAIT_MS = 100;
/** How often lbd gives way to another machine that probes the same VIP. Limited, so that endless probes cannot block a failover. */
export const MAX_YIELDS = 3;
/** How long the result of unanswered failover probes is valid. lbd must add the VIP within this time. */
export const FREE_RESULT_VALID_MS = 200;
/** Used to pick VIPs to probe evenly from a list: multiples of the golden ratio, modulo 1, are evenly distributed. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export type StillServed = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly by: MemberName;
  readonly mac: Mac;
  /** The number of VIPs that are waiting for this previous owner. */
  readonly addresses: number;
};

export type FailoverProbeOutput = {
  readonly frames: readonly ProbeFrame[];
  /** The VIPs whose failover probes have ended. lbd may add a `free` VIP at once. An `unverified` VIP must first be probed individually. */
  readonly concluded: readonly { readonly ip: Ip; readonly result: 'free' | 'unverified' }[];
  /** The previous owners that were just found to be still answering for their VIPs, for the log. */
  readonly stillServed: readonly StillServed[];
};

/** The state of a VIP that is waiting to fail over to this host. */
export type FailoverState = {
  readonly previousOwner: PreviousOwner;
  /** When the previous owner first replied for one of its VIPs during this failover; undefined if it has not. */
  readonly servedSince: Instant | undefined;
  /** When lbd starts to ignore replies for the VIP. Set if a switch seems to answer by proxy, because the owner's node IP is silent. */
  readonly proxyDeadline: Instant | undefined;
};

/** Returns the latest proof that this host's packets reach a peer in the subnet of `ip`. Undefined if the subnet has no peer. */
export type ConnectivityOf = (ifIndex: IfIndex, ip: Ip) => ReplyEvidence | undefined;

/** What lbd knows about other machines without probing: from gossip, and from overheard ARP and NDP frames. */
export type SubnetKnowledge = {
  readonly connectivityOf?: ConnectivityOf | undefined;
  readonly recentSenders?: RecentArpNdpSenders;
  /** Returns the state of the lbd daemon on the member with this MAC; undefined if no other member has the MAC. */
  readonly memberOf?: ((mac: Mac) => MemberDaemonState | undefined) | undefined;
};

type PendingOutput = {
  readonly frames: ProbeFrame[];
  readonly concluded: { ip: Ip; result: 'free' | 'unverified' }[];
};

export class FailoverProbes {
  readonly #groups = new Map<string, FailoverGroup>();
  readonly #groupByVip = new Map<Ip, FailoverGroup>();
  readonly #foundFreeAt = new Map<Ip, Instant>();
  readonly #probeBudget: TokenBucket;
  readonly #subnetInfo: SubnetKnowledge;
  readonly #mayAdd: AddressFilter;
  #stillServedEvents: StillServed[] = [];

  constructor(budget = probeBudget(), subnetInfo: SubnetKnowledge = {}, mayAdd: AddressFilter = () => true) {
    this.#mayAdd = mayAdd;
    this.#probeBudget = budget;
    this.#subnetInfo = subnetInfo;
  }

  /** Makes `ip` wait until its previous owner stops answering. A repeated call updates the details of the previous owner. */
  join(ip: Ip, ifIndex: IfIndex, previousOwner: PreviousOwner, now: Instant): void {
    const group = this.#groupFor(ifIndex, previousOwner, now);
    if (this.#groupByVip.get(ip) === group) return;
    this.leave(ip);
    this.#groupByVip.set(ip, group);
    const isUsedByOther =
      this.#subnetInfo.recentSenders?.isUsedByOther(ip, ifIndex, previousOwner.mac, now) === true;
    group.waitingVips.set(ip, isUsedByOther ? NEVER : now);
    if (group.sampledVips.size < SAMPLE_COUNT) this.#addSample(group, ip, now);
  }

  /** Stops the failover probes for `ip`, and discards its result. */
  leave(ip: Ip): void {
    this.#foundFreeAt.delete(ip);
    const group = this.#groupByVip.get(ip);
    if (group === undefined) return;
    this.#groupByVip.delete(ip);
    group.waitingVips.delete(ip);
    if (group.firstExpired?.ip === ip) group.firstExpired = undefined;
    const isPolled = group.phase.status === 'polling' && group.phase.polledVip === ip;
    if (group.waitingVips.size === 0) this.#groups.delete(group.key);
    else if (group.sampledVips.delete(ip) || isPolled) this.#replaceSample(group);
  }

  /** Whether the failover probes for `ip` ended without a reply within the last `FREE_RESULT_VALID_MS`. */
  isFree(ip: Ip, now: Instant): boolean {
    const at = this.#foundFreeAt.get(ip);
    return at !== undefined && now <= after(at, FREE_RESULT_VALID_MS);
  }

  state(ip: Ip): FailoverState | undefined {
    const group = this.#groupByVip.get(ip);
    if (group === undefined) return undefined;
    const { previousOwner, ownerAnswersSince } = group;
    return {
      previousOwner,
      servedSince: ownerAnswersSince,
      proxyDeadline: isAnsweredBySwitch(group) ? proxyDeadline(group) : undefined,
    };
  }

  /** Whether `ip` is a VIP that waits to fail over on this NIC, or the node IP of its previous owner. */
  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    if (this.#groupByVip.get(ip)?.ifIndex === ifIndex) return true;
    for (const group of this.#groups.values())
      if (group.previousOwner.ip === ip) return group.ifIndex === ifIndex;
    return false;
  }

  /**
   * Handles an ARP or NDP frame whose sender uses `ip`, and classifies the sender. A third machine (`other`) stops the VIP's
   * failover. A third machine whose lbd has exited (`hasSenderExited`) is ignored.
   */
  onArpNdpSender(
    { ip, mac, isReply }: ArpNdpSender,
    ifIndex: IfIndex,
    now: Instant,
    hasSenderExited = false,
  ): 'previous-owner' | 'other' | 'irrelevant' {
    for (const group of this.#groups.values()) {
      const { previousOwner, nodeIpPoll } = group;
      if (previousOwner.ip !== ip || previousOwner.mac !== mac || group.ifIndex !== ifIndex) continue;
      if (isReply) onNodeIpReply(group, now);
      nodeIpPoll.isPending = false;
      nodeIpPoll.misses = 0;
    }
    const group = this.#groupByVip.get(ip);
    if (group?.ifIndex !== ifIndex) return 'irrelevant';
    if (group.previousOwner.mac === mac) {
      if (isReply) group.lastReplyAt = now;
      this.#onVipReply(group, ip, now);
      return 'previous-owner';
    }
    if (hasSenderExited) return 'irrelevant';
    group.needsProbesPerVip = true;
    this.leave(ip);
    return 'other';
  }

  /**
   * Breaks the tie when another standby, with a different view of the members, also probes `ip`. The host with the higher MAC waits
   * for `COMPETING_PROBE_WAIT_MS`. The other host starts probing `ip` itself, so that the waiting host sees its probes.
   */
  onCompetingProbe(ip: Ip, mac: Mac, ownMac: Mac, ifIndex: IfIndex, now: Instant): void {
    const group = this.#groupByVip.get(ip);
    if (group?.ifIndex !== ifIndex || group.yieldCount >= MAX_YIELDS) return;
    if (mac >= ownMac) {
      if (group.sampledVips.size < MAX_SAMPLED_VIPS) group.sampledVips.add(ip);
      return;
    }
    if (group.phase.status === 'yielding') return;
    group.yieldCount += 1;
    group.phase = { status: 'yielding', until: after(now, COMPETING_PROBE_WAIT_MS) };
  }

  /** Repeats the probes that the NIC failed to send, because the lack of a reply to them proves nothing. */
  onUnsent(ips: readonly Ip[], now: Instant): void {
    const affectedGroups = new Set<FailoverGroup>();
    for (const ip of ips) {
      const ownGroup = this.#groupByVip.get(ip);
      if (ownGroup !== undefined) affectedGroups.add(ownGroup);
      for (const group of this.#groups.values())
        if (group.previousOwner.ip === ip) group.nodeIpPoll.isPending = false;
    }
    for (const { phase } of affectedGroups) {
      if (phase.status === 'probing') {
        phase.sentCount = Math.max(0, phase.sentCount - 1);
        phase.nextAt = after(now, phase.intervalMs);
      } else if (phase.status === 'polling') {
        phase.sentAt = undefined;
        phase.nextAt = after(now, POLL_TIMEOUT_MS);
      }
    }
  }

  /** Call when this host may add the VIPs in scope again, after a stall or isolation. Results from before that no longer count. */
  resume(isInScope: AddressFilter, wasOnlyStalled: boolean, now: Instant): void {
    this.#foundFreeAt.clear();
    for (const group of this.#groups.values()) {
      if (!group.sampledVips.values().some((ip) => isInScope(group.ifIndex, ip))) continue;
      group.isSuspended = false;
      if (wasOnlyStalled) repeatLastProbe(group, repeatAt(now));
      else if (group.phase.status === 'probing') group.phase = startProbing(now);
    }
  }

  /** Returns the probes that are due and within the rate limit, and the VIPs that now have a result. */
  advance(now: Instant): FailoverProbeOutput {
    const output: PendingOutput = { frames: [], concluded: [] };
    for (const group of this.#groups.values()) this.#advanceGroup(group, now, output);
    const stillServed = this.#stillServedEvents;
    this.#stillServedEvents = [];
    return { ...output, stillServed };
  }

  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const group of this.#groups.values()) {
      const at = dueAt(group);
      if (at >= earliestAt) continue;
      earliestAt = earliest(earliestAt, latest(at, this.#probeBudget.readyAt(group.sampledVips.size + 1)));
    }
    return earliestAt;
  }

  #advanceGroup(group: FailoverGroup, now: Instant, output: PendingOutput): void {
    if (group.isSuspended) return;
    if (isAnsweredBySwitch(group) && now >= proxyDeadline(group))
      return this.#concludeGroup(group, now, output);
    if (group.ownerAnswersSince !== undefined && group.nodeIpPoll.nextAt <= now)
      this.#pollNodeIp(group, now, output);
    if (group.phase.status === 'yielding' && group.phase.until <= now) group.phase = startProbing(now);
    const { phase } = group;
    if (phase.status === 'yielding' || phase.nextAt > now) return;
    if (phase.status === 'polling') return this.#pollOldOwner(group, phase, now, output);
    if (phase.sentCount < phase.probeCount) return this.#sendProbe(group, phase, now, output);
    if (now > after(phase.nextAt, STALL_THRESHOLD_MS)) {
      repeatLastProbe(group, now);
      return this.#advanceGroup(group, now, output);
    }
    const failoverAt = earliestFailoverAt(group);
    if (now < failoverAt) group.phase = probeUntil(failoverAt, now, phase);
    else if (phase.hasConnectivity || phase.startedAt === undefined || this.#isFreeByExpiry(group, now))
      this.#concludeGroup(group, now, output);
    else this.#sendExtraProbe(group, phase, now, output);
  }

  /** Whether the failover may proceed because the failed host's VIPs have expired. It may not if this host seems to be isolated. */
  #isFreeByExpiry(group: FailoverGroup, now: Instant): boolean {
    return hasLifetimeExpired(group, now) && this.#connectivityIn(group)?.isExpected !== true;
  }

  #sendExtraProbe(group: FailoverGroup, phase: ProbingPhase, now: Instant, output: PendingOutput): void {
    if (!this.#probeBudget.takeAll(1 + group.sampledVips.size, now)) return;
    this.#broadcastProbes(group, output);
    const { ifIndex, previousOwner } = group;
    output.frames.push({ ifIndex, ip: previousOwner.ip, to: previousOwner.mac });
    phase.extraProbeCount += 1;
    phase.nextAt = after(now, FAILOVER_PROBE_INTERVAL_MS);
    this.#updateConnectivity(group, phase);
    if (phase.extraProbeCount <= BACKOFF_AFTER_PROBES) return;
    if (phase.hasConnectivity) phase.sentCount = 1;
    else phase.nextAt = nextIsolatedProbeAt(group, phase, now);
  }

  /** Records whether another host has replied since probing began. Without such a reply, this host may be isolated and miss all replies. */
  #updateConnectivity(group: FailoverGroup, phase: ProbingPhase): void {
    const { lastReplyAt } = group;
    const { startedAt } = phase;
    const confirmedAt = this.#connectivityIn(group)?.until;
    phase.hasConnectivity ||=
      confirmedAt === undefined || startedAt === undefined || confirmedAt >= startedAt;
    phase.hasConnectivity ||=
      lastReplyAt !== undefined && startedAt !== undefined && lastReplyAt >= startedAt;
  }

  #connectivityIn({ ifIndex, sampledVips }: FailoverGroup): ReplyEvidence | undefined {
    const [ip] = sampledVips;
    return ip === undefined ? undefined : this.#subnetInfo.connectivityOf?.(ifIndex, ip);
  }

  #sendProbe(group: FailoverGroup, phase: ProbingPhase, now: Instant, output: PendingOutput): void {
    if (phase.sentCount === 0 && isNearExpiry(group, now))
      this.#fillSamples(group, this.#sampleCount(group, now));
    if (!this.#probeBudget.takeAll(group.sampledVips.size, now)) return;
    this.#broadcastProbes(group, output);
    if (phase.sentCount === 0) this.#pollNodeIp(group, now, output);
    phase.sentCount += 1;
    phase.startedAt ??= now;
    this.#updateConnectivity(group, phase);
    const repeatCount = phase.sentCount < phase.probeCount ? 0 : phase.repeatCount;
    phase.nextAt = after(now, lastWaitMs(phase.intervalMs, repeatCount));
  }

  #pollOldOwner(group: FailoverGroup, phase: PollingPhase, now: Instant, output: PendingOutput): void {
    if (phase.sentAt !== undefined) return this.#onPollTimeout(group, phase, now, output);
    this.#pickPollTarget(group, phase, now, output);
    if (!this.#probeBudget.takeAll(1, now)) return;
    output.frames.push({ ifIndex: group.ifIndex, ip: phase.polledVip, to: group.previousOwner.mac });
    phase.sentAt = now;
    phase.nextAt = pollTimeoutAt(group, now);
  }

  /** Picks the next VIP to probe by unicast. VIPs take turns, as they may expire at different times. One that expired early is retried. */
  #pickPollTarget(group: FailoverGroup, phase: PollingPhase, now: Instant, output: PendingOutput): void {
    const expiredVip = earlyExpiredVip(group, now);
    if (expiredVip !== undefined) {
      phase.polledVip = expiredVip;
      // Also probe the previous owner's node IP, because a reply proves that this host is not isolated.
      return this.#pollNodeIp(group, now, output);
    }
    const { waitingVips } = group;
    const [next] = waitingVips;
    if (next === undefined) return;
    const [ip, joinedAt] = next;
    waitingVips.delete(ip);
    waitingVips.set(ip, joinedAt);
    phase.polledVip = ip;
  }

  #onPollTimeout(group: FailoverGroup, phase: PollingPhase, now: Instant, output: PendingOutput): void {
    const { ifIndex, previousOwner } = group;
    const { polledVip: ip } = phase;
    if (earlyExpiredVip(group, now) === ip && hasRepliedSincePoll(group, phase)) {
      group.needsProbesPerVip = true;
      return this.#concludeGroup(group, now, output);
    }
    this.#resample(group, ip, now);
    if (!this.#probeBudget.takeAll(1 + group.sampledVips.size, now)) return;
    group.firstExpired ??= { ip, at: now };
    output.frames.push({ ifIndex, ip, to: previousOwner.mac });
    this.#broadcastProbes(group, output);
    // Also probe the previous owner's node IP. It still answers after its VIPs expire, which proves that this host is not isolated.
    this.#pollNodeIp(group, now, output);
    group.lastMissAt = now;
    group.phase = startRecheck(group, now);
  }

  /** Picks a new sample of the previous owner's VIPs to probe, including `missedIp`, whose unicast probe timed out. */
  #resample(group: FailoverGroup, missedIp: Ip, now: Instant): void {
    const count = this.#sampleCount(group, now);
    group.sampledVips.clear();
    group.sampledVips.add(missedIp);
    this.#fillSamples(group, count);
  }

  /** How many of a failed host's VIPs to probe. A result that will apply to all its VIPs needs a large sample, within the rate limit. */
  #sampleCount(group: FailoverGroup, now: Instant): number {
    const maxByRateLimit = Math.floor(this.#probeBudget.available(now) / 3) - 1;
    return mayHoldOtherVips(group, now)
      ? SAMPLE_COUNT
      : Math.max(SAMPLE_COUNT, Math.min(EXPIRY_SAMPLE_COUNT, maxByRateLimit));
  }

  /** Handles a previous owner that still answers for the VIP `ip`: the failover waits, and lbd probes that host by unicast. */
  #onVipReply(group: FailoverGroup, ip: Ip, now: Instant): void {
    const { phase, ifIndex, previousOwner, nodeIpPoll } = group;
    if (group.firstExpired?.ip === ip) group.firstExpired = undefined;
    if (group.ownerAnswersSince === undefined) {
      group.ownerAnswersSince = now;
      const { name: by, mac } = previousOwner;
      this.#stillServedEvents.push({ ip, ifIndex, by, mac, addresses: group.waitingVips.size });
    }
    if (phase.status !== 'polling') {
      nodeIpPoll.isPending = false;
      nodeIpPoll.nextAt = now;
      group.phase = { status: 'polling', polledVip: ip, sentAt: undefined, nextAt: nextPollAt(group, now) };
    } else if (phase.sentAt !== undefined) {
      phase.nextAt = nextPollAt(group, phase.sentAt);
      phase.sentAt = undefined;
    }
  }

  #pollNodeIp(group: FailoverGroup, now: Instant, output: PendingOutput): void {
    if (!this.#probeBudget.takeAll(1, now)) return;
    const { nodeIpPoll, ifIndex, phase, previousOwner } = group;
    // Count a missed probe of the node IP only while the host's VIPs still answer. Only that combination points to a switch's proxy ARP.
    if (nodeIpPoll.isPending && phase.status === 'polling') nodeIpPoll.misses += 1;
    nodeIpPoll.isPending = true;
    output.frames.push({ ifIndex, ip: previousOwner.ip, to: previousOwner.mac });
    nodeIpPoll.nextAt = nextNodeIpPollAt(group, now);
  }

  /** Ends the failover probes for a previous owner's VIPs. Each VIP is then either free to add, or needs its own probes. */
  #concludeGroup(group: FailoverGroup, now: Instant, output: PendingOutput): void {
    group.isSuspended = group.sampledVips.values().some((ip) => !this.#mayAdd(group.ifIndex, ip));
    if (group.isSuspended) return;
    const samplesCoverAll = !mayHoldOtherVips(group, now);
    const { startedAt: firstProbeAt = now } = group.phase.status === 'probing' ? group.phase : {};
    for (const [ip, joinedAt] of group.waitingVips) {
      this.#groupByVip.delete(ip);
      // Earlier probes do not cover a VIP that was added to the group later: another standby may hold that VIP by now.
      const isCovered = joinedAt <= firstProbeAt && (samplesCoverAll || group.sampledVips.has(ip));
      const isFree = !group.needsProbesPerVip && isCovered;
      if (isFree) this.#foundFreeAt.set(ip, now);
      output.concluded.push({ ip, result: isFree ? 'free' : 'unverified' });
    }
    // Discard the group. VIPs of the same failed host that come later need new probes, because another standby may have acquired them.
    this.#groups.delete(group.key);
  }

  #broadcastProbes({ ifIndex, sampledVips }: FailoverGroup, output: PendingOutput): void {
    for (const ip of sampledVips) output.frames.push({ ifIndex, ip });
  }

  #groupFor(ifIndex: IfIndex, previousOwner: PreviousOwner, now: Instant): FailoverGroup {
    const key = `${ifIndex} ${previousOwner.name} ${previousOwner.ip}`;
    const existing = this.#groups.get(key);
    if (existing !== undefined && existing.previousOwner.mac === previousOwner.mac) {
      existing.previousOwner = previousOwner;
      return existing;
    }
    const group: FailoverGroup = {
      key,
      ifIndex,
      previousOwner,
      waitingVips: new Map(),
      sampledVips: new Set(),
      phase: startProbing(now),
      ownerAnswersSince: undefined,
      nodeIpPoll: { isPending: false, misses: 0, nextAt: now },
      lastReplyAt: undefined,
      lastMissAt: undefined,
      firstExpired: undefined,
      yieldCount: 0,
      needsProbesPerVip: false,
      isSuspended: false,
    };
    // The previous owner came back with a different MAC. Move its waiting VIPs to the new group, and probe them again.
    for (const ip of existing?.waitingVips.keys() ?? []) {
      this.#groupByVip.set(ip, group);
      group.waitingVips.set(ip, now);
      if (group.sampledVips.size < SAMPLE_COUNT) group.sampledVips.add(ip);
    }
    this.#groups.set(key, group);
    return group;
  }

  #addSample(group: FailoverGroup, ip: Ip, now: Instant): void {
    group.sampledVips.add(ip);
    if (group.phase.status === 'probing' && group.phase.sentCount > 0) group.phase = startProbing(now);
  }

  /** Picks another VIP to probe, because one of the probed VIPs has left the failover. Restarts the probe series if it has begun. */
  #replaceSample(group: FailoverGroup): void {
    const { phase } = group;
    if (phase.status === 'polling' && !group.waitingVips.has(phase.polledVip)) {
      for (const ip of group.sampledVips) phase.polledVip = ip;
      phase.sentAt = undefined;
    }
    const previousCount = group.sampledVips.size;
    this.#fillSamples(group, SAMPLE_COUNT);
    if (group.sampledVips.size > previousCount && phase.status === 'probing' && phase.sentCount > 0)
      group.phase = startProbing(instant(0));
  }

  /** Picks more VIPs to probe, up to `count`. They are spread over the list, because adjacent VIPs are renewed and expire together. */
  #fillSamples({ sampledVips, waitingVips }: FailoverGroup, count: number): void {
    let index = 0;
    for (const ip of waitingVips.keys()) {
      if (sampledVips.size >= count) return;
      if ((index * GOLDEN_RATIO) % 1 < count / waitingVips.size) sampledVips.add(ip);
      index += 1;
    }
  }
}
