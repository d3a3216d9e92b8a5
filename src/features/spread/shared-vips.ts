/** Gives each port of a shared active-active VIP the hosts of its Service, and reports the Services that have none. Pure. */

import type { UnservedService } from '../../daemon/plan/eligible-nodes.ts';
import type { MemberName, NodesByService } from '../../election/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { itemsOverKeyLimit, namespaceOf } from '../../lib/fair-share.ts';
import { compareIps, familyOf } from '../../lib/ip.ts';
import { NO_HOST_TEXT, serviceHostsOf, type VipView, whyNotByPort } from './serving-hosts.ts';
import { MAX_HOST_SETS, pickOneHost, type SpreadAddress, type SpreadService } from './spread-plan.ts';

/** Plans each Service on the VIP, in their order of arrival. Returns undefined if all must use the VIP's hosts. */
export function planServices(
  view: VipView,
  nodesByService: NodesByService,
  services: ReadonlyMap<ServiceKey, Pick<Service, 'ports'>>,
): readonly SpreadService[] | undefined {
  if (whyNotByPort(view) !== undefined) return undefined;
  const taken = new Set<string>();
  return Array.from(nodesByService, ([key, nodes]) => {
    const names = services.get(key as ServiceKey)?.ports.map(({ protocol, port }) => `${protocol} ${port}`);
    // Until the allocator resolves a port conflict, the earlier Service keeps the port.
    const ports = [...new Set(names).difference(taken)];
    for (const port of ports) taken.add(port);
    return { key, ports, ...serviceHostsOf(view, nodes) };
  });
}

/**
 * Fills in `hostsByPort`, with at most `limit` further sets of hosts per IP family. The limit covers all owners, because standbys have
 * these rules too. A Service over the limit keeps the VIP's hosts if they can serve it, and otherwise gets one of its own.
 */
export function withHostsByPort(
  all: readonly SpreadAddress[],
  limit = MAX_HOST_SETS,
): readonly SpreadAddress[] {
  const requests = all
    .flatMap((vip) => vip.services?.map((service, seniority) => ({ vip, service, seniority })) ?? [])
    .filter(({ service }) => service.spreadHosts.size > 1)
    .sort((left, right) => left.seniority - right.seniority || compareIps(left.vip.ip, right.vip.ip));
  const refused = Map.groupBy(requests, ({ vip }) => familyOf(vip.ip))
    .values()
    .flatMap((ofFamily) =>
      itemsOverKeyLimit(
        ofFamily,
        limit,
        ({ service }) => namespaceOf(service.key),
        ({ vip, service }) => `${vip.subnet} ${[...service.spreadHosts].sort()}`,
      ),
    );
  const overLimit = new Set(refused.map(({ service }) => service));
  return all.map((vip) => {
    if (vip.services === undefined) return vip;
    const services = vip.services.map((service) =>
      overLimit.has(service)
        ? { ...service, spreadHosts: fewerHosts(vip, service), isLimited: true }
        : service,
    );
    const entries = services.flatMap(({ ports, spreadHosts }) =>
      spreadHosts === vip.spreadHosts ? [] : ports.map((port) => [port, spreadHosts] as const),
    );
    return { ...vip, services, hostsByPort: new Map(entries) };
  });
}

function fewerHosts(vip: SpreadAddress, { spreadHosts }: SpreadService): ReadonlySet<MemberName> {
  const fitsVip = vip.spreadHosts.size > 0 && vip.spreadHosts.isSubsetOf(spreadHosts);
  return fitsVip ? vip.spreadHosts : pickOneHost(spreadHosts, vip.ip);
}

/** Takes a Service without an endpoint on the VIP's nodes. Returns nothing if the owner forwards its ports, and else adds why not. */
export function unlessForwarded(
  service: UnservedService,
  view: VipView,
  nodes: ReadonlySet<string>,
): readonly UnservedService[] {
  const { election, owner } = view;
  const { obstacle, spreadHosts } = serviceHostsOf(view, nodes);
  if (obstacle === NO_HOST_TEXT) return [service];
  const facts = election.peers.get(owner)?.facts;
  const failure = facts?.hasSpreadFailed ? `the kernel of ${owner} rejects lbd's rules` : undefined;
  const lasting = whyNotByPort(view) ?? failure ?? (spreadHosts.size === 0 ? obstacle : undefined);
  if (lasting !== undefined) return [withObstacle(service, lasting)];
  const pending = facts?.spreadRole === undefined ? `${owner} has no rules for it yet` : obstacle;
  return pending === undefined ? [] : [{ ...withObstacle(service, pending), isStarting: true }];
}

export function withObstacle(service: UnservedService, obstacle: string): UnservedService {
  return { ...service, reason: `${service.reason}; spread is on, but ${obstacle}` };
}

export function withSpreadHint(service: UnservedService): UnservedService {
  const hint =
    'to send each port to its own nodes, set lbd.io/spread: "true" on all Services that share the VIP';
  return { ...service, reason: `${service.reason}; ${hint}` };
}
