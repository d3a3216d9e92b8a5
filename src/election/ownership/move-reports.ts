import type { Ip } from '../../lib/ip.ts';
import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Move } from '../effects.ts';
import type { AddressPlacement } from './eligibility.ts';
import type { MoveReasons, SeenMove } from './move-reasons.ts';

/** How long a move waits for its reason: the new claim may arrive before the update that explains it, such as a drain. */

export const REASON_WITHIN_MS = 1_000;
/** Flap damping counts the moves that health check timeouts cause (`src/health-checks/check-state.ts`), so wait longer for that reason. */
const CHECK_REASON_WITHIN_MS = 3_000;

/** `inferred`: the likely reason at the time the claim arrived. */
type Unexplained = { readonly move: SeenMove; readonly inferred: MoveReason; readonly until: Instant };

/** Queues moves for reporting until their reason is known, and remembers each VIP's last move. */
export class MoveReports {
  readonly #reasons: Pick<MoveReasons, 'certain' | 'inferred'>;
  readonly #placeOf: (ip: Ip) => AddressPlacement | undefined;
  #ready: Move[] = [];
  /** Bounded by the claims. */
  readonly #unexplained = new Map<Ip, Unexplained>();
  /** The last move of each VIP. Bounded by the wanted VIPs. */
  readonly #last = new Map<Ip, Move>();
  #deadline: Instant = NEVER;
  #hasNews = false;

  constructor(
    reasons: Pick<MoveReasons, 'certain' | 'inferred'>,
    placeOf: (ip: Ip) => AddressPlacement | undefined,
  ) {
    this.#reasons = reasons;
    this.#placeOf = placeOf;
  }

  add(move: SeenMove): void {
    const earlier = this.#unexplained.get(move.ip);
    if (earlier !== undefined) this.#conclude(earlier);
    const why = this.#certain(move);
    if (why !== undefined) return this.#report(move, why);
    const hasCheck = this.#placeOf(move.ip)?.rule !== undefined;
    const until = after(move.at, hasCheck ? CHECK_REASON_WITHIN_MS : REASON_WITHIN_MS);
    this.#unexplained.set(move.ip, { move, inferred: this.#inferred(move), until });
    this.#deadline = earliest(this.#deadline, until);
  }

  /** Call when members, Nodes or endpoints change. A rebalance leaves too many moves pending to check them in every step. */
  recheck(): void {
    this.#hasNews = this.#unexplained.size > 0;
  }

  take(now: Instant): readonly Move[] {
    if (this.#hasNews || now >= this.#deadline) this.#explain(now);
    const ready = this.#ready;
    if (ready.length > 0) this.#ready = [];
    return ready;
  }

  deadline(): Instant {
    return this.#deadline;
  }

  /** The move that led to the claim with this epoch; `pending` while its reason is unknown. */
  leadingTo(ip: Ip, epoch: number): Move | 'pending' | undefined {
    if (this.#unexplained.get(ip)?.move.epoch === epoch) return 'pending';
    const move = this.#last.get(ip);
    return move?.epoch === epoch ? move : undefined;
  }

  forget(ip: Ip): void {
    this.#last.delete(ip);
  }

  #explain(now: Instant): void {
    this.#deadline = NEVER;
    for (const waiting of this.#unexplained.values()) {
      const { move, until } = waiting;
      if (now >= until || (this.#hasNews && this.#certain(move) !== undefined)) this.#conclude(waiting);
      else this.#deadline = earliest(this.#deadline, until);
    }
    this.#hasNews = false;
  }

  /** The ranking that explains a move may have arrived late, or may have changed again since. */
  #conclude({ move, inferred }: Unexplained): void {
    const both = [inferred, this.#inferred(move)];
    const byRank = (['not-preferred', 'rebalance'] as const).find((why) => both.includes(why));
    this.#report(move, this.#certain(move) ?? byRank ?? inferred);
  }

  #certain(move: SeenMove): MoveReason | undefined {
    return this.#reasons.certain(move, this.#placeOf(move.ip));
  }

  #inferred(move: SeenMove): MoveReason {
    return this.#reasons.inferred(move, this.#placeOf(move.ip));
  }

  #report({ ip, from, to, epoch, at }: SeenMove, why: MoveReason): void {
    const move: Move = { ip, from, to, epoch, at, why };
    this.#unexplained.delete(ip);
    this.#ready.push(move);
    if (this.#placeOf(ip) !== undefined) this.#last.set(ip, move);
  }
}
