import { after, type Instant } from '../../lib/time.ts';
import type { MemberName } from '../types.ts';

/** How many other members must also suspect a member for its suspicion timeout to drop to the minimum. */
export const SUSPICION_CONFIRMATIONS = 3;

/** Lifeguard's suspicion timeout. It falls logarithmically from `maxMs` to `minMs` as `confirmations` goes from 0 to `needed`. */
export function suspicionMs(confirmations: number, needed: number, minMs: number, maxMs: number): number {
  if (needed <= 0 || confirmations >= needed) return minMs;
  return Math.max(minMs, maxMs - (maxMs - minMs) * (Math.log(confirmations + 1) / Math.log(needed + 1)));
}

/** The suspicion of a member, until it is refuted or times out. */
export class Suspicion {
  readonly incarnation: number;
  readonly #accusers: (MemberName | undefined)[];
  readonly #requiredConfirmations: number;
  #confirmations = 0;
  #startedAt: Instant;
  #minMs: number;
  readonly #maxMs: number;
  /** How many pings the suspect got shortly before the timeout. They all use the sequence number `pingSeq`. */
  pingCount = 0;
  pingSeq: number | undefined;
  /** The suspect has shown another incarnation or other metadata than this host has recorded, as after a reboot. */
  isRecordOutdated = false;

  /** `possibleConfirmers`: how many members, besides the suspect and this host, could confirm the suspicion. */
  constructor(options: {
    readonly incarnation: number;
    readonly accuser: MemberName | undefined;
    readonly possibleConfirmers: number;
    readonly minMs: number;
    readonly maxMs: number;
    readonly now: Instant;
  }) {
    this.incarnation = options.incarnation;
    this.#accusers = [options.accuser];
    this.#requiredConfirmations = Math.min(SUSPICION_CONFIRMATIONS, options.possibleConfirmers);
    this.#startedAt = options.now;
    this.#minMs = options.minMs;
    this.#maxMs = Math.max(options.minMs, options.maxMs);
  }

  get firstAccuser(): MemberName | undefined {
    return this.#accusers[0];
  }

  hasAccuser(name: MemberName): boolean {
    return this.#accusers.includes(name);
  }

  isOnlyAccuser(accuser: MemberName): boolean {
    return this.#accusers.length === 1 && this.#accusers[0] === accuser;
  }

  /** Records that `accuser` also suspects the member. Returns whether that is a new accuser, which shortens the timeout. */
  confirm(accuser: MemberName | undefined): boolean {
    if (
      this.#confirmations >= this.#requiredConfirmations ||
      accuser === undefined ||
      this.#accusers.includes(accuser)
    )
      return false;
    this.#accusers.push(accuser);
    this.#confirmations += 1;
    return true;
  }

  /** Makes the suspicion time out at most `minMs` from now, after a failure report. Returns whether that is sooner than before. */
  shorten(minMs: number, now: Instant): boolean {
    if (after(now, minMs) >= this.endsAt()) return false;
    this.#startedAt = now;
    this.#minMs = minMs;
    this.#confirmations = this.#requiredConfirmations;
    return true;
  }

  /** Restarts the timeout, after the suspect acked a ping without refuting the suspicion. */
  restart(now: Instant): void {
    this.#startedAt = now;
    this.pingCount = 0;
    this.pingSeq = undefined;
  }

  /** Extends the timeout by `ms`, because this host stalled or was isolated, which must not count against the suspect. */
  postpone(ms: number): void {
    this.#startedAt = after(this.#startedAt, ms);
  }

  endsAt(): Instant {
    return after(
      this.#startedAt,
      suspicionMs(this.#confirmations, this.#requiredConfirmations, this.#minMs, this.#maxMs),
    );
  }
}
