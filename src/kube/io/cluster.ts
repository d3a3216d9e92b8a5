/**
 * The Kubernetes cluster for the daemon: the known Services, EndpointSlices and Nodes, whether this host is the allocator,
 * and the few writes that lbd makes. Failed requests are repeated for ever; nothing throws because the API server is away.
 */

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
import type { AnyNote } from '../events.ts';
import { endpointSliceItem, nodeItem, serviceItem, uidOf } from '../objects.ts';
import { isOfConditions, type StatusChange } from '../status-patch.ts';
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
import { concernsService } from '../watch/endpoint-changes.ts';
import type { ReflectorConfig } from '../watch/reflector-types.ts';
import { ApiClient } from './api-client.ts';
import { ConfigMapWatch, type FoundConfigMap } from './config-map-watch.ts';
import { Credentials } from './credentials/credentials.ts';
import type { CertificateStatus } from './credentials/tls-material.ts';
import { readRenewedToken, TokenRenewal } from './credentials/token-renewal.ts';
import { EventWriter } from './event-writer.ts';
import { LeaseShell } from './lease-driver.ts';
import { NamespaceWatch } from './namespace-watch.ts';
import { NodeLabels } from './node-labels.ts';
import { PodWatch } from './pod-watch.ts';
import { ReflectorShell } from './reflector-driver.ts';
import { NO_CACHE, serviceCacheFile } from './service-cache-file.ts';
import { ServiceCidrs } from './service-cidrs.ts';
import { type StatusOutcome, StatusWriter } from './status-writer.ts';

/**
 * Each tick verifies one of the three watches in turn, so each is verified every 24 s (8 s more for each optional watch). A
 * connection that died silently is noticed within that time + the reflector's 2 s of grace, and a server that hangs within
 * 8 s + 8 s.
 */
const VERIFY_INTERVAL_MS = 8_000;
const VERIFY_TIMEOUT_MS = 8_000;
const KUBECONFIG_POLL_S = 1;
/** Short, so that a connection that died with a moved VIP is soon replaced. */
const PING_TIMEOUT_MS = 3_000;

/** Nodes have up to 20 KB with their lists of images. */
const NODES_PER_PAGE = 40;

/** Services can have many annotations, and one turn of the event loop parses a page. */
const SERVICES_PER_PAGE = 50;

/** A deleted Service is no longer doubted when another one has its address. */
export const SERVICES: ReflectorConfig<Service> = {
  resource: 'services',
  doubts: 'most',
  pageLimit: SERVICES_PER_PAGE,
  holdingsOf: ({ ingress }) => ingress.flatMap(({ ip }) => ip ?? []),
};

export type KubeClusterOptions = {
  readonly config: KubernetesConfig;
  readonly stateDirectory: string;
  /** Names this host in the Lease and in Events. */
  readonly hostName: string;
  /** The name of its Node. Default: lbd knows no pods. */
  readonly node?: string;
  readonly logger: Logger;
  /**
   * Called when the result of `services()`, `endpointSlices()`, `nodes()`, `isAllocator()` or `synced()` changed.
   * It may be called several times in one turn of the event loop.
   */
  readonly onChange: (change: ClusterChange) => void;
  /** Called when the API server answers again after a failure, or the kubeconfig changed: what waits may try again. */
  readonly onRecovered: () => void;
  /** Called when `reachable` changed. */
  readonly onReachability?: () => void;
  /** Called when the result of `configMap()` may have changed, before `onChange`. */
  readonly onConfigMap?: () => void;
  /** Whether this host leaves the Lease to another host, if there is one. Default: no. */
  readonly standsBack?: () => boolean;
  /** Whether more hosts share another configuration than this host's: one of them should have the Lease. Default: no. */
  readonly isOutvoted?: () => boolean;
  /** Whether lbd also runs without a kubeconfig, and takes one when it comes. Default: no. */
  readonly mayLackKubeconfig?: boolean;
  readonly random: Random;
  /** CLOCK_BOOTTIME, because a Lease expires even while the host is suspended. */
  readonly now: () => Instant;
  /** For tests. */
  readonly verifyIntervalMs?: number;
  readonly verifyTimeoutMs?: number;
  readonly wallNow?: () => number;
};

export type ApiContact = {
  /** The URL of the API server. */
  readonly server: string;
  /** The proxy to it; may contain a password. */
  readonly proxyUrl: string | undefined;
  /** Where its last answer came from; undefined before the first one. */
  readonly address: Ip | undefined;
};

