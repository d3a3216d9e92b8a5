/** The daemon's view of the cluster: cached objects, the allocator Lease, and writes. Failed watches are retried forever. */

import { setTimeout as sleep } from 'node:timers/promises';
import type { KubernetesConfig } from '../../config/types.ts';
import { isServed } from '../../lib/compat.ts';
import type { Ip, Prefix } from '../../lib/ip.ts';
import type { LabelsByName } from '../../lib/label-selector.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Random } from '../../lib/prng.ts';
import type { Instant } from '../../lib/time.ts';
import { pollEvery } from '../../sys/poll-every.ts';
import type { TokenStatus } from '../account-token.ts';
import { CLUSTER_SERVICE, type ClusterIdentity, isSameCluster } from '../cluster-identity.ts';
import { ClusterIps } from '../cluster-ips.ts';
import type { AnyEventNote } from '../events.ts';
import { endpointSliceItem, nodeItem, serviceItem, uidOf } from '../objects.ts';
import { isConditionsOnly, type StatusChange } from '../status-patch.ts';
import type {
  ClusterChange,
  EndpointSlice,
  NamespaceLabels,
  Node,
  NodeName,
  NodePods,
  ReflectorStatus,
  RememberedNode,
  Service,
  ServiceKey,
} from '../types.ts';
import { concernsService, losesEndpoint } from '../watch/endpoint-changes.ts';
import type { ReflectorConfig } from '../watch/reflector-types.ts';
import { ApiClient } from './api-client.ts';
import { type ConfigMapState, ConfigMapWatch } from './config-map-watch.ts';
import { Credentials } from './credentials/credentials.ts';
import type { CertificateStatus } from './credentials/tls-material.ts';
import { readRenewedToken, TokenRenewal } from './credentials/token-renewal.ts';
import { EventWriter } from './event-writer.ts';
import { LeaseDriver } from './lease-driver.ts';
import { NamespaceWatch } from './namespace-watch.ts';
import { NodeLabels } from './node-labels.ts';
import { PodWatch } from './pod-watch.ts';
import { ReflectorDriver } from './reflector-driver.ts';
import { NO_CACHE, serviceCacheFile } from './service-cache-file.ts';
import { ServiceCidrs } from './service-cidrs.ts';
import { type PublishOutcome, writeStatusConfigMap } from './status-config-map.ts';
import { type StatusOutcome, StatusWriter } from './status-writer.ts';

/**
 * How often lbd checks a watch for a silently dead connection. The watches take turns, so each of the three is checked every 24 s.
 * Each optional watch adds 8 s. lbd detects a dead connection 2 s after its check, and a hung API server within 16 s.
 */
const WATCH_CHECK_INTERVAL_MS = 8_000;
const WATCH_CHECK_TIMEOUT_MS = 8_000;
const KUBECONFIG_POLL_S = 1;
/** The timeout of a ping to the API server. It is short, so that lbd soon drops a dead connection after the control plane VIP moves. */
const PING_TIMEOUT_MS = 3_000;
/** How long a stop waits for the release of the allocator Lease. A Lease that is not released expires. */
const MAX_RELEASE_WAIT_MS = 1_000;

/** A small first page for listing Nodes, because one Node can have 20 KB, mostly its list of images. */
const NODES_PER_PAGE = 40;

/** A small first page for listing Services, because they can have large annotations and parsing a page blocks the event loop. */
const SERVICES_PER_PAGE = 50;

/** The settings of the Service cache. If a list lacks most Services, they stay cached until a second list or until their VIP is reused. */
export const SERVICES_REFLECTOR: ReflectorConfig<Service> = {
  resource: 'services',
  relistIfMissing: 'most',
  pageLimit: SERVICES_PER_PAGE,
  ownedIpsOf: ({ ingress }) => ingress.flatMap(({ ip }) => ip ?? []),
};

