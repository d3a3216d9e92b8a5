import type { Instant } from '../lib/time.ts';
import type { Effect } from './effects.ts';
import type { Endpoint, MemberName } from './types.ts';

/** If a neighbour's table of VIP claims differs from ours for this long, gossip has lost an update, so exchange full state. */
const MISMATCH_GRACE_MS = 300;
const MIN_EXCHANGE_INTERVAL_MS = 1_000;

/** Exchanges full state with a neighbour whose table of VIP claims stays different, so that packet loss never loses a claim. */
export class AntiEntropy {
  readonly #out: Effect[];
  readonly #mismatches = new Map<MemberName, { readonly since: Instant; exchangedAt: Instant | undefined }>();

  constructor(out: Effect[]) {
    this.#out = out;
  }

  /** Records that a member's table of VIP claims differs from ours. Exchanges full state with `to` if the mismatch persists. */
  recordMismatch(name: MemberName, to: Endpoint, now: Instant): void {
    const mismatch = this.#mismatches.get(name);
    if (mismatch === undefined) {
      this.#mismatches.set(name, { since: now, exchangedAt: undefined });
      return;
    }
    const { since, exchangedAt } = mismatch;
    if (now - since < MISMATCH_GRACE_MS) return;
    if (exchangedAt !== undefined && now - exchangedAt < MIN_EXCHANGE_INTERVAL_MS) return;
    mismatch.exchangedAt = now;
    this.#out.push({ kind: 'exchange', with: to });
  }

  /** Call when the member's claim table matches ours again, or the member is gone. */
  clearMismatch(name: MemberName): void {
    if (this.#mismatches.size > 0) this.#mismatches.delete(name);
  }
}
