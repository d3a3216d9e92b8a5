import type { Instant } from '../lib/time.ts';
import type { Effect } from './effects.ts';
import type { Endpoint, MemberName } from './types.ts';

/** Neighbours whose claim tables differ for this long start a push/pull, because gossip has not repaired the difference. */
const DIFFERENCE_MS = 300;
const EXCHANGE_PAUSE_MS = 1_000;

/** Starts a push/pull with a neighbour whose claim table stays different, so that packet loss never loses a claim. */
export class AntiEntropy {
  readonly #out: Effect[];
  readonly #since = new Map<MemberName, { readonly since: Instant; exchangedAt: Instant | undefined }>();

  constructor(out: Effect[]) {
    this.#out = out;
  }

  /** A heartbeat showed that the member's claim table differs from ours. `to`: the member's address on that segment. */
  found(name: MemberName, to: Endpoint, now: Instant): void {
    const difference = this.#since.get(name);
    if (difference === undefined) {
      this.#since.set(name, { since: now, exchangedAt: undefined });
      return;
    }
    const { since, exchangedAt } = difference;
    if (now - since < DIFFERENCE_MS) return;
    if (exchangedAt !== undefined && now - exchangedAt < EXCHANGE_PAUSE_MS) return;
    difference.exchangedAt = now;
    this.#out.push({ kind: 'exchange', with: to });
  }

  /** The claim tables match again, or the member is gone. */
  over(name: MemberName): void {
    if (this.#since.size > 0) this.#since.delete(name);
  }
}
