import type { Outage } from '../../../election/types.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';

/** A shorter fault is no outage: sessions come up after a start, and each change of an outage is gossiped to all hosts. */
export const OUTAGE_AFTER_MS = 10_000;
const LOOK_EVERY_S = 1;

export type OutageWatchOptions = {
  /** Whether lbd cannot make its link for virtual addresses. */
  readonly lacksLink: () => boolean;
  /** Whether `[bgp]` names routers for this host, and none of them is connected. */
  readonly lacksRouter: () => boolean;
  readonly now: () => Instant;
  readonly onChange: () => void;
};

/** Finds out that no traffic to virtual addresses reaches this host. This changes what hosts say, not what they do. */
export class OutageWatch {
  readonly #options: OutageWatchOptions;
  readonly #stopLooking = pollEvery(LOOK_EVERY_S, () => this.look());
  #faultSince: Instant | undefined;
  #outage: Outage | undefined;

  constructor(options: OutageWatchOptions) {
    this.#options = options;
  }

  get outage(): Outage | undefined {
    return this.#outage;
  }

  look(): void {
    const { lacksLink, lacksRouter, onChange } = this.#options;
    const now = this.#options.now();
    const fault = lacksLink() ? 'no-link' : lacksRouter() ? 'no-router' : undefined;
    this.#faultSince = fault && (this.#faultSince ?? now);
    const hasLasted = this.#faultSince !== undefined && now >= after(this.#faultSince, OUTAGE_AFTER_MS);
    const outage = hasLasted ? fault : undefined;
    if (outage === this.#outage) return;
    this.#outage = outage;
    onChange();
  }

  close(): void {
    this.#stopLooking();
  }
}
