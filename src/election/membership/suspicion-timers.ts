import { Alarms } from '../../lib/alarms.ts';
import { assert } from '../../lib/assert.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { MemberName } from '../types.ts';
import type { Suspicion } from './suspicion.ts';

/** How often a suspect is pinged, directly and through relays, in the last probe timeout before it is declared dead. */
const LAST_CHANCE_PINGS = 2;

export type SuspicionStep =
  | { readonly kind: 'last-chance'; readonly name: MemberName; readonly suspicion: Suspicion }
  | { readonly kind: 'over'; readonly name: MemberName; readonly suspicion: Suspicion };

/**
 * The timers of all suspect members.
 *
 *   waiting ──endsAt - chanceMs──► last-chance ping, again after half of it ──endsAt, at least chanceMs later──► over
 */
export class SuspicionTimers {
  readonly #all = new Map<MemberName, Suspicion>();
  /** The next deadline of each suspicion. */
  readonly #due = new Alarms<MemberName>();

  get(name: MemberName): Suspicion | undefined {
    return this.#all.get(name);
  }

  /** The suspect whose last-chance ping has this sequence number. */
  askedWith(seq: number): { readonly name: MemberName; readonly suspicion: Suspicion } | undefined {
    for (const [name, suspicion] of this.#all) if (suspicion.askedSeq === seq) return { name, suspicion };
    return undefined;
  }

  /** Starts the suspicion of `name`, or resets its timer. */
  set(name: MemberName, suspicion: Suspicion, chanceMs: number): void {
    this.#all.set(name, suspicion);
    if (suspicion.asked === 0) this.#due.set(name, after(suspicion.endsAt(), -chanceMs));
  }

  delete(name: MemberName): void {
    this.#all.delete(name);
    this.#due.cancel(name);
  }

  clear(): void {
    for (const name of [...this.#all.keys()]) this.delete(name);
  }

  shift(ms: number): void {
    for (const [name, suspicion] of this.#all) {
      suspicion.shift(ms);
      this.#due.set(name, after(this.#due.get(name), ms));
    }
  }

  deadline(): Instant {
    return this.#due.first();
  }

  /** Returns the next step that is due; call until undefined. `over` removes the suspicion. */
  step(now: Instant, chanceMs: number): SuspicionStep | undefined {
    const name = this.#due.peekDue(now);
    if (name === undefined) return undefined;
    const suspicion = this.#all.get(name);
    assert(suspicion !== undefined, `${name} has a timer and no suspicion`);
    if (suspicion.asked >= LAST_CHANCE_PINGS) {
      this.delete(name);
      return { kind: 'over', name, suspicion };
    }
    suspicion.asked += 1;
    const pauseMs = chanceMs / LAST_CHANCE_PINGS;
    this.#due.set(name, after(now, pauseMs));
    return { kind: 'last-chance', name, suspicion };
  }
}
