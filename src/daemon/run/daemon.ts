import type { Config, ConfigProblem } from '../../config/types.ts';
import { FailoverDriver } from '../../failover/io/failover-driver.ts';
import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import type { LocalDriver, NamedReport } from '../../iface/io/local-driver.ts';
import { ManagedAddresses } from '../../iface/io/managed-addresses.ts';
import { moveToAnchor } from '../../iface/io/move-to-anchor.ts';
import { NeighbourTables } from '../../iface/io/neighbour-tables.ts';
import { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import { SysctlGuard } from '../../iface/io/sysctl-guard.ts';
import { Wire } from '../../iface/io/wire.ts';
import type { WireVerdict } from '../../iface/local/local-types.ts';
import { claimOf } from '../../iface/wire/wire-claims.ts';
import { KubeCluster } from '../../kube/io/cluster.ts';
import { askProxyRules, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import type { NodeName, ServiceKey } from '../../kube/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { COMMIT, VERSION } from '../../lib/version.ts';
import { bootId } from '../../sys/boot-id.ts';
import { bootTimeMs, threadCpuMs } from '../../sys/clock.ts';
import { inTurns } from '../../sys/in-turns.ts';
import { answersAt, connected } from '../../sys/sockets/answers-at.ts';
import { endConnections, socketsOf } from '../../sys/sockets/socket-queries.ts';
import { HostPool } from '../act/allocation/host-pool.ts';
import { HostPorts } from '../act/allocation/host-ports.ts';
import { PrefixPool } from '../act/allocation/prefix-pool.ts';
import { Reassignments } from '../act/allocation/reassignments.ts';
import { RegisterService } from '../act/allocation/register-service.ts';
import type { BgpService, DescriptorStore } from '../act/bgp-service.ts';
import { CheckService } from '../act/check-service.ts';
import { GossipService } from '../act/gossip/gossip-service.ts';
import { HostDrain } from '../act/gossip/host-drain.ts';
import { describeDrift, type SharedConfig, sharedConfig } from '../act/gossip/shared-config.ts';
import { type HealthCheckService, healthChecksOf } from '../act/health-check-service.ts';
import { LocalService } from '../act/local-service.ts';
import { makeBgpService } from '../act/make-bgp-service.ts';
import { AggregateBypass } from '../act/network/aggregate-bypass.ts';
import { nicRules } from '../act/network/nic-rules.ts';
import { NicWatch } from '../act/network/nic-watch.ts';
import { type SourceRouting, sourceRoutingOf } from '../act/network/source-routing.ts';
import { loadSysctlsBefore, saveSysctlsBefore } from '../act/network/sysctl-record.ts';
import type { Part } from '../act/part.ts';
import { PlanSchedule } from '../act/plan-schedule.ts';
import { Reconciler } from '../act/reconciler.ts';
import { ReportLog } from '../act/report-log.ts';
import { VirtualService } from '../act/virtual-service.ts';
import { namesOf, usersOf } from '../decide/address-plan.ts';
import { staticAddresses } from '../decide/static-addresses.ts';
import { AddressPlaces } from '../facts/address-places.ts';
import { EndpointCounts } from '../facts/endpoint-counts.ts';
import { networksOfOthers, otherHostNames } from '../facts/host-facts.ts';
import { FormerAddressFile } from '../facts/hosts/former-address-file.ts';
import { ForwardingWatch } from '../facts/hosts/forwarding-watch.ts';
import { HostAddressService } from '../facts/hosts/host-address-service.ts';
import { NodeWatch } from '../facts/hosts/node-watch.ts';
import { OutageWatch } from '../facts/hosts/outage-watch.ts';
import { MemberNeeds } from '../facts/needs/member-needs.ts';
import { NeedsService } from '../facts/needs/needs-service.ts';
import { LeaseService } from '../features/dhcp/io/lease-service.ts';
import { isForEgress } from '../features/egress/egress-pods.ts';
import { Egress } from '../features/egress/io/egress.ts';
import { EgressDriver } from '../features/egress/io/egress-driver.ts';
import { countLeaving, endLeaving, endMisaddressed } from '../features/egress/io/leaving-connections.ts';
import { egressTags } from '../features/egress/tags.ts';
import { tryConnection } from '../features/forwarding/io/trial-connection.ts';
import { ConntrackWatch } from '../features/kept-connections/io/conntrack-watch.ts';
import { countConnections } from '../features/kept-connections/io/count-connections.ts';
import { FormerHostDriver } from '../features/kept-connections/io/former-host-driver.ts';
import { KeptConnections, socketStore } from '../features/kept-connections/io/kept-connections.ts';
import { EndpointRecord } from '../features/spread/io/endpoint-record.ts';
import { PlainNodes } from '../features/spread/io/plain-nodes.ts';
import { SpreadDriver } from '../features/spread/io/spread-driver.ts';
import { Spreading } from '../features/spread/io/spreading.ts';
import { TrialRecord } from '../features/spread/io/trial-record.ts';
import { nodesOutsideGossip } from '../features/spread/nodes-without-lbd.ts';
import { isShared } from '../features/spread/spread-ports.ts';
import { spreadTags } from '../features/spread/tags.ts';
import { ConfigMapService } from './config-map/config-map-service.ts';
import type { ConfigSource } from './config-map/config-source.ts';
import { ConfigOrigin, type ReadConfig, readConfigOf } from './config-origin.ts';
import { controlApi } from './control/control-api.ts';
import { ControlServer } from './control/control-server.ts';
import { type WireQuestions, wireQuestions } from './control/wire-questions.ts';
import { takeReloaded } from './fixed-tables.ts';
import { HostDocuments } from './host-documents.ts';
import { addressRecord } from './lifecycle/cleanup.ts';
import { type HostLock, takeHostLock } from './lifecycle/host-lock.ts';
import type { DaemonLogger } from './lifecycle/logger.ts';
import { makeStateDirectory, requireCapabilities } from './lifecycle/prepare-host.ts';
import { isRestart } from './lifecycle/restart-follows.ts';
import { MetricsService } from './metrics/metrics-service.ts';
import { SharedStatus } from './shared-status.ts';
import { StatusPage } from './status-page/status-page.ts';

export type DaemonOptions = {
  readonly configFile: string;
  readonly source: ConfigSource;
  /** Keeps connections to routers over a restart. */
  readonly store: DescriptorStore;
  readonly logger: DaemonLogger;
};

/**
 * The composition root. `Reconciler` makes each plan from the snapshots of `kube` and `iface`, and gives it to the parts.
 * Level-triggered: a change only asks for a new plan, and one plan covers all changes of one turn of the event loop.
 */
export class Daemon {
  readonly #options: DaemonOptions;
  readonly #managedAddresses: ManagedAddresses;
  readonly #rtnetlink: Rtnetlink;
  readonly #wire: Wire;
  readonly #wireQuestions: WireQuestions;
  readonly #failover: FailoverDriver;
  readonly #local: LocalDriver;
  readonly #localService: LocalService;
  readonly #places: AddressPlaces;
  readonly #virtual: VirtualService;
  readonly #nics: NicWatch;
  readonly #bgp: BgpService;
  readonly #kept: KeptConnections;
  readonly #plainNodes: PlainNodes;
  readonly #spreading: Spreading;
  readonly #egress: Egress;
  readonly #drain: HostDrain;
  readonly #checks: CheckService;
  readonly #hostAddresses: HostAddressService;
  readonly #sourceRouting: SourceRouting;
  readonly #sysctls: SysctlGuard;
  readonly #neighbours: NeighbourTables;
  readonly #cluster: KubeCluster;
  readonly #nodeWatch: NodeWatch;
  readonly #forwarding: ForwardingWatch;
  readonly #outages: OutageWatch;
  readonly #former: FormerAddressFile;
  readonly #needs: NeedsService;
  readonly #leases: LeaseService;
  readonly #hostPool: HostPool;
  readonly #prefixPool: PrefixPool;
  readonly #registers: RegisterService;
  readonly #reassignments: Reassignments;
  readonly #reconciler: Reconciler;
  readonly #reportLog: ReportLog;
  readonly #control: ControlServer;
  readonly #metrics: MetricsService | undefined;
  readonly #documents: HostDocuments;
  readonly #status = new SharedStatus(() => this.#documents.status());
  /** Undefined when the configuration turns the health checks of kube-proxy off. */
  readonly #health: HealthCheckService | undefined;
  /** They learn of each plan and each change in this order. */
  readonly #parts: readonly Part[];
  /** Undefined on a host that does not gossip. Such a host takes every local address that it can. */
  #gossip: GossipService | undefined;
  #config: Config;
  readonly #origin: ConfigOrigin;
  /** Undefined when the configuration names no ConfigMap. */
  readonly #configMap: ConfigMapService | undefined;
  #lock: HostLock | undefined;
  readonly #schedule = new PlanSchedule((only) => this.#reconciler.plan(only), bootTimeMs, threadCpuMs);

  constructor(options: DaemonOptions) {
    const { source, logger } = options;
    const { config } = source.loaded;
    this.#options = options;
    this.#config = config;
    const read = readConfigOf(source.loaded);
    this.#origin = new ConfigOrigin(options.configFile, read, () => this.#configMap);
    this.#configMap =
      source.configMap === undefined
        ? undefined
        : new ConfigMapService({
            source,
            name: source.configMap,
            cluster: () => this.#cluster,
            stateDirectory: config.state.directory,
            hostName: config.host.name,
            take: (loaded) => this.#apply(loaded.config, readConfigOf(loaded)),
            logger,
          });
    const onChange = () => this.#schedule.soon();
    const onOwnChange = () => {
      this.#gossip?.announce();
      onChange();
    };
    const managedAddresses = new ManagedAddresses({ file: addressRecord(config.state.directory), logger });
    this.#managedAddresses = managedAddresses;
    this.#rtnetlink = new Rtnetlink({
      logger,
      ownRoutes: config.virtual.routes,
      onChange: (changes) => {
        for (const part of this.#parts) part.kernelChanged?.(changes);
        this.#hostPool.kernelChanged(changes);
        this.#prefixPool.kernelChanged(changes);
        this.#gossip?.hostChanged();
        this.#watchSysctls();
        // A NIC that came back under the same name starts over with the kernel's defaults.
        if (changes.links.present.length > 0) this.#sysctls.checkSoon();
      },
    });
    this.#wire = new Wire({
      logger,
      onFrame: (ifIndex, message, at, hasWaited) => {
        if (this.#wireQuestions.heard(message)) return;
        const claim = claimOf(message);
        this.#failover.claimHeard(ifIndex, claim, at, hasWaited);
        this.#kept.heard(claim);
        this.#plainNodes.heard(claim);
      },
    });
    this.#failover = new FailoverDriver({
      rtnetlink: this.#rtnetlink,
      wire: this.#wire,
      ownership: managedAddresses,
      settings: config.local,
      rules: nicRules(config),
      logger,
      onReport: (report) => this.#report(report),
      onRemoving: (ips) => {
        // Idle clients of these addresses would wait for half a minute before they ask the new owner.
        endConnections(ips.filter((ip) => this.#reconciler.wasStatic(ip)));
      },
      onSilence: () => this.#reconciler.silenceFound(),
      onChange: () => this.#reconciler.addressesChanged(),
    });
    this.#local = this.#failover.local;
    this.#wireQuestions = wireQuestions(config.host.name, this.#wire, this.#failover, {
      services: () => this.#cluster.services(),
      isStatic: (ip) => staticAddresses(this.#config.addresses).has(ip),
      election: () => this.#gossip?.election,
    });
    this.#health = healthChecksOf(config, {
      addresses: () => this.#documents.addresses(),
      logger,
      onChange,
    });
    this.#checks = new CheckService({
      config,
      isHeld: (ip) => this.#local.state(ip) === 'held' || this.#virtual.hasAlone(ip),
      isRouted: (ip) => this.#places.isVirtual(ip),
      identify: () => this.#cluster.onThisHost(),
      onChange: () => {
        // Other hosts hear of it at once, before this host has made its plan.
        this.#gossip?.announce();
        this.#spreading.look();
        onChange();
      },
      logger,
    });
    this.#drain = new HostDrain(config.state.directory, logger);
    const host = () => this.#local.host();
    // Parts ask for the present state, because they also act between plans.
    const common = {
      config,
      host,
      election: () => this.#gossip?.election,
      isHeld: (ip: Ip) => this.#local.state(ip) === 'held',
      nodes: () => (this.#cluster.nodesSynced() ? this.#cluster.nodes() : undefined),
      services: () => this.#cluster.services(),
      endpointSlices: () => this.#cluster.endpointSlices(),
      endpointsSynced: () => this.#cluster.endpointsSynced(),
      allocations: () => this.#reconciler.allocations,
      verdict: (ip: Ip) => this.#verdict(ip),
      logger,
      now: bootTimeMs,
      onChange,
    };
    this.#forwarding = new ForwardingWatch({
      boot: bootId(),
      now: bootTimeMs,
      askRules: () => askProxyRules(KUBE_PROXY_METRICS),
      node: () => this.#cluster.nodes().get(config.host.node as NodeName),
      logger,
      onChange: onOwnChange,
      onProxy: () => this.#spreading.look(),
    });
    const bypass = new AggregateBypass({
      config: () => this.#config,
      host,
      rtnetlink: this.#rtnetlink,
      isOfHost: (ip) => this.#hostAddresses.verdict(ip) !== undefined,
      settle: () => this.#sourceRouting.settle(),
      refused: () => this.#sourceRouting.refused,
    });
    this.#places = new AddressPlaces({
      ...common,
      rtnetlink: this.#rtnetlink,
      chosenNics: this.#local.chosenNics,
      forwarding: this.#forwarding,
      isDrained: () => this.#drain.isDraining,
      lacking: () => bypass.lacking,
    });
    this.#virtual = new VirtualService({
      ...common,
      rtnetlink: this.#rtnetlink,
      ownership: managedAddresses,
      places: this.#places,
      mayRemove: (ip) => this.#bgp.mayRemove(ip),
      isUnwanted: (ip) => this.#reconciler.isUnwanted(ip),
      onProgrammed: () => this.#reconciler.conditions.look(),
      bypass,
    });
    this.#localService = new LocalService({
      ...common,
      failover: this.#failover,
      marked: (addresses) => this.#leases.marked(addresses),
    });
    const observed = () => this.#rtnetlink.observed();
    this.#nics = new NicWatch({
      ...common,
      observed,
      usedBefore: this.#places.nicsBefore,
    });
    const endpoints = new EndpointCounts(config.host.node, (key) =>
      isForEgress(this.#cluster.services().get(key), this.#config),
    );
    const endpointsOf = () =>
      this.#cluster.endpointsSynced() ? endpoints.count(this.#cluster.endpointSlices().values()) : undefined;
    const free = socketStore(options.store, 'free-addresses');
    const spread = socketStore(free.others, 'spread');
    const egress = socketStore(spread.others, 'egress');
    const store = socketStore(egress.others);
    const proxy = () => ebpfProxyOf(observed().links.values(), this.#forwarding.lacksProxy);
    this.#kept = new KeptConnections({
      ...common,
      proxy,
      send: (ifIndex, frame) => this.#wire.send(ifIndex, [frame]),
      driver: new FormerHostDriver(store.socket),
      countConnections,
      ranBefore: () => this.#forwarding.wasAble,
      served: () => this.#spreading.elsewhere,
      onAnswers: () => {
        this.#spreading.look();
        this.#egress.look();
      },
    });
    this.#plainNodes = new PlainNodes({
      ...common,
      known: () =>
        nodesOutsideGossip(common.election(), {
          addresses: this.#hostAddresses.ofNodes(),
          nodes: common.nodes(),
        }),
      send: (ifIndex, frame) => this.#wire.send(ifIndex, [frame]),
      connect: connected,
      onChange: () => this.#spreading.look(),
    });
    this.#spreading = new Spreading({
      ...common,
      nodes: this.#plainNodes,
      lifetimeMs: () => this.#local.lifetimeMs(),
      kept: this.#kept,
      isNode: () => this.#isNode,
      endpoints: new EndpointRecord(config.state.directory, logger),
      tried: new TrialRecord(config.state.directory, logger),
      proxy,
      seed: () => this.#gossip?.seed ?? 0,
      announce: () => this.#gossip?.announce(),
      states: () => this.#checks.told(),
      tryConnection,
      driver: new SpreadDriver(spread.socket),
    });
    this.#egress = new Egress({
      ...common,
      observed,
      proxy,
      kept: this.#kept,
      order: (order) => this.#failover.tell({ kind: 'port-block', ...order }),
      announce: () => this.#gossip?.announce(),
      tryConnection,
      driver: new EgressDriver(egress.socket),
      endMisaddressed,
      endLeaving,
      countLeaving,
      event: (note) => this.#cluster.event(note),
    });
    this.#bgp = makeBgpService({
      config,
      store: store.others,
      rtnetlink: this.#rtnetlink,
      ownership: managedAddresses,
      local: this.#local,
      virtual: this.#virtual,
      places: this.#places,
      cluster: () => this.#cluster,
      endpointsOf,
      logger,
    });
    this.#outages = new OutageWatch({
      lacksLink: () => this.#virtual.lacksLink,
      bgp: () => this.#bgp,
      now: bootTimeMs,
      onChange: onOwnChange,
    });
    this.#sourceRouting = sourceRoutingOf(
      () => this.#config,
      this.#rtnetlink,
      host,
      bypass,
      free.socket,
      logger,
    );
    this.#sysctls = new SysctlGuard({
      logger,
      enforce: config.arp.enforceSysctls,
      before: loadSysctlsBefore(config.state.directory),
      onBefore: () => saveSysctlsBefore(config.state.directory, this.#sysctls.before(), logger),
    });
    this.#neighbours = new NeighbourTables({ logger, now: bootTimeMs });
    this.#cluster = new KubeCluster({
      config: config.kubernetes,
      stateDirectory: config.state.directory,
      hostName: config.host.name,
      node: config.host.node,
      logger,
      onChange: (change) => this.#reconciler.clusterChanged(change),
      onConfigMap: () => this.#configMap?.look(),
      onRecovered: () => this.#reconciler.serverRecovered(),
      standsBack: () => this.#former.mayLack(this.#cluster.services()),
      isOutvoted: () => this.#gossip?.isOutvoted() === true,
      // Addresses of [[address]] need no cluster.
      mayLackKubeconfig: config.addresses !== undefined,
      random: Math.random,
      now: bootTimeMs,
    });
    this.#nodeWatch = new NodeWatch({
      node: config.host.node,
      stateDirectory: config.state.directory,
      cluster: () => this.#cluster.identity(),
      logger,
      onChange,
    });
    this.#prefixPool = new PrefixPool({
      config,
      view: host,
      addresses: () => observed().addresses.values(),
      others: () => (this.#gossip ? networksOfOthers(this.#gossip.election, config.host.name) : []),
      onChange,
    });
    this.#hostAddresses = new HostAddressService({
      ...common,
      config: () => ({ ...this.#config, pools: this.#prefixPool.known }),
      nodesAnswered: () => this.#cluster.nodesAnswered(),
    });
    this.#reportLog = new ReportLog(logger);
    this.#former = new FormerAddressFile(config.state.directory, logger);
    this.#hostPool = new HostPool({
      host: config.host.name,
      view: host,
      facts: () => {
        const { links, addresses, routes } = observed();
        return { links: links.values(), addresses: addresses.values(), routes };
      },
      others: () => this.#otherHosts(),
      hostWith: (ip) => this.#hostAddresses.nameOf(ip),
      services: () => this.#cluster.services(),
      ports: new HostPorts({ sockets: socketsOf, answersAt, now: bootTimeMs, onChange }),
      now: bootTimeMs,
      onChange,
    });
    this.#leases = new LeaseService({ ...common, cluster: this.#cluster, random: Math.random });
    this.#registers = new RegisterService({
      ...common,
      cluster: this.#cluster,
      leases: this.#leases,
    });
    this.#reassignments = new Reassignments({
      host: config.host.name,
      cluster: this.#cluster,
      onChange,
      logger,
    });
    const memberNeeds = new MemberNeeds(config.host.name);
    this.#needs = new NeedsService({
      config: () => this.#config,
      contact: () => this.#cluster.contact,
      cluster: () => ({
        services: this.#cluster.services().values(),
        served: this.#config.kubernetes,
        clusterIps: this.#cluster.clusterIpRanges(),
        nodes: this.#cluster.nodes(),
        endpointSlices: this.#cluster.endpointSlices(),
      }),
      clusterIpsAnswered: () => this.#cluster.clusterIpsAnswered(),
      routers: () => {
        const { nextHops = [] } = this.#rtnetlink.observed();
        // Pods of other nodes are behind these nodes. No Service gets the address of a host anyway.
        const others = [...nextHops].filter((ip) => this.#hostAddresses.verdict(ip) === undefined);
        return { gateways: host().gateways, others };
      },
      dhcpServers: () => this.#leases.servers(),
      others: () => memberNeeds.of(this.#gossip?.election, bootTimeMs()),
      onChange: onOwnChange,
    });
    const sources = {
      ...common,
      config: () => this.#config,
      cluster: this.#cluster,
      local: this.#local,
      virtual: this.#virtual,
      places: this.#places,
      hostAddresses: this.#hostAddresses,
      former: this.#former,
      registers: this.#registers,
      leases: this.#leases,
      hostPool: this.#hostPool,
      prefixPool: this.#prefixPool,
      needs: this.#needs,
      nodeWatch: this.#nodeWatch,
      health: this.#health,
      checks: this.#checks,
      egress: this.#egress,
    };
    this.#reconciler = new Reconciler({
      ...sources,
      isShared: (ip, users) => isShared(ip, users, this.#config),
      egress: () => this.#egress.explain(),
      outages: this.#outages,
      reassignments: this.#reassignments,
      endpointsOf,
      schedule: this.#schedule,
      // BGP needs the counts of endpoints. After thousands of EndpointSlices changed, they take a turn of their own.
      parts: () => [
        ...(this.#gossip === undefined ? [] : [this.#gossip]),
        { plan: () => void endpointsOf() },
        ...this.#parts,
      ],
    });
    this.#documents = new HostDocuments({
      ...sources,
      origin: this.#origin,
      reconciler: this.#reconciler,
      parts: () => this.#parts,
      endpointsOf,
      gossip: () => this.#gossip,
      drain: this.#drain,
      localService: this.#localService,
      kept: this.#kept,
      spreading: this.#spreading,
      nics: this.#nics,
      bgp: this.#bgp,
      sourceRouting: this.#sourceRouting,
      sysctls: this.#sysctls,
      rtnetlink: this.#rtnetlink,
      wire: this.#wire,
    });
    this.#control = new ControlServer(
      config.control.socket,
      controlApi({
        status: () => this.#status.now(),
        config: () => this.#origin.listing(),
        explain: (subject, client) => this.#documents.explain(subject, client),
        gossip: () => this.#gossip,
        drain: (command) => this.#setDraining(command === 'drain'),
        drainStatus: () => this.#documents.drainStatus(),
        connections: () => this.#kept.connections(),
        pools: (name) => this.#documents.pools(name),
        reassign: (query) => this.#reassignments.answer(query),
        bgp: () => this.#documents.bgp(),
        forget: (ip) => this.#forget(ip),
        askWire: (ip) => this.#wireQuestions.ask(ip),
        events: (after, subject) =>
          logger.memory.document(
            this.#config.host.name,
            after,
            namesOf(subject, this.#reconciler.addressPlan),
          ),
        logger,
      }),
      logger,
    );
    const { listen, statusPage } = config.metrics;
    const { name, node } = config.host;
    this.#metrics =
      listen &&
      new MetricsService({
        listen,
        logger,
        sources: () => inTurns(this.#documents.metricSources()),
        problems: async () => (await this.#status.recent()).document.problems,
        readiness: () => this.#documents.readiness(),
        paths:
          statusPage &&
          new StatusPage({
            status: () => this.#status.recent(),
            events: logger.memory,
            names: [name, node],
          }).paths,
      });
    const watching = [
      this.#configMap,
      this.#metrics,
      this.#sourceRouting,
      this.#sysctls,
      this.#neighbours,
      new ConntrackWatch(config),
      this.#health,
      this.#nodeWatch,
    ];
    this.#parts = [
      this.#bgp,
      this.#places,
      this.#virtual,
      this.#localService,
      this.#kept,
      this.#spreading,
      this.#egress,
      this.#nics,
      this.#leases,
      this.#registers,
      this.#checks,
      ...watching.filter((part) => part !== undefined),
    ];
  }

  /**
   * Starts lbd on this host: host lock, kernel, gossip, control socket, API server. Resolves when lbd serves addresses,
   * without waiting for the API server. Throws `LbdError` when lbd cannot serve this host.
   */
  async start(): Promise<void> {
    const { logger } = this.#options;
    requireCapabilities();
    this.#lock = await takeHostLock(logger);
    makeStateDirectory(this.#config.state.directory, logger);
    await moveToAnchor({ ownership: this.#managedAddresses, logger });
    await this.#rtnetlink.start();
    this.#reconciler.start();
    this.#local.start();
    await this.#kept.start();
    this.#spreading.start();
    await this.#egress.start();
    this.#bgp.start();
    this.#watchSysctls();
    this.#forwarding.start();
    this.#checks.start();
    await this.#startGossip();
    await this.#control.listen();
    this.#metrics?.start();
    this.#cluster.start();
    this.#needs.start();
    this.#schedule.now();
    logger.info({ version: VERSION, commit: COMMIT, host: this.#config.host.name }, 'daemon.started');
  }

  /** Applies a new configuration, and new gossip keys. */
  reconfigure(config: Config, read: ReadConfig): void {
    this.#gossip?.reloadKeys();
    this.#apply(config, read);
  }

  /** Tables that only a restart can change keep their old values. */
  #apply(config: Config, read: ReadConfig): void {
    const { config: taken, waiting } = takeReloaded(this.#config, config);
    this.#config = taken;
    this.#origin.reloaded(read, waiting);
    this.#options.logger.configure(config.log);
    this.#sysctls.setEnforce(config.arp.enforceSysctls);
    for (const part of this.#parts) part.reconfigure?.(this.#config);
    this.#gossip?.reconfigure(this.#sharedConfig(), this.#config.pools);
    this.#watchSysctls();
    this.#schedule.soon();
    this.#options.logger.info({ digest: read.digest, restartNeededFor: waiting }, 'config.reloaded');
  }

  /** Keeps the running configuration and shows why lbd did not take the one on disk. */
  refuseReload(found: readonly ConfigProblem[]): void {
    const problems = this.#origin.refused(found);
    this.#options.logger.error({ problems }, 'config.reload-refused');
  }

  /** Stops lbd. `remove` takes the addresses off now; `leave` keeps them until a restart adopts them or their lifetime ends. */
  async stop(addresses: 'leave' | 'remove'): Promise<void> {
    // Without gossip and BGP, no other machine needs to know whether lbd restarts or stops.
    const hasOthers = this.#gossip !== undefined || this.#config.bgp !== undefined;
    const isRestarting = addresses === 'leave' && hasOthers && isRestart(process.env);
    const why = addresses === 'leave' ? await this.#gossip?.beforeStop(isRestarting) : 'leaving';
    // Withdraw routes before addresses go, so that routers stop sending traffic here first.
    if (!isRestarting) this.#bgp.end(`lbd stops on ${this.#config.host.name}`);
    this.#reconciler.close();
    for (const each of [this.#needs, this.#forwarding, this.#outages]) each.close();
    if (addresses === 'remove') await Promise.all(this.#parts.map((part) => part.removeAll?.()));
    if (!isRestarting) await this.#spreading.leave();
    await this.#gossip?.close(why ?? 'restarting');
    const closing = this.#parts.filter((part) => part !== this.#bgp).map((part) => part.close());
    for (const each of [this.#wire, this.#reportLog, this.#rtnetlink]) each.close();
    await Promise.all([...closing, this.#control.close()]);
    await Promise.all([this.#cluster.stop(), this.#former.close(), this.#hostAddresses.close()]);
    // Hand the BGP sessions over last, so that routers get keepalives for as long as possible.
    if (isRestarting) await this.#bgp.handOver();
    await this.#bgp.close();
    await this.#lock?.release();
    this.#options.logger.info({ addresses }, 'daemon.stopped');
  }

  /** Where lbd may not read Nodes, it takes each host for one. */
  get #isNode(): boolean {
    if (!this.#cluster.nodesSynced()) return this.#nodeWatch.hadNode || this.#cluster.nodesAnswered();
    const nodes = this.#cluster.nodes();
    return nodes.size === 0 || nodes.has(this.#config.host.node as NodeName);
  }

  /** One line for `systemctl status`. */
  summary(): string {
    return this.#documents.summary();
  }

  async #setDraining(isDraining: boolean): Promise<void> {
    this.#drain.set(isDraining);
    this.#gossip?.drainChanged();
    // Plan at once: the answer says what stays here.
    this.#schedule.now();
    await this.#drain.save();
  }

  /** Whether a Service may get the address, and if not, why. */
  #verdict(ip: Ip): WireVerdict {
    const local = this.#places.verdict(ip) ?? this.#local.verdict(ip);
    return local.kind === 'blocked' ? local : (this.#hostAddresses.verdict(ip) ?? local);
  }

  /** By their Nodes, and by gossip. Undefined until the API server has told of the Nodes. */
  #otherHosts(): readonly string[] | undefined {
    if (!this.#cluster.nodesAnswered()) return undefined;
    return otherHostNames(this.#config.host, this.#cluster.nodes(), this.#gossip?.election);
  }

  #forget(ip: Ip): string | undefined {
    const reason = this.#hostAddresses.forget(ip);
    this.#schedule.soon();
    return reason;
  }

  #watchSysctls(): void {
    this.#sysctls.watch(this.#places.nicsToGuard());
    this.#sourceRouting.hostChanged();
  }

  /** What other hosts learn of the configuration. */
  #sharedConfig(): SharedConfig {
    return sharedConfig(this.#config, this.#options.source.revision);
  }

  async #startGossip(): Promise<void> {
    if (this.#config.gossip === undefined) return;
    // Set `#gossip` before `start()`, so that it learns of NICs that change during the start.
    this.#gossip = new GossipService({
      daemon: this.#config,
      config: this.#config.gossip,
      shared: this.#sharedConfig(),
      drift: (theirs) => describeDrift(this.#config, theirs),
      failover: this.#failover,
      drain: this.#drain,
      isBooting: () => this.#forwarding.isBooting,
      nodes: () => this.#cluster.nodes().values(),
      needed: () => this.#needs.forOthers(this.#prefixPool.known),
      states: () => this.#spreading.states,
      spread: () => spreadTags(this.#spreading.told),
      egress: () => egressTags(this.#egress.told),
      outage: () => this.#outages.outage,
      isNeeded: (name) => this.#egress.needs(name),
      lacksRules: (ip) => this.#spreading.lacksRules(ip),
      logger: this.#options.logger,
      servicesOf: (ips) => usersOf(ips, this.#reconciler.addressPlan),
      onChange: () => this.#schedule.soon(),
      onClaims: () => {
        this.#spreading.look();
        this.#kept.look();
        this.#egress.look();
        this.#reconciler.conditions.look();
      },
      onMembers: () => {
        this.#spreading.membersChanged();
        this.#reconciler.conditions.look();
        this.#egress.look();
      },
      onMoves: (moves) => {
        this.#kept.moved(moves);
        this.#checks.moved(moves);
      },
      onMissed: (name) => {
        this.#spreading.look();
        this.#kept.look();
        this.#cluster.missed(name);
      },
    });
    await this.#gossip.start();
  }

  #report(named: NamedReport): void {
    const { report, services } = named;
    this.#metrics?.count(report.kind);
    if (report.kind === 'held' || report.kind === 'dropped') this.#leases.moved(report.ip);
    const rival = report.kind === 'rival-heard' ? this.#failover.memberWith(report.mac) : undefined;
    this.#reportLog.write(named, rival);
    this.#reconciler.conditions.look();
    // No Event for a conflict with a member: claims settle it in milliseconds, and a hand-over overlaps on purpose.
    if (rival !== undefined) return;
    const isTaken = report.kind === 'held' && report.how === 'taken';
    const entry = isTaken ? named.entry : undefined;
    if (entry !== undefined) this.#gossip?.statistics.took(entry.kind);
    const known = this.#cluster.services();
    const users = services.flatMap((key) => known.get(key as ServiceKey) ?? []);
    this.#reconciler.events.reported(named, users, entry);
  }
}
