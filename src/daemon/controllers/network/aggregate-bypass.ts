import type { Config } from '../../../config/types.ts';
import { nicMatcher } from '../../../iface/host/nic-rules.ts';
import { type HostView, type Nic, toMatchable } from '../../../iface/host/nic-selection.ts';
import type { Observed } from '../../../iface/host/observed.ts';
import type { Rtnetlink } from '../../../iface/io/netlink/rtnetlink.ts';
import {
  aggregatesOverLimit,
  type Bypass,
  MAX_BYPASSES,
  routerNicsOf,
  wantedBypass,
} from '../../../iface/routed/bypass.ts';
import { sourceRouting } from '../../../iface/source-routing.ts';
import { FAMILY_BITS, formatPrefix, type Ip, type Prefix, prefixContains } from '../../../lib/ip.ts';
import { sourceRoutingSettings } from './source-routing-settings.ts';

export type AggregateBypassOptions = {
  readonly config: () => Config;
  readonly host: () => HostView;
  readonly rtnetlink: Pick<Rtnetlink, 'observed' | 'trackAggregates'>;
  /** Whether the address is one of a host. A routing daemon may have routes to pods on other nodes, which are no routers. */
  readonly isOfHost: (ip: Ip) => boolean;
  /** Brings the kernel's rules to `wanted()`. Resolves when that is done; returns undefined when nothing is to do. */
  readonly settle: () => Promise<void> | undefined;
  /** Aggregates for which the kernel refused rules. */
  readonly refused: () => readonly Prefix[];
};

/** Knows the aggregates of this host, and which rules and routes they need so that other machines in them can be reached. */
export class AggregateBypass {
  readonly #options: AggregateBypassOptions;
  /** Undefined before the first plan: what an earlier run left stays until then. */
  #planned: readonly Prefix[] | undefined;
  #link = '';
  /** Set while the routes around the aggregates are being read. */
  #reading: Promise<void> | undefined;
  /** Aggregates beyond the limit. */
  #beyond: readonly Prefix[] = [];

  constructor(options: AggregateBypassOptions) {
    this.#options = options;
  }

  /**
   * Takes the aggregates of all addresses that this host may have, and the name of lbd's link. Returns undefined when the
   * kernel has what they need; otherwise resolves when it has, or has refused it. Until then, no address should bring the route of
   * a new aggregate.
   */
  plan(aggregates: readonly Prefix[], link: string): Promise<void> | undefined {
    const { rtnetlink, settle } = this.#options;
    this.#planned = aggregates;
    this.#link = link;
    const all = this.#aggregates();
    this.#beyond = aggregatesOverLimit(all);
    const reading = rtnetlink.trackAggregates(all) ?? this.#reading;
    if (reading !== undefined) {
      this.#reading = reading;
      return reading.then(() => {
        if (this.#reading === reading) this.#reading = undefined;
        return settle();
      });
    }
    const settling = settle();
    // Without aggregates, no address has to wait for the removal of old rules.
    return all.length === 0 ? undefined : settling;
  }

  /** Undefined while lbd does not know. */
  wanted(): Bypass | undefined {
    if (this.#planned === undefined || this.#reading !== undefined) return undefined;
    const { config, host, isOfHost, rtnetlink } = this.#options;
    const { links, routes, daemonNextHops = [], coveringRoutes = [] } = rtnetlink.observed();
    const aggregates = this.#aggregates();
    if (aggregates.length === 0) return { rules: [], routes: [] };
    const routers = daemonNextHops.filter(({ gateway }) => !isOfHost(gateway));
    const byRoutes = routerNicsOf(
      [...routes, ...coveringRoutes, ...routers],
      (ifIndex) => links.get(ifIndex)?.name,
    );
    return wantedBypass({
      aggregates,
      routes: coveringRoutes,
      routerNics: [...new Set([...byRoutes, ...peerNics(config(), host())])].sort(),
      link: this.#link,
      sourceRouting: sourceRouting(sourceRoutingSettings(config()), host(), routes),
    });
  }

  /** The aggregates that have no rules. Their route would cut this host off from other machines there. */
  get lacking(): readonly Prefix[] {
    return [...this.#beyond, ...this.#options.refused()];
  }

  /** What this host cannot do, for status. */
  get inability(): string | undefined {
    const { length } = this.#beyond;
    if (length === 0) return undefined;
    return `use ${length} of its aggregates, because it has more than ${MAX_BYPASSES}: set shorter prefixes in [pool.aggregate]`;
  }

  /** An aggregate counts as long as the kernel has its route. */
  #aggregates(): readonly Prefix[] {
    const all = [...(this.#planned ?? []), ...routedAggregates(this.#options.rtnetlink.observed())];
    return [...new Map(all.map((prefix) => [formatPrefix(prefix), prefix])).values()];
  }
}

function routedAggregates({ connectedRoutes = [], ownRoutes }: Observed): readonly Prefix[] {
  return [...connectedRoutes, ...ownRoutes].flatMap(({ family, destination }) =>
    destination.length < FAMILY_BITS[family] ? [destination] : [],
  );
}

/** The names of the NICs with a BGP peer behind them. */
function peerNics({ bgp }: Config, { nics }: HostView): readonly string[] {
  const peers = bgp?.peers ?? [];
  const addresses = peers.flatMap(({ address }) => address ?? []);
  const isNamed = nicMatcher(peers.flatMap((peer) => peer.interface ?? []));
  const hasPeer = (nic: Nic) =>
    isNamed(toMatchable(nic)) ||
    nic.subnets.some((subnet) => addresses.some((ip) => prefixContains(subnet, ip)));
  return nics.filter(hasPeer).map(({ name }) => name);
}
