import { after, type Instant } from '../../../lib/time.ts';
import type { Outage } from '../../../placement/types.ts';
import { pollEvery } from '../../../sys/poll-every.ts';

/** How long kube-lb0 or all BGP sessions must be down before this host gossips an outage. It gives new sessions time to connect. */
export const OUTAGE_AFTER_MS = 10_000;
const POLL_EVERY_S = 1;

/** Why this host cannot be a VIP's preferred node: kube-lb0 or all BGP sessions are `down`, or no BGP peer is configured. */
export type RoutingFault = 'down' | 'no-peer';

export type OutageWatchOptions = {
  /** Whether lbd cannot create kube-lb0, the link for routed VIPs. */
  readonly lacksLink: () => boolean;
  /** Whether `[bgp]` has peers for this host, and none of them is connected. */
  readonly lacksBgpSession: () => boolean;
  /** Whether `[bgp]` exists but has no peer for this host. This is not an outage, because another program may advertise. */
  readonly lacksPeer?: () => boolean;
  /** Whether a pool has IPv6 addresses, but the kernel would reject them on kube-lb0. */
  readonly lacksIpv6: () => boolean;
  readonly now: () => Instant;
  readonly onChange: () => void;
  /** Called when a routing fault begins or ends, unless `onChange` is called for a lasting outage. */
  readonly onFault?: () => void;
};

/** Detects an outage: traffic to routed VIPs cannot reach this host. No host hands a routed VIP to a host with an outage. */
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

  /** Starts polling. Call after BGP has started. `lackedBgpSession` carries a BGP outage over from lbd's previous run. */
  start(lackedBgpSession: boolean): void {
    if (lackedBgpSession && this.#options.lacksBgpSession()) this.#outage = 'no-router';
    this.#lacksIpv6 = this.#options.lacksIpv6();
    this.#stopPolling = pollEvery(POLL_EVERY_S, () => this.poll());
  }

  get outage(): Outage | undefined {
    // Disabled IPv6 is a setting and not a transient fault, so it is reported without the delay of `OUTAGE_AFTER_MS`.
    return this.#outage ?? (this.#lacksIpv6 ? 'no-ipv6' : undefined);
  }

  get fault(): RoutingFault | undefined {
    return this.#fault;
  }

  poll(): void {
    const { lacksLink, lacksBgpSession, lacksIpv6, onChange } = this.#options;
    const [previousOutage, previousFault] = [this.outage, this.fault];
    const now = this.#options.now();
    const fault = lacksLink() ? 'no-link' : lacksBgpSession() ? 'no-router' : undefined;
    this.#faultSince = fault && (this.#faultSince ?? now);
    this.#fault = fault ? 'down' : this.#options.lacksPeer?.() ? 'no-peer' : undefined;
    const hasLasted = this.#faultSince !== undefined && now >= after(this.#faultSince, OUTAGE_AFTER_MS);
    this.#outage = hasLasted || this.#outage !== undefined ? fault : undefined;
    this.#lacksIpv6 = lacksIpv6();
    if (this.outage !== previousOutage) onChange();
    else if (this.fault !== previousFault) this.#options.onFault?.();
  }

  close(): void {
    this.#stopPolling();
  }
}
