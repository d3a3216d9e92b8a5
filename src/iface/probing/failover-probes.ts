import type { Answered, MemberName, Predecessor } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, type Instant, instant, latest, NEVER } from '../../lib/time.ts';
import type { TokenBucket } from '../../lib/token-bucket.ts';
import type { IfIndex, WireMember } from '../types.ts';
import type { RecentClaims } from '../wire/recent-claims.ts';
import type { WireClaim } from '../wire/wire-claims.ts';
import {
  ANSWER_WITHIN_MS,
  type Asking,
  answeredForItself,
  answeredSince,
  asking,
  askingUntil,
  doubting,
  dueAt,
  endedEarly,
  fabricUntil,
  floorOf,
  type Group,
  isFabric,
  isNearLifetimeEnd,
  isOver,
  LIFETIME_END_SAMPLES,
  missedAt,
  nextHostPoll,
  nextPoll,
  nextUnheard,
  partedBy,
  type Served,
  TAKE_OVER_PROBE_INTERVAL_MS,
} from './failover-probe-group.ts';
import { CHECKED_LATE_MS, type ProbeFrame, probeBudget } from './probing.ts';

/**
 * Decides when a standby may add the VIPs of a failed owner: only after ARP or NDP probes get no reply (safety rule 3). The VIPs of
 * one previous owner on one NIC form a group, and lbd probes a few samples on behalf of the group. If some VIPs expire while others
 * still answer, lbd probes each individually, because a kernel may keep the last renewed ones longer.
 *
 *   probing ──no reply, and the minimum delay has passed──► free: the standby may add all waiting VIPs
 *     │ ▲ └──a standby with a lower MAC probes too──► yielding ──YIELD_MS──► probing
 *     │ └──a poll times out── polling: the previous owner still answers; its VIPs get unicast probes (polls) in rotation
 *     └──the previous owner replies──►┘
 *
 * - A switch with ARP suppression (RFC 9161) keeps answering with the MAC of a host that is off. So if the previous owner's node IP
 *   is silent, lbd ignores replies for its VIPs from `PROXY_GRACE_MS` after their kernel lifetime has expired.
 * - Silence counts only if this host has connectivity: a peer, or the previous owner's node IP, must answer a frame that was sent
 *   between the first and the last probe (`ConnectivityOf`). Until then lbd keeps probing. With only two hosts, the expiry of the
 *   kernel lifetime is enough.
 * - A previous owner that stops answering altogether may be isolated, and gets time to release its VIPs (`earliestFailoverAt()`).
 * - A reply from any other MAC is a conflict. That VIP leaves the group, and the others are probed individually.
 *
 * Memory is bounded by the waiting VIPs, and frames by the host's shared probe budget.
 */

export const SAMPLES = 3;
/** Includes the samples that are added because another standby probes them. */
const MOST_SAMPLES = LIFETIME_END_SAMPLES + SAMPLES;
/** lbd backs off after this many extra probes without proof of connectivity. Once there is proof, it sends several probes again. */
const UNHEARD_AFTER = 3;
export const YIELD_MS = 100;
/** Limits yielding, so that a machine that keeps probing an address without ever using it cannot block a failover. */
export const YIELDS = 3;
/** How long the result stays valid after a VIP was found free. */
export const FREE_BELIEVED_MS = 200;
/** Multiples of the golden ratio, modulo 1, are evenly distributed, which spreads the samples over the VIPs. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export type StillServed = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly by: MemberName;
  readonly mac: Mac;
  /** The number of VIPs that are waiting for this previous owner. */
  readonly addresses: number;
};

export type TakeOverRound = {
  readonly frames: readonly ProbeFrame[];
  /** VIPs that stopped waiting. `free`: lbd may add the VIP. `unverified`: lbd must first probe it individually. */
  readonly concluded: readonly { readonly ip: Ip; readonly how: 'free' | 'unverified' }[];
  /** One entry for each group whose previous owner was just found to be still answering. */
  readonly served: readonly StillServed[];
};

/** The state of a VIP that is waiting to fail over to this host. */
export type TakeOverState = {
  readonly predecessor: Predecessor;
  /** When the previous owner first replied for a VIP of the group; undefined if it has not. */
  readonly servedSince: Instant | undefined;
  /** When lbd starts to ignore the replies. Set only if the previous owner's node IP is silent, so a switch must be sending them. */
  readonly fabricUntil: Instant | undefined;
};

