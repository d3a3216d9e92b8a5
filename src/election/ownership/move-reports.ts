import type { Ip } from '../../lib/ip.ts';
import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Move } from '../effects.ts';
import type { MoveReasons, ObservedMove } from './move-reasons.ts';
import type { VipPlacement } from './subnet-index.ts';

/** How long the report of a VIP's move waits for a reason. The new claim may arrive before its cause, such as a drain. */
export const REASON_TIMEOUT_MS = 1_000;
/** How long the move of a health-checked VIP waits for its reason. Longer, because flap damping (`check-state.ts`) needs the reason. */
const CHECK_REASON_TIMEOUT_MS = 3_000;

/** A VIP's move that waits for its reason. `inferredReason` is the best guess from when the new claim arrived. */
type UnexplainedMove = {
  readonly move: ObservedMove;
  readonly inferredReason: MoveReason;
  readonly until: Instant;
};

type Reasons = Pick<MoveReasons, 'certainReason' | 'inferredReason' | 'faultOf'>;

/** Delays the report of each VIP's move until its reason is known, and remembers each VIP's last move. */
export class MoveReports {
  readonly #reasons: Reasons;
  readonly #vipOf: (ip: Ip) => VipPlacement | undefined;
  #readyMoves: Move[] = [];
  /** The moves that wait for their reason, at most one per claim in the claim table. */
  readonly #unexplained = new Map<Ip, UnexplainedMove>();
  /** The last move of each VIP that is in use. */
  readonly #lastMoves = new Map<Ip, Move>();
  #deadline: Instant = NEVER;
  #needsRecheck = false;

  constructor(reasons: Reasons, vipOf: (ip: Ip) => VipPlacement | undefined) {
    this.#reasons = reasons;
    this.#vipOf = vipOf;
  }

  add(move: ObservedMove): void {
    const earlier = this.#unexplained.get(move.ip);
    if (earlier !== undefined) this.#reportBestReason(earlier);
    const why = this.#certainReason(move);
    if (why !== undefined) return this.#report(move, why);
    const hasCheck = this.#vipOf(move.ip)?.rule !== undefined;
    const until = after(move.at, hasCheck ? CHECK_REASON_TIMEOUT_MS : REASON_TIMEOUT_MS);
    this.#unexplained.set(move.ip, { move, inferredReason: this.#inferredReason(move), until });
    this.#deadline = earliest(this.#deadline, until);
  }

  /** Retries finding the reasons for unexplained VIP moves. Call when members, Nodes or endpoints change; each step would be costly. */
  recheck(): void {
    this.#needsRecheck = this.#unexplained.size > 0;
  }

  takeReady(now: Instant): readonly Move[] {
    if (this.#needsRecheck || now >= this.#deadline) this.#reportReadyMoves(now);
    const ready = this.#readyMoves;
    if (ready.length > 0) this.#readyMoves = [];
    return ready;
  }

  deadline(): Instant {
    return this.#deadline;
  }

  /** The VIP's move that led to the claim with this epoch; `pending` while its reason is unknown. */
  moveToEpoch(ip: Ip, epoch: number): Move | 'pending' | undefined {
    if (this.#unexplained.get(ip)?.move.epoch === epoch) return 'pending';
    const move = this.#lastMoves.get(ip);
    return move?.epoch === epoch ? move : undefined;
  }

  forget(ip: Ip): void {
    this.#lastMoves.delete(ip);
  }

  #reportReadyMoves(now: Instant): void {
    this.#deadline = NEVER;
    for (const waiting of this.#unexplained.values()) {
      const { move, until } = waiting;
      if (now >= until || (this.#needsRecheck && this.#certainReason(move) !== undefined))
        this.#reportBestReason(waiting);
      else this.#deadline = earliest(this.#deadline, until);
    }
    this.#needsRecheck = false;
  }

  /** Reports a move with the best known reason. Tries both the original guess and a new one, as the hosts' ranking may have changed. */
  #reportBestReason({ move, inferredReason }: UnexplainedMove): void {
    const inferredReasons = [inferredReason, this.#inferredReason(move)];
    const byRank = (['not-preferred', 'rebalance'] as const).find((why) => inferredReasons.includes(why));
    this.#report(move, this.#certainReason(move) ?? byRank ?? inferredReason);
  }

  #certainReason(move: ObservedMove): MoveReason | undefined {
    return this.#reasons.certainReason(move, this.#vipOf(move.ip));
  }

  #inferredReason(move: ObservedMove): MoveReason {
    return this.#reasons.inferredReason(move, this.#vipOf(move.ip));
  }

  #report({ ip, from, to, epoch, at }: ObservedMove, why: MoveReason): void {
    const vip = this.#vipOf(ip);
    const move: Move = { ip, from, to, epoch, at, why, ...this.#reasons.faultOf(from, why, vip) };
    this.#unexplained.delete(ip);
    this.#readyMoves.push(move);
    if (vip !== undefined) this.#lastMoves.set(ip, move);
  }
}
