/**
 * Derives why a VIP moved, because claims carry no reason. The first source that has one wins:
 *
 *   decided   the previous owner recorded why it released the VIP   only on that host
 *   observed  the previous owner is ineligible or gone              on all hosts, once the update has arrived
 *   inferred  from how the claim changed                            on all hosts, after waiting for such an update
 */

import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { nodeFaultOf } from '../../lib/text/node-faults.ts';
import { after } from '../../lib/time.ts';
import type { Condition, ConditionName } from '../../placement/conditions.ts';
import { CONDITIONS } from '../../placement/conditions.ts';
import { isStopping } from '../../placement/facts/health.ts';
import type { Move } from '../effects.ts';
import type { KeyMismatch, Member, MemberMeta, MemberName } from '../types.ts';
import type { Eligibility } from './eligibility.ts';
import type { OwnerHealth } from './owner-health.ts';
import type { SelfState } from './self-state.ts';
import type { SilentVips } from './silent-vips.ts';
import type { VipPlacement } from './subnet-index.ts';

/** A VIP move is not taken as planned if either owner became reachable within this time. A partition may have caused the move. */
const PARTITION_CATCH_UP_MS = 1_000;

/** The detail of a reason that has several possible causes. */
export type MoveFault = Pick<Move, 'nodeFault' | 'forwardingFault'>;

/** A change of a VIP's owner whose reason is not known yet. */
export type ObservedMove = Omit<Move, 'why' | keyof MoveFault> & {
  /** `direct`: the new claim has the next epoch. `released`: the VIP had no owner in between. `gap`: this host missed a claim. */
  readonly path: 'direct' | 'released' | 'gap';
  /** Why this host released the VIP, if it is the previous owner. */
  readonly ownReason: MoveReason | undefined;
};

type Sources = {
  readonly host: SelfState;
  readonly eligibility: Eligibility;
  readonly ownerHealth: OwnerHealth;
  readonly silentVips: Pick<SilentVips, 'hasMovedFrom'>;
  readonly keyMismatchOf: (member: Member) => KeyMismatch | undefined;
};

export class MoveReasons {
  readonly #sources: Sources;

  constructor(sources: Sources) {
    this.#sources = sources;
  }

  /** Why the VIP moved; undefined if later gossip could still change the reason. `vip` is undefined if the VIP is unknown here. */
  certainReason(move: ObservedMove, vip: VipPlacement | undefined): MoveReason | undefined {
    const { ip, from, ownReason } = move;
    if (this.#sources.silentVips.hasMovedFrom(ip, from)) return 'no-answer';
    // Look for a better reason than `requested`: the requesting host may have learned the cause before this host did.
    if (ownReason !== undefined && ownReason !== 'requested') return ownReason;
    return this.observedReason(from, vip);
  }

  /** Guesses why a VIP moved away from an owner that still seems eligible. */
  inferredReason(move: ObservedMove, vip: VipPlacement | undefined): MoveReason {
    const { host, eligibility } = this.#sources;
    const { from, to, path, ownReason } = move;
    if (path === 'released') return 'released';
    if (from === host.name && ownReason === undefined) return 'superseded';
    const isPlanned = ownReason !== undefined || (path === 'direct' && this.#wereBothReachable(move));
    if (vip !== undefined && eligibility.morePreferredHost(from, vip) === to) return 'not-preferred';
    if (
      vip !== undefined &&
      isPlanned &&
      host.hasFreshDataFor(vip) &&
      eligibility.gatedStandby(from, vip) === to
    )
      return 'rebalance';
    return ownReason ?? 'unknown';
  }

  /** Why the host `name` should not own the VIP now, such as being dead or drained; undefined if it may own the VIP. */
  observedReason(name: MemberName, vip: VipPlacement | undefined): MoveReason | undefined {
    const { eligibility } = this.#sources;
    const ineligibility = vip && eligibility.ineligibility(name, vip);
    const checkFailure = vip && eligibility.checkFailure(name, vip);
    // A drain explains the move although the host may seem eligible as a last resort. We may not know the better host yet.
    const drainReason = this.isDrained(name) ? this.#drainReasonOf(name) : undefined;
    const unprovenReason =
      vip && eligibility.provenStandby(name, vip) !== undefined ? this.unprovenReasonOf(name) : undefined;
    const cordonReason = vip && eligibility.cordonStandby(name, vip) !== undefined ? 'cordoned' : undefined;
    if (ineligibility === undefined)
      return checkFailure ?? this.goneReasonOf(name) ?? drainReason ?? unprovenReason ?? cordonReason;
    return this.goneReasonOf(name) ?? this.reasonFor(ineligibility, name, vip);
  }

  reasonFor(ineligibility: ConditionName, name: MemberName, vip: VipPlacement | undefined): MoveReason {
    if (ineligibility === 'drained') return this.#drainReasonOf(name);
    const checkFailure =
      ineligibility === 'check-fails' && vip && this.#sources.eligibility.checkFailure(name, vip);
    return checkFailure || ((CONDITIONS[ineligibility] as Condition).logged ?? 'unknown');
  }

  /** Why a member hands VIPs over to its `provenStandby()`. */
  unprovenReasonOf(name: MemberName): MoveReason {
    return this.#metaOf(name)?.isBooting === true ? 'booting' : 'not-forwarding';
  }

  /** Why a member counts as gone; undefined if it is live. */
  goneReasonOf(name: MemberName): MoveReason | undefined {
    const { member, failure } = this.#sources.ownerHealth.of(name);
    if (member?.state === 'left') return 'left';
    if (failure === undefined && member?.state !== 'dead') return undefined;
    return (member && this.#sources.keyMismatchOf(member)) ?? failure?.why ?? 'died';
  }

  /** Which fault of the member is behind the reason `why`. Empty if the reason needs no detail, or the fault has ended. */
  faultOf(name: MemberName, why: MoveReason, vip: VipPlacement | undefined): MoveFault {
    const { eligibility } = this.#sources;
    if (why === 'yielding') {
      const nodeFault = nodeFaultOf(eligibility.nodeFaultOf(name));
      return { ...(nodeFault && { nodeFault }) };
    }
    const forwardingFault = why === 'not-forwarding' ? vip && eligibility.doubtOf(name, vip) : undefined;
    return { ...(forwardingFault && { forwardingFault }) };
  }

  isDrained(name: MemberName): boolean {
    return this.#metaOf(name)?.drained === true;
  }

  /** The move reason for a drained member. A stopping lbd gives `left`, so that the reason is the same before and after its exit. */
  #drainReasonOf(name: MemberName): MoveReason {
    return isStopping(this.#metaOf(name)) ? 'left' : 'drained';
  }

  #wereBothReachable({ from, to, at }: ObservedMove): boolean {
    const { host, ownerHealth } = this.#sources;
    return [from, to].every(
      (name) => name === host.name || after(ownerHealth.of(name).returnedAt, PARTITION_CATCH_UP_MS) <= at,
    );
  }

  #metaOf(name: MemberName): MemberMeta | undefined {
    const { host, ownerHealth } = this.#sources;
    return name === host.name ? host.meta : ownerHealth.of(name).member?.meta;
  }
}