export type KubeStatus = {
  readonly server: string | undefined;
  readonly reachable: boolean;
  readonly fromCache: boolean;
  readonly error: string | undefined;
  /** Other writes that failed in their last attempt: the Service cache, Events. */
  readonly unwritten: readonly string[];
  readonly reflectors: readonly ReflectorStatus[];
  /** The ServiceAccount token; undefined when the kubeconfig has no token that expires. */
  readonly token: TokenStatus | undefined;
  /** The client certificate; undefined when the API server does not know lbd by one of the kubeconfig. */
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
  readonly #services: ReflectorShell<Service>;
  readonly #endpointSlices: ReflectorShell<EndpointSlice>;
  readonly #nodes: ReflectorShell<Node>;
  readonly #nodeLabels: NodeLabels;
  readonly #namespaces: NamespaceWatch;
  readonly #pods: PodWatch;
  /** Undefined when the configuration names no ConfigMap. */
  readonly #configMap: ConfigMapWatch | undefined;
  readonly #lease: LeaseShell;
  readonly #events: EventWriter;
  readonly #statusWriter: StatusWriter;
  readonly #cache: ReturnType<typeof serviceCacheFile>;
  readonly #isCacheWithNodes: boolean;
  /** The cluster's own ID, once the API server has told it. */
  #uid: string | undefined;
  readonly #cachedUid: string | undefined;
  readonly #clusterIps = new ClusterIps();
  readonly #serviceCidrs: ServiceCidrs;
  readonly #tokenRenewal: TokenRenewal;
  /** When the Services were first listed completely. */
  #syncedAt: Instant | undefined;
  #verifyTimer: NodeJS.Timeout | undefined;
  #verifyTurn = 0;
  /** Ends the search for a kubeconfig. */
  #stopPolling: () => void = () => {};
  #isPinging = false;
  #stopped = false;

  /** Throws LbdError (`kube.kubeconfig-…`) when the kubeconfig is unusable; sends no request. */
  constructor(options: KubeClusterOptions) {
    this.#options = options;
    const { config, logger, random, now, hostName } = options;
    const { kubeconfig: path, context } = config;
    const renewedToken = readRenewedToken(options.stateDirectory);
    const mayBeMissing = options.mayLackKubeconfig === true;
    this.#credentials = new Credentials({ path, context, logger, now, renewedToken, mayBeMissing });
    const client = new ApiClient(this.#credentials, now, options.onReachability);
    this.#client = client;
    this.#cache = serviceCacheFile({
      directory: options.stateDirectory,
      cluster: () => this.identity(),
      services: () => [...this.services().values()].filter((service) => this.#isOurs(service)),
      logger,
    });
    const cached = this.#cache.load() ?? NO_CACHE;
    this.#isCacheWithNodes = cached.isWithNodes;
    this.#cachedUid = cached.cluster.uid;
    const notify = () => this.#notify();
    // Not in the same turn: the reflector that recovered is still handling its event.
    const recovered = () => setImmediate(() => this.#endPauses());
    const common = { client, logger, random, now, recovered, query: '' };
    this.#services = new ReflectorShell({
      ...common,
      config: SERVICES,
      path: '/api/v1/services',
      convert: (raw) => {
        this.#clusterIps.see(raw);
        const item = serviceItem(raw);
        if (item?.key === CLUSTER_SERVICE) this.#uid = uidOf(raw);
        return item;
      },
      cached: cached.services,
      isOtherCluster: () => !isSameCluster(cached.cluster, { ...cached.cluster, uid: this.#uid }),
      notify: (change) => {
        const isQuiet = change !== undefined && isOfConditions(change);
        if (this.#services.synced) {
          this.#syncedAt ??= now();
          // The next list brings conditions that the cache lacks.
          if (!isQuiet) this.#cache.changed();
        }
        this.#notify(change && { ...change, isOfConditions: isQuiet });
      },
    });
    this.#endpointSlices = new ReflectorShell({
      ...common,
      config: { resource: 'endpointslices', doubts: 'most' },
      path: '/apis/discovery.k8s.io/v1/endpointslices',
      // Headless Services have no address to announce (the label is the endpoint controllers' own).
      query: `labelSelector=${encodeURIComponent('!service.kubernetes.io/headless')}`,
      convert: (raw) => endpointSliceItem(raw, options.node),
      cached: [],
      notify: (change) => {
        // Only the slice of the API servers has `addresses`. The allocation needs them: no Service may get one.
        if (change === undefined || (change.after ?? change.before)?.addresses !== undefined) notify();
        else if (concernsService(change, this.services())) this.#notify('endpoints');
      },
    });
    this.#nodes = new ReflectorShell({
      ...common,
      config: { resource: 'nodes', doubts: 'each', pageLimit: NODES_PER_PAGE },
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
    this.#namespaces = new NamespaceWatch({ client, logger, random, now, recovered, onChange: notify });
    this.#pods = new PodWatch({
      client,
      logger,
      random,
      now,
      recovered,
      node: options.node ?? hostName,
      onChange: () => this.#notify('endpoints'),
    });
    this.#configMap =
      config.configMap === undefined
        ? undefined
        : new ConfigMapWatch({
            client,
            logger,
            random,
            now,
            recovered,
            name: config.configMap,
            onChange: () => {
              if (!this.#stopped) options.onConfigMap?.();
              notify();
            },
          });
    this.#lease = new LeaseShell({
      client,
      namespace: config.leaseNamespace,
      identity: hostName,
      logger,
      random,
      now,
      standsBack: options.standsBack ?? (() => false),
      isOutvoted: options.isOutvoted ?? (() => false),
      drained: () => this.#statusWriter.drained(),
      notify: () => {
        // Our watch may not have brought the last writes of the previous allocator yet.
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
    );
  }

  /** The cluster that the kubeconfig names now. */
  identity(): ClusterIdentity {
    const { server } = this.#credentials;
    return { server, authorities: this.#credentials.authorities(), uid: this.#uid };
  }

  /** The cluster's own ID; from the last run until the API server has told it. */
  clusterUid(): string | undefined {
    return this.#uid ?? this.#cachedUid;
  }

  /** Starts to list, watch and compete for the Lease. Returns at once, even when the server is away or there is no kubeconfig yet. */
  start(): void {
    if (this.#credentials.isThere) return this.#begin();
    this.#stopPolling = pollEvery(KUBECONFIG_POLL_S, () => {
      if (!this.#credentials.pollKubeconfig()) return;
      this.#stopPolling();
      this.#begin();
    });
  }

  onThisHost(): ReturnType<Credentials['onThisHost']> {
    return this.#credentials.onThisHost();
  }

  /** Whether there is a kubeconfig. */
  get isConfigured(): boolean {
    return this.#credentials.isThere;
  }

  #begin(): void {
    for (const reflector of this.#reflectors()) reflector.start();
    this.#lease.start();
    this.#serviceCidrs.start();
    this.#tokenRenewal.start();
    const intervalMs = this.#options.verifyIntervalMs ?? VERIFY_INTERVAL_MS;
    this.#verifyTimer = setInterval(() => void this.#verify(), intervalMs);
  }

  /** Gives the Lease back, writes the cache and closes every connection. Never rejects; takes at most 7 s, usually a few ms. */
  async stop(): Promise<void> {
    if (this.#stopped) return;
    this.#stopped = true;
    this.#stopPolling();
    clearInterval(this.#verifyTimer);
    for (const reflector of this.#reflectors()) reflector.stop();
    this.#events.stop();
    this.#serviceCidrs.stop();
    await Promise.all([
      this.#release(),
      this.#cache.close(),
      this.#nodeLabels.close(),
      this.#tokenRenewal.stop(),
    ]);
    this.#credentials.close();
  }

  /**
   * All LoadBalancer Services of the cluster, whatever their class, and other Services that still have ingress entries. The
   * map is live: it is changed in place.
   */
  services(): ReadonlyMap<ServiceKey, Service> {
    return this.#services.objects as ReadonlyMap<ServiceKey, Service>;
  }

  /** By `namespace/name`. The map is live: it is changed in place. */
  endpointSlices(): ReadonlyMap<string, EndpointSlice> {
    return this.#endpointSlices.objects;
  }

  /** The map is live: it is changed in place. */
  nodes(): ReadonlyMap<NodeName, Node> {
    return this.#nodes.objects as ReadonlyMap<NodeName, Node>;
  }

  /**
   * The labels of each Node, deleted ones included, from the state directory until the Nodes are listed; undefined while lbd has neither.
   * The same objects as long as the labels are the same.
   */
  nodeLabels(): LabelsByName | undefined {
    return this.#nodeLabels.labels;
  }

  /** See `NodeMemory.remembered()`. `hosts`: the Nodes that hosts name, if all hosts are known. lbd forgets other deleted Nodes. */
  rememberedNodes(hosts: ReadonlySet<string> | undefined): readonly RememberedNode[] {
    if (hosts !== undefined) this.#nodeLabels.keepDeleted(hosts);
    return this.#nodeLabels.remembered();
  }

  /**
   * The labels of each namespace; undefined until they were listed. lbd watches namespaces only while the last call said that
   * it needs them. The same objects as long as the labels are the same.
   */
  namespaceLabels(isNeeded: boolean): NamespaceLabels | undefined {
    this.#namespaces.setNeeded(isNeeded);
    return this.#namespaces.labels();
  }

  /**
   * The Pods of this node. lbd watches them only while the last call said that it needs them, and only after the Services were listed:
   * an API server that has just started refuses everything for a moment.
   */
  pods(isNeeded: boolean): NodePods {
    this.#pods.setNeeded(isNeeded && this.synced() && !this.#stopped);
    return this.#pods.pods();
  }

  /** Since when `nodes()` has followed the API server without a break; undefined while it does not. */
  nodesSteadySince(): Instant | undefined {
    return this.#nodes.steadySince();
  }

  /**
   * Whether the Services were listed completely since start. Until then, `services()` comes from the cache in the state
   * directory.
   */
  synced(): boolean {
    return this.#services.synced;
  }

  /**
   * Whether `services()` comes from the cache of an early lbd, which served these Services and kept no record of Nodes. They
   * need not wait for the Nodes.
   */
  isServedWithoutNodes(): boolean {
    return !this.#isCacheWithNodes && !this.synced();
  }

  /** Whether EndpointSlices and Nodes were listed completely since start. Until then, an object that is missing may still exist. */
  endpointsSynced(): boolean {
    return this.#endpointSlices.synced && this.#nodes.synced;
  }

  /** The same for Nodes alone. */
  nodesSynced(): boolean {
    return this.#nodes.synced;
  }

  /**
   * Whether the Nodes are known, or the server refuses to list them. Nothing should wait for Nodes that lbd may not read. An API
   * server that has just started refuses everything for a moment, so a refusal counts only after the Services were listed.
   */
  nodesAnswered(): boolean {
    if (this.#nodes.synced) return true;
    return this.#syncedAt !== undefined && this.#nodes.isRefusedSince(this.#syncedAt);
  }

  /**
   * Whether this host may allocate now. It must hold the Lease and must have listed the Services since it got it. Otherwise
   * an address that the previous allocator assigned could look free.
   */
  isAllocator(): boolean {
    const heldSince = this.#lease.heldSince();
    return !this.#stopped && heldSince !== undefined && this.#services.isListedSince(heldSince);
  }

  /** What the API server says of the ConfigMap with the configuration; undefined when the configuration names none. */
  configMap(): FoundConfigMap | undefined {
    return this.#configMap?.found();
  }

  /**
   * Only when the Nodes are known, so that no Service gets the address of a Node, and when the pools of the ConfigMap are known or
   * this host may not read them.
   */
  mayAllocate(): boolean {
    return this.synced() && this.nodesAnswered() && this.#isConfigMapAnswered() && this.isAllocator();
  }

  #isConfigMapAnswered(): boolean {
    const reflector = this.#configMap?.reflector;
    if (reflector === undefined || reflector.synced) return true;
    return this.#syncedAt !== undefined && reflector.isRefusedSince(this.#syncedAt);
  }

  /** The uid of the allocator's Lease, while this host may allocate. */
  allocatorUid(): string | undefined {
    return this.mayAllocate() ? this.#lease.uid : undefined;
  }

  /** Whether objects are missing in the last list of Services that lbd keeps for now. */
  servicesDoubted(): boolean {
    return this.#services.status().doubt !== undefined;
  }

  /** Another host, `name`, is no longer heard; undefined: no other host is. If it held the Lease, this host may take over. */
  missed(name: string | undefined): void {
    this.#lease.missed(name);
  }

  /** See `StatusWriter.write()`; also resolves with `stale` when this host is not the allocator. */
  writeStatus(service: Service, change: StatusChange): Promise<StatusOutcome> {
    return this.#statusWriter.write(service, change);
  }

  /** Queues an Event; see `../events.ts`. */
  event(note: AnyNote): void {
    this.#events.offer(note);
  }

  /** The ranges of clusterIPs, as far as lbd knows. The same array while they do not change. */
  clusterIpRanges(): readonly Prefix[] {
    return this.#clusterIps.ranges;
  }

  /** Whether the API server told the ranges or refused to. */
  clusterIpsAnswered(): boolean {
    return this.#serviceCidrs.isAnswered;
  }

  /** How this host reaches the API server. */
  get contact(): ApiContact {
    const { server, proxyUrl } = this.#credentials;
    return { server, proxyUrl, address: this.#client.address };
  }

  /** Whether the API server answered the last request. */
  get reachable(): boolean {
    return this.#client.reachability.reachable;
  }

  /** When the API server last responded to a request, with any status. */
  get heardAt(): Instant | undefined {
    return this.#client.reachability.heardAt;
  }

  /** Sends a cheap request, only to update `heardAt` and `reachable`. */
  ping(): void {
    if (this.#stopped || this.#isPinging) return;
    this.#isPinging = true;
    const request = { verb: 'get', resource: '/version', method: 'GET', path: '/version' } as const;
    const done = () => {
      this.#isPinging = false;
    };
    this.#client.request({ ...request, timeoutMs: PING_TIMEOUT_MS }).then(done, done);
  }

  /** Whether the last request failed, so that more than the first answer is missing. */
  get isAway(): boolean {
    const { reachable, error } = this.#client.reachability;
    return !reachable && error !== undefined;
  }

  status(): KubeStatus {
    const { reachable, error } = this.#client.reachability;
    // Egress works without the permission for Pods, and has its own warning.
    const reflectors = this.#reflectors()
      .map((reflector) => reflector.status())
      .filter(({ resource }) => resource !== 'pods' || this.#pods.pods() !== 'forbidden');
    return {
      server: this.#credentials.server || undefined,
      reachable,
      fromCache: !this.#services.synced && this.#services.objects.size > 0,
      error:
        (this.isConfigured ? error : this.#credentials.problem) ??
        reflectors.find(({ error: failure, resource }) => failure !== undefined && resource !== 'configmaps')
          ?.error,
      unwritten: [this.#cache.problem, this.#events.problem].filter((problem) => problem !== undefined),
      reflectors,
      token: this.#tokenRenewal.status(),
      certificate: this.#credentials.certificate((this.#options.wallNow ?? Date.now)()),
      allocator: this.#lease.status(),
    };
  }

  /** Finishes all status writes first, then gives the Lease back: no write of ours may follow the release. */
  async #release(): Promise<void> {
    await this.#statusWriter.drained();
    await this.#lease.stop();
  }

  #reflectors(): readonly Pick<
    ReflectorShell<unknown>,
    'start' | 'stop' | 'status' | 'verify' | 'interrupt' | 'serverRecovered'
  >[] {
    const configMap = this.#configMap === undefined ? [] : [this.#configMap.reflector];
    const optional = [...this.#namespaces.reflectors, ...this.#pods.reflectors, ...configMap];
    return [this.#services, this.#endpointSlices, this.#nodes, ...optional];
  }

  #nodesChanged(): void {
    if (this.#nodes.synced) this.#nodeLabels.update(this.nodes(), this.nodesSteadySince() !== undefined);
    this.#notify();
  }

  #notify(change?: ClusterChange): void {
    if (!this.#stopped) this.#options.onChange(change);
  }

  /** Everything that waits after a failure tries again. */
  #endPauses(): void {
    if (this.#stopped) return;
    for (const reflector of this.#reflectors()) reflector.serverRecovered();
    this.#lease.serverRecovered();
    this.#serviceCidrs.serverRecovered();
    this.#options.onRecovered();
  }

  async #verify(): Promise<void> {
    if (this.#credentials.noticeNewKubeconfig()) this.#endPauses();
    const reflectors = this.#reflectors();
    const timeoutMs = this.#options.verifyTimeoutMs ?? VERIFY_TIMEOUT_MS;
    const reflector = reflectors[this.#verifyTurn++ % reflectors.length];
    if (reflector === undefined || (await reflector.verify(timeoutMs))) return;
    const reason = 'the API server no longer responds';
    for (const each of this.#reflectors()) each.interrupt(reason);
  }

  #isOurs(service: Service): boolean {
    return isServed(service, this.#options.config);
  }
}
