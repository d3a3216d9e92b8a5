import { isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { isSameList } from '../../../lib/comparison.ts';
import type { Ip } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../../sys/constants.ts';
import type { StaticAddresses } from '../../plan/static-addresses.ts';
import type { PlannedAddress } from '../../plan/vip-plan.ts';

/** Decides which VIPs are filtered, and which ports each accepts. Pure. */

/** Limit of listed ports for each VIP. Overflow: the VIP is filtered after kube-proxy, which needs no list (`filter-table.ts`). */
export const PORTS_MAX = 256;

export type Port = { readonly protocol: number; readonly port: number };

/** Without duplicates. Equal ports stay the same object from one plan to the next. */
export type VipPorts = readonly Port[] | 'unlisted';

export type FilteredVip = { readonly users: readonly Service[]; readonly ports: VipPorts };

export type FilterInput = {
  /** They never include the addresses of the "host" pool. */
  readonly addresses: readonly Pick<PlannedAddress, 'ip' | 'services'>[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly statics: StaticAddresses;
  /** The previous result. */
  readonly before: ReadonlyMap<Ip, FilteredVip>;
};

const PROTOCOLS: Readonly<Record<string, number>> = {
  TCP: IPPROTO_TCP,
  UDP: IPPROTO_UDP,
  SCTP: IPPROTO_SCTP,
};

/** All VIPs of Services, also those of other hosts, so that the filter is in place before a failover. */
export function* filteredVips(input: FilterInput): Steps<ReadonlyMap<Ip, FilteredVip>> {
  const filtered = new Map<Ip, FilteredVip>();
  yield* eachInSteps(input.addresses, ({ ip, services: keys }) => {
    if (input.statics.has(ip)) return;
    const users = keys.flatMap((key) => input.services.get(key as ServiceKey) ?? []);
    const before = input.before.get(ip);
    // Without users, the Service was just deleted, or is not in the cache of a start without the API server. Do not guess its ports.
    const isSame = users.length === 0 || (before !== undefined && isSameList(users, before.users));
    const vip = isSame ? before : { users, ports: unchanged(portsOf(users), before?.ports) };
    if (vip !== undefined) filtered.set(ip, vip);
  });
  return filtered;
}

function portsOf(users: readonly Service[]): VipPorts {
  // Without kube-proxy's rule, a listed port would reach the host's program. After kube-proxy, only another proxy's DNAT passes.
  if (users.some(({ labels }) => isIgnoredByKubeProxy(labels))) return 'unlisted';
  if (users.reduce((sum, { ports }) => sum + ports.length, 0) > PORTS_MAX) return 'unlisted';
  const found = new Map<number, Port>();
  for (const { protocol: name, port } of users.flatMap(({ ports }) => ports)) {
    const protocol = PROTOCOLS[name];
    if (protocol !== undefined) found.set((protocol << 16) | port, { protocol, port });
  }
  return [...found.values()];
}

function unchanged(ports: VipPorts, before: VipPorts | undefined): VipPorts {
  if (ports === 'unlisted' || typeof before !== 'object' || ports.length !== before.length) return ports;
  const isSame = ports.every(
    ({ protocol, port }, at) => before[at]?.protocol === protocol && before[at].port === port,
  );
  return isSame ? before : ports;
}
