import type { Acquisition } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, doublingPauseMs, earliest, type Instant } from '../../lib/time.ts';
import type { IfIndex, WireEvidence } from '../types.ts';
import { FramePace } from '../wire/frame-rate-limit.ts';
import type { WireClaim } from '../wire/wire-claims.ts';
import {
  type Hearing,
  type StillServed,
  type TakeOverState,
  TakeOvers,
  YIELD_MS,
  YIELDS,
} from './failover-probes.ts';
import { NicPolls } from './nic-polls.ts';
import {
  AHEAD,
  CONFLICT_RETRY_MS,
  evenPace,
  LATE_ANSWER_MS,
  type Pace,
  type ProbeFrame,
  Probing,
  probeBudget,
  WAITED_FOR,
} from './probing.ts';

/**
 * What the wire must have said before lbd adds an address. It depends on how this host became entitled to the address:
 *
 *   first       silence, which lbd may have found ahead of time (`probing.ts`), unless another station claimed it since
 *   return      silence found now, by quick probes; older evidence does not count
 *   hand-over   nothing until the time limit of the owner, which agreed and still answers; later as `return`
 *   take-over   silence of the owner that is gone (`failover-probes.ts`); as `return` after this host has held the address
 *
 * An answer from any other station is a conflict. lbd asks again after pauses that double, or when the station is a NIC of a
 * member that does not answer any more (`nic-polls.ts`).
 */

const RETURN = evenPace(20);
/** Silence counts this long for an address that had an owner lately. */
const RECENT_MS = 300;
const CONFLICT_FIRST_RETRY_MS = 1_000;
/** A kernel removes hundreds of addresses within this time. */
const REMOVING_MS = 100;
/** lbd may add an address this long after it decided to; later, it asks the wire again. 10,000 at once take 2 s. */
const ADD_WITHIN_MS = 5_000;
/** The same for an address that other hosts may take as well. */
const CONTESTED_ADD_WITHIN_MS = 300;

export const FIRST: Acquisition = { kind: 'first' };

type Entitled = {
  readonly entry: Acquisition;
  /** This host has held the address since, or the time limit is over: from now on as `return`. */
  isSpent: boolean;
  /**
   * The owner's silence for other addresses proves nothing for this one. As `return`, until the owner is
   * heard to answer for it.
   */
  isAlone: boolean;
  /** When lbd asks once more for an address that is alone and was answered for. */
  askAgainAt: Instant | undefined;
  /** Consecutive questions that another station answered. */
  conflicts: number;
  /** How often lbd let another host that asked as well go first. */
  yields: number;
  /** When it was taken for the first time. */
  takenAt: Instant | undefined;
};

/** `asked`: wait for the answer. `answered`: another station has the address; lbd asks again at `retryAt`. */
export type ProbeOutcome =
  | { readonly kind: 'free' }
  | { readonly kind: 'asked' }
  | Extract<WireEvidence, { kind: 'answered' }>;

export type QuestionRound = {
  readonly frames: readonly ProbeFrame[];
  /** Presumed free since this round: the status of a Service may list them, but no host may hold them yet. */
  readonly presumed: readonly Ip[];
  /** Look at these again. */
  readonly concluded: readonly Ip[];
  readonly served: readonly StillServed[];
};

const FREE: ProbeOutcome = { kind: 'free' };
const ASKED: ProbeOutcome = { kind: 'asked' };

export class AddressProbes {
  readonly probing: Probing;
  readonly #takeOvers: TakeOvers;
  readonly #nicPolls = new NicPolls();
  readonly #hearing: Hearing | undefined;
  readonly #pace: FramePace;
  /** One for each address that is wanted. */
  readonly #entitled = new Map<Ip, Entitled>();

  constructor(budget = probeBudget(), hearing?: Hearing, pace = new FramePace()) {
    this.probing = new Probing(budget, pace);
    this.#pace = pace;
    this.#takeOvers = new TakeOvers(budget, hearing);
    this.#hearing = hearing;
  }

  /**
   * The pace of the question for a free address that a Service waits for. A station that was heard to have the address
   * lately may answer slowly, for example one with a sleeping radio.
   */
  paceFor(ip: Ip, ifIndex: IfIndex, now: Instant): Pace {
    const known = this.probing.evidence(ip, now);
    if (known?.kind === 'answered' && known.releasingSince === undefined) return AHEAD;
    const mac = this.#hearing?.overheard?.stationOf(ip, ifIndex, now);
    return mac === undefined || this.isMember(mac) ? WAITED_FOR : AHEAD;
  }

