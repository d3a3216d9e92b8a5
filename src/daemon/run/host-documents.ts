import type { Config } from '../../config/types.ts';
import type { LeaseController } from '../../features/dhcp/io/lease-controller.ts';
import { whyUnselected } from '../../iface/host/nic-selection.ts';
import type { Layer2Driver } from '../../iface/io/layer2-driver.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import type { SysctlGuard } from '../../iface/io/sysctl-guard.ts';
import type { Wire } from '../../iface/io/wire.ts';
import type { AddressAvailability } from '../../iface/layer2/layer2-types.ts';
import type { AddressStatus } from '../../iface/types.ts';
import { keptAddressTest, poolRefusalReason } from '../../ipam/former-addresses.ts';
import { compilePools, type Pools } from '../../ipam/pools.ts';
import { protectionReason } from '../../ipam/protection.ts';
import { requestedAddresses } from '../../ipam/requests.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { NodeName, ServiceKey } from '../../kube/types.ts';
import { predecessorOf } from '../../lib/compat.ts';
import type { DamperStatus } from '../../lib/flap-damper.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { Steps } from '../../lib/steps.ts';
import { printable } from '../../lib/text/printable.ts';
import type { Instant } from '../../lib/time.ts';
import { ADDON_HASH, COMMIT, VERSION } from '../../lib/version.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import type { AddressCheckController } from '../controllers/address-check-controller.ts';
import type { ExternalIpamController } from '../controllers/allocation/external-ipam-controller.ts';
import type { HostPool } from '../controllers/allocation/host-pool.ts';
import type { PrefixPool } from '../controllers/allocation/prefix-pool.ts';
import type { BgpController } from '../controllers/bgp-controller.ts';
import type { Controller } from '../controllers/controller.ts';
import type { Features } from '../controllers/feature.ts';
import { type GossipController, MAX_LISTED_UNPLACED } from '../controllers/gossip/gossip-controller.ts';
import type { HostDrain } from '../controllers/gossip/host-drain.ts';
import type { KubeProxyHealthController } from '../controllers/kube-proxy-health-controller.ts';
import type { Layer2Controller } from '../controllers/layer2-controller.ts';
import type { NicWatch } from '../controllers/network/nic-watch.ts';
import type { SourceRouting } from '../controllers/network/source-routing.ts';
import type { Reconciler } from '../controllers/reconciler.ts';
import type { RoutedController } from '../controllers/routed-controller.ts';
import { ControlRefusal } from '../messages/control-refusal.ts';
import { headlineOf } from '../messages/problems/headline.ts';
import { constraintsOf } from '../plan/routed-vips.ts';
import { staticAddresses } from '../plan/static-addresses.ts';
import { type PlannedVip, routedVipsOf } from '../plan/vip-plan.ts';
import type { EndpointsOf } from '../state/endpoint-counts.ts';
import type { FormerAddressFile } from '../state/hosts/former-address-file.ts';
import type { HostAddressWatch } from '../state/hosts/host-address-watch.ts';
import type { NodeWatch } from '../state/hosts/node-watch.ts';
import { ownNodeProblem } from '../state/hosts/own-node.ts';
import type { ProtectedAddressWatch } from '../state/protected-addresses/protected-address-watch.ts';
import type { VipModes } from '../state/vip-modes.ts';
import {
  bgpProblems,
  locationOfRule,
  locationOfSetting,
  type SettingLocator,
  STARTUP_GRACE_MS,
} from '../status/bgp-status.ts';
import {
  lastMoveOf,
  ownerStatus,
  predecessorLookup,
  predecessorOnThisHost,
  unplacedLayer2Vips,
  unusableSubnets,
  whyNoSubnet,
} from '../status/election-status.ts';
import { type AddressDetails, type Client, explain, singleOwnerClientStatus } from '../status/explain.ts';
import { failingHostsLookup, oldRulesLookup } from '../status/failing-hosts.ts';
import { unmanagedStatus } from '../status/left-alone-status.ts';
import type { MigrationSources } from '../status/migration-status.ts';
import { migrationStatus } from '../status/migration-status.ts';
import { nodeStates } from '../status/node-states.ts';
import { nodesWithoutLbdField } from '../status/nodes-without-lbd.ts';
import {
  countsByPool,
  type PoolSources,
  poolsDocument,
  prefixProblems,
  withFamilyCounts,
} from '../status/pool-status.ts';
import { membersOfRoutedVip } from '../status/routed-members.ts';
import { trafficOf } from '../status/service-traffic.ts';
import { checkProblems, explainStatics, staticStatuses, withoutStaticVips } from '../status/static-status.ts';
import {
  countPending,
  findHostProblems,
  findProblems,
  type ServiceStatusSources,
  serviceStatuses,
  withAllocatorRefusals,
} from '../status/status.ts';
import { unadvertisedProblems } from '../status/unadvertised.ts';
import { unreachableEndpoints } from '../status/unreachable-endpoints.ts';
import { type UnservedVip, unplacedVips, unservedVips, whyIdle } from '../status/vip-location.ts';
import type { ForwardingStatus } from '../types.ts';
import {
  type BgpDocument,
  type DrainStatus,
  type Explanation,
  type OwnerStatus,
  type PoolsDocument,
  type Problem,
  STATUS_VERSION,
  type StatusDocument,
} from '../types.ts';
import type { ConfigOrigin } from './config-origin.ts';
import type { MetricsControllerOptions } from './metrics/metrics-controller.ts';
import type { ReadinessSources } from './metrics/readiness.ts';

