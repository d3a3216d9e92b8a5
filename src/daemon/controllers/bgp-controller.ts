import { closeSync } from 'node:fs';
import { ADMINISTRATIVE_SHUTDOWN } from '../../bgp/constants.ts';
import { GRACEFUL_SHUTDOWN_MS } from '../../bgp/io/advertiser.ts';
import { KnownRouters } from '../../bgp/io/known-routers.ts';
import { Speaker } from '../../bgp/io/speaker.ts';
import { cease } from '../../bgp/notification.ts';
import { type BgpHostView, unnumberedNics } from '../../bgp/peers.ts';
import {
  formatRestartState,
  NO_RESTART_STATE,
  parseRestartState,
  type RestartState,
} from '../../bgp/restart-state.ts';
import { type RouteRetention, retentionOf } from '../../bgp/retention.ts';
import {
  type AdvertisableRoute,
  advertisableRoutes,
  isAdvertisable,
  type RoutedAddress,
  routeKeys,
} from '../../bgp/routes.ts';
import type { OwnLabels } from '../../bgp/selectors.ts';
import type { UnsentReason } from '../../bgp/types.ts';
import { MAX_PREPEND } from '../../config/schema/bgp-schema.ts';
import { servingPools } from '../../config/serving-pools.ts';
import type { BgpConfig, Config } from '../../config/types.ts';
import type { KernelChanges } from '../../iface/host/observed.ts';
import { RouterDiscovery } from '../../iface/io/router-discovery.ts';
import type { KernelAddress, Link } from '../../iface/types.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { errorText } from '../../lib/errors.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { eachInSteps, mapInSteps, runAllSteps, type Steps } from '../../lib/steps.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs, threadCpuMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { type Environment, runtimeFile } from '../../sys/files/runtime-file.ts';
import { isAbsent, readStateFile } from '../../sys/files/state-file.ts';
import { StateFileWriter } from '../../sys/files/state-file-writer.ts';
import { inOwnLoopTurn, ownLoopTurn, runInSlices } from '../../sys/time-slices.ts';
import { problem } from '../messages/problems/problem.ts';
import {
  type CacheEntries,
  RouteInputCache,
  type RoutingInputs,
  type RoutingPolicy,
} from '../plan/bgp-routes.ts';
import { routeClasses } from '../plan/route-classes.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import type { EndpointsOf } from '../state/endpoint-counts.ts';
import { FormerRules } from '../state/former-rules.ts';
import { SuspendedRoutes } from '../state/suspended-routes.ts';
import {
  excludedExports,
  peerStatus,
  routeStatus,
  type SettingLocator,
  withPeerProblems,
} from '../status/bgp-status.ts';
import {
  type BgpDocument,
  type BgpPeerStatus,
  type BgpRouteStatus,
  type Problem,
  STATUS_VERSION,
} from '../types.ts';
import type { Controller } from './controller.ts';
import type { DescriptorStore } from './descriptors.ts';

/** How long lbd waits for routers to read a route's withdrawal before it removes the VIP anyway. */
const MAX_WITHDRAWAL_WAIT_MS = 1_000;
/** How long a VIP stays after its route is withdrawn, because routers need time to update their forwarding tables. */
const FIB_UPDATE_MS = 200;
/** After a restart, how long to keep the old routes while waiting for the EndpointSlices. A busy API server takes a while. */
const ENDPOINTS_WAIT_MS = 30_000;
/** If the saved BGP state is unusable after a restart, advertise nothing for up to this long while the Services are listed. */
const LOST_STATE_WAIT_MS = 5_000;
const SAVE_DELAY_MS = 500;
/** The size limit of `bgp.json`, which passes sessions to the next process. Enough for 100 peers with the same 100,000 routes. */
const MAX_RESTART_STATE_BYTES = 64 * 1024 * 1024;

