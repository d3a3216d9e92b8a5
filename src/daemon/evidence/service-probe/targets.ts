/** Looks up, in the daemon's current state, what a probe needs to know about a VIP, a Service and the hosts. */

import type { Peer } from '../../../election/peers.ts';
import type { Service } from '../../../kube/types.ts';
import { slicesByService } from '../../../kube/watch/slices-by-service.ts';
import { FAMILY_NAMES, familyOf, type Ip } from '../../../lib/ip.ts';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { ListIndex } from '../../../lib/reuse/list-index.ts';
import type { FeatureHost } from '../../controllers/feature.ts';
import { constraintsOf } from '../../plan/routed-vips.ts';
import type { PlannedVip, VipPlan } from '../../plan/vip-plan.ts';
import { whyNotFrom, whyNotHost, whyNotInCluster, whyNotService, whyNotThrough } from './exclusions.ts';
import { pathTo } from './paths.ts';
import type { Path, ProbedVip, ServicePortAt, Target } from './types.ts';

/** Only a Service's first TCP ports are probed. */
export const MAX_PORTS = 8;

export type TargetSources = Pick<
  FeatureHost,
  'services' | 'endpointSlices' | 'election' | 'peers' | 'host' | 'ebpfProxy' | 'currentConfig'
>;

export function probedPortsOf({ key, ports }: Service, ip: Ip): readonly ServicePortAt[] {
  const tcpPorts = ports.filter(({ protocol }) => protocol === 'TCP');
  return tcpPorts.slice(0, MAX_PORTS).map(({ port }) => ({ service: key, ip, port }));
}

export class Targets {
  plan: VipPlan | undefined;
  readonly #sources: TargetSources;
  readonly #plannedVips = new ListIndex(({ ip }: PlannedVip) => ip);

  constructor(sources: TargetSources) {
    this.#sources = sources;
  }

  /** Undefined if `ip` is not a VIP that hosts with gossip serve. */
  vipAt(ip: Ip): ProbedVip | undefined {
    const ownership = this.#sources.election()?.ownership;
    if (ownership === undefined || this.plan === undefined) return undefined;
    this.#plannedVips.update(this.plan.addresses);
    const [planned] = this.#plannedVips.get(ip);
    if (planned === undefined) return undefined;
    const placement = ownership.placementOf(ip);
    const layer2Kind = placement?.isSpread ? 'active-active' : 'layer2';
    return {
      ip,
      kind: planned.kind === 'virtual' ? 'routed' : layer2Kind,
      services: planned.services,
      owner: planned.kind === 'virtual' ? undefined : ownership.claims().get(ip)?.owner,
      network: placement?.network?.id,
    };
  }

  /** The port as a target of probes, or why none can go to it. */
  targetOf({ service: key, ip, port }: ServicePortAt): Result<Target, string> {
    const { services, endpointSlices, host, ebpfProxy } = this.#sources;
    const [vip, service] = [this.vipAt(ip), services().get(key)];
    const servicePort = service?.ports.find((each) => each.protocol === 'TCP' && each.port === port);
    if (!vip?.services.includes(key) || service === undefined || servicePort === undefined)
      return fail(`lbd does not serve TCP port ${port} of ${key} at ${ip}`);
    const exclusion = whyNotInCluster(host(), ebpfProxy()) ?? whyNotService(service, ip);
    if (exclusion !== undefined) return fail(exclusion);
    const family = FAMILY_NAMES[familyOf(ip)];
    const endpoints = slicesByService(endpointSlices())(key).flatMap(({ addressType, ports, ready = [] }) =>
      addressType === family && ports?.some(({ name }) => name === servicePort.name) ? ready : [],
    );
    if (endpoints.length === 0) return fail(`no ready ${family} endpoint has this port`);
    return ok({ vip, service, port, nodes: new Set(endpoints.map(({ node }) => node)) });
  }

  /** Why no host sends probes of the target through `peer`. */
  whyNotThrough(peer: Peer, target: Target): string | undefined {
    return (
      whyNotHost(peer) ?? whyNotThrough(peer, target, this.#sources.currentConfig().local.keepConnections)
    );
  }

  /** The path of this host's probes through another one, or why it sends none. */
  pathThrough(peer: Peer, target: Target): Result<Path, string> {
    const path = pathTo(peer, target.vip, this.#sources.host());
    const exclusion =
      this.whyNotThrough(peer, target) ??
      (path.ok ? whyNotFrom(path.value.source, target.service) : undefined);
    return exclusion === undefined ? path : fail(exclusion);
  }

  /** The hosts to compare the owner with. They need not be eligible: a drained host's rules work too. */
  controlsOf(target: Target): readonly Peer[] {
    const isUsable = (peer: Peer) =>
      peer.isSelf ? this.whyNotThrough(peer, target) === undefined : this.pathThrough(peer, target).ok;
    return this.#sources.peers().running.filter((peer) => peer.name !== target.vip.owner && isUsable(peer));
  }

  /** The hosts that serve a routed VIP. For a layer 2 VIP, its owner and then the other eligible hosts, in the order of a failover. */
  eligibleHosts({ ip, kind }: ProbedVip): readonly Peer[] {
    const { election, peers } = this.#sources;
    const hosts =
      kind === 'routed'
        ? this.plan?.hosts.servingHosts(constraintsOf(ip, this.plan.wanted.addresses))
        : election()
            ?.ownership.rolesOf(ip)
            .filter(({ role }) => role !== 'ineligible');
    return (hosts ?? []).flatMap(({ name }) => peers().get(name) ?? []);
  }
}
