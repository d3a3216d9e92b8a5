/** Decides which VIPs are filtered, and which ports each accepts. */

import type { StaticAddresses } from '../../daemon/plan/static-addresses.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { IfIndex } from '../../iface/types.ts';
import { isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { isSameList } from '../../lib/comparison.ts';
import type { Ip } from '../../lib/ip.ts';
import {
  type ListeningSocket,
  type PortShortlist,
  portsReachableAt,
  shortlistOf,
} from '../../lib/listening-ports.ts';
import { changesBetween } from '../../lib/reuse/list-changes.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { IPPROTO_SCTP, IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';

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

/** `users`: the Services whose ports are open. */
export type FilteredVip = VipFilter & { readonly users: readonly Service[] };

export type FilterInput = {
  /** The VIPs that lbd manages. The hosts' own IPs, which Services get from the "host" pool, are never among them. */
  readonly addresses: readonly Pick<PlannedVip, 'ip' | 'services'>[];
  /** The addresses that lbd has not added. Another program may need any port there, as kube-vip does on a shared control plane VIP. */
  readonly hostAddresses: Pick<ReadonlySet<Ip>, 'has'>;
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly statics: StaticAddresses;
  /** Whether the Services' VIPs are filtered even without a closed NIC. */
  readonly isEnabled: boolean;
  readonly closedNicOf: (ip: Ip) => IfIndex | undefined;
  /** The result of the previous `filteredVips()` call, whose unchanged port lists are reused. */
  readonly previous: ReadonlyMap<Ip, FilteredVip>;
};

type NumberByName = Readonly<Record<string, number>>;
export const PROTOCOLS: NumberByName = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP, SCTP: IPPROTO_SCTP };

/** The allowed ports of every Service VIP. Includes VIPs on other hosts, so that the filter is in place before a failover. */
export function* filteredVips(input: FilterInput): Steps<ReadonlyMap<Ip, FilteredVip>> {
  const filtered = new Map<Ip, FilteredVip>();
  const byExternalIp = yield* servicesByExternalIp(input.services.values());
  yield* eachInSteps(input.addresses, ({ ip, services: keys }) => {
    const closedNic = input.closedNicOf(ip);
    const isStatic = input.statics.has(ip);
    const isOpen = isStatic || input.hostAddresses.has(ip) || !input.isEnabled;
    if (closedNic === undefined && isOpen) return;
    const previous = input.previous.get(ip);
    const listing = byExternalIp.get(ip);
    // Nearly all VIPs are unchanged, and need no new list of their Services.
    if (
      !isOpen &&
      listing === undefined &&
      previous?.closedNic === closedNic &&
      hasUsers(previous, keys, input)
    )
      return void filtered.set(ip, previous);
    const owners = keys.flatMap((key) => input.services.get(key as ServiceKey) ?? []);
    const users = withGuests(owners, listing);
    // An `[[address]]` exists to reach the host's own processes, and names no ports.
    const vip = isStatic ? STATIC_VIP : serviceVip(users, previous);
    if (vip === undefined && closedNic === undefined) return;
    filtered.set(
      ip,
      vip !== undefined && vip.closedNic === closedNic ? vip : { ...(vip ?? UNKNOWN_VIP), closedNic },
    );
  });
  return filtered;
}

function hasUsers(
  vip: FilteredVip | undefined,
  keys: readonly string[],
  { services }: FilterInput,
): vip is FilteredVip {
  if (vip?.users.length !== keys.length || keys.length === 0) return false;
  for (let at = 0; at < keys.length; at++)
    if (services.get(keys[at] as ServiceKey) !== vip.users[at]) return false;
  return true;
}

/** Whether the change from one list of Services to the next can affect the result of `filteredVips()` for the same VIPs. */
export function changesPorts(
  before: readonly Service[],
  after: readonly Service[],
  addresses: FilterInput['addresses'],
): boolean {
  const { added, removed } = changesBetween(before, after);
  const changed = Map.groupBy([...removed, ...added], ({ key }): string => key);
  for (const [key, versions] of changed) {
    const [one, other] = versions.map(filterFields);
    if (one === other) changed.delete(key);
    else if (versions.some(({ externalIps }) => externalIps !== undefined)) return true;
  }
  return changed.size > 0 && addresses.some(({ services }) => services.some((key) => changed.has(key)));
}

/** All that the filter reads of a Service. */
function filterFields({ ports, labels, externalIps, isHeadless, type }: Service): string {
  return JSON.stringify([ports, isIgnoredByKubeProxy(labels), externalIps, isHeadless, type]);
}

/** The host's listening ports that the filter keeps clients of the VIP from reaching; undefined if there are none. */
export function blockedPortsAt(
  ip: Ip,
  { ports }: VipFilter,
  sockets: readonly ListeningSocket[],
): PortShortlist | undefined {
  if (ports === 'all') return undefined;
  // Without a list, the filter drops all that the Service proxy has left for the host.
  const open = ports === 'unlisted' ? [] : ports;
  const blocked = portsReachableAt([ip], sockets).filter(
    ({ protocol, port }) => !open.some((each) => each.port === port && each.protocol === PROTOCOLS[protocol]),
  );
  return blocked.length === 0 ? undefined : shortlistOf(blocked);
}

/** Leaves out the Services that no proxy serves. Their ports would lead to a host process, or to another Service's NodePort. */
function* servicesByExternalIp(services: Iterable<Service>): Steps<ReadonlyMap<Ip, readonly Service[]>> {
  const byIp = new Map<Ip, Service[]>();
  yield* eachInSteps(services, (service) => {
    const { externalIps, isHeadless, type } = service;
    if (externalIps === undefined || isHeadless || type === 'ExternalName') return;
    for (const ip of externalIps) {
      const listing = byIp.get(ip);
      if (listing === undefined) byIp.set(ip, [service]);
      else listing.push(service);
    }
  });
  return byIp;
}

/** Adds the Services that list the VIP in `externalIPs`, but only from the namespaces that have the VIP (safety rule 14). */
function withGuests(owners: readonly Service[], listing: readonly Service[] | undefined): readonly Service[] {
  if (listing === undefined) return owners;
  const namespaces = new Set(owners.map(({ namespace }) => namespace));
  return [...new Set([...owners, ...listing.filter(({ namespace }) => namespaces.has(namespace))])];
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