export type BgpControllerOptions = {
  readonly config: Config;
  /** Replaces the peers whose change waits for another host with their old settings. */
  readonly inUse?: (wanted: BgpConfig) => BgpConfig;
  readonly store: DescriptorStore;
  readonly environment: Environment;
  /** The host's current NICs, IPs and gateways. The controller fills in `routers` and `labels`. */
  readonly host: () => BgpHostView;
  /** The labels of this host's Node. Returns the same object while they are unchanged. */
  readonly labels: () => OwnLabels;
  readonly links: () => Iterable<Link>;
  readonly nicsWithCarrier: () => readonly string[];
  readonly ifIndexOf: (nic: string) => number;
  /** The VIPs that are configured on this host. */
  readonly heldVips: () => ReadonlySet<Ip>;
  readonly isOwnVip: (address: KernelAddress) => boolean;
  /** The routed VIPs that are configured on this host. */
  readonly heldRoutedVips: () => ReadonlySet<Ip>;
  /** Whether the first route to a routed VIP must wait. Ignored if routers still have the previous process's routes. */
  readonly holdsRoute?: (ip: Ip) => boolean;
  readonly poolOf: (ip: Ip) => string | undefined;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  /** Returns undefined until the EndpointSlices are listed. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  readonly readPassword: (file: string) => Uint8Array;
  readonly logger: Logger;
  /** Called when VIPs that were waiting for the withdrawal of their routes may now be removed. */
  readonly onRemovable: () => void;
  /** Called when BGP peers, sessions or rules changed, to trigger a reconciliation. */
  readonly onPeersChange?: () => void;
  readonly onSessionReplaced?: () => void;
};

/** A route update that takes longer than this counts as slow, and makes the next update back off. */
const FAST_ROUTE_UPDATE_MS = 10;
const UPDATE_BACKOFF_FACTOR = 4;
/** With at least this many VIPs, a route update is slow, so it runs in an event loop turn of its own. */
const MANY_VIPS = 1_000;

/** Advertises this host's VIPs over BGP. A route goes out after its VIP is added, and is withdrawn before the VIP is removed. */
export class BgpController implements Controller {
  /** Whether the previous lbd process had no BGP session when it exited. */
  readonly hadNoSession: boolean;
  readonly #options: BgpControllerOptions;
  /** The BGP sessions and routes that the previous lbd process saved. Cleared once the `Speaker` has adopted them. */
  #restartState: RestartState;
  #inheritedSockets: ReadonlyMap<string, number>;
  /** True while routers still have the previous process's routes, and this process has not replaced them. */
  #isResuming = false;
  readonly #holdsRoute: BgpControllerOptions['holdsRoute'];
  readonly #stateFile: StateFileWriter | undefined;
  readonly #knownRouters: KnownRouters;
  readonly #suspendedRoutes: SuspendedRoutes;
  readonly #formerRules: FormerRules;
  readonly #withdrawalTimer = new DeadlineTimer(() => this.#updateWithBackoff());
  /** Limits the wait for Services and endpoints after a restart. */
  readonly #resumeTimer = new DeadlineTimer(() => this.#updateRoutes());
  /** Finds the routers of unnumbered BGP peers, which are configured by NIC. Undefined until there is such a peer. */
  #routerDiscovery: RouterDiscovery | undefined;
  #lastRouteUpdate = { tookMs: 0, at: bootTimeMs() };
  #routeUpdateTimer: NodeJS.Timeout | undefined;
  /** An update of the BGP speaker is already scheduled, so that all host changes of one event loop turn share it. */
  #isUpdateScheduled = false;
  /** The host's NICs, IPs and routers at the last update of the BGP speaker, as JSON, to detect changes. */
  #lastHostJson = '';
  #peersFingerprint: string | undefined;
  /** lbd is stopping. From now on only `handOver()` and `end()` touch the BGP sessions. */
  #isStopping = false;
  #config: BgpConfig | undefined;
  #policy: RoutingPolicy;
  /** The labels of this host's Node, as last passed to the BGP speaker. */
  #nodeLabels: OwnLabels;
  #speaker: Speaker | undefined;
  #plan: VipPlan | undefined;
  readonly #routeInputs = new RouteInputCache();
  /** Caches each VIP's route inputs per `VipPlan`. That is safe, because any change to Services or endpoints makes a new plan. */
  #entriesByPlan = new WeakMap<VipPlan, CacheEntries>();
  /** The BGP input of each VIP, from which the current routes were computed. */
  #routeAddresses: readonly RoutedAddress[] = [];
  /** The BGP input of each VIP, by IP. Built on first use. */
  #addressesByIp: ReadonlyMap<Ip, RoutedAddress> | undefined;
  #routes: ReadonlyMap<string, AdvertisableRoute> = new Map();
  /** The arguments of the last `speaker.advertise()`, so that an identical call can be skipped. */
  #lastAdvertisement:
    | { readonly speaker: Speaker; readonly routes: unknown; readonly isLeaving: boolean }
    | undefined;
  /** The VIPs that were configured on this host at the last route update. */
  #heldVips: ReadonlySet<Ip> = new Set();
  /** For each advertised VIP, the routes that attract its traffic. */
  #routesByVip: ReadonlyMap<Ip, readonly string[]> = new Map();
  /** VIPs that wait for their route to be withdrawn before they are removed. */
  readonly #pendingRemovals = new Map<Ip, PendingRemoval>();
  /** The previous process's BGP state was unusable, so lbd advertises no routes until Services and endpoints are listed. */
  #awaitsServices: boolean;
  #noRoutesUntil: Instant | undefined;
  #servicesKnownAt: Instant | undefined;
  /** When this drained host withdraws its routes; undefined if it is not drained. */
  #withdrawsAt: Instant | undefined;
  /** Whether the last route update was for a host that is drained but still serving. */
  #isLeaving = false;
  #nicsUp: ReadonlySet<string> = new Set();
  /** The BGP session state to save for the next lbd process. Set by `handOver()`. */
  #handOverState: RestartState | undefined;

