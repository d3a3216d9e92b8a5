/**
 * Decides whether lbd may add a VIP (safety rule 3). The probe result that it requires depends on the kind of `Acquisition`:
 *
 *   `first`       the VIP had no owner: no reply. A cached result (`probing.ts`) counts, unless a machine has used the IP since
 *   `return`      this host had released the VIP: no reply to a new, fast probe series. Cached results do not count
 *   `hand-over`   no probe, because the owner agreed and still answers. After the owner's deadline, the same as `return`
 *   `take-over`   failover: no reply from the failed owner (`failover-probes.ts`). Once this host has held the VIP, as `return`
 *
 * A host that must defer to others (`Precedence`) probes late, and uses no cached result, except in a hand-over or a failover.
 *
 * A reply from any other machine is a conflict. lbd probes again with exponential backoff, or, if the reply came from a cluster
 * member's NIC, as soon as that NIC stops answering (`nic-polls.ts`).
 */

import type { Acquisition } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, earliest, exponentialBackoffMs, type Instant, NEVER } from '../../lib/time.ts';
import type { IfIndex, ProbeResult } from '../types.ts';
import type { ArpNdpSender } from '../wire/arp-ndp-sender.ts';
import { FrameRateLimiter } from '../wire/frame-rate-limit.ts';
import {
  COMPETING_PROBE_WAIT_MS,
  FailoverProbes,
  type FailoverState,
  MAX_YIELDS,
  type StillServed,
  type SubnetKnowledge,
} from './failover-probes.ts';
import type { AddressFilter } from './last-probe.ts';
import { NicPolls } from './nic-polls.ts';
import {
  CONFLICT_RETRY_MS,
  FAST_TIMING,
  LATE_REPLY_MS,
  type ProbeFrame,
  type ProbeTiming,
  Probing,
  probeBudget,
  SLOW_TIMING,
  uniformTiming,
} from './probing.ts';

/** The probe timing for a VIP that recently had an owner. */
const REACQUIRE_TIMING = uniformTiming(20);
/** How long a "no reply" result stays valid for a VIP that recently had an owner. */
const REACQUIRE_RESULT_VALID_MS = 300;
const CONFLICT_FIRST_RETRY_MS = 1_000;
/** The delay before lbd probes a VIP's previous owner again. It gives that host's kernel time to remove hundreds of addresses. */
const REPROBE_OLD_OWNER_MS = 100;
/** The time limit for adding a new VIP once its probes got no reply. After that, lbd probes again. Adding 10,000 VIPs takes 2 s. */
const ADD_WITHIN_MS = 5_000;
/** The time limit for adding a VIP that other hosts may also be acquiring. After that, lbd must probe the VIP again. */
const CONTESTED_ADD_WITHIN_MS = 300;

export const NEW_VIP_ACQUISITION: Acquisition = { kind: 'first' };

/** Decides between this host and others that want the same VIPs, where the election cannot (`layer2-coordinator/allocator-first.ts`). */
export type Precedence = {
  /** Whether other hosts go first. */
  readonly mustDefer: () => boolean;
  /** When a host that must defer may start the probes that it needs now. */
  readonly turnAt: (ip: Ip, now: Instant) => Instant;
  /** Whether this host must release a VIP that the frame's sender uses too. */
  readonly yieldsTo: (sender: ArpNdpSender) => boolean;
};

type AcquisitionState = {
  readonly acquisition: Acquisition;
  /** True if lbd must probe the VIP from scratch, because its hand-over or failover is over: the VIP was held, or the deadline passed. */
  isAcquisitionUsed: boolean;
  /** True if lbd must probe this VIP individually. A failover normally probes only a few of the failed host's VIPs on behalf of all. */
  needsOwnProbes: boolean;
  /** When to probe the VIP once more, because its previous owner still replied during the failover. */
  reprobeAt: Instant | undefined;
  /** The number of consecutive probe series that another machine answered. */
  conflictCount: number;
  /** How often this host has restarted its probes to give way to another host that probed the same VIP. */
  yieldCount: number;
  /** When this host added the VIP, to recognise late probe replies. Set only if the VIP had no earlier owner. */
  addedAt: Instant | undefined;
  /** When the last probe series began or begins that this host delayed for other hosts. */
  turnAt: Instant | undefined;
};

/** Whether lbd may add a VIP: yes (`free`), not known yet (`probing`), or no, because another machine replied (`answered`). */
export type ProbeOutcome =
  { readonly kind: 'free' } | { readonly kind: 'probing' } | Extract<ProbeResult, { kind: 'answered' }>;

