/**
 * Finds the endpoints on this node of the Services on VIP networks. Cilium's kube-proxy replacement rewrites a VIP to such an endpoint
 * before any netfilter hook, and leaves no mark. So the packet looks as if its sender had addressed the pod.
 */

import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { Nic } from '../../iface/host/nic.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { vipNetworkOf } from '../../iface/host/vip-networks.ts';
import { activeDefaultRoutes } from '../../iface/source-routing.ts';
import type { KernelRoute } from '../../iface/types.ts';
import type { EndpointSlice } from '../../kube/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import { type Port, PROTOCOLS } from './vip-ports.ts';

/** The most pairs of a local endpoint and a port, for each Service and IP family. */
export const MAX_SERVICE_BACKENDS = 4_096;

/** An endpoint's IP and target port, and the NIC on which its Service's requests arrive. */
export type Backend = Port & { readonly ip: Ip; readonly nic: Pick<Nic, 'ifIndex' | 'name'> };

export type BackendInput = {
  readonly addresses: readonly Pick<PlannedVip, 'ip' | 'services'>[];
  readonly slices: Iterable<EndpointSlice>;
  readonly host: HostView;
  readonly node: string;
};

/** Includes the Services whose VIPs are on other hosts. A backend of several Services is listed for each. */
export function* localBackends(input: BackendInput): Steps<readonly Backend[]> {
  const served = new Map<string, { readonly nic: Nic; room: number }>();
  yield* eachInSteps(input.addresses, ({ ip, services }) => {
    const nic = vipNetworkOf(ip, input.host)?.nic;
    if (nic === undefined) return;
    for (const key of services) served.set(`${key} ${familyOf(ip)}`, { nic, room: MAX_SERVICE_BACKENDS });
  });
  const backends: Backend[] = [];
  if (served.size === 0) return backends;
  yield* eachInSteps(input.slices, ({ service, ready = [], pods = [], ports = [] }) => {
    // `pods` includes terminating pods, and `ready` the endpoints of a Service without a selector.
    const ips = new Set([...pods, ...ready.flatMap(({ ip, node }) => (node === input.node ? ip : []))]);
    for (const ip of ips) {
      const entry = served.get(`${service} ${familyOf(ip)}`);
      if (entry === undefined) continue;
      for (const { protocol: name, port } of ports.slice(0, entry.room)) {
        const protocol = PROTOCOLS[name];
        if (protocol !== undefined) backends.push({ nic: entry.nic, ip, protocol, port });
        entry.room -= 1;
      }
    }
  });
  return backends;
}

/**
 * The names of those `nics` whose strict `rp_filter` drops IPv4 requests that Cilium has rewritten. These match no return path, so the
 * filter compares their NIC with that of the default route.
 */
export function nicsFailingRpFilter(
  nics: Iterable<Backend['nic']>,
  routes: readonly KernelRoute[],
  isStrict: (nic: string) => boolean,
): readonly string[] {
  return [...new Set(nics)]
    .filter(({ name }) => isStrict(name))
    .filter((nic) => !activeDefaultRoutes('v4', routes).some(({ ifIndex }) => ifIndex === nic.ifIndex))
    .map(({ name }) => name);
}
