/** What the observer should watch for the checks. Pure. */

import type { Config } from '../../config/types.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { IfIndex } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { itemsOverLimit } from '../../lib/fair-share.ts';
import { prefixContains } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../sys/constants.ts';
import { type VipPort, vipPortKey } from '../common/observer.ts';

/** Each port can take an element in the observer's sets. Namespaces share the limit fairly (safety rule 14). */
export const MAX_WATCHED_PORTS = 32_768;

const PROTOCOLS: Readonly<Record<string, number>> = { TCP: IPPROTO_TCP, UDP: IPPROTO_UDP };

export type WatchedPort = VipPort & { readonly service: ServiceKey };

/** The TCP and UDP ports of all VIPs, also of those on other hosts, so that a move changes nothing. By `vipPortKey()`. */
export function* watchedPorts(
  vips: readonly Pick<PlannedVip, 'ip' | 'services'>[],
  services: ReadonlyMap<ServiceKey, Service>,
): Steps<ReadonlyMap<string, WatchedPort>> {
  const all: (WatchedPort & { readonly namespace: string })[] = [];
  yield* eachInSteps(vips, ({ ip, services: keys }) => {
    for (const { key: service, namespace, ports } of keys.flatMap(
      (key) => services.get(key as ServiceKey) ?? [],
    ))
      for (const { protocol: name, port } of ports) {
        const protocol = PROTOCOLS[name];
        if (protocol !== undefined) all.push({ ip, protocol, port, service, namespace });
      }
  });
  const omitted =
    all.length > MAX_WATCHED_PORTS
      ? itemsOverLimit(all, MAX_WATCHED_PORTS, ({ namespace }) => namespace)
      : undefined;
  const watched = new Map<string, WatchedPort>();
  yield* eachInSteps(all, (port) => omitted?.has(port) || watched.set(vipPortKey(port), port));
  return watched;
}

/** The NICs that lead to clients. A pod on this host may be answered while they are not. */
export function clientNics(host: HostView, { bgp }: Pick<Config, 'bgp'>): ReadonlySet<IfIndex> {
  const { selected, pools = [], vipNetworks = [], nics } = host;
  const routers = bgp?.peers.flatMap(({ address }) => address ?? []) ?? [];
  const toRouters = nics.filter(({ subnets }) =>
    subnets.some((subnet) => routers.some((router) => prefixContains(subnet, router))),
  );
  return new Set([
    ...[selected, ...pools.map((pool) => pool.selected)].flatMap(({ v4, v6 }) => [...v4, ...v6]),
    ...[...vipNetworks.flatMap(({ nic }) => nic ?? []), ...toRouters].map(({ ifIndex }) => ifIndex),
  ]);
}