const BUILD_INFO = {
  version: VERSION,
  commit: COMMIT,
  node: process.version,
  addon: ADDON_HASH,
  pid: process.pid,
};

/** The daemon components from which status, `explain` and metrics are built. */
export type StatusSources = {
  readonly config: () => Config;
  readonly origin: Pick<ConfigOrigin, 'status' | 'warnings' | 'listing' | 'isReloaded' | 'reloadCount'>;
  readonly reconciler: Reconciler;
  readonly controllers: () => readonly Controller[];
  readonly cluster: Pick<
    KubeCluster,
    'services' | 'status' | 'endpointsSynced' | 'endpointSlices' | 'nodes' | 'reachable' | 'hasKubeconfig'
  >;
  /** Returns the lookup of each Service's endpoint counts; undefined until the EndpointSlices have been listed. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  readonly externalIpam: Pick<
    ExternalIpamController,
    'takenAddresses' | 'readAgoMs' | 'refusalFor' | 'isTaken' | 'recordedFor'
  >;
  readonly dhcpLeases?: Pick<LeaseController, 'explain'>;
  readonly hostPool?: Pick<HostPool, 'whereIs' | 'hostOf' | 'currentPools'>;
  readonly prefixPool?: Pick<PrefixPool, 'foreign'>;
  readonly formerVips: Pick<FormerAddressFile, 'addresses' | 'releaseOf'>;
  readonly protectedWatch: Pick<ProtectedAddressWatch, 'list'>;
  readonly nodeWatch: Pick<NodeWatch, 'hadNode' | 'ownReason'>;
  readonly hostAddresses: Pick<HostAddressWatch, 'problems'>;
  /** Whether a Service may get the address, and if not, why. */
  readonly availabilityOf: (ip: Ip) => AddressAvailability;
  /** Returns undefined if gossip is not configured. */
  readonly gossip: () =>
    | Pick<
        GossipController,
        'status' | 'overview' | 'drainStatus' | 'metricValues' | 'election' | 'keyProblem'
      >
    | undefined;
  readonly drain: Pick<HostDrain, 'isDraining' | 'problem'>;
  readonly layer2Driver: Pick<
    Layer2Driver,
    'host' | 'statuses' | 'counts' | 'scanPeriodMs' | 'lastRenewedAt' | 'lifetimeMs'
  >;
  readonly layer2: Pick<Layer2Controller, 'addresses'>;
  readonly routedVips: Pick<RoutedController, 'addresses' | 'presentVips' | 'linkStatus'>;
  readonly vipModes: Pick<VipModes, 'withoutReserved' | 'modeOf'>;
  readonly nicWatch: Pick<NicWatch, 'faultProblems'>;
  readonly bgp: Pick<BgpController, 'peers' | 'routeOf' | 'document' | 'hasAwaitedRouters'> &
    Partial<Pick<BgpController, 'whyUnsent'>>;
  readonly features: Features;
  readonly ebpfProxy?: () => Explanation['proxy'];
  readonly forwarding?: () => ForwardingStatus;
  /** The problems that `headlineOf()` may name. The line for systemd asks for them every few seconds, so this must be cheap. */
  readonly headlineProblems?: () => readonly Problem[];
  readonly bootWait?: () => Pick<Explanation, 'waitsFor'>;
  /** The backoffs that currently keep a flapping VIP from moving back. */
  readonly dampersOf?: (ip: Ip, now: Instant) => readonly DamperStatus[];
  readonly sourceRouting: Pick<SourceRouting, 'repairs'>;
  readonly sysctls: Pick<SysctlGuard, 'states'>;
  /** Counts the results of kube-proxy health checks; undefined if those are disabled. */
  readonly kubeProxyHealth: Pick<KubeProxyHealthController, 'counts'> | undefined;
  readonly addressChecks: Pick<AddressCheckController, 'reason' | 'states' | 'hasPassed'>;
  readonly rtnetlink: Pick<Rtnetlink, 'counters'>;
  readonly wire: Pick<Wire, 'counters'>;
};