  /**
   * Sets how `ip` may be taken from now on. An address that is held is not taken again. Returns whether that
   * changes anything.
   */
  entitle(ip: Ip, entry: Acquisition, isHeld: boolean): boolean {
    const known = this.#entitled.get(ip);
    if (known !== undefined && isSame(known.entry, entry)) return false;
    if (known !== undefined && isSamePredecessor(known.entry, entry)) {
      this.#entitled.set(ip, { ...known, entry });
      return true;
    }
    const takenAt = isHeld ? known?.takenAt : undefined;
    this.#entitled.set(ip, {
      entry,
      isSpent: isHeld,
      isAlone: false,
      askAgainAt: undefined,
      conflicts: 0,
      yields: 0,
      takenAt,
    });
    if (entry.kind !== 'first' && !isHeld) this.forget(ip);
    return true;
  }

  /** `ip` is no longer wanted. Its evidence stays, because it may tell whether a Service can get the address. */
  revoke(ip: Ip): void {
    this.#entitled.delete(ip);
    this.#nicPolls.leave(ip);
    this.#takeOvers.leave(ip);
  }

  /** An addition missed its deadline. lbd asks the wire (again), even if the owner had agreed to hand the address over. */
  late(ip: Ip): void {
    if (this.#entitled.get(ip)?.entry.kind === 'hand-over') this.spend(ip);
    else this.forget(ip);
  }

  /** This host holds `ip` now. What entitled it to take the address does not count a second time. */
  spend(ip: Ip): void {
    const entitled = this.#entitled.get(ip);
    if (entitled !== undefined) {
      entitled.isSpent = true;
      entitled.conflicts = 0;
      entitled.yields = 0;
    }
    this.forget(ip);
  }

  /** lbd added `ip` after it found the wire silent. */
  taken(ip: Ip, now: Instant): void {
    const entitled = this.#entitled.get(ip);
    if (entitled?.entry.kind === 'first') entitled.takenAt = now;
  }

  /**
   * A station answers for `ip`, which is held here. Returns whether that answers a probe from before, so
   * that lbd must give `ip` back.
   */
  answeredLate(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant): boolean {
    const takenAt = this.#entitled.get(ip)?.takenAt;
    if (takenAt === undefined) return false;
    if (now > after(takenAt, LATE_ANSWER_MS) && !this.probing.isConfirming(ip)) return false;
    this.probing.answered(ip, ifIndex, mac, now, this.#conflictPauseMs(ip, true));
    return true;
  }

  /** Whether another machine has answered for `ip`, which this host was about to take because the wire was silent before. */
  isFoundTaken(ip: Ip, now: Instant): boolean {
    if (mannerOf(this.#entitled.get(ip), now) !== 'first') return false;
    const known = this.probing.isConfirming(ip) ? this.probing.evidence(ip, now) : undefined;
    return known?.kind === 'answered' && !this.isMember(known.mac);
  }

  isMember(mac: Mac): boolean {
    return this.#hearing?.memberOf?.(mac) !== undefined;
  }

  /** Whether the station is a member whose lbd has stopped, and which may still have addresses of lbd. */
  isLeftOver(mac: Mac): boolean {
    return this.#hearing?.memberOf?.(mac) === 'ended';
  }

  /** Forgets all that is known about `ip`, and stops asking for it. */
  forget(ip: Ip): void {
    this.probing.forget(ip);
    this.#nicPolls.leave(ip);
    this.#takeOvers.leave(ip);
  }

  /** Whether lbd may add `ip` on that NIC. Asks the wire if it has not said so yet. */
  ask(ip: Ip, ifIndex: IfIndex, now: Instant): ProbeOutcome {
    const entitled = this.#entitled.get(ip);
    const manner = mannerOf(entitled, now);
    if (manner === 'hand-over') return FREE;
    if (this.#takeOvers.isFree(ip, now)) return FREE;
    const known = this.probing.evidence(ip, now);
    const isOutdated =
      known !== undefined && this.#hearing?.overheard?.isClaimedAfter(ip, ifIndex, known.at) === true;
    if (known?.kind === 'silent' && !isOutdated && manner !== 'take-over') {
      if (manner === 'first') this.probing.confirm(ip, ifIndex, now);
      if (manner === 'first' || now <= after(known.at, RECENT_MS)) return FREE;
    }
    if (known?.kind === 'answered' && now < known.retryAt && !this.probing.isAsking(ip)) {
      if (entitled !== undefined && this.isMember(known.mac))
        this.#nicPolls.join(ip, ifIndex, known.mac, now);
      return known;
    }
    if (manner === 'take-over' && entitled?.entry.kind === 'take-over') {
      this.#takeOvers.join(ip, ifIndex, entitled.entry.predecessor, now);
    } else {
      const pace = isOutdated ? this.paceFor(ip, ifIndex, now) : AHEAD;
      this.probing.request(ip, ifIndex, now, manner === 'first' ? pace : RETURN);
    }
    return ASKED;
  }

  /** Until when lbd may add `ip`, if it decides so now. */
  addUntil(ip: Ip, now: Instant): Instant {
    const { entry, isSpent } = this.#entitled.get(ip) ?? { entry: FIRST, isSpent: false };
    if (entry.kind === 'hand-over' && !isSpent && now <= entry.until) return entry.until;
    return after(now, entry.kind === 'first' ? ADD_WITHIN_MS : CONTESTED_ADD_WITHIN_MS);
  }

  /** The host changed; see `Probing.keepOnly()`. Take-overs follow when lbd looks at each address. */
  keepOnly(nicOf: (ip: Ip) => IfIndex | undefined): void {
    this.probing.keepOnly(nicOf);
  }

  takeOver(ip: Ip): TakeOverState | undefined {
    return this.#takeOvers.state(ip);
  }

  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    return (
      this.probing.isAsking(ip) ||
      this.probing.isConfirming(ip) ||
      this.#takeOvers.isInterestedIn(ip, ifIndex)
    );
  }

  /**
   * Another host claims an address that is not held here. `hasEnded`: it is a member whose lbd has stopped. Returns whether
   * to look at the address again.
   */
  heard(
    claim: WireClaim,
    ifIndex: IfIndex,
    ownMac: Mac | undefined,
    hasEnded: boolean,
    now: Instant,
  ): boolean {
    const { ip, mac, kind } = claim;
    if (claim.isReply) this.#nicPolls.heard(ip, mac, now);
    if (kind === 'wants') {
      if (ownMac !== undefined) this.#wanted(ip, mac, ownMac, ifIndex, now);
      return false;
    }
    const entitled = this.#entitled.get(ip);
    if (entitled !== undefined && isStillServed(entitled, mac)) return this.#rejoin(ip, entitled, now);
    const isLeftOver = hasEnded && this.#hadAnotherSince(ip, mac);
    const who = this.#takeOvers.heard(claim, ifIndex, now, isLeftOver);
    if (who === 'predecessor' || isLeftOver) return false;
    const retryMs = this.#conflictPauseMs(ip, who === 'other' || this.probing.isAsking(ip));
    if (who === 'nobody') return this.probing.heard(ip, mac, now, retryMs);
    this.probing.answered(ip, ifIndex, mac, now, retryMs);
    return true;
  }

  /**
   * The gone owner let go of other addresses but still answers for this one. Its kernel may be about to remove it as well, so lbd
   * asks once more, slowly, as that kernel is busy. Then it waits for the owner's silence, as for any other owner. Returns whether
   * to look at the address again.
   */
  #rejoin(ip: Ip, entitled: Entitled, now: Instant): boolean {
    if (entitled.askAgainAt === undefined && this.probing.isAsking(ip)) {
      entitled.askAgainAt = after(now, REMOVING_MS);
      this.probing.restart(ip, entitled.askAgainAt, AHEAD);
    }
    if (entitled.askAgainAt !== undefined && now < entitled.askAgainAt) return false;
    entitled.isAlone = false;
    this.probing.forget(ip);
    return true;
  }

  /**
   * Whether `ip` had another owner after the station that answers for it. If lbd has stopped on that station, nobody can
   * make it let go. Clients that know the last owner would have no service until the lifetime ends.
   */
  #hadAnotherSince(ip: Ip, mac: Mac): boolean {
    const { entry } = this.#entitled.get(ip) ?? { entry: FIRST };
    return entry.kind === 'take-over' ? entry.predecessor.mac !== mac : entry.kind !== 'first';
  }

  unsent(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) this.probing.unsent(ip);
    this.#takeOvers.unsent(ips, now);
  }

  advance(now: Instant): QuestionRound {
    // Take-overs first: clients wait for them, and most other questions are asked ahead of time.
    const takeOvers = this.#takeOvers.advance(now);
    for (const { ip, how } of takeOvers.concluded) {
      const entitled = this.#entitled.get(ip);
      if (entitled !== undefined && how === 'alone') {
        entitled.isAlone = true;
        entitled.askAgainAt = undefined;
      }
      this.probing.forget(ip);
    }
    const probes = this.probing.advance(now);
    const polls = this.#nicPolls.advance(now);
    for (const { ifIndex, ip } of [...takeOvers.frames, ...polls.frames]) this.#pace.sent(ifIndex, ip, now);
    // The answer that was heard does not count any more: lbd asks again when it looks at these.
    for (const ip of polls.silent) this.probing.forget(ip);
    return {
      frames: [...takeOvers.frames, ...polls.frames, ...probes.frames],
      presumed: probes.presumed,
      concluded: [...takeOvers.concluded.map(({ ip }) => ip), ...polls.silent, ...probes.concluded],
      served: takeOvers.served,
    };
  }

  deadline(): Instant {
    return earliest(this.probing.deadline(), this.#takeOvers.deadline(), this.#nicPolls.deadline());
  }

  /**
   * Another host probes for `ip` as well. Two hosts that do not know of each other must not both find it free. The one with
   * the lower MAC goes on (RFC 5227 2.1.1 would have both give up).
   */
  #wanted(ip: Ip, mac: Mac, ownMac: Mac, ifIndex: IfIndex, now: Instant): void {
    this.#takeOvers.wanted(ip, mac, ownMac, ifIndex, now);
    const entitled = this.#entitled.get(ip);
    if (entitled === undefined || mac >= ownMac || entitled.yields >= YIELDS || !this.probing.isAsking(ip))
      return;
    entitled.yields += 1;
    this.probing.restart(ip, after(now, YIELD_MS));
  }

  #conflictPauseMs(ip: Ip, wasAsked: boolean): number {
    const entitled = this.#entitled.get(ip);
    if (entitled === undefined || this.#nicPolls.has(ip)) return CONFLICT_RETRY_MS;
    if (wasAsked || entitled.conflicts === 0) entitled.conflicts += 1;
    return doublingPauseMs(entitled.conflicts, CONFLICT_FIRST_RETRY_MS, CONFLICT_RETRY_MS);
  }
}

