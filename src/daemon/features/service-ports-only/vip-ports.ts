import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import type { Ip } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';
import type { StaticAddresses } from '../../plan/static-addresses.ts';
import type { PlannedVip } from '../../plan/vip-plan.ts';

/** Decides which VIPs are filtered, and which ports each accepts. */

/** Maximum number of listed ports per VIP. A VIP with more is filtered after kube-proxy, which needs no list (`filter-table.ts`). */
export const MAX_PORTS = 256;

export type Port = { readonly protocol: number; readonly port: number };

/** A VIP's distinct ports. An unchanged list keeps its identity from one plan to the next. */
export type VipPorts = readonly Port[] | 'unlisted';

export type FilteredVip = { readonly users: readonly Service[]; readonly ports: VipPorts };

export type FilterInput = {
  /** The planned VIPs, which never include addresses of the "host" pool. */
  readonly addresses: readonly Pick<PlannedVip, 'ip' | 'services'>[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly statics: StaticAddresses;
  /** The result of the previous call. */
  readonly previous: ReadonlyMap<Ip, FilteredVip>;
};

type NumberByName = Readonly<Record<string, number>>;
const PROTOCOLS: NumberByName = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP, SCTP: IPPROTO_SCTP };

/** Covers the VIPs of all Services, including those on other hosts, so that the filter is in place before a failover. */
export function* filteredVips(input: FilterInput): Steps<ReadonlyMap<Ip, FilteredVip>> {
  const filtered = new Map<Ip, FilteredVip>();
  yield* eachInSteps(input.addresses, ({ ip, services: keys }) => {
    if (input.statics.has(ip)) return;
    const users = keys.flatMap((key) => input.services.get(key as ServiceKey) ?? []);
    const previous = input.previous.get(ip);
    // No Services: it was just deleted, or lbd started without the API server and has not cached it. Keep the old ports.
    const isSame = users.length === 0 || (previous !== undefined && isSameList(users, previous.users));
    const vip = isSame ? previous : { users, ports: reuseIfEqual(portsOf(users), previous?.ports) };
    if (vip !== undefined) filtered.set(ip, vip);
  });
  return filtered;
}

function portsOf(users: readonly Service[]): VipPorts {
  // Without a kube-proxy rule, a listed port would reach a host process. Filtering after DNAT passes only the other proxy's traffic.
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
  if (ports === 'unlisted' || typeof previous !== 'object' || ports.length !== previous.length) return ports;
  const isSame = ports.every(
    ({ protocol, port }, at) => previous[at]?.protocol === protocol && previous[at].port === port,
  );
  return isSame ? previous : ports;
}
