/** Looks up, in the daemon's current state, what a probe needs to know about a VIP, a Service and the hosts. */

import type { FeatureHost } from '../../daemon/controllers/feature.ts';
import { constraintsOf } from '../../daemon/plan/routed-vips.ts';
import type { PlannedVip, VipPlan } from '../../daemon/plan/vip-plan.ts';
import type { Peer } from '../../election/peers.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { slicesByService } from '../../kube/watch/slices-by-service.ts';
import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { ListIndex } from '../../lib/reuse/list-index.ts';
import { hashText } from '../../placement/rendezvous.ts';
import type { Gate } from '../common/gate.ts';
import { whyNotFrom, whyNotHost, whyNotInCluster, whyNotService, whyNotThrough } from './exclusions.ts';
import { pathTo, probersOf } from './paths.ts';
import type { Comparison, Path, ProbedVip, ServicePortAt, Target } from './types.ts';

/** Only a Service's first TCP ports are probed. */
export const MAX_PORTS = 8;
/** How many VIPs lbd looks at to find the next port for a check. */
const MAX_VIPS_PER_TURN = 256;

export type TargetSources = Pick<
  FeatureHost,
  'config' | 'services' | 'endpointSlices' | 'election' | 'peers' | 'host' | 'ebpfProxy' | 'currentConfig'
> & {
  readonly ipvsSchedulers: () => readonly string[];
  readonly gate: Pick<Gate, 'isProxyReplaced' | 'isForwarding' | 'usesDsr'>;
};

export function probedPortsOf({ key, ports }: Service, ip: Ip): readonly ServicePortAt[] {
  const tcpPorts = ports.filter(({ protocol }) => protocol === 'TCP');
  return tcpPorts.slice(0, MAX_PORTS).map(({ port }) => ({ service: key, ip, port }));
}

export class Targets {
  plan: VipPlan | undefined;
  readonly #sources: TargetSources;
  readonly #plannedVips = new ListIndex(({ ip }: PlannedVip) => ip);
  /** Hosts begin at different VIPs and with different senders. */
  readonly #offset: number;
  #turn: number;

  constructor(sources: TargetSources) {
    this.#sources = sources;
    this.#offset = hashText(sources.config.host.name);
    this.#turn = this.#offset;
  }