/** Returns this host's connectivity on the segment of `ip`. Undefined if the segment has no peer, so silent probes alone decide. */
export type AnsweredAt = (ifIndex: IfIndex, ip: Ip) => Answered | undefined;

/** Information about the network that does not come from this host's own probes. */
export type Hearing = {
  readonly answeredAt?: AnsweredAt | undefined;
  readonly overheard?: RecentClaims;
  /** Returns undefined unless `mac` belongs to another cluster member. */
  readonly memberOf?: ((mac: Mac) => WireMember | undefined) | undefined;
};

type Round = { readonly frames: ProbeFrame[]; readonly concluded: { ip: Ip; how: 'free' | 'unverified' }[] };

export class TakeOvers {
  readonly #groups = new Map<string, Group>();
  readonly #groupOf = new Map<Ip, Group>();
  readonly #free = new Map<Ip, Instant>();
  readonly #budget: TokenBucket;
  readonly #hearing: Hearing;
  #served: StillServed[] = [];

  constructor(budget = probeBudget(), hearing: Hearing = {}) {
    this.#budget = budget;
    this.#hearing = hearing;
  }

  /** Makes `ip` wait until its previous owner stops answering. A repeated call updates the details of the previous owner. */
  join(ip: Ip, ifIndex: IfIndex, predecessor: Predecessor, now: Instant): void {
    const group = this.#groupFor(ifIndex, predecessor, now);
    if (this.#groupOf.get(ip) === group) return;
    this.leave(ip);
    this.#groupOf.set(ip, group);
    const isTaken = this.#hearing.overheard?.isSaidByOther(ip, ifIndex, predecessor.mac, now) === true;
    group.waiting.set(ip, isTaken ? NEVER : now);
    if (group.samples.size < SAMPLES) this.#addSample(group, ip, now);
  }

  /** Removes `ip` from its group, and discards its probe result. */
  leave(ip: Ip): void {
    this.#free.delete(ip);
    const group = this.#groupOf.get(ip);
    if (group === undefined) return;
    this.#groupOf.delete(ip);
    group.waiting.delete(ip);
    if (group.ended?.ip === ip) group.ended = undefined;
    const isPolled = group.phase.status === 'polling' && group.phase.sample === ip;
    if (group.waiting.size === 0) this.#groups.delete(group.key);
    else if (group.samples.delete(ip) || isPolled) this.#replaceSample(group);
  }

  /** Whether `ip` was found free within the last `FREE_VALID_MS`. */
  isFree(ip: Ip, now: Instant): boolean {
    const at = this.#free.get(ip);
    return at !== undefined && now <= after(at, FREE_BELIEVED_MS);
  }

  state(ip: Ip): TakeOverState | undefined {
    const group = this.#groupOf.get(ip);
    if (group === undefined) return undefined;
    const { predecessor, servedSince } = group;
    return { predecessor, servedSince, fabricUntil: isFabric(group) ? fabricUntil(group) : undefined };
  }

  /** Whether `ip` is a waiting VIP or a previous owner's node IP on this NIC. */
  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    if (this.#groupOf.get(ip)?.ifIndex === ifIndex) return true;
    for (const group of this.#groups.values())
      if (group.predecessor.ip === ip) return group.ifIndex === ifIndex;
    return false;
  }

  /**
   * Handles an ARP or NDP claim on `ip`, and returns who sent it. With `other`, the VIP leaves its group. `isLeftOver` is true if the
   * sender's lbd has exited; the claim then counts only if the sender is the previous owner.
   */
  heard(
    { ip, mac, isReply }: WireClaim,
    ifIndex: IfIndex,
    now: Instant,
    isLeftOver = false,
  ): 'previous-owner' | 'other' | 'irrelevant' {
    for (const group of this.#groups.values()) {
      const { predecessor, host } = group;
      if (predecessor.ip !== ip || predecessor.mac !== mac || group.ifIndex !== ifIndex) continue;
      if (isReply) answeredForItself(group, now);
      host.isAsked = false;
      host.misses = 0;
    }
    const group = this.#groupOf.get(ip);
    if (group?.ifIndex !== ifIndex) return 'irrelevant';
    if (group.predecessor.mac === mac) {
      if (isReply) group.answeredAt = now;
      this.#answered(group, ip, now);
      return 'previous-owner';
    }
    if (isLeftOver) return 'irrelevant';
    group.mixed = true;
    this.leave(ip);
    return 'other';
  }

  /**
   * Breaks the tie when another standby, with a different view of the members, also probes `ip`. The host with the higher MAC waits
   * for `YIELD_MS`. The other host adds `ip` to its samples, so that the waiting host sees its probes.
   */
  wanted(ip: Ip, mac: Mac, ownMac: Mac, ifIndex: IfIndex, now: Instant): void {
    const group = this.#groupOf.get(ip);
    if (group?.ifIndex !== ifIndex || group.yields >= YIELDS) return;
    if (mac >= ownMac) {
      if (group.samples.size < MOST_SAMPLES) group.samples.add(ip);
      return;
    }
    if (group.phase.status === 'yielding') return;
    group.yields += 1;
    group.phase = { status: 'yielding', until: after(now, YIELD_MS) };
  }

  /** Repeats the probes that the NIC failed to send, because the lack of a reply to them proves nothing. */
  unsent(ips: readonly Ip[], now: Instant): void {
    const concerned = new Set<Group>();
    for (const ip of ips) {
      const waitingIn = this.#groupOf.get(ip);
      if (waitingIn !== undefined) concerned.add(waitingIn);
      for (const group of this.#groups.values()) if (group.predecessor.ip === ip) group.host.isAsked = false;
    }
    for (const { phase } of concerned) {
      if (phase.status === 'probing') {
        phase.sent = Math.max(0, phase.sent - 1);
        phase.nextAt = after(now, phase.intervalMs);
      } else if (phase.status === 'polling') {
        phase.sentAt = undefined;
        phase.nextAt = after(now, ANSWER_WITHIN_MS);
      }
    }
  }

  /** Returns the probes that are due and within the budget, and the VIPs that now have a result. */
  advance(now: Instant): TakeOverRound {
    const round: Round = { frames: [], concluded: [] };
    for (const group of this.#groups.values()) this.#advanceGroup(group, now, round);
    const served = this.#served;
    this.#served = [];
    return { ...round, served };
  }

  deadline(): Instant {
    let first: Instant = NEVER;
    for (const group of this.#groups.values()) {
      const at = dueAt(group);
      if (at >= first) continue;
      first = earliest(first, latest(at, this.#budget.readyAt(group.samples.size + 1)));
    }
    return first;
  }

  #advanceGroup(group: Group, now: Instant, round: Round): void {
    if (isFabric(group) && now >= fabricUntil(group)) return this.#letGo(group, now, round);
    if (group.servedSince !== undefined && group.host.nextAt <= now) this.#askHost(group, now, round);
    if (group.phase.status === 'yielding' && group.phase.until <= now) group.phase = asking(now);
    const { phase } = group;
    if (phase.status === 'yielding' || phase.nextAt > now) return;
    if (phase.status === 'polling') return this.#poll(group, phase, now, round);
    if (phase.sent < phase.probes) return this.#ask(group, phase, now, round);
    if (now > after(phase.nextAt, CHECKED_LATE_MS)) {
      group.phase = asking(now);
      return this.#advanceGroup(group, now, round);
    }
    const floor = floorOf(group);
    if (now < floor) group.phase = askingUntil(floor, now, phase);
    else if (phase.isProven || phase.since === undefined || this.#isOver(group, now))
      this.#letGo(group, now, round);
    else this.#askOnceMore(group, phase, now, round);
  }

  /** Whether the lifetime's expiry allows the failover. It does not if this host expects replies from peers, because it is then isolated. */
  #isOver(group: Group, now: Instant): boolean {
    return isOver(group, now) && this.#answeredIn(group)?.isExpected !== true;
  }

  #askOnceMore(group: Group, phase: Asking, now: Instant, round: Round): void {
    if (!this.#budget.takeAll(1 + group.samples.size, now)) return;
    this.#broadcast(group, round);
    const { ifIndex, predecessor } = group;
    round.frames.push({ ifIndex, ip: predecessor.ip, to: predecessor.mac });
    phase.unproven += 1;
    phase.nextAt = after(now, TAKE_OVER_PROBE_INTERVAL_MS);
    this.#prove(group, phase);
    if (phase.unproven <= UNHEARD_AFTER) return;
    if (phase.isProven) phase.sent = 1;
    else phase.nextAt = nextUnheard(group, phase, now);
  }

  /** Records whether this host has connectivity. A host that was just isolated, or cannot send, would find every VIP silent. */
  #prove(group: Group, phase: Asking): void {
    const { answeredAt } = group;
    const { since } = phase;
    const until = this.#answeredIn(group)?.until;
    phase.isProven ||= until === undefined || since === undefined || until >= since;
    phase.isProven ||= answeredAt !== undefined && since !== undefined && answeredAt >= since;
  }

  #answeredIn({ ifIndex, samples }: Group): Answered | undefined {
    const [ip] = samples;
    return ip === undefined ? undefined : this.#hearing.answeredAt?.(ifIndex, ip);
  }

  #ask(group: Group, phase: Asking, now: Instant, round: Round): void {
    if (phase.sent === 0 && isNearLifetimeEnd(group, now)) this.#sample(group, this.#sampleCount(group, now));
    if (!this.#budget.takeAll(group.samples.size, now)) return;
    this.#broadcast(group, round);
    if (phase.sent === 0) this.#askHost(group, now, round);
    phase.sent += 1;
    phase.since ??= now;
    this.#prove(group, phase);
    phase.nextAt = after(now, phase.intervalMs);
  }

  #poll(group: Group, phase: Served, now: Instant, round: Round): void {
    if (phase.sentAt !== undefined) return this.#missed(group, phase, now, round);
    this.#pollAnother(group, phase, now, round);
    if (!this.#budget.takeAll(1, now)) return;
    round.frames.push({ ifIndex: group.ifIndex, ip: phase.sample, to: group.predecessor.mac });
    phase.sentAt = now;
    phase.nextAt = missedAt(group, now);
  }

  /**
   * Picks the next VIP to poll, in rotation, because VIPs may expire at different times. A VIP that seemed to expire early is polled again.
   */
  #pollAnother(group: Group, phase: Served, now: Instant, round: Round): void {
    const ended = partedBy(group, now);
    if (ended !== undefined) {
      phase.sample = ended;
      // A reply for the previous owner's node IP proves this host's connectivity.
      return this.#askHost(group, now, round);
    }
    const { waiting } = group;
    const [next] = waiting;
    if (next === undefined) return;
    const [ip, since] = next;
    waiting.delete(ip);
    waiting.set(ip, since);
    phase.sample = ip;
  }

  #missed(group: Group, phase: Served, now: Instant, round: Round): void {
    const { ifIndex, predecessor } = group;
    const { sample: ip } = phase;
    if (partedBy(group, now) === ip && answeredSince(group, phase)) {
      group.mixed = true;
      return this.#letGo(group, now, round);
    }
    this.#sampleAnew(group, ip, now);
    if (!this.#budget.takeAll(1 + group.samples.size, now)) return;
    group.ended ??= { ip, at: now };
    round.frames.push({ ifIndex, ip, to: predecessor.mac });
    this.#broadcast(group, round);
    // A kernel that removes a VIP still replies for its node IP, which proves this host's connectivity.
    this.#askHost(group, now, round);
    group.missedAt = now;
    group.phase = doubting(group, now);
  }

  /** Picks new samples, including the VIP whose poll timed out. */
  #sampleAnew(group: Group, missed: Ip, now: Instant): void {
    const count = this.#sampleCount(group, now);
    group.samples.clear();
    group.samples.add(missed);
    this.#sample(group, count);
  }

  /** Uses many samples if they must represent the whole group, limited to what the budget allows for three probes each. */
  #sampleCount(group: Group, now: Instant): number {
    const affordable = Math.floor(this.#budget.available(now) / 3) - 1;
    return endedEarly(group, now) ? SAMPLES : Math.max(SAMPLES, Math.min(LIFETIME_END_SAMPLES, affordable));
  }

  /** Handles a reply from the previous owner for the VIP `ip`. */
  #answered(group: Group, ip: Ip, now: Instant): void {
    const { phase, ifIndex, predecessor, host } = group;
    if (group.ended?.ip === ip) group.ended = undefined;
    if (group.servedSince === undefined) {
      group.servedSince = now;
      const { name: by, mac } = predecessor;
      this.#served.push({ ip, ifIndex, by, mac, addresses: group.waiting.size });
    }
    if (phase.status !== 'polling') {
      host.isAsked = false;
      host.nextAt = now;
      group.phase = { status: 'polling', sample: ip, sentAt: undefined, nextAt: nextPoll(group, now) };
    } else if (phase.sentAt !== undefined) {
      phase.nextAt = nextPoll(group, phase.sentAt);
      phase.sentAt = undefined;
    }
  }