export type KubeClusterOptions = {
  readonly config: KubernetesConfig;
  readonly stateDirectory: string;
  /** This host's name in the allocator's Kubernetes Lease and in Events. */
  readonly hostName: string;
  /** The name of this host's Node. Without it, no pod IPs are stored from EndpointSlices. */
  readonly node?: string;
  readonly logger: Logger;
  /** Called, possibly several times per event loop turn, when the cached objects, `isAllocator()` or `synced()` changed. */
  readonly onChange: (change: ClusterChange) => void;
  /** Called when the API server responds again after a failure or the kubeconfig changed, so that callers can end their backoff. */
  readonly onRecovered: () => void;
  readonly onReachability?: () => void;
  /** Called when the result of `configMap()` may have changed, before `onChange`. */
  readonly onConfigMap?: () => void;
  /** Whether other hosts should get a free allocator Lease first. True if this host may lack the Services' VIP history. Default: no. */
  readonly shouldDefer?: () => boolean;
  /** Whether this host's configuration is in the minority. A host with the majority's configuration should then be the allocator. */
  readonly isOutvoted?: () => boolean;
  /** Whether lbd may start without a kubeconfig, and load one when it appears. Default: no. */
  readonly mayLackKubeconfig?: boolean;
  readonly random: Random;
  /** Returns the time from CLOCK_BOOTTIME, because a Kubernetes Lease expires even while the host is suspended. */
  readonly now: () => Instant;
  /** Overrides for tests. */
  readonly verifyIntervalMs?: number;
  readonly verifyTimeoutMs?: number;
  readonly wallNow?: () => number;
};

export type ApiContact = {
  /** The URL of the API server. */
  readonly server: string;
  /** The URL of the proxy to the API server. It may contain a password. */
  readonly proxyUrl: string | undefined;
  /** The IP of the server or proxy that sent the last response. Undefined before the first response. */
  readonly address: Ip | undefined;
};

export type KubeStatus = {
  readonly server: string | undefined;
  readonly reachable: boolean;
  readonly fromCache: boolean;
  readonly error: string | undefined;
  /** Errors from the last attempts to write the Service cache and Events. */
  readonly unwritten: readonly string[];
  readonly reflectors: readonly ReflectorStatus[];
  /** The state of the ServiceAccount token. Undefined if the kubeconfig has no expiring token. */
  readonly token: TokenStatus | undefined;
  /** The state of the client certificate. Undefined unless lbd authenticates with the kubeconfig's certificate. */
  readonly certificate: CertificateStatus | undefined;
  readonly allocator: {
    readonly holder: string | undefined;
    readonly self: boolean;
    readonly error: string | undefined;
  };
};

export class KubeCluster {
  readonly #options: KubeClusterOptions;
  readonly #credentials: Credentials;
  readonly #client: ApiClient;
  readonly #services: ReflectorDriver<Service>;
  readonly #endpointSlices: ReflectorDriver<EndpointSlice>;
  readonly #nodes: ReflectorDriver<Node>;
  readonly #nodeLabels: NodeLabels;
  readonly #namespaceWatch: NamespaceWatch;
  readonly #podWatch: PodWatch;
  readonly #configMapWatch: ConfigMapWatch | undefined;
  readonly #lease: LeaseDriver;
  readonly #events: EventWriter;
  readonly #statusWriter: StatusWriter;
  readonly #cacheFile: ReturnType<typeof serviceCacheFile>;
  readonly #cacheHasSavedNodes: boolean;
  /** The cluster's UID, once the API server has listed the `default/kubernetes` Service. */
  #clusterUid: string | undefined;
  readonly #cachedClusterUid: string | undefined;
  readonly #clusterIps = new ClusterIps();
  readonly #serviceCidrs: ServiceCidrs;
  readonly #tokenRenewal: TokenRenewal;
  /** When the first complete list of Services arrived. */
  #servicesListedAt: Instant | undefined;
  #watchCheckTimer: NodeJS.Timeout | undefined;
  #nextWatchIndex = 0;
  #stopKubeconfigPoll: () => void = () => {};
  #isPinging = false;
  #isStopped = false;

