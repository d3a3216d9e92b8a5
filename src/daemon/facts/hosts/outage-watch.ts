import type { Outage } from '../../../election/types.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';

/** A shorter fault is no outage: sessions come up after a start, and each change of an outage is gossiped to all hosts. */
export const OUTAGE_AFTER_MS = 10_000;
const LOOK_EVERY_S = 1;

export type OutageWatchOptions = {
  /** Whether lbd cannot make its link for virtual addresses. */
  readonly lacksLink: () => boolean;
  readonly bgp: () => {
    readonly isStarted: boolean;
    /** Whether `[bgp]` names routers for this host, and none of them is connected. */
    readonly lacksRouter: boolean;
    /** Whether the previous lbd had no session either when it ended. */
    readonly lackedRouter: boolean;
  };
  readonly now: () => Instant;
  readonly onChange: () => void;
};

/** Finds out that no traffic to virtual addresses reaches this host. This changes what hosts say, not what they do. */
export class OutageWatch {
  readonly #options: OutageWatchOptions;
  readonly #stopLooking = pollEvery(LOOK_EVERY_S, () => this.look());
  #faultSince: Instant | undefined;
  #outage: Outage | undefined;
  /** Whether there was a look since BGP started. */
  #hasLooked = false;

  constructor(options: OutageWatchOptions) {
    this.#options = options;
  }

  get outage(): Outage | undefined {
    // A restart does not end an outage: the address would count as announced again for a while.
    const { lacksRouter, lackedRouter } = this.#hasLooked ? {} : this.#options.bgp();
    if (lacksRouter && lackedRouter) this.#outage = 'no-router';
    return this.#outage;
  }

  look(): void {
    const { lacksLink, bgp, onChange } = this.#options;
    const now = this.#options.now();
    const fault = lacksLink() ? 'no-link' : bgp().lacksRouter ? 'no-router' : undefined;
    this.#faultSince = fault && (this.#faultSince ?? now);
    const hasLasted = this.#faultSince !== undefined && now >= after(this.#faultSince, OUTAGE_AFTER_MS);
    const before = this.outage;
    this.#hasLooked = bgp().isStarted;
    const outage = hasLasted || before !== undefined ? fault : undefined;
    if (outage === before) return;
    this.#outage = outage;
    onChange();
  }

  close(): void {
    this.#stopLooking();
  }
}
