import type { Outage } from '../../../election/types.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';

/** A shorter fault is no outage: sessions come up after a start, and each change of an outage is gossiped to all hosts. */
export const OUTAGE_AFTER_MS = 10_000;
const POLL_EVERY_S = 1;

/** `down`: an outage has begun, however recently. `no-peer`: see `lacksPeer`. Other hosts then do not yield to this one by preference. */
export type RoutingFault = 'down' | 'no-peer';

export type OutageWatchOptions = {
  /** Whether lbd cannot make its link for virtual addresses. */
  readonly lacksLink: () => boolean;
  /** Whether `[bgp]` names routers for this host, and none of them is connected. */
  readonly lacksRouter: () => boolean;
  /** Whether there is a table `[bgp]`, and it has no peer for this host. That is no outage: another program may advertise. */
  readonly lacksPeer?: () => boolean;
  /** Whether a pool has IPv6 addresses, and the kernel would refuse them on that link. */
  readonly lacksIpv6: () => boolean;
  readonly now: () => Instant;
  readonly onChange: () => void;
  /** Only `fault` changed. */
  readonly onFault?: () => void;
};

/** Detects that no traffic to routed VIPs reaches this host. No host leaves a routed VIP to one with an outage. */
export class OutageWatch {
  readonly #options: OutageWatchOptions;
  #stopPolling: () => void = () => {};
  #faultSince: Instant | undefined;
  #outage: Outage | undefined;
  #lacksIpv6 = false;
  #fault: RoutingFault | undefined;

  constructor(options: OutageWatchOptions) {
    this.#options = options;
  }

  /**
   * Call it after BGP has started. `lackedRouter`: the previous lbd had no session either. A restart does not end that outage, or the VIPs
   * would count as announced for a while.
   */
  start(lackedRouter: boolean): void {
    if (lackedRouter && this.#options.lacksRouter()) this.#outage = 'no-router';
    this.#lacksIpv6 = this.#options.lacksIpv6();
    this.#stopPolling = pollEvery(POLL_EVERY_S, () => this.poll());
  }

  get outage(): Outage | undefined {
    // A setting does not go away by itself, so it counts at once.
    return this.#outage ?? (this.#lacksIpv6 ? 'no-ipv6' : undefined);
  }

  get fault(): RoutingFault | undefined {
    return this.#fault;
  }

  poll(): void {
    const { lacksLink, lacksRouter, lacksIpv6, onChange } = this.#options;
    const [before, faultBefore] = [this.outage, this.fault];
    const now = this.#options.now();
    const fault = lacksLink() ? 'no-link' : lacksRouter() ? 'no-router' : undefined;
    this.#faultSince = fault && (this.#faultSince ?? now);
    this.#fault = fault ? 'down' : this.#options.lacksPeer?.() ? 'no-peer' : undefined;
    const hasLasted = this.#faultSince !== undefined && now >= after(this.#faultSince, OUTAGE_AFTER_MS);
    this.#outage = hasLasted || this.#outage !== undefined ? fault : undefined;
    this.#lacksIpv6 = lacksIpv6();
    if (this.outage !== before) onChange();
    else if (this.fault !== faultBefore) this.#options.onFault?.();
  }

  close(): void {
    this.#stopPolling();
  }
}