function mannerOf(entitled: Entitled | undefined, now: Instant): Acquisition['kind'] {
  if (entitled === undefined) return 'first';
  const { entry, isSpent, isAlone } = entitled;
  if (entry.kind === 'first' || entry.kind === 'return') return entry.kind;
  if (isSpent || isAlone) return 'return';
  return entry.kind === 'hand-over' && now > entry.until ? 'return' : entry.kind;
}

/** Whether `mac` is the owner that is gone, of an address that lbd asks for by itself. */
function isStillServed({ entry, isSpent, isAlone }: Entitled, mac: Mac): boolean {
  return isAlone && !isSpent && entry.kind === 'take-over' && entry.predecessor.mac === mac;
}

function isSame(left: Acquisition, right: Acquisition): boolean {
  if (left === right) return true;
  if (left.kind === 'hand-over' && right.kind === 'hand-over')
    return left.from === right.from && left.until === right.until;
  if (left.kind !== 'take-over' || right.kind !== 'take-over') return left.kind === right.kind;
  const { notBefore, lifetimeEndsAt } = left.predecessor;
  const isUnchanged =
    notBefore === right.predecessor.notBefore && lifetimeEndsAt === right.predecessor.lifetimeEndsAt;
  return isUnchanged && isSamePredecessor(left, right);
}

function isSamePredecessor(left: Acquisition, right: Acquisition): boolean {
  if (left.kind !== 'take-over' || right.kind !== 'take-over') return false;
  const { name, mac, ip } = left.predecessor;
  return name === right.predecessor.name && mac === right.predecessor.mac && ip === right.predecessor.ip;
}