/** A scan of all VIPs for address conflicts is slow if it takes this long. The status then shows its duration. */
const SLOW_SCAN_MS = 10_000;
/** How many Services or VIPs the status processes before it yields to the event loop. */
const BATCH_SIZE = 500;

/** Builds the output of `lbctl status`, `explain`, `pools` and `bgp`, and the inputs of the metrics, from the daemon's current state. */
export class StatusReporter {
  readonly #daemon: StatusSources;
  readonly #startedAt: number;
  readonly #locateRule = (rule: number) => locationOfRule(this.#daemon.origin.listing(), rule);
  readonly #locateSetting: SettingLocator = (peer, setting) =>
    locationOfSetting(this.#daemon.origin.listing(), peer, setting);

  constructor(daemon: StatusSources, startedAt = bootTimeMs()) {
    this.#daemon = daemon;
    this.#startedAt = startedAt;
  }

  /** One line for `systemctl status`. */
  summary(): string {
    const { layer2Driver, reconciler } = this.#daemon;
    const unserved = reconciler.vipPlan?.unserved.length ?? 0;
    const routed = reconciler.vipPlan ? routedVipsOf(reconciler.vipPlan) : [];
    const { reachable, hasKubeconfig } = this.#daemon.cluster;
    const apiText = reachable
      ? 'API server reachable'
      : hasKubeconfig
        ? 'API server NOT reachable'
        : 'no cluster yet';
    const total = layer2Driver.counts().all + unserved + routed.length;
    const text = `${this.heldCount()} of ${total} ${total === 1 ? 'VIP' : 'VIPs'} on this host; ${apiText}`;
    const headline = headlineOf(this.#daemon.headlineProblems?.() ?? []);
    return headline === undefined ? text : `${printable(headline)}; ${text}`;
  }

  /** The number of VIPs that are on this host. */
  heldCount(): number {
    const { layer2Driver, routedVips, reconciler } = this.#daemon;
    const routed = reconciler.vipPlan ? routedVipsOf(reconciler.vipPlan) : [];
    const present = routedVips.presentVips();
    return layer2Driver.counts().held + routed.filter(({ ip }) => present.has(ip)).length;
  }

  addresses(): readonly AddressStatus[] {
    return [...this.#daemon.layer2.addresses(), ...this.#daemon.routedVips.addresses()];
  }

  /** Builds the status. With thousands of Services it yields to the event loop in between, and is then not an atomic snapshot. */
  *status(): Steps<StatusDocument> {
    const addresses = this.addresses();
    if (addresses.length > BATCH_SIZE) yield;
    const { cluster, vipModes, features } = this.#daemon;
    const { allocations, leftAlone, pools, vipPlan, unservedServices } = this.#daemon.reconciler;
    const { host, bgp: routing } = this.#daemon.config();
    const uptimeMs = bootTimeMs() - this.#startedAt;
    const gossipStatus = this.#daemon.gossip()?.status();
    const election = gossipStatus && { ...gossipStatus, owners: features.owners(gossipStatus.owners) };
    const owners = election && new Map(election.owners.map((owner) => [owner.ip, owner]));
    const vipLocationInputs = this.#vipLocationInputs(byIp(addresses), owners);
    const staticEntries = staticStatuses(this.#daemon.config().addresses, vipLocationInputs, (name) =>
      this.#daemon.addressChecks.reason(name),
    );
    const services = new Map(cluster.services());
    const conflictScanMs = this.#daemon.layer2Driver.scanPeriodMs();
    const poolStatuses = withFamilyCounts(pools, countsByPool(this.#poolSources()));
    const ofHost = this.#hostProblemSources(vipLocationInputs, false);
    const { config, kubernetes, virtual: link, sysctls } = ofHost;
    const bgp = routing && { peers: ofHost.bgpPeers };
    const sources = {
      ...ofHost,
      unservedServices,
      requestOf: (name: string) => {
        const service = services.get(name as ServiceKey);
        return service && requestedAddresses(service, this.#daemon.config().kubernetes.compat);
      },
      pools: withoutStaticVips(
        vipModes.withoutReserved(pools),
        staticAddresses(this.#daemon.config().addresses),
      ),
      addresses,
      election,
      hostAddressProblems: this.#daemon.hostAddresses.problems(allocations),
      bgpProblems: [...ofHost.bgpProblems, ...unadvertisedProblems(vipPlan)],
    };
    yield;
    const statuses = [...staticEntries];
    for (let offset = 0; offset < allocations.length; offset += BATCH_SIZE) {
      const batch = allocations.slice(offset, offset + BATCH_SIZE);
      statuses.push(...serviceStatuses(services, batch, vipLocationInputs, kubernetes.allocator));
      yield;
    }
    const { addresses: planned = [], unserved = [] } = vipPlan ?? {};
    const ips = [...new Set([...planned, ...unserved].map(({ ip }) => ip))];
    const vipsNotServed: UnservedVip[] = [];
    for (let offset = 0; offset < ips.length; offset += BATCH_SIZE) {
      vipsNotServed.push(...unservedVips(ips.slice(offset, offset + BATCH_SIZE), vipLocationInputs));
      yield;
    }
    const predecessorVips = ips.flatMap((ip) => {
      const isRouted = vipLocationInputs.planned?.get(ip)?.kind === 'virtual';
      const status = isRouted ? undefined : vipLocationInputs.predecessorAt?.(ip);
      return status === undefined ? [] : { ...status, ip };
    });
    const problems = findProblems({
      ...sources,
      unservedVips: vipsNotServed,
      services: statuses,
      predecessorVips,
    });
    const migration = this.#migration({
      vips: predecessorVips,
      isUnplaced: (ip) => owners?.get(ip)?.state === 'nobody',
      problems,
    });
    return {
      version: STATUS_VERSION,
      lbd: BUILD_INFO,
      host: {
        name: host.name,
        nodeName: host.node,
        uptimeMs: Math.round(uptimeMs),
        ...this.#daemon.bootWait?.(),
        ...(this.#daemon.forwarding && { forwarding: this.#daemon.forwarding() }),
      },
      config,
      kubernetes,
      ...nodeStates(cluster.nodes().values()),
      ...nodesWithoutLbdField(cluster.nodes().keys(), election, uptimeMs),
      pools: poolStatuses,
      services: statuses,
      ...unmanagedStatus(leftAlone, this.#daemon.config().kubernetes),
      addresses,
      virtual: link,
      ...(conflictScanMs >= SLOW_SCAN_MS ? { conflictCheckMs: Math.round(conflictScanMs) } : {}),
      sysctls,
      ...(bgp === undefined ? {} : { bgp }),
      ...(election === undefined ? {} : { election }),
      ...migration,
      ...features.status(),
      problems,
    };
  }

  /** The problems that need no look at every VIP or Service. This runs every few seconds, so it must be cheap while all is well. */
  hostProblems(): readonly Problem[] {
    const { layer2Driver, gossip } = this.#daemon;
    const { all, held } = layer2Driver.counts();
    const addresses = all === held ? [] : layer2Driver.statuses().filter(({ state }) => state !== 'held');
    const election = gossip()?.election;
    const owners = election && { get: (ip: Ip) => ownerStatus(election, ip, bootTimeMs()) };
    const inputs = this.#vipLocationInputs(
      lazyLookup(() => this.addresses()),
      owners,
    );
    const overview = gossip()?.overview();
    const sources = this.#hostProblemSources(inputs, true);
    const bestEffort = this.#daemon.controllers().flatMap((each) => each.bestEffortProblems?.() ?? []);
    return findHostProblems({
      ...sources,
      otherProblems: [...sources.otherProblems, ...bestEffort],
      addresses,
      election: overview && { ...overview, owners: [] },
    });
  }

  #hostProblemSources(inputs: ServiceStatusSources, includesUnowned: boolean) {
    const { origin, cluster, routedVips, drain, features, addressChecks } = this.#daemon;
    const { statusWrites, vipPlan } = this.#daemon.reconciler;
    const { host, bgp: routing, addresses: configured } = this.#daemon.config();
    const uptimeMs = bootTimeMs() - this.#startedAt;
    const extraProblems = [
      ...origin.warnings,
      ...this.#daemon.controllers().flatMap((each) => each.problems?.() ?? []),
    ];
    const bgpPeers = routing ? this.#daemon.bgp.peers(this.#locateSetting) : [];
    return {
      nicProblems: this.#daemon.nicWatch.faultProblems(),
      kubernetes: cluster.status(),
      awaitsServiceList:
        cluster.hasKubeconfig && vipPlan?.areServicesListed !== true && uptimeMs >= STARTUP_GRACE_MS,
      unwritten: statusWrites.failures(),
      overwrittenServices: statusWrites.overwritten(),
      nodeProblem: this.#nodeProblem(),
      virtual: routedVips.linkStatus(),
      sysctls: this.#daemon.sysctls.states(),
      config: origin.status(extraProblems),
      reloadCount: origin.reloadCount,
      hostName: host.name,
      bgpPeers,
      bgpProblems: bgpProblems(bgpPeers, uptimeMs),
      isDrained: drain.isDraining,
      otherProblems: [
        ...checkProblems(
          configured,
          inputs,
          (name) => addressChecks.reason(name),
          this.#daemon.gossip()?.election,
          {
            hasPassed: (name) => addressChecks.hasPassed(name),
            includesUnowned,
          },
        ),
        ...extraProblems,
        ...features.problems((ip) => inputs.owners?.get(ip)?.owner),
        ...prefixProblems(this.#daemon.prefixPool?.foreign ?? []),
      ],
    };
  }

  #migration(
    sources: Pick<MigrationSources, 'vips' | 'isUnplaced' | 'problems'>,
  ): Pick<StatusDocument, 'migration' | 'switchBlockers'> {
    const { config, gossip, cluster, reconciler, bgp } = this.#daemon;
    const predecessor = predecessorOf(config().kubernetes.compat);
    if (predecessor === undefined) return {};
    const peers = gossip()?.election.peers;
    const members = peers?.running ?? [];
    const nodesWithLbd = new Set([config().host.node, ...members.map(({ node }) => node)]);
    return migrationStatus({
      ...sources,
      predecessor,
      bgpHosts: [
        ...members.flatMap(({ name, facts }) => (facts.awaitsBgpSession ? name : [])),
        ...bgp.peers().flatMap(({ heldBy }) => (heldBy === undefined ? [] : config().host.name)),
      ],
      hasBgp: config().bgp !== undefined,
      isStarting: reconciler.vipPlan?.areServicesListed !== true || peers?.areKnown === false,
      members: members.filter(({ isSelf }) => !isSelf),
      otherNodes: [...cluster.nodes().values()].filter(({ name }) => !nodesWithLbd.has(name)),
      gossipPort: config().gossip?.port,
      host: this.#daemon.layer2Driver.host(),
      outsidePools: reconciler.leftAlone.flatMap(({ service, cause }) =>
        cause === 'foreign-address' ? service.key : [],
      ),
    });
  }

  /** The progress of a drain. Without gossip, no other host can take over layer 2 VIPs, so only routed VIPs move. */
  drainStatus(): DrainStatus {
    const { bgp, drain, features, layer2Driver, routedVips } = this.#daemon;
    // A routed VIP stays in the kernel until its route is withdrawn, so count those that are still present.
    const present = routedVips.presentVips();
    const { vipPlan } = this.#daemon.reconciler;
    // Whether lbd knows which routed VIPs will stay. That needs a reconciliation since the drain began. While another host boots, all
    // VIPs count as still to move, so that the operator does not reboot this host too early.
    const isPlanFinal = vipPlan?.isDrained === true && !vipPlan.hosts.isAnotherBooting;
    const planned = isPlanFinal ? vipPlan.addresses : [];
    const remaining = planned.filter(
      ({ ip, kind, placement, isLeaving }) =>
        kind === 'virtual' && placement !== 'elsewhere' && !isLeaving && present.has(ip),
    );
    const gossip = this.#daemon.gossip()?.drainStatus();
    // Without gossip, other Nodes may advertise these VIPs too. Routers then prefer those, once they have had time to.
    const mayBeElsewhere = ({ ip, others }: PlannedVip) =>
      others === 'unknown' && vipPlan?.hosts.allowsOtherNodes(constraintsOf(ip, vipPlan.wanted.addresses));
    const demoted = new Set(gossip ? [] : remaining.filter(mayBeElsewhere).map(({ ip }) => ip));
    const staying = new Set(remaining.map(({ ip }) => ip)).difference(demoted);
    const settled = bgp.hasAwaitedRouters ? staying.union(demoted) : staying;
    const routedRemaining = routedVips
      .addresses()
      .filter(({ ip }) => present.has(ip) && !settled.has(ip)).length;
    const isGossipDone = gossip?.done ?? drain.isDraining;
    const held = layer2Driver.statuses().filter(({ state }) => state === 'held').length;
    return {
      drained: drain.isDraining,
      done: isGossipDone && routedRemaining === 0,
      left: (gossip?.left ?? 0) + routedRemaining,
      unplaced: [...(gossip?.unplaced ?? []), ...staying].slice(0, MAX_LISTED_UNPLACED),
      unplacedCount: (gossip?.unplacedCount ?? 0) + staying.size,
      stayingRouted:
        staying.size > 0
          ? { ips: [...staying].slice(0, MAX_LISTED_UNPLACED), count: staying.size }
          : undefined,
      demotedRouted: demoted.size > 0 ? demoted.size : undefined,
      isLastHost: gossip?.isLastHost,
      goneHosts: gossip?.goneHosts,
      failingHosts: gossip?.failingHosts,
      staying: (gossip === undefined || gossip.isLastHost) && held > 0 ? held : undefined,
      connectionLoss: features.connectionLoss(),
      stillServedBy: this.#predecessorHere(),
      problem: drain.problem,
    };
  }

  /** The name of the old load balancer, if it attracts traffic to this host. */
  #predecessorHere(): string | undefined {
    const election = this.#daemon.gossip()?.election;
    const ofLayer2 = election && predecessorOnThisHost(election);
    return ofLayer2 ?? this.#daemon.bgp.peers().find(({ heldBy }) => heldBy !== undefined)?.heldBy;
  }

  /** Collects the inputs that determine which host serves each VIP. */
  #vipLocationInputs(
    addresses: ServiceStatusSources['addresses'],
    owners: ServiceStatusSources['owners'],
  ): ServiceStatusSources {
    const { reconciler, bgp } = this.#daemon;
    const { host, reloadableVirtual } = this.#daemon.config();
    const { vipPlan } = reconciler;
    const endpoints = this.#daemon.endpointsOf();
    return {
      host: host.name,
      planned: vipPlan && lazyLookup(() => vipPlan.addresses),
      addresses,
      owners,
      predecessorAt: this.#predecessorLookup(),
      unserved: reconciler.unservedServices,
      scaledToZero: reconciler.vipPlan?.scaledToZero,
      locateHostVip: this.#daemon.hostPool?.whereIs,
      unwritten: reconciler.statusWrites.errors(),
      endpoints,
      bgp: this.#bgpInputs(),
      failingHostsOf: failingHostsLookup(reconciler.vipPlan),
      hasOldRules: oldRulesLookup(reconciler.vipPlan),
      failsProbe: this.#daemon.features.failsProbe,
      whyNoSubnet: (ip) => this.#whyNoSubnet(ip),
      whyUnsent: reloadableVirtual.externalRouting ? undefined : (ip) => bgp.whyUnsent?.(ip),
    };
  }

  /** Explains that no host is in the VIP's subnet. If this host has a NIC there that is not selected, that is the better hint. */
  #whyNoSubnet(ip: Ip): string | undefined {
    const election = this.#daemon.gossip()?.election;
    const reason = election && whyNoSubnet(election, ip);
    return reason && (whyUnselected(ip, this.#daemon.layer2Driver.host()) ?? reason);
  }

  #predecessorLookup(): ServiceStatusSources['predecessorAt'] {
    return predecessorLookup(this.#daemon.gossip()?.election, bootTimeMs());
  }

  #bgpInputs(): ServiceStatusSources['bgp'] {
    const { config, cluster, endpointsOf } = this.#daemon;
    return config().bgp && { services: cluster.services(), endpointsOf: endpointsOf() };
  }

  /** Explains a VIP or Service for `lbctl explain`. Throws `ControlRefusal` for an unknown subject. */
  explain(subject: string, client?: Client): Explanation {
    const {
      cluster,
      availabilityOf,
      formerVips,
      externalIpam,
      dhcpLeases,
      hostPool,
      features,
      addressChecks,
      reconciler,
      bgp,
    } = this.#daemon;
    const config = this.#daemon.config();
    const protectedAddresses = this.#daemon.protectedWatch.list();
    const election = this.#daemon.gossip()?.election;
    const ownerOf = (ip: Ip) => election && ownerStatus(election, ip, bootTimeMs());
    const statusByIp = byIp(this.addresses());
    const vipLocationInputs = this.#vipLocationInputs(statusByIp, election && { get: ownerOf });
    const rolesOf = (ip: Ip, moveCost?: string) => {
      // Without gossip, lbd does not know which Nodes run lbd. It can then list their roles only for a VIP that no Node may serve.
      const knowsRoles =
        election !== undefined || vipLocationInputs.planned?.get(ip)?.placement === 'nowhere';
      const ownStatus = statusByIp.get(ip);
      if (ownStatus?.kind === 'virtual') {
        const planned = vipLocationInputs.planned?.get(ip);
        const idle = planned && whyIdle(planned, vipLocationInputs);
        const failure =
          ownStatus.state === 'no-interface' || ownStatus.state === 'failed' ? ownStatus.reason : undefined;
        return knowsRoles
          ? membersOfRoutedVip(ip, reconciler.vipPlan, idle, { failure, isHeld: ownStatus.state === 'held' })
          : [];
      }
      return election?.ownership.rolesOf(ip, moveCost) ?? [];
    };
    const { allocator } = cluster.status();
    const pools = hostPool?.currentPools ?? config.pools;
    const explanation = explain(subject, {
      hostName: config.host.name,
      proxy: this.#daemon.ebpfProxy?.(),
      served: config.kubernetes,
      services: cluster.services(),
      allocations: reconciler.allocations,
      leftAlone: reconciler.leftAlone,
      pools,
      hostOf: hostPool && ((ip, service) => hostPool.hostOf(ip, service)),
      statusOf: (service, allocation) =>
        serviceStatuses(new Map([[service.key, service]]), [allocation], vipLocationInputs, allocator)[0],
      explainStaticVips: () =>
        explainStatics(
          config.addresses,
          vipLocationInputs,
          (name) => addressChecks.reason(name),
          rolesOf,
          election,
        ),
      awaitsServiceList: reconciler.vipPlan?.areServicesListed !== true,
      trafficOf: (service) => {
        if (!cluster.endpointsSynced()) return undefined;
        const slices = cluster.endpointSlices();
        return {
          ...trafficOf(service, slices, cluster.nodes().get(config.host.node as NodeName)?.name),
          ...unreachableEndpoints(service.key, slices.values(), election?.peers.all ?? []),
        };
      },
      leaseOf: (service) => dhcpLeases?.explain(service.key),
      serviceDetails: features.explainService,
      routeOf: (ip) => bgp.routeOf(ip, this.#locateRule),
      releaseOf: (ip) => formerVips.releaseOf(ip),
      isKept: this.#keptAddressTest(compilePools(pools)),
      isUnwritten: (service) => vipLocationInputs.unwritten?.has(service) === true,
      ownStatusOf: (ip) => statusByIp.get(ip),
      whyUnavailable: (ip) => {
        const availability = availabilityOf(ip);
        if (availability.kind === 'blocked') return availability.reason;
        return (
          protectionReason(ip, (one, isExempt) => protectedAddresses.of(one, isExempt)) ??
          poolRefusalReason(
            config.pools,
            ip,
            (one) => formerVips.releaseOf(one),
            externalIpam,
            formerVips.addresses,
          )
        );
      },
      ownerOf: election && ownerOf,
      membersOf: (ip, users) => rolesOf(ip, users && features.moveCost(users)),
      addressDetails: (ip) => ({
        ...(election && lastMoveOf(election, ip, bootTimeMs())),
        ...dampersField(this.#daemon.dampersOf?.(ip, bootTimeMs()) ?? []),
        ...this.#addressDetails(ip, statusByIp.get(ip), ownerOf(ip), client),
      }),
    });
    const addresses = explanation.addresses.map((address) =>
      vipLocationInputs.planned?.get(address.ip)?.isUnadvertised
        ? { ...address, isUnadvertised: true as const }
        : address,
    );
    return { ...explanation, addresses, ...this.#daemon.bootWait?.() };
  }

  #addressDetails(
    ip: Ip,
    ownStatus: AddressStatus | undefined,
    elected: OwnerStatus | undefined,
    queriedClient: Client | undefined,
  ): AddressDetails {
    const isOwned = elected?.state === 'mine' || elected?.state === 'theirs';
    const holder = ownStatus?.state === 'held' ? this.#daemon.config().host.name : undefined;
    const owner = isOwned ? elected.owner : holder;
    const client = queriedClient && familyOf(queriedClient.ip) === familyOf(ip) ? queriedClient : undefined;
    const details = this.#daemon.features.explainAddress(ip, owner, client);
    if (client === undefined || details.client !== undefined) return details;
    return { ...details, client: [singleOwnerClientStatus(ownStatus?.kind, owner)] };
  }

  /** The BGP peers and routes for `lbctl bgp`; undefined if `[bgp]` is not configured. */
  bgp(): Steps<BgpDocument | undefined> {
    return this.#daemon.bgp.document(this.#locateRule, this.#locateSetting);
  }

  /** Lists all pools, or the named pool with its addresses. Throws `ControlRefusal` for an unknown name. */
  pools(name: string | undefined): PoolsDocument {
    if (this.#daemon.reconciler.vipPlan === undefined)
      throw new ControlRefusal(409, 'lbd is waiting for the API server to list the Services and Nodes');
    const { allocator } = this.#daemon.cluster.status();
    return poolsDocument(this.#poolSources(), { host: this.#daemon.config().host.name, allocator }, name);
  }

  *metricSources(): Steps<Awaited<ReturnType<MetricsControllerOptions['sources']>>> {
    const {
      origin,
      cluster,
      layer2Driver,
      routedVips,
      sourceRouting,
      sysctls,
      kubeProxyHealth,
      rtnetlink,
      wire,
      bgp,
    } = this.#daemon;
    const pools = withFamilyCounts(this.#daemon.reconciler.pools, countsByPool(this.#poolSources()));
    yield;
    const addresses = this.addresses();
    yield;
    const { allocations, vipPlan } = this.#daemon.reconciler;
    const gossip = this.#daemon.gossip();
    const renewedAt = layer2Driver.lastRenewedAt();
    const kubernetes = cluster.status();
    return {
      lbd: BUILD_INFO,
      hostName: this.#daemon.config().host.name,
      kubernetes,
      droppedEventCount: this.#daemon.reconciler.events.droppedEventCount,
      forwarding: this.#daemon.forwarding?.(),
      isReloaded: origin.isReloaded && gossip?.keyProblem === undefined,
      isDrained: this.#daemon.drain.isDraining,
      allocations: withAllocatorRefusals(allocations, cluster.services(), kubernetes.allocator.self),
      pendingServiceCount: countPending(allocations, cluster.services()),
      pools,
      addresses,
      routedRepairs: routedVips.linkStatus().repairs,
      sourceRoutingRepairs: sourceRouting.repairs,
      sysctlDrifts: sysctls.states().reduce((sum, { drifts }) => sum + drifts, 0),
      kubeProxy: kubeProxyHealth?.counts(),
      checks: this.#daemon.addressChecks.states(),
      netlink: rtnetlink.counters(),
      wire: wire.counters(),
      lifetimeMs: layer2Driver.lifetimeMs(),
      renewalAgeMs: renewedAt === undefined ? undefined : bootTimeMs() - renewedAt,
      bgpPeers: this.#daemon.config().bgp && bgp.peers(),
      scaledToZero: vipPlan?.scaledToZero,
      gossip: gossip?.metricValues(
        [
          ...unplacedLayer2Vips(gossip.election, bootTimeMs()),
          ...unplacedVips(vipPlan, routedVips, this.#bgpInputs(), this.#predecessorLookup()),
        ].filter(({ ip }) => !vipPlan?.scaledToZero?.has(ip)).length,
      ),
      features: this.#daemon.features.metrics(),
    };
  }

  readiness(): ReadinessSources {
    const gossip = this.#daemon.gossip();
    const failingHostsOf = failingHostsLookup(this.#daemon.reconciler.vipPlan);
    const { name } = this.#daemon.config().host;
    return {
      hasPlan: this.#daemon.reconciler.vipPlan !== undefined,
      addresses: this.addresses(),
      failsHere: failingHostsOf && ((ip) => failingHostsOf(ip, name) !== undefined),
      isolatedSubnets: gossip === undefined ? [] : unusableSubnets(gossip.election),
    };
  }

  #poolSources(): PoolSources {
    const { externalIpam, cluster, formerVips, vipModes } = this.#daemon;
    const { ledger, pools, allocations } = this.#daemon.reconciler;
    return {
      ledger,
      usage: pools,
      ipamAddresses: externalIpam.takenAddresses(),
      readAgoMs: (ipam) => externalIpam.readAgoMs(ipam),
      services: cluster.services(),
      allocations,
      former: formerVips.addresses.all(),
      releaseOf: (ip) => formerVips.releaseOf(ip),
      isKept: this.#keptAddressTest(ledger.pools),
      modeOf: (pool, family) => vipModes.modeOf(pool, family),
    };
  }

  #keptAddressTest(pools: Pools): (ip: Ip) => boolean {
    const { formerVips } = this.#daemon;
    return keptAddressTest(pools, (ip) => formerVips.releaseOf(ip), formerVips.addresses);
  }

  #nodeProblem(): Problem | undefined {
    const { cluster, nodeWatch, layer2Driver } = this.#daemon;
    const { hadNode, ownReason } = nodeWatch;
    return ownNodeProblem({
      name: this.#daemon.config().host.node,
      nodes: cluster.endpointsSynced() ? cluster.nodes() : undefined,
      hadNode,
      // Without gossip, a host keeps its VIPs despite an unhealthy Node, because no other host can take them. So omit the reason.
      unhealthyReason: this.#daemon.gossip() && ownReason,
      ownIps: layer2Driver.host().ownAddresses,
    });
  }
}

function dampersField(dampers: readonly DamperStatus[]): Pick<AddressDetails, 'dampers'> {
  const rounded = dampers.map((damper) => ({ ...damper, remainingMs: Math.ceil(damper.remainingMs) }));
  return rounded.length === 0 ? {} : { dampers: rounded };
}

/** Lists and indexes the items only at the first lookup. */
function lazyLookup<Item extends { readonly ip: Ip }>(items: () => readonly Item[]) {
  let index: ReadonlyMap<Ip, Item> | undefined;
  return {
    get(ip: Ip): Item | undefined {
      index ??= byIp(items());
      return index.get(ip);
    },
  };
}

function byIp<Item extends { readonly ip: Ip }>(items: readonly Item[]): ReadonlyMap<Ip, Item> {
  return new Map(items.map((item) => [item.ip, item]));
}
