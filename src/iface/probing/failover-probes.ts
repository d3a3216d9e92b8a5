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
 * Decides when lbd may take the addresses of an owner that seems gone: when the wire is silent (safety rule 3). All
 * addresses of one predecessor on one NIC are a group, and lbd probes for a few samples that stand for all. When some
 * addresses have ended and others are still answered for, lbd probes for each by itself, because a kernel may keep
 * longer what was renewed last.
 *
 *   asking ──silence, and not before the floor──► free: all that wait may be added
 *     │ ▲ └──another heir with a lower MAC asks too──► yielding ──YIELD_MS──► asking
 *     │ └──one poll missed── served: the predecessor still answers; each address in turn is polled by unicast
 *     └──its MAC answers───────►┘
 *
 * An answer with the predecessor's MAC counts as long as that host answers for its own address as well: a switch that
 * suppresses ARP (RFC 9161) goes on answering for a host that is off. When the host itself is silent, its addresses are
 * free FABRIC_MS after the end of the last lifetime that it can have given them.
 *
 * Silence counts only if this host is heard. If anybody is there who could answer it, somebody must have answered a
 * frame that it sent between the first probe and the last (`AnsweredAt`). An answer of the predecessor's kernel for
 * its own address is enough. Until then lbd goes on probing. In a cluster of two hosts, the end of the predecessor's
 * last lifetime is enough.
 *
 * A predecessor that answered until its host fell silent as well may be cut off. From then on it has
 * `floorMs` to let go (`floorOf()`).
 *
 * An answer with another MAC is a conflict. It ends the wait for that address, and lbd probes for each of
 * the others by itself.
 *
 * Bounded by the addresses that wait; frames by the budget that all questions of the host share.
 */

export const SAMPLES = 3;
/** Upper limit, with the samples that are added because another heir asks for them. */
const MOST_SAMPLES = LIFETIME_END_SAMPLES + SAMPLES;
/** After this many more probes without any answer, lbd backs off. When somebody answers, it sends several probes again. */
const UNHEARD_AFTER = 3;
export const YIELD_MS = 100;
/** lbd yields this often at most, so that a station that always asks for an address and never takes it does not block it. */
export const YIELDS = 3;
/** How long an address that was found free counts as free. */
export const FREE_BELIEVED_MS = 200;
/** Its multiples, modulo 1, are spread evenly over every interval. */
const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2;

export type StillServed = {
  readonly ip: Ip;
  readonly ifIndex: IfIndex;
  readonly by: MemberName;
  readonly mac: Mac;
  /** How many addresses wait for that predecessor. */
  readonly addresses: number;
};

export type TakeOverRound = {
  readonly frames: readonly ProbeFrame[];
  /** These wait no longer. `free`: lbd may add it. `alone`: lbd has to probe for it by itself. */
  readonly concluded: readonly { readonly ip: Ip; readonly how: 'free' | 'alone' }[];
  /** Groups whose predecessor was found to answer. */
  readonly served: readonly StillServed[];
};

/** State of an address that waits to be taken over. */
export type TakeOverState = {
  readonly predecessor: Predecessor;
  /** Since when the predecessor was heard to answer; undefined: not yet. */
  readonly servedSince: Instant | undefined;
  /** Set when the host itself is silent, so that only a switch can answer: when lbd stops counting those answers. */
  readonly fabricUntil: Instant | undefined;
};

/**
 * How well others hear this host where that address belongs. Undefined: nobody there could answer it, so silence alone
 * decides once the election allows the take-over.
 */
export type AnsweredAt = (ifIndex: IfIndex, ip: Ip) => Answered | undefined;

/** What this host hears besides the answers to its questions. */
export type Hearing = {
  readonly answeredAt?: AnsweredAt | undefined;
  readonly overheard?: RecentClaims;
  /** Whether that station is another cluster member. */
  readonly memberOf?: ((mac: Mac) => WireMember | undefined) | undefined;
};

