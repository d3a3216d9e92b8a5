import { Alarms } from '../../lib/alarms.ts';
import { assert } from '../../lib/assert.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { MemberName } from '../types.ts';
import type { Suspicion } from './suspicion.ts';

/** How many last-chance pings a suspect gets, directly and through other members, just before it is declared dead. */
const LAST_CHANCE_PINGS = 2;

export type SuspicionStep =
  | { readonly kind: 'last-chance'; readonly name: MemberName; readonly suspicion: Suspicion }
  | { readonly kind: 'over'; readonly name: MemberName; readonly suspicion: Suspicion };

/**
 * The timers of all suspect members. A suspect is pinged `lastChanceMs` before its timeout, and again halfway to the timeout. It is
 * declared dead no sooner than `lastChanceMs` after the first of these pings.
 */
export class SuspicionTimers {
  readonly #suspicions = new Map<MemberName, Suspicion>();
  readonly #deadlines = new Alarms<MemberName>();

  get(name: MemberName): Suspicion | undefined {
    return this.#suspicions.get(name);
  }

  /** Finds the suspect member that this host pinged with the sequence number `seq`, just before declaring it dead. */
  suspectOfPing(seq: number): { readonly name: MemberName; readonly suspicion: Suspicion } | undefined {
    for (const [name, suspicion] of this.#suspicions)
      if (suspicion.pingSeq === seq) return { name, suspicion };
    return undefined;
  }

  /** Starts or reschedules the suspicion of `name`. The last pings to the member begin `lastChanceMs` before the suspicion times out. */
  set(name: MemberName, suspicion: Suspicion, lastChanceMs: number): void {
    this.#suspicions.set(name, suspicion);
    if (suspicion.pingCount === 0) this.#deadlines.set(name, after(suspicion.endsAt(), -lastChanceMs));
  }

  delete(name: MemberName): void {
    this.#suspicions.delete(name);
    this.#deadlines.cancel(name);
  }

  clear(): void {
    for (const name of [...this.#suspicions.keys()]) this.delete(name);
  }

  postpone(ms: number): void {
    for (const [name, suspicion] of this.#suspicions) {
      suspicion.postpone(ms);
      this.#deadlines.set(name, after(this.#deadlines.get(name), ms));
    }
  }

  deadline(): Instant {
    return this.#deadlines.first();
  }

  /** Returns the next due step of any suspicion: a last ping, or its timeout (`over`), which removes it. Call until undefined. */
  step(now: Instant, lastChanceMs: number): SuspicionStep | undefined {
    const name = this.#deadlines.peekDue(now);
    if (name === undefined) return undefined;
    const suspicion = this.#suspicions.get(name);
    assert(suspicion !== undefined, `${name} has a timer and no suspicion`);
    if (suspicion.pingCount >= LAST_CHANCE_PINGS) {
      this.delete(name);
      return { kind: 'over', name, suspicion };
    }
    suspicion.pingCount += 1;
    const delayMs = lastChanceMs / LAST_CHANCE_PINGS;
    this.#deadlines.set(name, after(now, delayMs));
    return { kind: 'last-chance', name, suspicion };
  }
}
