import type { Acquisition } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, exponentialBackoffMs, type Instant } from '../../lib/time.ts';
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
 * Decides whether lbd may add a VIP (safety rule 3). The probe result that it requires depends on how this host acquires the VIP:
 *
 *   `first`       no reply. A result cached ahead of time (`probing.ts`) counts, unless another machine has claimed the VIP since
 *   `return`      no reply to a new, fast probe series. Cached results do not count
 *   `hand-over`   none, because the owner agreed and still answers. After the owner's deadline, the same as `return`
 *   `take-over`   no reply from the failed owner (`failover-probes.ts`). Once this host has held the VIP, the same as `return`
 *
 * A reply from any other machine is a conflict. lbd probes again with exponential backoff, or, if the reply came from a cluster
 * member's NIC, as soon as that NIC stops answering (`nic-polls.ts`).
 */

const RETURN = evenPace(20);
/** How long a "no reply" result stays valid for a VIP that recently had an owner. */
const RECENT_MS = 300;
const CONFLICT_FIRST_RETRY_MS = 1_000;
/** Enough time for a kernel to remove hundreds of addresses. */
const REMOVING_MS = 100;
/** lbd must add a VIP within this time after deciding to, or probe it again. Adding 10,000 at once takes 2 s. */
const ADD_WITHIN_MS = 5_000;
/** Replaces `ADD_WITHIN_MS` for a VIP that other hosts may also try to acquire. */
const CONTESTED_ADD_WITHIN_MS = 300;

export const FIRST: Acquisition = { kind: 'first' };

type Entitled = {
  readonly entry: Acquisition;
  /** True once this host has held the VIP, or has missed the hand-over deadline. The VIP is then probed as for `return`. */
  isSpent: boolean;
  /** True if the failover group's samples did not clear this VIP. It is probed as for `return`, until the previous owner replies for it. */
  isAlone: boolean;
  /** When to probe once more, after the previous owner replied to an individual probe. */
  askAgainAt: Instant | undefined;
  /** The number of consecutive probe series that another machine answered. */
  conflicts: number;
  /** How often this host has yielded to another host that probed the same VIP. */
  yields: number;
  /** When this host added the VIP. Set only for a `first` acquisition. */
  takenAt: Instant | undefined;
};

/** `probing`: no result yet. `answered`: another machine has the address, and lbd probes again at `retryAt`. */
export type ProbeOutcome =
  | { readonly kind: 'free' }
  | { readonly kind: 'probing' }
  | Extract<WireEvidence, { kind: 'answered' }>;

export type QuestionRound = {
  readonly frames: readonly ProbeFrame[];
  /** Addresses that are newly presumed free: a Service's status may list them, but no host may add them yet. */
  readonly presumed: readonly Ip[];
  /** Addresses with a new probe result, which the caller must reconcile. */
  readonly concluded: readonly Ip[];
  readonly served: readonly StillServed[];
};

const FREE: ProbeOutcome = { kind: 'free' };
const ASKED: ProbeOutcome = { kind: 'probing' };

export class AddressProbes {
  readonly probing: Probing;
  readonly #takeOvers: TakeOvers;
  readonly #nicPolls = new NicPolls();
  readonly #hearing: Hearing | undefined;
  readonly #pace: FramePace;
  /** One entry for each VIP that this host should hold. */
  readonly #entitled = new Map<Ip, Entitled>();

  constructor(budget = probeBudget(), hearing?: Hearing, pace = new FramePace()) {
    this.probing = new Probing(budget, pace);
    this.#pace = pace;
    this.#takeOvers = new TakeOvers(budget, hearing);
    this.#hearing = hearing;
  }

  /**
   * The probe timing for a free address that a Service is waiting for. Uses the slow timing if a machine outside the cluster recently
   * claimed the address, because that machine may reply late, for example with a sleeping radio.
   */
  paceFor(ip: Ip, ifIndex: IfIndex, now: Instant): Pace {
    const known = this.probing.evidence(ip, now);
    if (known?.kind === 'answered' && known.releasingSince === undefined) return AHEAD;
    const mac = this.#hearing?.overheard?.stationOf(ip, ifIndex, now);
    return mac === undefined || this.isMember(mac) ? WAITED_FOR : AHEAD;
  }

  /** Sets how this host acquires `ip`; a VIP that is already held is not probed again. Returns whether anything changed. */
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

  /** Stops acquiring `ip`. Keeps its probe result, which may decide whether a Service can get the address. */
  revoke(ip: Ip): void {
    this.#entitled.delete(ip);
    this.#nicPolls.leave(ip);
    this.#takeOvers.leave(ip);
  }