type Round = { readonly frames: ProbeFrame[]; readonly concluded: { ip: Ip; how: 'free' | 'alone' }[] };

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

  /** `ip` waits until its predecessor is silent. May be called again: `predecessor` then replaces what was known of it. */
  join(ip: Ip, ifIndex: IfIndex, predecessor: Predecessor, now: Instant): void {
    const group = this.#groupFor(ifIndex, predecessor, now);
    if (this.#groupOf.get(ip) === group) return;
    this.leave(ip);
    this.#groupOf.set(ip, group);
    const isTaken = this.#hearing.overheard?.isSaidByOther(ip, ifIndex, predecessor.mac, now) === true;
    group.waiting.set(ip, isTaken ? NEVER : now);
    if (group.samples.size < SAMPLES) this.#addSample(group, ip, now);
  }

  /** `ip` waits no longer, and what was found out about it is forgotten. */
  leave(ip: Ip): void {
    this.#free.delete(ip);
    const group = this.#groupOf.get(ip);
    if (group === undefined) return;
    this.#groupOf.delete(ip);
    group.waiting.delete(ip);
    if (group.ended?.ip === ip) group.ended = undefined;
    const isPolled = group.phase.status === 'served' && group.phase.sample === ip;
    if (group.waiting.size === 0) this.#groups.delete(group.key);
    else if (group.samples.delete(ip) || isPolled) this.#replaceSample(group);
  }

  /** Whether the wire was found silent for `ip` lately. */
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

  /** Whether claims on `ip` matter here. */
  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    if (this.#groupOf.get(ip)?.ifIndex === ifIndex) return true;
    for (const group of this.#groups.values())
      if (group.predecessor.ip === ip) return group.ifIndex === ifIndex;
    return false;
  }

  /**
   * A station claims `ip`. `predecessor`: it is the last owner. `other`: it is another station, and `ip` waits no
   * longer. `nobody`: the claim does not matter here. `isLeftOver`: lbd on that station has stopped, so only a claim
   * of the predecessor counts.
   */
  heard(
    { ip, mac, isReply }: WireClaim,
    ifIndex: IfIndex,
    now: Instant,
    isLeftOver = false,
  ): 'predecessor' | 'other' | 'nobody' {
    for (const group of this.#groups.values()) {
      const { predecessor, host } = group;
      if (predecessor.ip !== ip || predecessor.mac !== mac || group.ifIndex !== ifIndex) continue;
      if (isReply) answeredForItself(group, now);
      host.isAsked = false;
      host.misses = 0;
    }
    const group = this.#groupOf.get(ip);
    if (group?.ifIndex !== ifIndex) return 'nobody';
    if (group.predecessor.mac === mac) {
      if (isReply) group.answeredAt = now;
      this.#answered(group, ip, now);
      return 'predecessor';
    }
    if (isLeftOver) return 'nobody';
    group.mixed = true;
    this.leave(ip);
    return 'other';
  }

  /**
   * Another host probes for `ip` as well, as an heir with another view of the members does. The one with the lower MAC goes
   * on, and the other looks again after YIELD_MS. The first one must probe for `ip` itself and not for other samples, so
   * that the other host hears of it.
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

  /** The NIC did not send the last frames for these: silence after them proves nothing. */
  unsent(ips: readonly Ip[], now: Instant): void {
    const concerned = new Set<Group>();
    for (const ip of ips) {
      const waitingIn = this.#groupOf.get(ip);
      if (waitingIn !== undefined) concerned.add(waitingIn);
      for (const group of this.#groups.values()) if (group.predecessor.ip === ip) group.host.isAsked = false;
    }
    for (const { phase } of concerned) {
      if (phase.status === 'asking') {
        phase.sent = Math.max(0, phase.sent - 1);
        phase.nextAt = after(now, phase.intervalMs);
      } else if (phase.status === 'served') {
        phase.sentAt = undefined;
        phase.nextAt = after(now, ANSWER_WITHIN_MS);
      }
    }
  }

  /** Sends the probes that are due and within the budget, and draws conclusions. */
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
    if (phase.status === 'served') return this.#poll(group, phase, now, round);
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

  /**
   * If this host is one of several and nobody answers it, it is cut off itself. Then the end of the lifetime
   * proves nothing.
   */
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

  /** Notes whether this host is heard. One that was cut off a moment ago, or that cannot send, finds every wire silent. */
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
   * Polls each address in turn, because they may not end together. The first that seemed to end is polled
   * again before lbd believes it.
   */
  #pollAnother(group: Group, phase: Served, now: Instant, round: Round): void {
    const ended = partedBy(group, now);
    if (ended !== undefined) {
      phase.sample = ended;
      // An answer of the predecessor for its own address proves that this host is heard.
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
    // A kernel that removes an address still answers for its own, which proves that this host is heard.
    this.#askHost(group, now, round);
    group.missedAt = now;
    group.phase = doubting(group, now);
  }

  /** Chooses `missed` and others. */
  #sampleAnew(group: Group, missed: Ip, now: Instant): void {
    const count = this.#sampleCount(group, now);
    group.samples.clear();
    group.samples.add(missed);
    this.#sample(group, count);
  }

  /** Many when the samples stand for all, as far as the budget has frames for three questions. */
  #sampleCount(group: Group, now: Instant): number {
    const affordable = Math.floor(this.#budget.available(now) / 3) - 1;
    return endedEarly(group, now) ? SAMPLES : Math.max(SAMPLES, Math.min(LIFETIME_END_SAMPLES, affordable));
  }

  /** The predecessor answers for `ip`. */
  #answered(group: Group, ip: Ip, now: Instant): void {
    const { phase, ifIndex, predecessor, host } = group;
    if (group.ended?.ip === ip) group.ended = undefined;
    if (group.servedSince === undefined) {
      group.servedSince = now;
      const { name: by, mac } = predecessor;
      this.#served.push({ ip, ifIndex, by, mac, addresses: group.waiting.size });
    }
    if (phase.status !== 'served') {
      host.isAsked = false;
      host.nextAt = now;
      group.phase = { status: 'served', sample: ip, sentAt: undefined, nextAt: nextPoll(group, now) };
    } else if (phase.sentAt !== undefined) {
      phase.nextAt = nextPoll(group, phase.sentAt);
      phase.sentAt = undefined;
    }
  }

  #askHost(group: Group, now: Instant, round: Round): void {
    if (!this.#budget.takeAll(1, now)) return;
    const { host, ifIndex, phase, predecessor } = group;
    // While the addresses are silent as well, a silent host is no sign of a switch that answers in its place.
    if (host.isAsked && phase.status === 'served') host.misses += 1;
    host.isAsked = true;
    round.frames.push({ ifIndex, ip: predecessor.ip, to: predecessor.mac });
    host.nextAt = nextHostPoll(group, now);
  }

  #letGo(group: Group, now: Instant, round: Round): void {
    const standForAll = !endedEarly(group, now);
    const { since: askedAt = now } = group.phase.status === 'asking' ? group.phase : {};
    for (const [ip, joinedAt] of group.waiting) {
      this.#groupOf.delete(ip);
      // Another heir may have known earlier that it may take the address. It can have taken what joined
      // after the first probe.
      const isAsked = joinedAt <= askedAt && (standForAll || group.samples.has(ip));
      const isFree = !group.mixed && isAsked;
      if (isFree) this.#free.set(ip, now);
      round.concluded.push({ ip, how: isFree ? 'free' : 'alone' });
    }
    // lbd probes again for addresses that join later: another heir may have taken them since.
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
    // Another MAC of the same host: it came back with another NIC. lbd probes again for the addresses that waited.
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
    if (group.phase.status === 'asking' && group.phase.sent > 0) group.phase = asking(now);
  }

  /** Replaces a sample that left. The question starts again at the next opportunity. */
  #replaceSample(group: Group): void {
    const { phase } = group;
    if (phase.status === 'served' && !group.waiting.has(phase.sample)) {
      for (const ip of group.samples) phase.sample = ip;
      phase.sentAt = undefined;
    }
    const before = group.samples.size;
    this.#sample(group, SAMPLES);
    if (group.samples.size > before && phase.status === 'asking' && phase.sent > 0)
      group.phase = asking(instant(0));
  }

  /**
   * Adds samples up to `count`, spread over all waiting addresses at uneven distances: neighbours are
   * renewed and end together.
   */
  #sample({ samples, waiting }: Group, count: number): void {
    let at = 0;
    for (const ip of waiting.keys()) {
      if (samples.size >= count) return;
      if ((at * GOLDEN_RATIO) % 1 < count / waiting.size) samples.add(ip);
      at += 1;
    }
  }
}