  /** Whether this host can be probed at all. */
  get takesPart(): boolean {
    const self = this.#self();
    return self !== undefined && (whyNotHost(self) ?? this.#whyNotInCluster()) === undefined;
  }

  get ownNode(): string | undefined {
    return this.#self()?.node;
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
    const isRouted = planned.kind === 'virtual';
    const owner = isRouted ? undefined : ownership.claims().get(ip)?.owner;
    return {
      ip,
      kind: isRouted ? 'routed' : layer2Kind,
      services: planned.services,
      owner,
      isServedHere: isRouted
        ? planned.placement === 'here'
        : placement?.isSpread === true || owner === this.#sources.config.host.name,
      network: placement?.network?.id,
    };
  }

  /** The port as a target of probes, or why none can go to it. */
  targetOf({ service: key, ip, port }: ServicePortAt): Result<Target, string> {
    const { services, endpointSlices, gate } = this.#sources;
    const [vip, service] = [this.vipAt(ip), services().get(key)];
    const servicePort = service?.ports.find((each) => each.protocol === 'TCP' && each.port === port);
    if (!vip?.services.includes(key) || service === undefined || servicePort === undefined)
      return fail(`lbd does not serve TCP port ${port} of ${key} at ${ip}`);
    const exclusion = this.#whyNotInCluster() ?? whyNotService(service, ip, gate.usesDsr(service));
    if (exclusion !== undefined) return fail(exclusion);
    const family = FAMILY_NAMES[familyOf(ip)];
    const pods = slicesByService(endpointSlices())(key).flatMap(({ addressType, ports, ready = [] }) => {
      const podPort =
        addressType === family ? ports?.find(({ name }) => name === servicePort.name) : undefined;
      return podPort === undefined ? [] : ready.map((pod) => ({ ...pod, port: podPort.port }));
    });
    if (pods.length === 0) return fail(`no ready ${family} endpoint has this port`);
    return ok({ vip, service, port, pods, nodes: new Set(pods.map(({ node }) => node)) });
  }

  /** Whether the Service has a ready pod in the VIP's family. Without one, its clients fail on every host. */
  hasPods({ service, ip }: ServicePortAt): boolean {
    const slices = slicesByService(this.#sources.endpointSlices())(service);
    return slices.some(
      ({ addressType, ready }) => addressType === FAMILY_NAMES[familyOf(ip)] && ready !== undefined,
    );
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

  /**
   * Chooses the hosts for one round; undefined if this host cannot be probed, or has no control. The hosts take turns, so that one
   * broken host decides nothing. A control need not be eligible: a drained host's rules work too. `owner`: whether the owner
   * of a layer 2 VIP is the first choice, the last, or takes its turn.
   */
  comparisonFor(
    target: Target,
    turn: number,
    owner: 'first' | 'last' | 'in-turn' = 'last',
  ): Comparison | undefined {
    const self = this.#self();
    if (self === undefined || this.whyNotThrough(self, target) !== undefined) return undefined;
    const { running } = this.#sources.peers();
    const inTurn = (isFit: (peer: Peer) => boolean) => {
      for (const index of running.keys()) {
        const peer = running[(this.#offset + turn + index) % running.length];
        if (peer !== undefined && !peer.isSelf && isFit(peer)) return peer;
      }
      return undefined;
    };
    const isControl = (peer: Peer) => this.pathThrough(peer, target).ok;
    const isPreferred = ({ name }: Peer) =>
      owner === 'in-turn' || (name === target.vip.owner) === (owner === 'first');
    const control = inTurn((peer) => isPreferred(peer) && isControl(peer)) ?? inTurn(isControl);
    if (control === undefined) return undefined;
    if (target.service.externalTrafficPolicy !== 'Local') {
      const needsNoPodNetwork = target.nodes.values().every((node) => node === control.node);
      const isConclusive =
        !needsNoPodNetwork || inTurn((peer) => peer !== control && isControl(peer)) === undefined;
      return { target, self, control, sender: control, controlSender: self, isFair: true, isConclusive };
    }
    // The pods of a Local Service see the sender, and a NetworkPolicy may admit only some nodes. So a third host sends both series.
    const third = inTurn(
      (peer) =>
        peer !== control && whyNotHost(peer) === undefined && probersOf(self, target.vip, [peer]).length > 0,
    );
    return {
      target,
      self,
      control,
      sender: third ?? control,
      controlSender: third ?? self,
      isFair: third !== undefined,
      isConclusive: true,
    };
  }

  /** The VIP's ports on which this host can get a verdict. */
  judgedPortsAt(ip: Ip): readonly ServicePortAt[] {
    return this.#portsAt(ip)
      .flat()
      .filter((port) => this.comparisonAt(port)?.isFair);
  }

  /** Whether the VIP has ready pods, and all are on this host's node. */
  hasAllPods(ip: Ip): boolean {
    const slicesOf = slicesByService(this.#sources.endpointSlices());
    const slices = this.vipAt(ip)?.services.flatMap((key) => slicesOf(key as ServiceKey)) ?? [];
    const family = FAMILY_NAMES[familyOf(ip)];
    const pods = slices.flatMap(({ addressType, ready = [] }) => (addressType === family ? ready : []));
    return pods.length > 0 && pods.every(({ node }) => node === this.#self()?.node);
  }

  /** Whether an answer on the port shows that this host reaches the pods of other nodes. */
  hasOnlyRemotePods(port: ServicePortAt): boolean {
    const target = this.targetOf(port);
    return target.ok && !target.value.nodes.has(this.#self()?.node);
  }

  /** For each of the VIP's Services, the first port that can be probed through this host. */
  firstPortsAt(ip: Ip): readonly ServicePortAt[] {
    return this.#portsAt(ip).flatMap((ports) => ports.find((port) => this.comparisonAt(port)) ?? []);
  }

  /** Goes on through the VIPs where the last caller has stopped, with one judged port of each. Each pass takes another port. */
  *portsInTurn(family?: Family): Generator<ServicePortAt, undefined> {
    const vips = this.takesPart ? (this.plan?.addresses ?? []) : [];
    for (let step = 0; step < Math.min(vips.length, MAX_VIPS_PER_TURN); step++) {
      const ip = vips[++this.#turn % vips.length]?.ip;
      if (ip === undefined || familyOf(ip) !== (family ?? familyOf(ip))) continue;
      const ports = this.judgedPortsAt(ip);
      const port = ports[Math.floor(this.#turn / vips.length) % ports.length];
      if (port !== undefined) yield port;
    }
  }

  #portsAt(ip: Ip): readonly (readonly ServicePortAt[])[] {
    const services = this.vipAt(ip)?.services.flatMap(
      (key) => this.#sources.services().get(key as ServiceKey) ?? [],
    );
    return services?.map((service) => probedPortsOf(service, ip)) ?? [];
  }

  comparisonAt(port: ServicePortAt): Comparison | undefined {
    const target = this.targetOf(port);
    return target.ok ? this.comparisonFor(target.value, 0) : undefined;
  }

  #whyNotInCluster(): string | undefined {
    const { host, ebpfProxy, gate, ipvsSchedulers } = this.#sources;
    return whyNotInCluster(host(), ebpfProxy(), gate, ipvsSchedulers);
  }

  #self(): Peer | undefined {
    const { peers, config } = this.#sources;
    return peers().get(config.host.name);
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