  /** Throws an LbdError (`kube.kubeconfig-…`) if the kubeconfig is unusable. Sends no request. */
  constructor(options: KubeClusterOptions) {
    this.#options = options;
    const { config, logger, random, now, hostName } = options;
    const { kubeconfig: path, context } = config;
    const renewedToken = readRenewedToken(options.stateDirectory);
    const mayBeMissing = options.mayLackKubeconfig === true;
    this.#credentials = new Credentials({ path, context, logger, now, renewedToken, mayBeMissing });
    const client = new ApiClient(this.#credentials, now, options.onReachability);
    this.#client = client;
    this.#cacheFile = serviceCacheFile({
      directory: options.stateDirectory,
      cluster: () => this.identity(),
      services: () => [...this.services().values()].filter((service) => this.#isManagedService(service)),
      logger,
    });
    const cached = this.#cacheFile.load() ?? NO_CACHE;
    this.#cacheHasSavedNodes = cached.hasSavedNodes;
    this.#cachedClusterUid = cached.cluster.uid;
    const notify = () => this.#notify();
    // When one watch recovers, retry all others. Wait one event loop turn, because the recovered watch is still handling its event.
    const recovered = () => setImmediate(() => this.#endBackoffs());
    const common = { client, logger, random, now, recovered };
    this.#services = new ReflectorDriver({
      ...common,
      config: SERVICES_REFLECTOR,
      path: '/api/v1/services',
      convert: (raw) => {
        this.#clusterIps.observeService(raw);
        const item = serviceItem(raw);
        if (item?.key === CLUSTER_SERVICE) this.#clusterUid = uidOf(raw);
        return item;
      },
      cached: cached.services,
      isOtherCluster: () => !isSameCluster(cached.cluster, { ...cached.cluster, uid: this.#clusterUid }),
      notify: (change) => {
        const onlyConditions = change !== undefined && isConditionsOnly(change);
        if (this.#services.synced) {
          this.#servicesListedAt ??= now();
          // Do not rewrite the Service cache file if only conditions changed. After a restart, listing the Services supplies them.
          if (!onlyConditions) this.#cacheFile.changed();
        }
        this.#notify(change && { ...change, isConditionsOnly: onlyConditions });
      },
    });
    this.#endpointSlices = new ReflectorDriver({
      ...common,
      config: { resource: 'endpointslices', relistIfMissing: 'most' },
      path: '/apis/discovery.k8s.io/v1/endpointslices',
      // Skip headless Services, which have no VIP. The endpoint controllers set this label.
      query: `labelSelector=${encodeURIComponent('!service.kubernetes.io/headless')}`,
      convert: (raw) => endpointSliceItem(raw, options.node),
      cached: [],
      notify: (change) => {
        // Only the API servers' slice has `addresses`. If it changes, run the allocator again, because those IPs must not become VIPs.
        if (change === undefined || (change.after ?? change.before)?.addresses !== undefined) notify();
        else if (concernsService(change, this.services()))
          this.#notify(losesEndpoint(change) ? 'lost-endpoint' : 'endpoints');
      },
    });
    this.#nodes = new ReflectorDriver({
      ...common,
      config: { resource: 'nodes', relistIfMissing: 'each', pageLimit: NODES_PER_PAGE },
      path: '/api/v1/nodes',
      convert: nodeItem,
      cached: [],
      notify: () => this.#nodesChanged(),
    });
    this.#nodeLabels = new NodeLabels({
      directory: options.stateDirectory,
      cluster: () => this.identity(),
      logger,
      onDue: () => this.#nodesChanged(),
    });
    this.#serviceCidrs = new ServiceCidrs({ client, clusterIps: this.#clusterIps, onChange: notify });
    this.#namespaceWatch = new NamespaceWatch({ ...common, onChange: notify });
    this.#podWatch = new PodWatch({
      ...common,
      node: options.node ?? hostName,
      onChange: () => this.#notify('endpoints'),
    });
    this.#configMapWatch =
      config.configMap === undefined
        ? undefined
        : new ConfigMapWatch({
            ...common,
            name: config.configMap,
            onChange: () => {
              if (!this.#isStopped) options.onConfigMap?.();
              notify();
            },
          });
    this.#lease = new LeaseDriver({
      client,
      namespace: config.leaseNamespace,
      identity: hostName,
      logger,
      random,
      now,
      shouldDefer: options.shouldDefer ?? (() => false),
      isOutvoted: options.isOutvoted ?? (() => false),
      drained: () => this.#statusWriter.drained(),
      notify: () => {
        // After acquiring the Lease, list the Services again, because the watch may not have delivered the previous allocator's last writes.
        if (this.#lease.heldSince() !== undefined) this.#services.relist();
        notify();
      },
    });
    this.#tokenRenewal = new TokenRenewal({
      client,
      credentials: this.#credentials,
      stateDirectory: options.stateDirectory,
      logger,
      wallNow: options.wallNow ?? Date.now,
    });
    this.#events = new EventWriter({ client, hostName, logger, now });
    this.#statusWriter = new StatusWriter(
      client,
      () => this.isAllocator(),
      (item) => this.#services.written(item),
      (write) => this.#lease.withinLease(write),
    );
  }

  /** Returns the identity of the cluster in the current kubeconfig. */
  identity(): ClusterIdentity {
    const { server } = this.#credentials;
    return { server, authorities: this.#credentials.authorities(), uid: this.#clusterUid };
  }

  /** Returns the cluster's UID, from the cache file until the API server has reported it. */
  clusterUid(): string | undefined {
    return this.#clusterUid ?? this.#cachedClusterUid;
  }

  /** Starts the reflectors and the leader election. Returns at once, even without a reachable server or a kubeconfig. */
  start(): void {
    if (this.#credentials.isLoaded) return this.#startWatches();
    this.#stopKubeconfigPoll = pollEvery(KUBECONFIG_POLL_S, () => {
      if (!this.#credentials.pollKubeconfig()) return;
      this.#stopKubeconfigPoll();
      this.#startWatches();
    });
  }

  localServerConnection(): ReturnType<Credentials['localServerConnection']> {
    return this.#credentials.localServerConnection();
  }

  get hasKubeconfig(): boolean {
    return this.#credentials.isLoaded;
  }

  #startWatches(): void {
    for (const reflector of this.#reflectors()) reflector.start();
    this.#lease.start();
    this.#serviceCidrs.start();
    this.#tokenRenewal.start();
    const intervalMs = this.#options.verifyIntervalMs ?? WATCH_CHECK_INTERVAL_MS;
    this.#watchCheckTimer = setInterval(() => void this.#checkNextWatch(), intervalMs);
  }

  /** Releases the allocator Lease, writes the Service cache and closes all connections. Never rejects. */
  async stop(): Promise<void> {
    if (this.#isStopped) return;
    this.#isStopped = true;
    this.#stopKubeconfigPoll();
    clearInterval(this.#watchCheckTimer);
    for (const reflector of this.#reflectors()) reflector.stop();
    this.#events.stop();
    this.#serviceCidrs.stop();
    await Promise.all([
      this.#releaseLease(),
      this.#cacheFile.close(),
      this.#nodeLabels.close(),
      this.#tokenRenewal.stop(),
    ]);
    this.#client.close();
    this.#credentials.close();
  }

  /** Returns a live map of the LoadBalancer Services. It also has other Services with externalIPs, an old VIP or an lbd condition. */
  services(): ReadonlyMap<ServiceKey, Service> {
    return this.#services.objects as ReadonlyMap<ServiceKey, Service>;
  }

  /** Returns a live map of the EndpointSlices by `namespace/name`. */
  endpointSlices(): ReadonlyMap<string, EndpointSlice> {
    return this.#endpointSlices.objects;
  }

  /** Returns a live map of the Nodes, which is updated in place. */
  nodes(): ReadonlyMap<NodeName, Node> {
    return this.#nodes.objects as ReadonlyMap<NodeName, Node>;
  }

  /** Returns the labels of all Nodes, including deleted ones. They come from disk at first. The object changes only if the labels do. */
  nodeLabels(): LabelsByName | undefined {
    return this.#nodeLabels.labels;
  }

  /** Returns the Nodes whose labels lbd only remembers, such as deleted Nodes. Forgets each deleted Node that `hosts` does not name. */
  rememberedNodes(hosts: ReadonlySet<string> | undefined): readonly RememberedNode[] {
    if (hosts !== undefined) this.#nodeLabels.keepDeleted(hosts);
    return this.#nodeLabels.remembered();
  }

  /** Returns the labels of all namespaces, once listed. `isNeeded` starts or stops their watch. The object changes only if the labels do. */
  namespaceLabels(isNeeded: boolean): NamespaceLabels | undefined {
    this.#namespaceWatch.setNeeded(isNeeded);
    return this.#namespaceWatch.labels();
  }

  /** Returns this node's Pods. They are watched only if `isNeeded`, and only after Services are listed: a starting API server denies all. */
  pods(isNeeded: boolean): NodePods {
    this.#podWatch.setNeeded(isNeeded && this.synced() && !this.#isStopped);
    return this.#podWatch.pods();
  }

  /** Returns since when the Node watch has worked without interruption, or undefined while it is broken. */
  nodesSteadySince(): Instant | undefined {
    return this.#nodes.steadySince();
  }

  /** Whether the Services have been listed since startup. Until then, `services()` comes from the cache file. */
  synced(): boolean {
    return this.#services.synced;
  }

  /** Whether the Services come from a cache file without Nodes. lbd then serves their VIPs without Node data. */
  isLegacyServiceCache(): boolean {
    return !this.#cacheHasSavedNodes && !this.synced();
  }

  /** Whether both the EndpointSlices and the Nodes have been listed since startup. lbd needs both to choose a host for each VIP. */
  endpointsSynced(): boolean {
    return this.#endpointSlices.synced && this.#nodes.synced;
  }

  nodesSynced(): boolean {
    return this.#nodes.synced;
  }

  /** Whether the Nodes were listed, or the list was denied. A starting API server denies all, so Services must have been listed first. */
  areNodesListedOrDenied(): boolean {
    if (this.#nodes.synced) return true;
    return this.#servicesListedAt !== undefined && this.#nodes.isDeniedSince(this.#servicesListedAt);
  }

  /** Whether this host is the allocator. It must hold the Lease and have listed the Services again, or assigned VIPs could look free. */
  isAllocator(): boolean {
    const heldSince = this.#lease.heldSince();
    return !this.#isStopped && heldSince !== undefined && this.#services.isListedSince(heldSince);
  }

  /** Returns the state of lbd's ConfigMap. Undefined unless `config_map` is configured. */
  configMap(): ConfigMapState | undefined {
    return this.#configMapWatch?.found();
  }

  /** Whether this host is the allocator and has read the Nodes and lbd's ConfigMap. If access to one is denied, it allocates without it. */
  mayAllocate(): boolean {
    return (
      this.synced() &&
      this.areNodesListedOrDenied() &&
      this.#isConfigMapListedOrDenied() &&
      this.isAllocator()
    );
  }

  #isConfigMapListedOrDenied(): boolean {
    const reflector = this.#configMapWatch?.reflector;
    if (reflector === undefined || reflector.synced) return true;
    return this.#servicesListedAt !== undefined && reflector.isDeniedSince(this.#servicesListedAt);
  }

  /** Returns the UID of the Kubernetes Lease that elects the allocator. Undefined unless this host may allocate. */
  allocatorUid(): string | undefined {
    return this.mayAllocate() ? this.#lease.uid : undefined;
  }

  /** Returns the last known holder of the allocator Lease, unless that is this host. */
  otherAllocator(): ReturnType<LeaseDriver['otherHolder']> {
    return this.#lease.otherHolder();
  }

  /** Whether Services that vanished from the last list are still cached, until a second list confirms that they were deleted. */
  hasUnconfirmedDeletedServices(): boolean {
    return this.#services.status().doubt !== undefined;
  }

  /** Reports that gossip lost host `name`, so that lbd soon checks for a free allocator Lease. Undefined: it lost a whole subnet. */
  hostLost(name: string | undefined): void {
    this.#lease.hostLost(name);
  }

  /** Writes a Service's status. Resolves with `stale` if this host is not the allocator. */
  writeStatus(service: Service, change: StatusChange): Promise<StatusOutcome> {
    return this.#statusWriter.write(service, change);
  }

  /** Writes the entries of the status ConfigMap. Resolves with `stale` if this host is not the allocator. */
  publishStatus(entries: Readonly<Record<string, string>>): Promise<PublishOutcome> {
    const { config, now } = this.#options;
    // Use a separate client, so that a slow write does not mark the API server as unreachable.
    const client = new ApiClient(this.#credentials, now);
    return writeStatusConfigMap(client, config.leaseNamespace, entries, () => this.isAllocator());
  }

  event(note: AnyEventNote): void {
    this.#events.offer(note);
  }

  /** Returns the known clusterIP ranges. The same array is returned while they are unchanged. */
  clusterIpRanges(): readonly Prefix[] {
    return this.#clusterIps.ranges;
  }

  /** Whether lbd has read the clusterIP ranges from the ServiceCIDR objects, or has stopped waiting for them. */
  areClusterIpsKnown(): boolean {
    return this.#serviceCidrs.hasResponded;
  }

  get contact(): ApiContact {
    const { server, proxyUrl } = this.#credentials;
    return { server, proxyUrl, address: this.#client.address };
  }

  /** Whether the API server responded to the last request. */
  get reachable(): boolean {
    return this.#client.reachability.reachable;
  }

  /** When the API server last responded to a request, with any status. */
  get lastResponseAt(): Instant | undefined {
    return this.#client.reachability.lastResponseAt;
  }

  /** Sends a cheap request, only to update `lastResponseAt` and `reachable`. */
  ping(): void {
    if (this.#isStopped || this.#isPinging) return;
    this.#isPinging = true;
    const request = { verb: 'get', resource: '/version', method: 'GET', path: '/version' } as const;
    const done = () => {
      this.#isPinging = false;
    };
    this.#client.request({ ...request, timeoutMs: PING_TIMEOUT_MS }).then(done, done);
  }

  /** Whether the last request failed. Unlike `!reachable`, this is false before the first response. */
  get hasRequestFailed(): boolean {
    const { reachable, error } = this.#client.reachability;
    return !reachable && error !== undefined;
  }

  status(): KubeStatus {
    const { reachable, error } = this.#client.reachability;
    // Omit the Pod watch if lbd lacks the permission for it: egress IPs work without it, and have their own warning.
    const reflectors = this.#reflectors()
      .map((reflector) => reflector.status())
      .filter(({ resource }) => resource !== 'pods' || this.#podWatch.pods() !== 'forbidden');
    return {
      server: this.#credentials.server || undefined,
      reachable,
      fromCache: !this.#services.synced && this.#services.objects.size > 0,
      error:
        (this.hasKubeconfig ? error : this.#credentials.problem) ??
        reflectors.find(({ error: failure, resource }) => failure !== undefined && resource !== 'configmaps')
          ?.error,
      unwritten: [this.#cacheFile.problem, this.#events.problem].filter((problem) => problem !== undefined),
      reflectors,
      token: this.#tokenRenewal.status(),
      certificate: this.#credentials.certificate((this.#options.wallNow ?? Date.now)()),
      allocator: this.#lease.status(),
    };
  }

  /** Releases the allocator Lease once all status writes have finished, so that none arrives after another host has acquired it. */
  async #releaseLease(): Promise<void> {
    const released = this.#statusWriter.drained().then(() => this.#lease.stop());
    await Promise.race([released, sleep(MAX_RELEASE_WAIT_MS, undefined, { ref: false })]);
  }

  #reflectors(): readonly Pick<
    ReflectorDriver<unknown>,
    'start' | 'stop' | 'status' | 'verify' | 'interrupt' | 'serverRecovered'
  >[] {
    const configMap = this.#configMapWatch === undefined ? [] : [this.#configMapWatch.reflector];
    const optional = [...this.#namespaceWatch.reflectors, ...this.#podWatch.reflectors, ...configMap];
    return [this.#services, this.#endpointSlices, this.#nodes, ...optional];
  }

  #nodesChanged(): void {
    if (this.#nodes.synced) this.#nodeLabels.update(this.nodes(), this.nodesSteadySince() !== undefined);
    this.#notify();
  }

  #notify(change?: ClusterChange): void {
    if (!this.#isStopped) this.#options.onChange(change);
  }

  /** Retries everything that is backing off after a failure. */
  #endBackoffs(): void {
    if (this.#isStopped) return;
    for (const reflector of this.#reflectors()) reflector.serverRecovered();
    this.#lease.serverRecovered();
    this.#serviceCidrs.serverRecovered();
    this.#options.onRecovered();
  }

  async #checkNextWatch(): Promise<void> {
    if (this.#credentials.noticeNewKubeconfig()) this.#endBackoffs();
    const reflectors = this.#reflectors();
    const timeoutMs = this.#options.verifyTimeoutMs ?? WATCH_CHECK_TIMEOUT_MS;
    const reflector = reflectors[this.#nextWatchIndex++ % reflectors.length];
    if (reflector === undefined || (await reflector.verify(timeoutMs))) return;
    const reason = 'the API server no longer responds';
    for (const each of this.#reflectors()) each.interrupt(reason);
  }

  #isManagedService(service: Service): boolean {
    return isServed(service, this.#options.config);
  }
}