export type AddressProbeOutput = {
  readonly frames: readonly ProbeFrame[];
  /** IPs that have just become probably free. lbd may write them to a Service's status, but must wait longer before it adds them. */
  readonly presumedFree: readonly Ip[];
  /** Addresses with a new probe result, which the caller must reconcile. */
  readonly concluded: readonly Ip[];
  readonly stillServed: readonly StillServed[];
};

const FREE: ProbeOutcome = { kind: 'free' };
const PROBING: ProbeOutcome = { kind: 'probing' };

export class AddressProbes {
  readonly probing: Probing;
  readonly #failoverProbes: FailoverProbes;
  readonly #nicPolls = new NicPolls();
  readonly #subnetInfo: SubnetKnowledge | undefined;
  readonly #rateLimiter: FrameRateLimiter;
  readonly #precedence: Precedence | undefined;
  /** How this host acquires each VIP that it should hold, and how far probing has got. */
  readonly #acquisitions = new Map<Ip, AcquisitionState>();

  /** `mayAdd` is false while this host has to confirm its claims. The probes of a VIP go on meanwhile, but do not end. */
  constructor(
    budget = probeBudget(),
    subnetInfo?: SubnetKnowledge,
    rateLimiter = new FrameRateLimiter(),
    mayAdd: AddressFilter = () => true,
    precedence?: Precedence,
  ) {
    this.#precedence = precedence;
    this.probing = new Probing(
      budget,
      rateLimiter,
      (ifIndex, ip) => !this.#acquisitions.has(ip) || mayAdd(ifIndex, ip),
    );
    this.#rateLimiter = rateLimiter;
    this.#failoverProbes = new FailoverProbes(budget, subnetInfo, mayAdd);
    this.#subnetInfo = subnetInfo;
  }

  /**
   * The probe timing for a free address that a Service is waiting for. Uses the slow timing if a machine outside the cluster recently
   * used the address, because that machine may reply late, for example with a sleeping radio.
   */
  timingFor(ip: Ip, ifIndex: IfIndex, now: Instant): ProbeTiming {
    const result = this.probing.resultOf(ip, now);
    if (result?.kind === 'answered' && result.releasingSince === undefined) return SLOW_TIMING;
    const mac = this.#subnetInfo?.recentSenders?.macUsing(ip, ifIndex, now);
    return mac === undefined || this.isMember(mac) ? FAST_TIMING : SLOW_TIMING;
  }