  /** Handles a kernel add that missed its deadline: `ip` must be probed, even if its owner had agreed to a hand-over. */
  late(ip: Ip): void {
    if (this.#entitled.get(ip)?.entry.kind === 'hand-over') this.spend(ip);
    else this.forget(ip);
  }

  /** Marks the acquisition of `ip` as used, so that the same hand-over or failover cannot justify adding the VIP twice. */
  spend(ip: Ip): void {
    const entitled = this.#entitled.get(ip);
    if (entitled !== undefined) {
      entitled.isSpent = true;
      entitled.conflicts = 0;
      entitled.yields = 0;
    }
    this.forget(ip);
  }

  /** Records when lbd added `ip` after its probes got no reply. */
  taken(ip: Ip, now: Instant): void {
    const entitled = this.#entitled.get(ip);
    if (entitled?.entry.kind === 'first') entitled.takenAt = now;
  }

  /** Handles a reply for a VIP that this host holds. Returns true if it is a late reply to a probe, so lbd must release the VIP. */
  answeredLate(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant): boolean {
    const takenAt = this.#entitled.get(ip)?.takenAt;
    if (takenAt === undefined) return false;
    if (now > after(takenAt, LATE_ANSWER_MS) && !this.probing.isConfirming(ip)) return false;
    this.probing.answered(ip, ifIndex, mac, now, this.#conflictPauseMs(ip, true));
    return true;
  }

  /** Whether a machine outside the cluster answered the confirmation probe for `ip`, which a cached result had shown as free. */
  isFoundTaken(ip: Ip, now: Instant): boolean {
    if (mannerOf(this.#entitled.get(ip), now) !== 'first') return false;
    const known = this.probing.isConfirming(ip) ? this.probing.evidence(ip, now) : undefined;
    return known?.kind === 'answered' && !this.isMember(known.mac);
  }

  isMember(mac: Mac): boolean {
    return this.#hearing?.memberOf?.(mac) !== undefined;
  }

  /** Whether `mac` belongs to a member whose lbd has exited, and whose kernel may still hold VIPs. */
  isLeftOver(mac: Mac): boolean {
    return this.#hearing?.memberOf?.(mac) === 'ended';
  }

  /** Stops probing `ip`, and discards its probe results. */
  forget(ip: Ip): void {
    this.probing.forget(ip);
    this.#nicPolls.leave(ip);
    this.#takeOvers.leave(ip);
  }

  /** Returns whether lbd may add `ip` on the NIC. Starts probing if there is no valid result yet. */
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

  /** The deadline for adding `ip` to the kernel, if lbd decides now to add it. */
  addUntil(ip: Ip, now: Instant): Instant {
    const { entry, isSpent } = this.#entitled.get(ip) ?? { entry: FIRST, isSpent: false };
    if (entry.kind === 'hand-over' && !isSpent && now <= entry.until) return entry.until;
    return after(now, entry.kind === 'first' ? ADD_WITHIN_MS : CONTESTED_ADD_WITHIN_MS);
  }

  /** Drops the probe state of addresses whose NIC changed. Failover groups are updated later, when each VIP is reconciled. */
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
   * Handles an ARP or NDP claim on an address that this host does not hold. Returns whether the address must be reconciled.
   * `hasSenderExited` is true if the sender is a member whose lbd has exited.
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
    if (who === 'previous-owner' || isLeftOver) return false;
    const retryMs = this.#conflictPauseMs(ip, who === 'other' || this.probing.isAsking(ip));
    if (who === 'irrelevant') return this.probing.heard(ip, mac, now, retryMs);
    this.probing.answered(ip, ifIndex, mac, now, retryMs);
    return true;
  }

  /**
   * Handles a previous owner that has dropped other VIPs but still answers for `ip`. Its kernel may be busy removing them, so lbd
   * probes once more, slowly. After another reply, `ip` rejoins the failover group. Returns whether `ip` must be reconciled.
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
   * Whether `ip` has had another owner since the host with `mac`. If lbd has exited on that host, nothing can make it release `ip`.
   * Waiting for its kernel lifetime to expire would be an outage for the clients of the later owner.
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
    // Failover probes go first, because clients are waiting. Most other probes are sent ahead of time.
    const takeOvers = this.#takeOvers.advance(now);
    for (const { ip, how } of takeOvers.concluded) {
      const entitled = this.#entitled.get(ip);
      if (entitled !== undefined && how === 'unverified') {
        entitled.isAlone = true;
        entitled.askAgainAt = undefined;
      }
      this.probing.forget(ip);
    }
    const probes = this.probing.advance(now);
    const polls = this.#nicPolls.advance(now);
    for (const { ifIndex, ip } of [...takeOvers.frames, ...polls.frames]) this.#pace.sent(ifIndex, ip, now);
    // The polled NIC stopped answering, so its cached replies are stale. Reconciling these VIPs probes them again.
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
   * Breaks the tie when another host probes `ip` at the same time, so that both cannot find it free. The host with the lower MAC
   * continues, whereas RFC 5227 2.1.1 would have both give up.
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
    return exponentialBackoffMs(entitled.conflicts, CONFLICT_FIRST_RETRY_MS, CONFLICT_RETRY_MS);
  }
}

function mannerOf(entitled: Entitled | undefined, now: Instant): Acquisition['kind'] {
  if (entitled === undefined) return 'first';
  const { entry, isSpent, isAlone } = entitled;
  if (entry.kind === 'first' || entry.kind === 'return') return entry.kind;
  if (isSpent || isAlone) return 'return';
  return entry.kind === 'hand-over' && now > entry.until ? 'return' : entry.kind;
}

/** Whether `mac` is the previous owner of a VIP that lbd is probing individually during a failover. */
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