  constructor(options: BgpControllerOptions) {
    this.#options = options;
    const { environment, store, logger } = options;
    this.#formerRules = new FormerRules(options.config.state.directory, logger);
    const config = this.#formerRules.apply(options.config);
    this.#config = config.bgp;
    this.#policy = policyOf(config);
    this.#inheritedSockets = store.descriptors;
    this.#knownRouters = new KnownRouters(config.state.directory, logger);
    const path = runtimeFile(environment, 'bgp.json');
    const restartState = path === undefined ? NO_RESTART_STATE : readRestartState(path, logger);
    this.#restartState = restartState ?? NO_RESTART_STATE;
    const hasOldRoutes = this.#restartState.peers.some(({ told }) => told.length > 0);
    this.#suspendedRoutes = new SuspendedRoutes({
      config,
      services: options.services,
      hasOldRoutes,
      logger,
    });
    this.#awaitsServices = restartState === undefined || restartState.isIncomplete === true;
    this.#holdsRoute = restartState?.peers.length === 0 ? options.holdsRoute : undefined;
    this.hadNoSession = restartState !== NO_RESTART_STATE && restartState?.peers.length === 0;
    this.#stateFile =
      path === undefined
        ? undefined
        : new StateFileWriter({
            path,
            text: () =>
              formatRestartState({
                ...(this.#handOverState ?? this.#speaker?.restartState() ?? NO_RESTART_STATE),
                isIncomplete: this.#awaitsServices,
              }),
            delayMs: SAVE_DELAY_MS,
            logger,
          });
  }

  /** Resumes the BGP sessions of the previous lbd process, and connects to the other peers. */
  start(): void {
    const { descriptors, drop } = this.#options.store;
    this.#suspendedRoutes.start();
    this.#formerRules.save();
    this.#setConfig(this.#config);
    this.#updateSpeaker();
    // Remove the BGP sockets from systemd's descriptor store. Otherwise their sessions would stay open if this process crashed.
    for (const name of descriptors.keys()) drop(name);
    // Close the inherited sockets that the BGP speaker did not adopt, for example because `[bgp]` was removed.
    for (const fd of this.#inheritedSockets.values()) closeSync(fd);
    this.#inheritedSockets = new Map();
  }

  #setConfig(wanted: BgpConfig | undefined): void {
    this.#config = wanted && (this.#options.inUse?.(wanted) ?? wanted);
  }

  reconfigure(loaded: Config): void {
    const config = this.#formerRules.apply(loaded);
    this.#formerRules.save();
    this.#suspendedRoutes.reconfigure(config);
    this.#setConfig(config.bgp);
    this.#policy = policyOf(config);
    this.#lastHostJson = '';
    this.#entriesByPlan = new WeakMap();
    this.#updateSpeaker();
    // Recompute the routes in time slices. A reload can change the pool of thousands of VIPs.
    const plan = this.#plan;
    if (plan === undefined) this.#scheduleUpdate();
    else void runInSlices(this.prepare(plan)).then(() => this.#scheduleUpdate());
  }

  *prepare(plan: VipPlan): Steps<void> {
    if (this.#speaker === undefined) return;
    // Capture the cache now. A reload may replace it while this runs, and the outdated result must not go into the new cache.
    const cache = this.#entriesByPlan;
    const entries = yield* this.#routeInputs.read(
      this.#routingInputsOf(plan, this.#isLeavingNow(plan), this.#options.heldVips()),
    );
    yield* eachInSteps(entries, ({ routed }) => routeKeys(routed));
    cache.set(plan, entries);
  }

  kernelChanged({ links, addresses, routesChanged }: KernelChanges): void {
    if (this.#speaker === undefined) return;
    const { isOwnVip } = this.#options;
    const hasHostChanged =
      routesChanged ||
      links.present.length + links.gone.length > 0 ||
      [addresses.present, addresses.gone].some((changed) => changed.some((address) => !isOwnVip(address)));
    if (hasHostChanged || addresses.gone.length > 0) this.#scheduleUpdate();
    // Advertise newly added VIPs. Ignore lifetime renewals, which are most of the kernel's notifications.
    else if (addresses.present.some(({ ip }) => !this.#heldVips.has(ip))) this.#updateWithBackoff();
  }

  /** Updates the routes, after a backoff if updates are slow. Adding thousands of VIPs causes many batches of kernel notifications. */
  #updateWithBackoff(): void {
    const { tookMs, at } = this.#lastRouteUpdate;
    const isShort = tookMs < FAST_ROUTE_UPDATE_MS && (this.#plan?.addresses.length ?? 0) < MANY_VIPS;
    if (isShort) return this.#updateRoutes();
    const delayMs = Math.max(0, tookMs * UPDATE_BACKOFF_FACTOR - (bootTimeMs() - at));
    const update = async () => {
      const plan = this.#plan;
      if (plan !== undefined && this.#isLeavingNow(plan) !== this.#isLeaving)
        await runInSlices(this.prepare(plan));
      await ownLoopTurn();
      if (!this.#isStopping) this.#updateRoutes();
    };
    this.#routeUpdateTimer ??= setTimeout(() => void update(), delayMs);
  }

  #scheduleUpdate(): void {
    if (this.#isUpdateScheduled) return;
    this.#isUpdateScheduled = true;
    inOwnLoopTurn(() => {
      this.#isUpdateScheduled = false;
      if (this.#isStopping) return;
      this.#updateSpeaker();
      this.#updateRoutes();
    });
  }

  apply(plan: VipPlan): void {
    this.#plan = plan;
    this.#updateRoutes();
    // Apply new Node labels only after the routes. Otherwise BGP rules could match new Node labels with outdated Service labels.
    if (this.#speaker !== undefined && this.#options.labels() !== this.#nodeLabels) this.#updateSpeaker();
  }

  /** Whether the VIP may be removed, because no router should be sending its traffic here any more. */
  mayRemove(ip: Ip): boolean {
    return (
      !this.#isResuming &&
      !this.#awaitsServices &&
      !this.#routesByVip.has(ip) &&
      !this.#pendingRemovals.has(ip)
    );
  }

  /** The response to `GET /v1/bgp`; undefined without `[bgp]`. `locationOf` gives a rule's file and line. */
  *document(
    locationOf: (rule: number) => string,
    locationOfSetting: SettingLocator,
  ): Steps<BgpDocument | undefined> {
    const [speaker, config] = [this.#speaker, this.#config];
    if (speaker === undefined || config === undefined) return undefined;
    return {
      version: STATUS_VERSION,
      asn: config.asn,
      routerId: speaker.routerId,
      peers: this.peers(locationOfSetting),
      ...(speaker.excluded().length === 0 ? {} : { excluded: speaker.excluded() }),
      routes: yield* mapInSteps(this.#routes.values(), (route) =>
        routeStatus(route, speaker.status.routeExports(route), this.#formerRules.locator(locationOf)),
      ),
    };
  }

  /** The status of the BGP route that covers `ip`, for `lbctl explain`; undefined if there is none. */
  routeOf(ip: Ip, locationOf: (rule: number) => string): BgpRouteStatus | undefined {
    const speaker = this.#speaker;
    const address = this.#routeAddresses.find((each) => each.ip === ip);
    if (speaker === undefined || address === undefined) return undefined;
    const [route, aggregate] = routeKeys(address).flatMap((key) => this.#routes.get(key) ?? []);
    if (route === undefined) return undefined;
    const aggregateExports = aggregate && speaker.status.routeExports(aggregate);
    const exports = speaker.status
      .routeExports(route)
      .map((own, peer) => (own.decision.kind === 'covered' && aggregateExports?.[peer]) || own);
    const status = routeStatus(route, exports, this.#formerRules.locator(locationOf));
    return { ...status, peers: [...status.peers, ...excludedExports(speaker.excluded(), status.peers)] };
  }

  /** Why no BGP peer gets the route of a VIP that this host serves, although the sessions are up. */
  whyUnsent(ip: Ip): UnsentReason | undefined {
    this.#addressesByIp ??= new Map(this.#routeAddresses.map((address) => [address.ip, address]));
    const address = this.#addressesByIp.get(ip);
    return address && this.#speaker?.status.whyUnsent(routeKeys(address));
  }

  peers(locationOf?: SettingLocator): readonly BgpPeerStatus[] {
    const now = bootTimeMs();
    const peerStatuses = this.#speaker?.status.peers().map((peer) => peerStatus(peer, now, locationOf)) ?? [];
    return withPeerProblems(peerStatuses, this.#speaker?.problems() ?? []);
  }

  /** Returns a lookup of which peers would get a VIP's route, for one reconciliation. `canHold`: this host can add routed VIPs. */
  routeClasses(canHold: boolean): ReturnType<typeof routeClasses> {
    const { services, poolOf } = this.#options;
    return routeClasses({
      rules: this.#policy.rules,
      services: services(),
      poolOf,
      reachOf: (subject) => {
        const reach = this.#speaker?.status.reachOf(subject) ?? { peers: 'none', isUp: true };
        return { ...reach, isUp: reach.isUp && canHold };
      },
    });
  }

  /** Each session with its `[[bgp.peer]]` entry. */
  sessions() {
    return (this.#speaker?.status.peers() ?? []).flatMap((session) => {
      const peer = this.#config?.peers[session.configIndex ?? -1];
      return peer === undefined ? [] : { ...session, peer };
    });
  }

  hostView(): BgpHostView {
    const { host, labels } = this.#options;
    return { ...host(), labels: labels(), routers: (this.#routerDiscovery ?? this.#restartState).routers };
  }

  retention(): RouteRetention {
    return this.#speaker?.status.retention() ?? retentionOf([]);
  }

  routers(): readonly Ip[] {
    return this.#speaker?.status.routers() ?? [];
  }

  lastReceivedAt(): Instant {
    return this.#speaker?.status.lastReceivedAt() ?? instant(0);
  }

  /** Whether routers have had their time to prefer other hosts since this one was drained. */
  get hasAwaitedRouters(): boolean {
    return this.#speaker === undefined || bootTimeMs() >= (this.#withdrawsAt ?? NEVER);
  }

  /** Whether this host has BGP peers, but no established session. */
  get hasNoSession(): boolean {
    return this.#speaker?.status.areAllSessionsDown === true;
  }

  /** Whether the load balancer that lbd replaces still has one of this host's sessions. */
  get awaitsSession(): boolean {
    return this.#speaker?.status.awaitsSession === true;
  }

  /** Passes the open BGP sessions to the next lbd process, so that routers do not notice the restart. Resolves once they are saved. */
  async handOver(): Promise<void> {
    this.#stopUpdates();
    if (this.#speaker === undefined) return;
    this.#handOverState = await this.#speaker.handOver((name, fd) => this.#options.store.keep(name, fd));
    this.#speaker = undefined;
    this.#stateFile?.changed();
    await this.#stateFile?.close();
  }

  /** Closes all sessions, so that routers drop this host's routes. Call this before any VIP is removed. */
  end(why: string): void {
    this.#stopUpdates();
    this.#endSessions(why);
  }

  #stopUpdates(): void {
    this.#isStopping = true;
    clearTimeout(this.#routeUpdateTimer);
    this.#withdrawalTimer.close();
    this.#resumeTimer.close();
    this.#routerDiscovery?.close();
    this.#routerDiscovery = undefined;
  }

  #endSessions(why: string): void {
    this.#speaker?.stop(cease(ADMINISTRATIVE_SHUTDOWN, why));
    this.#speaker = undefined;
    this.#routerDiscovery?.close();
    this.#routerDiscovery = undefined;
    this.#isResuming = false;
    this.#awaitsServices = false;
    this.#routeAddresses = [];
    this.#routesByVip = new Map();
    this.#pendingRemovals.clear();
    this.#options.onRemovable();
  }

  problems(): readonly Problem[] {
    const failures = this.#routerDiscovery?.problems ?? [];
    return failures.map((failure) => problem('router-unknown', { reason: failure.problem }));
  }

  /** Lets lbd use the sessions that are reserved for other programs, unless those are connected. */
  releaseReservations(): void {
    this.#knownRouters.release();
  }

  async close(): Promise<void> {
    this.#stopUpdates();
    await this.#stateFile?.close();
    await this.#knownRouters.close();
    await this.#suspendedRoutes.close();
    await this.#formerRules.close();
  }

  #updateSpeaker(): void {
    if (this.#isStopping) return;
    if (this.#config === undefined) return this.#endSessions('[bgp] was removed from the configuration');
    const { host, links, nicsWithCarrier } = this.#options;
    this.#nodeLabels = this.#options.labels();
    const baseView = { ...host(), labels: this.#nodeLabels };
    this.#discoverRouters(this.#config, baseView);
    this.#speaker ??= this.#newSpeaker();
    const hostView = { ...baseView, routers: this.#routerDiscovery?.routers ?? baseView.routers };
    const indexes = [...links()].map(({ name, index }) => [name, index]);
    const text = JSON.stringify([hostView, [...hostView.routers], indexes]);
    // Skip the update if the host is unchanged, because every pod start or stop causes a link event. Always retry after a problem.
    if (text !== this.#lastHostJson || this.#speaker.problems().length > 0)
      this.#speaker.update(this.#config, hostView);
    if (text !== this.#lastHostJson) this.#peersChanged();
    this.#lastHostJson = text;
    const up = new Set(nicsWithCarrier());
    if (up.difference(this.#nicsUp).size > 0) this.#speaker.linkUp();
    this.#nicsUp = up;
  }

  /** Starts or updates router discovery on the NICs that have unnumbered BGP peers. */
  #discoverRouters(config: BgpConfig, host: BgpHostView): void {
    const { formerGateways, routers } = this.#restartState;
    const hasSelector = config.peers.some(({ nodeSelector }) => nodeSelector !== undefined);
    const inherited = [...formerGateways.map(({ nic }) => nic), ...(hasSelector ? routers.keys() : [])];
    const former = this.#speaker?.lingeringSessionNics() ?? inherited;
    const names = unnumberedNics(config, host).union(new Set(former));
    if (this.#routerDiscovery === undefined && names.size === 0) return;
    this.#routerDiscovery ??= new RouterDiscovery({
      logger: this.#options.logger,
      random: Math.random,
      savedRouters: this.#restartState.routers,
      hasSession: (nic, router) => this.#speaker?.status.hasSession(nic, router) === true,
      onChange: () => this.#updateSpeaker(),
    });
    this.#routerDiscovery.update([...this.#options.links()].filter((link) => names.has(link.name)));
  }

  /** Handles a BGP session's state change. Also updates router discovery, which keeps a router longer while its session is up. */
  #sessionChanged(): void {
    this.#stateFile?.changed();
    this.#peersChanged();
    if (this.#routerDiscovery !== undefined && !this.#isStopping) this.#scheduleUpdate();
  }

  /** Triggers a reconciliation if the BGP peers have changed. Usually they have not: this also runs whenever a pod starts. */
  #peersChanged(): void {
    const peers = this.#speaker?.status.fingerprint();
    if (peers !== this.#peersFingerprint) this.#options.onPeersChange?.();
    this.#peersFingerprint = peers;
  }

  #newSpeaker(): Speaker {
    const { config, logger, ifIndexOf, readPassword } = this.#options;
    const [restartState, descriptors] = [this.#restartState, this.#inheritedSockets];
    this.#restartState = NO_RESTART_STATE;
    this.#inheritedSockets = new Map();
    this.#isResuming = restartState.peers.length > 0;
    return new Speaker({
      hostName: config.host.name,
      ifIndexOf,
      readPassword,
      logger,
      random: Math.random,
      onChange: () => this.#sessionChanged(),
      onAdvertised: () => {
        this.#stateFile?.changed();
        this.#allowRemovals();
        this.#peersChanged();
      },
      onSessionReplaced: this.#options.onSessionReplaced,
      vipsInKernel: this.#options.heldVips,
      // With gossip, a drain ends in a withdrawal, and a router's filter for long AS paths could drop a route that has to stay.
      leavingPrepend: config.gossip === undefined ? MAX_PREPEND + 1 : 0,
      restartState,
      descriptors,
      otherPrograms: {
        compat: config.kubernetes.compat ?? [],
        knownRouters: this.#knownRouters,
      },
    });
  }

  #updateRoutes(): void {
    clearTimeout(this.#routeUpdateTimer);
    this.#routeUpdateTimer = undefined;
    const [speaker, plan] = [this.#speaker, this.#plan];
    if (speaker === undefined || plan === undefined) return;
    const awaitedServices = this.#awaitsServices;
    this.#awaitsServices &&= this.#mustAwaitServices(plan);
    if (this.#awaitsServices) return;
    if (awaitedServices) this.#stateFile?.changed();
    const startedMs = threadCpuMs();
    if (!plan.isDrained) this.#withdrawsAt = undefined;
    else this.#withdrawsAt ??= after(bootTimeMs(), GRACEFUL_SHUTDOWN_MS);
    const isLeaving = this.#isLeavingNow(plan);
    this.#isLeaving = isLeaving;
    const wasResuming = this.#isResuming;
    this.#heldVips = this.#options.heldVips();
    const inputs = this.#routingInputsOf(plan, isLeaving, this.#heldVips);
    this.#isResuming = this.#keepsOldRoutes(plan, inputs.endpointsOf !== undefined);
    // The routes of the previous process are being replaced now. Drop the cached inputs, which may predate the list of endpoints.
    if (wasResuming && !this.#isResuming) this.#entriesByPlan = new WeakMap();
    const entries = this.#entriesByPlan.get(plan) ?? runAllSteps(this.#routeInputs.read(inputs));
    this.#entriesByPlan.set(plan, entries);
    const addresses = this.#routeInputs.refresh(entries, inputs);
    if (addresses !== this.#routeAddresses) {
      this.#routeAddresses = addresses;
      this.#addressesByIp = undefined;
      this.#routes = advertisableRoutes(addresses);
      this.#trackWithdrawals(addresses);
    }
    this.#advertise(speaker, plan);
    this.#allowRemovals();
    if (awaitedServices || (wasResuming && !this.#isResuming)) this.#options.onRemovable();
    this.#lastRouteUpdate = { tookMs: threadCpuMs() - startedMs, at: bootTimeMs() };
  }

  /** Whether to advertise nothing yet after a restart. An incomplete table and its End-of-RIB would make routers drop valid routes. */
  #mustAwaitServices({ areServicesListed, endpointsSynced, isDrained }: VipPlan): boolean {
    if (isDrained || (areServicesListed && endpointsSynced)) return false;
    this.#noRoutesUntil ??= after(bootTimeMs(), LOST_STATE_WAIT_MS);
    this.#resumeTimer.set(this.#noRoutesUntil);
    return bootTimeMs() < this.#noRoutesUntil;
  }

  #routingInputsOf({ addresses }: VipPlan, isLeaving: boolean, held: ReadonlySet<Ip>): RoutingInputs {
    const { services, heldRoutedVips, endpointsOf, poolOf } = this.#options;
    const routedIps = heldRoutedVips();
    return {
      addresses,
      services: services(),
      endpointsOf: endpointsOf(),
      isHeld: ({ ip, kind }) =>
        kind === 'virtual' ? routedIps.has(ip) && !this.#holdsRoute?.(ip) : held.has(ip),
      poolOf,
      isSuspended: (pool, sharers) => this.#suspendedRoutes.withholds(pool, sharers),
      advertisesLayer2: this.#config?.rules.some(({ local }) => local) === true,
      isLeaving,
      policy: this.#policy,
    };
  }

  #advertise(speaker: Speaker, { isDrained }: VipPlan): void {
    const { speaker: before, routes, isLeaving } = this.#lastAdvertisement ?? {};
    const isSame = speaker === before && this.#routes === routes && isDrained === isLeaving;
    // A drained host advertises its remaining routes with low preference, so that routers switch once another host has an endpoint.
    const isEarly = this.#isResuming;
    if (!isSame || isEarly) speaker.advertise(this.#routes, { isLeaving: isDrained, isEarly });
    // Do not skip the next call while the previous process's routes are in use. Which of them stay depends on the VIPs in the kernel.
    this.#lastAdvertisement = isEarly ? undefined : { speaker, routes: this.#routes, isLeaving: isDrained };
  }

  /**
   * Whether to keep the previous process's routes until Services and endpoints are listed. The wait for endpoints has a timeout,
   * because lbd may lack permission to list them. A drained host does not wait.
   */
  #keepsOldRoutes({ areServicesListed, isDrained }: VipPlan, hasEndpoints: boolean): boolean {
    if (!this.#isResuming || isDrained || (areServicesListed && hasEndpoints)) return false;
    if (!areServicesListed) return true;
    this.#servicesKnownAt ??= bootTimeMs();
    const until = after(this.#servicesKnownAt, ENDPOINTS_WAIT_MS);
    this.#resumeTimer.set(until);
    return bootTimeMs() < until;
  }

  /** Whether this host is drained but still serves while routers move to other paths. */
  #isLeavingNow({ isDrained }: VipPlan): boolean {
    return isDrained && bootTimeMs() < (this.#withdrawsAt ?? NEVER);
  }

  #trackWithdrawals(addresses: readonly RoutedAddress[]): void {
    const routesByVip = new Map<Ip, readonly string[]>();
    for (const address of addresses)
      if (isAdvertisable(address)) routesByVip.set(address.ip, routeKeys(address));
    const removableAt = after(bootTimeMs(), MAX_WITHDRAWAL_WAIT_MS);
    for (const [ip, routes] of this.#routesByVip)
      if (!routesByVip.has(ip)) this.#pendingRemovals.set(ip, { routes, removableAt, isWithdrawn: false });
    for (const ip of routesByVip.keys()) this.#pendingRemovals.delete(ip);
    this.#routesByVip = routesByVip;
  }

  /** Allows a VIP's removal shortly after its route is withdrawn, or at once if the route stays for other VIPs. */
  #allowRemovals(): void {
    const now = bootTimeMs();
    const pendingCount = this.#pendingRemovals.size;
    // A drained host withdraws its routes only when this timer fires. So keep that deadline, even if it has already passed.
    let next: Instant = this.#isLeaving && this.#withdrawsAt !== undefined ? this.#withdrawsAt : NEVER;
    for (const [ip, removal] of this.#pendingRemovals) {
      const withdrawnRoutes = removal.routes.filter(
        (key) => !this.#routes.has(key) || this.#routes.get(key)?.withholdReason !== undefined,
      );
      if (
        !removal.isWithdrawn &&
        !withdrawnRoutes.some((key) => this.#speaker?.status.mayBeAdvertised(key))
      ) {
        removal.isWithdrawn = true;
        removal.removableAt = earliest(removal.removableAt, after(now, FIB_UPDATE_MS));
      }
      if (withdrawnRoutes.length === 0 || now >= removal.removableAt) this.#pendingRemovals.delete(ip);
      else next = earliest(next, removal.removableAt);
    }
    this.#withdrawalTimer.set(next);
    if (this.#pendingRemovals.size < pendingCount) this.#options.onRemovable();
  }
}

/** A VIP that stays on the host until routers have dropped its route. */
type PendingRemoval = {
  readonly routes: readonly string[];
  /** When the VIP may be removed, whatever the routers do. */
  removableAt: Instant;
  /** As far as lbd knows, no router has the VIP's route any more. */
  isWithdrawn: boolean;
};

function policyOf(config: Config): RoutingPolicy {
  return { rules: config.bgp?.rules ?? [], pools: servingPools(config) };
}

/** Reads the BGP state that the previous lbd process saved. Returns undefined if the file exists but is unusable. */
function readRestartState(path: string, logger: Logger): RestartState | undefined {
  try {
    const restartState = parseRestartState(readStateFile(path, MAX_RESTART_STATE_BYTES));
    if (restartState === NO_RESTART_STATE) throw new Error('it is damaged, or has an unknown format');
    return restartState;
  } catch (error) {
    if (isAbsent(error)) return NO_RESTART_STATE;
    logger.warn({ file: path, error: errorText(error) }, 'state.ignored');
    return undefined;
  }
}