  /** Sets how this host acquires `ip`, such as by hand-over or failover. Returns whether that changed. A held VIP is not probed again. */
  setAcquisition(ip: Ip, acquisition: Acquisition, isHeld: boolean): boolean {
    const previous = this.#acquisitions.get(ip);
    if (previous !== undefined && isSameAcquisition(previous.acquisition, acquisition)) return false;
    if (previous !== undefined && isSamePreviousOwner(previous.acquisition, acquisition)) {
      this.#acquisitions.set(ip, { ...previous, acquisition });
      return true;
    }
    const addedAt = isHeld ? previous?.addedAt : undefined;
    this.#acquisitions.set(ip, {
      acquisition,
      isAcquisitionUsed: isHeld,
      needsOwnProbes: false,
      reprobeAt: undefined,
      conflictCount: 0,
      yieldCount: 0,
      addedAt,
      turnAt: undefined,
    });
    if (acquisition.kind !== 'first' && !isHeld) this.forget(ip);
    return true;
  }

  /** Stops acquiring `ip`. Keeps its probe result, which may decide whether a Service can get the address. */
  stopAcquiring(ip: Ip): void {
    this.#acquisitions.delete(ip);
    this.#nicPolls.leave(ip);
    this.#failoverProbes.leave(ip);
  }

  /** Handles a netlink request to add `ip` that missed its deadline. lbd must probe the VIP before it tries again. */
  onAddTimedOut(ip: Ip): void {
    if (this.#acquisitions.get(ip)?.acquisition.kind === 'hand-over') this.markAcquisitionUsed(ip);
    else this.forget(ip);
  }

  /** Requires new probes before lbd adds `ip` again. A hand-over or failover permits adding the VIP only once. */
  markAcquisitionUsed(ip: Ip): void {
    const state = this.#acquisitions.get(ip);
    if (state !== undefined) {
      state.isAcquisitionUsed = true;
      state.conflictCount = 0;
      state.yieldCount = 0;
    }
    this.forget(ip);
  }

  /** Records when lbd added `ip` after its probes got no reply. */
  onAdded(ip: Ip, now: Instant): void {
    const state = this.#acquisitions.get(ip);
    if (state?.acquisition.kind === 'first') state.addedAt = now;
  }

  /** Handles a reply for a VIP that this host holds. Returns true if it is a late reply to a probe, so lbd must release the VIP. */
  onLateReply(ip: Ip, ifIndex: IfIndex, mac: Mac, now: Instant): boolean {
    const addedAt = this.#acquisitions.get(ip)?.addedAt;
    if (addedAt === undefined) return false;
    if (now > after(addedAt, LATE_REPLY_MS) && !this.probing.isConfirming(ip)) return false;
    this.probing.recordReply(ip, ifIndex, mac, now, this.#conflictBackoffMs(ip, true));
    return true;
  }

  /** Whether a new VIP turned out to be in use: it was cached as free, but a machine outside the cluster answered a final probe. */
  isFoundInUse(ip: Ip, now: Instant): boolean {
    if (effectiveKindOf(this.#acquisitions.get(ip), now) !== 'first') return false;
    const result = this.probing.isConfirming(ip) ? this.probing.resultOf(ip, now) : undefined;
    return result?.kind === 'answered' && !this.isMember(result.mac);
  }

  isMember(mac: Mac): boolean {
    return this.#subnetInfo?.memberOf?.(mac) !== undefined;
  }

  /** Whether `mac` belongs to a member whose lbd has exited, and whose kernel may still hold VIPs. */
  hasLbdExited(mac: Mac): boolean {
    return this.#subnetInfo?.memberOf?.(mac) === 'ended';
  }

  /** Stops probing `ip`, and discards its probe results. */
  forget(ip: Ip): void {
    this.probing.forget(ip);
    this.#nicPolls.leave(ip);
    this.#failoverProbes.leave(ip);
  }

  /** Returns whether lbd may add `ip` on the NIC. Starts probing if there is no valid result yet. */
  probe(ip: Ip, ifIndex: IfIndex, now: Instant): ProbeOutcome {
    const state = this.#acquisitions.get(ip);
    const kind = effectiveKindOf(state, now);
    if (kind === 'hand-over') return FREE;
    if (this.#failoverProbes.isFree(ip, now)) return FREE;
    const result = this.probing.resultOf(ip, now);
    const isOutdated =
      result !== undefined && this.#subnetInfo?.recentSenders?.isUsedAfter(ip, ifIndex, result.at) === true;
    const mustDefer = state !== undefined && !isFailingOver(state) && this.#precedence?.mustDefer() === true;
    if (result?.kind === 'silent' && !isOutdated && kind !== 'take-over') {
      const isFresh = now <= after(result.at, REACQUIRE_RESULT_VALID_MS);
      if (kind === 'first' && !mustDefer) this.probing.confirm(ip, ifIndex, now);
      if (mustDefer ? isFresh && result.at >= (state.turnAt ?? NEVER) : kind === 'first' || isFresh)
        return FREE;
    }
    if (result?.kind === 'answered' && now < result.retryAt && !this.probing.isProbing(ip)) {
      if (state !== undefined && this.isMember(result.mac)) this.#nicPolls.join(ip, ifIndex, result.mac, now);
      return result;
    }
    if (kind === 'take-over' && state?.acquisition.kind === 'take-over') {
      this.#failoverProbes.join(ip, ifIndex, state.acquisition.previousOwner, now);
    } else if (mustDefer) {
      this.#probeInTurn(ip, ifIndex, state, now);
    } else {
      const timing = isOutdated ? this.timingFor(ip, ifIndex, now) : SLOW_TIMING;
      this.probing.request(ip, ifIndex, now, kind === 'first' ? timing : REACQUIRE_TIMING);
    }
    return PROBING;
  }

  /** Schedules a delayed probe series, unless one is under way. Another host's announcement ends it, also before its first probe. */
  #probeInTurn(ip: Ip, ifIndex: IfIndex, state: AcquisitionState, now: Instant): void {
    if (state.turnAt !== undefined && this.probing.isProbing(ip)) return;
    state.turnAt = this.#precedence?.turnAt(ip, now) ?? now;
    state.yieldCount = 0;
    this.probing.request(ip, ifIndex, now);
    this.probing.restart(ip, state.turnAt, SLOW_TIMING);
  }

  /** Whether the probes for `ip` wait for a host that goes first. */
  awaitsTurn(ip: Ip, now: Instant): boolean {
    return now < (this.#acquisitions.get(ip)?.turnAt ?? now);
  }

  /** The deadline for adding `ip` to the kernel, if lbd decides now to add it. */
  addDeadline(ip: Ip, now: Instant): Instant {
    const { acquisition, isAcquisitionUsed } = this.#acquisitions.get(ip) ?? {
      acquisition: NEW_VIP_ACQUISITION,
      isAcquisitionUsed: false,
    };
    if (acquisition.kind === 'hand-over' && !isAcquisitionUsed && now <= acquisition.until)
      return acquisition.until;
    return after(now, acquisition.kind === 'first' ? ADD_WITHIN_MS : CONTESTED_ADD_WITHIN_MS);
  }

  /** Drops the probes and results of addresses whose NIC changed. Failover probes are updated later, when each VIP is reconciled. */
  keepOnly(nicOf: (ip: Ip) => IfIndex | undefined): void {
    this.probing.keepOnly(nicOf);
  }

  /** Call when this host may add the VIPs in scope again. After an isolation, probes start over, because they may have been lost. */
  resume(isInScope: AddressFilter, wasOnlyStalled: boolean, now: Instant): void {
    this.probing.resume(isInScope, wasOnlyStalled, now);
    this.#failoverProbes.resume(isInScope, wasOnlyStalled, now);
  }

  failoverState(ip: Ip): FailoverState | undefined {
    return this.#failoverProbes.state(ip);
  }

  isInterestedIn(ip: Ip, ifIndex: IfIndex): boolean {
    return (
      this.probing.isProbing(ip) ||
      this.probing.isConfirming(ip) ||
      this.#failoverProbes.isInterestedIn(ip, ifIndex)
    );
  }

  /**
   * Handles an ARP or NDP frame about an address that this host does not hold. Returns whether the address must be reconciled.
   * `hasSenderExited` is true if the sender is a member whose lbd has exited.
   */
  onArpNdpSender(
    sender: ArpNdpSender,
    ifIndex: IfIndex,
    ownMac: Mac | undefined,
    hasSenderExited: boolean,
    now: Instant,
  ): boolean {
    const { ip, mac, kind } = sender;
    if (sender.isReply) this.#nicPolls.onReply(ip, mac, now);
    if (kind === 'wants') {
      if (ownMac !== undefined) this.#onCompetingProbe(ip, mac, ownMac, ifIndex, now);
      return false;
    }
    const state = this.#acquisitions.get(ip);
    if (state !== undefined && isStillServed(state, mac)) return this.#onOldOwnerReply(ip, state, now);
    const hasLbdExited = hasSenderExited && this.#hadLaterOwner(ip, mac);
    const senderRole = this.#failoverProbes.onArpNdpSender(sender, ifIndex, now, hasLbdExited);
    if (senderRole === 'previous-owner' || hasLbdExited) return false;
    const retryMs = this.#conflictBackoffMs(ip, senderRole === 'other' || this.probing.isProbing(ip));
    if (senderRole === 'irrelevant') return this.probing.onArpNdpSender(ip, mac, now, retryMs);
    this.probing.recordReply(ip, ifIndex, mac, now, retryMs);
    return true;
  }

  /**
   * Handles a reply for `ip` from a failed host that has dropped its other VIPs. Its kernel may still be removing them, so lbd probes
   * once more, slowly. After a second reply, the failover waits for that host again. Returns whether `ip` must be reconciled.
   */
  #onOldOwnerReply(ip: Ip, state: AcquisitionState, now: Instant): boolean {
    if (state.reprobeAt === undefined && this.probing.isProbing(ip)) {
      state.reprobeAt = after(now, REPROBE_OLD_OWNER_MS);
      this.probing.restart(ip, state.reprobeAt, SLOW_TIMING);
    }
    if (state.reprobeAt !== undefined && now < state.reprobeAt) return false;
    state.needsOwnProbes = false;
    this.probing.forget(ip);
    return true;
  }

  /**
   * Whether the host with `mac` is not the latest owner of `ip`. lbd ignores such a host's replies if its daemon has exited. Nothing
   * can make that host release `ip`, and waiting for the kernel lifetime to expire would be an outage for clients.
   */
  #hadLaterOwner(ip: Ip, mac: Mac): boolean {
    const { acquisition } = this.#acquisitions.get(ip) ?? { acquisition: NEW_VIP_ACQUISITION };
    return acquisition.kind === 'take-over'
      ? acquisition.previousOwner.mac !== mac
      : acquisition.kind !== 'first';
  }

  onUnsent(ips: readonly Ip[], now: Instant): void {
    for (const ip of ips) this.probing.onUnsent(ip);
    this.#failoverProbes.onUnsent(ips, now);
  }

  advance(now: Instant): AddressProbeOutput {
    // Failover probes go first, because clients are waiting. Most other probes are sent ahead of time.
    const failovers = this.#failoverProbes.advance(now);
    for (const { ip, result } of failovers.concluded) {
      const state = this.#acquisitions.get(ip);
      if (state !== undefined && result === 'unverified') {
        state.needsOwnProbes = true;
        state.reprobeAt = undefined;
      }
      this.probing.forget(ip);
    }
    const probes = this.probing.advance(now);
    const polls = this.#nicPolls.advance(now);
    for (const { ifIndex, ip } of [...failovers.frames, ...polls.frames])
      this.#rateLimiter.recordUrgent(ifIndex, ip, now);
    // A member's NIC stopped answering for these VIPs. Discard its cached replies, so that the VIPs are probed again.
    for (const ip of polls.unansweredIps) this.probing.forget(ip);
    return {
      frames: [...failovers.frames, ...polls.frames, ...probes.frames],
      presumedFree: probes.presumedFree,
      concluded: [...failovers.concluded.map(({ ip }) => ip), ...polls.unansweredIps, ...probes.concluded],
      stillServed: failovers.stillServed,
    };
  }

  deadline(): Instant {
    return earliest(this.probing.deadline(), this.#failoverProbes.deadline(), this.#nicPolls.deadline());
  }

  /** Breaks the tie when two hosts probe `ip` at once. The host with the lower MAC continues; in RFC 5227 2.1.1, both would give up. */
  #onCompetingProbe(ip: Ip, mac: Mac, ownMac: Mac, ifIndex: IfIndex, now: Instant): void {
    this.#failoverProbes.onCompetingProbe(ip, mac, ownMac, ifIndex, now);
    const state = this.#acquisitions.get(ip);
    if (state === undefined || mac >= ownMac || state.yieldCount >= MAX_YIELDS || !this.probing.isProbing(ip))
      return;
    if (this.awaitsTurn(ip, now)) return;
    state.yieldCount += 1;
    this.probing.restart(ip, after(now, COMPETING_PROBE_WAIT_MS));
  }

  #conflictBackoffMs(ip: Ip, wasProbed: boolean): number {
    const state = this.#acquisitions.get(ip);
    if (state === undefined || this.#nicPolls.has(ip)) return CONFLICT_RETRY_MS;
    if (wasProbed || state.conflictCount === 0) state.conflictCount += 1;
    return exponentialBackoffMs(state.conflictCount, CONFLICT_FIRST_RETRY_MS, CONFLICT_RETRY_MS);
  }
}

function effectiveKindOf(state: AcquisitionState | undefined, now: Instant): Acquisition['kind'] {
  if (state === undefined) return 'first';
  const { acquisition, isAcquisitionUsed, needsOwnProbes } = state;
  if (acquisition.kind === 'first' || acquisition.kind === 'return') return acquisition.kind;
  if (isAcquisitionUsed || needsOwnProbes) return 'return';
  return acquisition.kind === 'hand-over' && now > acquisition.until ? 'return' : acquisition.kind;
}

function isFailingOver({ acquisition, isAcquisitionUsed }: AcquisitionState): boolean {
  return acquisition.kind === 'take-over' && !isAcquisitionUsed;
}

/** Whether a reply from `mac` shows that a VIP's previous owner still holds it. Applies only to a VIP that lbd probes individually. */
function isStillServed(
  { acquisition, isAcquisitionUsed, needsOwnProbes }: AcquisitionState,
  mac: Mac,
): boolean {
  return (
    needsOwnProbes &&
    !isAcquisitionUsed &&
    acquisition.kind === 'take-over' &&
    acquisition.previousOwner.mac === mac
  );
}

function isSameAcquisition(left: Acquisition, right: Acquisition): boolean {
  if (left === right) return true;
  if (left.kind === 'hand-over' && right.kind === 'hand-over')
    return left.from === right.from && left.until === right.until;
  if (left.kind !== 'take-over' || right.kind !== 'take-over') return left.kind === right.kind;
  const { notBefore, lifetimeEndsAt } = left.previousOwner;
  const isUnchanged =
    notBefore === right.previousOwner.notBefore && lifetimeEndsAt === right.previousOwner.lifetimeEndsAt;
  return isUnchanged && isSamePreviousOwner(left, right);
}

function isSamePreviousOwner(left: Acquisition, right: Acquisition): boolean {
  if (left.kind !== 'take-over' || right.kind !== 'take-over') return false;
  const { name, mac, ip } = left.previousOwner;
  return (
    name === right.previousOwner.name && mac === right.previousOwner.mac && ip === right.previousOwner.ip
  );
}