  #askHost(group: Group, now: Instant, round: Round): void {
    if (!this.#budget.takeAll(1, now)) return;
    const { host, ifIndex, phase, predecessor } = group;
    // A silent node IP indicates a switch's proxy replies only while the VIPs still answer.
    if (host.isAsked && phase.status === 'polling') host.misses += 1;
    host.isAsked = true;
    round.frames.push({ ifIndex, ip: predecessor.ip, to: predecessor.mac });
    host.nextAt = nextHostPoll(group, now);
  }

  /** Ends the wait of all VIPs in the group. Each is either free for the standby to add, or must be probed individually. */
  #letGo(group: Group, now: Instant, round: Round): void {
    const standForAll = !endedEarly(group, now);
    const { since: askedAt = now } = group.phase.status === 'probing' ? group.phase : {};
    for (const [ip, joinedAt] of group.waiting) {
      this.#groupOf.delete(ip);
      // The probes do not cover a VIP that joined after the first probe: another standby may have acquired it in the meantime.
      const isAsked = joinedAt <= askedAt && (standForAll || group.samples.has(ip));
      const isFree = !group.mixed && isAsked;
      if (isFree) this.#free.set(ip, now);
      round.concluded.push({ ip, how: isFree ? 'free' : 'unverified' });
    }
    // VIPs that join later start a new group and are probed again, because another standby may have acquired them.
    this.#groups.delete(group.key);
  }

  #broadcast({ ifIndex, samples }: Group, round: Round): void {
    for (const ip of samples) round.frames.push({ ifIndex, ip });
  }

  #groupFor(ifIndex: IfIndex, predecessor: Predecessor, now: Instant): Group {
    const key = `${ifIndex} ${predecessor.name} ${predecessor.ip}`;
    const known = this.#groups.get(key);
    if (known !== undefined && known.predecessor.mac === predecessor.mac) {
      known.predecessor = predecessor;
      return known;
    }
    const group: Group = {
      key,
      ifIndex,
      predecessor,
      waiting: new Map(),
      samples: new Set(),
      phase: asking(now),
      servedSince: undefined,
      host: { isAsked: false, misses: 0, nextAt: now },
      answeredAt: undefined,
      missedAt: undefined,
      ended: undefined,
      yields: 0,
      mixed: false,
    };
    // The previous owner came back with a different MAC. Move its waiting VIPs to the new group, and probe them again.
    for (const ip of known?.waiting.keys() ?? []) {
      this.#groupOf.set(ip, group);
      group.waiting.set(ip, now);
      if (group.samples.size < SAMPLES) group.samples.add(ip);
    }
    this.#groups.set(key, group);
    return group;
  }

  #addSample(group: Group, ip: Ip, now: Instant): void {
    group.samples.add(ip);
    if (group.phase.status === 'probing' && group.phase.sent > 0) group.phase = asking(now);
  }

  /** Replaces a sample that left the group, and restarts the probe series if it has begun. */
  #replaceSample(group: Group): void {
    const { phase } = group;
    if (phase.status === 'polling' && !group.waiting.has(phase.sample)) {
      for (const ip of group.samples) phase.sample = ip;
      phase.sentAt = undefined;
    }
    const before = group.samples.size;
    this.#sample(group, SAMPLES);
    if (group.samples.size > before && phase.status === 'probing' && phase.sent > 0)
      group.phase = asking(instant(0));
  }

  /** Adds samples up to `count`, at uneven distances over the waiting VIPs, because adjacent VIPs are renewed and expire together. */
  #sample({ samples, waiting }: Group, count: number): void {
    let at = 0;
    for (const ip of waiting.keys()) {
      if (samples.size >= count) return;
      if ((at * GOLDEN_RATIO) % 1 < count / waiting.size) samples.add(ip);
      at += 1;
    }
  }
}
