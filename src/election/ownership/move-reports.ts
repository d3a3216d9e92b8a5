import type { Ip } from '../../lib/ip.ts';
import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Move } from '../effects.ts';
import type { VipPlacement } from './eligibility.ts';
import type { MoveReasons, ObservedMove } from './move-reasons.ts';

/** How long a move waits for its reason: the new claim may arrive before the update that explains it, such as a drain. */

export const REASON_TIMEOUT_MS = 1_000;
/** Flap damping counts the moves that health check timeouts cause (`src/health-checks/check-state.ts`), so wait longer for that reason. */
const CHECK_REASON_TIMEOUT_MS = 3_000;

/** `inferredReason`: the likely reason at the time the claim arrived. */
type UnexplainedMove = {
  readonly move: ObservedMove;
  readonly inferredReason: MoveReason;
  readonly until: Instant;
};

/** Queues moves for reporting until their reason is known, and remembers each VIP's last move. */
export class MoveReports {
  readonly #reasons: Pick<MoveReasons, 'certainReason' | 'inferredReason'>;
  readonly #vipOf: (ip: Ip) => VipPlacement | undefined;
  #readyMoves: Move[] = [];
  /** Bounded by the claims. */
  readonly #unexplained = new Map<Ip, UnexplainedMove>();
  /** The last move of each VIP. Bounded by the wanted VIPs. */
  readonly #lastMoves = new Map<Ip, Move>();
  #deadline: Instant = NEVER;
  #needsRecheck = false;

  constructor(
    reasons: Pick<MoveReasons, 'certainReason' | 'inferredReason'>,
    vipOf: (ip: Ip) => VipPlacement | undefined,
  ) {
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

  /** Call when members, Nodes or endpoints change. A rebalance leaves too many moves pending to check them in every step. */
  recheck(): void {
    this.#needsRecheck = this.#unexplained.size > 0;
  }

  takeReady(now: Instant): readonly Move[] {
    if (this.#needsRecheck || now >= this.#deadline) this.#explain(now);
    const ready = this.#readyMoves;
    if (ready.length > 0) this.#readyMoves = [];
    return ready;
  }

  deadline(): Instant {
    return this.#deadline;
  }

  /** The move that led to the claim with this epoch; `pending` while its reason is unknown. */
  moveToEpoch(ip: Ip, epoch: number): Move | 'pending' | undefined {
    if (this.#unexplained.get(ip)?.move.epoch === epoch) return 'pending';
    const move = this.#lastMoves.get(ip);
    return move?.epoch === epoch ? move : undefined;
  }

  forget(ip: Ip): void {
    this.#lastMoves.delete(ip);
  }

  #explain(now: Instant): void {
    this.#deadline = NEVER;
    for (const waiting of this.#unexplained.values()) {
      const { move, until } = waiting;
      if (now >= until || (this.#needsRecheck && this.#certainReason(move) !== undefined))
        this.#reportBestReason(waiting);
      else this.#deadline = earliest(this.#deadline, until);
    }
    this.#needsRecheck = false;
  }

  /** The ranking that explains a move may have arrived late, or may have changed again since. */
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
    const move: Move = { ip, from, to, epoch, at, why };
    this.#unexplained.delete(ip);
    this.#readyMoves.push(move);
    if (this.#vipOf(ip) !== undefined) this.#lastMoves.set(ip, move);
  }
}
