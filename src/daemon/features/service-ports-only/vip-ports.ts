/** Decides which VIPs are filtered, and which ports each accepts. */

import type { IfIndex } from '../../../iface/types.ts';
import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import type { Ip } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';
import type { StaticAddresses } from '../../plan/static-addresses.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';

/** Maximum number of ports in a VIP's allow list. A VIP with more is filtered after kube-proxy's DNAT, which needs no list. */
export const MAX_PORTS = 256;

export type Port = { readonly protocol: number; readonly port: number };

/** The ports that a VIP accepts. `unlisted`: it is filtered after DNAT instead. An unchanged list stays the same array. */
export type VipPorts = readonly Port[] | 'unlisted' | 'all';

export type VipFilter = {
  readonly ports: VipPorts;
  /** The NIC of the VIP's network, if the host has no address there. That NIC accepts no other VIPs. */
  readonly closedNic?: IfIndex | undefined;
};

export type FilteredVip = VipFilter & { readonly users: readonly Service[] };

export type FilterInput = {
  /** The VIPs that lbd manages. The hosts' own IPs, which Services get from the "host" pool, are never among them. */
  readonly addresses: readonly Pick<PlannedVip, 'ip' | 'services'>[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly statics: StaticAddresses;
  /** Whether a Service's VIP is filtered even without a closed NIC. */
  readonly isFiltered: (ip: Ip) => boolean;
  readonly closedNicOf: (ip: Ip) => IfIndex | undefined;
  /** The result of the previous `filteredVips()` call, whose unchanged port lists are reused. */
  readonly previous: ReadonlyMap<Ip, FilteredVip>;
};

type NumberByName = Readonly<Record<string, number>>;
export const PROTOCOLS: NumberByName = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP, SCTP: IPPROTO_SCTP };

/** The allowed ports of every Service VIP. Includes VIPs on other hosts, so that the filter is in place before a failover. */
export function* filteredVips(input: FilterInput): Steps<ReadonlyMap<Ip, FilteredVip>> {
  const filtered = new Map<Ip, FilteredVip>();
  yield* eachInSteps(input.addresses, ({ ip, services: keys }) => {
    const closedNic = input.closedNicOf(ip);
    if (closedNic === undefined && (input.statics.has(ip) || !input.isFiltered(ip))) return;
    const users = keys.flatMap((key) => input.services.get(key as ServiceKey) ?? []);
    const previous = input.previous.get(ip);
    // An `[[address]]` exists to reach the host's own processes, and names no ports.
    const vip = input.statics.has(ip) ? STATIC_VIP : serviceVip(users, previous);
    if (vip === undefined && closedNic === undefined) return;
    filtered.set(
      ip,
      vip !== undefined && vip.closedNic === closedNic ? vip : { ...(vip ?? UNKNOWN_VIP), closedNic },
    );
  });
  return filtered;
}

const STATIC_VIP: FilteredVip = { users: [], ports: 'all' };
/** A VIP whose Services lbd does not know. A closed NIC would drop all its traffic, although kube-proxy may still serve it. */
const UNKNOWN_VIP: FilteredVip = { users: [], ports: 'unlisted' };

function serviceVip(users: readonly Service[], previous: FilteredVip | undefined): FilteredVip | undefined {
  // Keep the old ports if the Services are unchanged or missing. They are missing just after deletion, or during an API server outage.
  if (users.length === 0) return previous?.ports === 'all' ? undefined : previous;
  if (previous !== undefined && isSameList(users, previous.users)) return previous;
  return { users, ports: reuseIfEqual(portsOf(users), previous?.ports) };
}

function portsOf(users: readonly Service[]): VipPorts {
  // If kube-proxy ignores a Service, an allowed port could reach a host process. So filter after the other proxy's DNAT instead.
  if (users.some(({ labels }) => isIgnoredByKubeProxy(labels))) return 'unlisted';
  if (users.reduce((sum, { ports }) => sum + ports.length, 0) > MAX_PORTS) return 'unlisted';
  const distinct = new Map<number, Port>();
  for (const { protocol: name, port } of users.flatMap(({ ports }) => ports)) {
    const protocol = PROTOCOLS[name];
    if (protocol !== undefined) distinct.set((protocol << 16) | port, { protocol, port });
  }
  return [...distinct.values()];
}

function reuseIfEqual(ports: VipPorts, previous: VipPorts | undefined): VipPorts {
  if (typeof ports !== 'object' || typeof previous !== 'object' || ports.length !== previous.length)
    return ports;
  const isSame = ports.every(
    ({ protocol, port }, at) => previous[at]?.protocol === protocol && previous[at].port === port,
  );
  return isSame ? previous : ports;
}
