import type { CheckResult } from '../../../src/health-checks/check-state.ts';
import type { Random } from '../../../src/lib/prng.ts';

/**
 *   good       answers at once
 *   slow       its etcd is slow: answers 500 after 2 s, and now and then well
 *   failing    its etcd has no quorum: answers only 500
 *   hanging    gives no answer
 *   ending     says that it is about to end, and still serves
 *   down       nothing listens
 */
export type ApiServerState = 'good' | 'slow' | 'failing' | 'hanging' | 'ending' | 'down';

/** An answer and when it comes; undefined: none comes. */
export type ApiAnswer = { readonly answer: CheckResult; readonly afterMs: number } | undefined;

const GOOD: CheckResult = { outcome: 'good', reason: undefined };

/** What the check of a host asks: answers as measured with kube-apiserver, in a random order. */
export class ApiServer {
  readonly #random: Random;
  #state: ApiServerState;
  /** The share of good answers while it is slow. */
  #share = 0.5;
  /** Called when it closes its connections. */
  onClose: (() => void) | undefined;

  constructor(random: Random, state: ApiServerState = 'good') {
    this.#random = random;
    this.#state = state;
  }

  get state(): ApiServerState {
    return this.#state;
  }

  set(state: ApiServerState, share = this.#share): void {
    const before = this.#state;
    this.#state = state;
    this.#share = share;
    if (state === 'down' && before !== 'down') this.onClose?.();
  }

  ask(): ApiAnswer {
    const afterMs = 1 + 20 * this.#random();
    switch (this.#state) {
      case 'good':
        return { answer: GOOD, afterMs };
      case 'slow':
        if (this.#random() < this.#share) return { answer: GOOD, afterMs: 3_000 * this.#random() };
        return { answer: { outcome: 'bad', reason: 'it answers 500' }, afterMs: 2_000 };
      case 'failing':
        return { answer: { outcome: 'bad', reason: 'it answers 500' }, afterMs };
      case 'hanging':
        return undefined;
      case 'ending':
        return { answer: { outcome: 'ending', reason: 'it is about to end' }, afterMs };
      case 'down':
        return { answer: { outcome: 'ending', reason: 'nothing listens' }, afterMs: 0.1 };
      default:
        return this.#state satisfies never;
    }
  }
}
