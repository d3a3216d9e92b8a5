import type { AddressStatus } from '../../../iface/types.ts';
import type { Ip } from '../../../lib/ip.ts';

/** The inputs of `GET /readyz`, which reports whether this host serves all the VIPs that it should. */
export type ReadinessSources = {
  /** False until lbd has enough data to decide which VIPs belong on this host. */
  readonly hasPlan: boolean;
  readonly addresses: readonly Pick<AddressStatus, 'ip' | 'state'>[];
  /** Whether this host fails the forwarding test or probes for the VIP. Undefined if it does for none. */
  readonly failsHere?: ((ip: Ip) => boolean) | undefined;
  /** Subnets in which this host is isolated and so may not hold VIPs. */
  readonly isolatedSubnets: readonly string[];
};

/** The VIP states in which this host is ready: it has the VIP, or is not expected to have it. */
const READY_STATES = new Set<AddressStatus['state']>(['held', 'elsewhere', 'unserved', 'removing']);

/**
 * Why this host is not ready, or an empty list. A drain is no reason, because other hosts take the VIPs. Nor is an unreachable API
 * server, which does not affect traffic. The texts name no Service, because the port has no authentication.
 */
export function unreadyReasons({
  hasPlan,
  addresses,
  failsHere,
  isolatedSubnets,
}: ReadinessSources): readonly string[] {
  if (!hasPlan) return ['lbd is waiting for the API server to list the Services and Nodes'];
  const unready = addresses.flatMap(({ ip, state }): { ip: Ip; state: string } | [] => {
    if (state === 'held' && failsHere?.(ip)) return { ip, state: 'not forwarded' };
    return READY_STATES.has(state) ? [] : { ip, state };
  });
  const missing = Map.groupBy(unready, ({ state }) => state);
  return [
    ...isolatedSubnets.map((subnet) => `this host is isolated on ${subnet}`),
    ...missing.entries().map(([state, [first, ...rest]]) => `${first?.ip}: ${state}${andMore(rest.length)}`),
  ];
}

/**
 * Like `unreadyReasons()`, without VIPs that something else uses or that the node does not forward. Those are no fault of lbd, and must
 * not stop an upgrade.
 */
export function unhealthyReasons(sources: ReadinessSources): readonly string[] {
  const addresses = sources.addresses.filter(({ state }) => state !== 'conflict' && state !== 'foreign');
  return unreadyReasons({ ...sources, addresses, failsHere: undefined });
}

function andMore(count: number): string {
  return count === 0 ? '' : ` (and ${count} more)`;
}
