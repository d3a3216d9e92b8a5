import { isDeepStrictEqual } from 'node:util';
import { errorText } from '../../lib/errors.ts';
import { familyOf, type Prefix } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { netlinkProcess } from '../../sys/sockets/netlink-process.ts';
import { onePathPerRouter, whyNotAutomatic } from '../automatic-paths.ts';
import { ciliumRules } from '../cilium-rules.ts';
import { type HairpinSettings, hairpinPaths } from '../hairpin-paths.ts';
import { type HostView, hasLbdTag } from '../host/nic-selection.ts';
import type { KernelChanges } from '../host/observed.ts';
import { RepairBackoff } from '../layer2/repair-backoff.ts';
import {
  earlierRules,
  markObstacles,
  type Obstacle,
  obstacleText,
  routeObstacle,
  sampleClients,
  sysctlObstacles,
} from '../path-obstacles.ts';
import { ANCHOR_IP } from '../programming/anchor.ts';
import {
  type MarkedPath,
  markedNics,
  markPaths,
  markRules,
  marksV4Requests,
  type PathMarks,
  tooFewBitsText,
  usedMarks,
} from '../reply-marks.ts';
import { BYPASS_TABLE, type Bypass, type FreeAddressDrops, isAggregateRule } from '../routed/bypass.ts';
import {
  hasRoutes,
  missingGatewayText,
  type ReturnPath,
  type SourceRequest,
  type SourceRoutes,
  type SourceRoutingSettings,
  type SourceRule,
  sourceRequests,
  sourceRouting,
  unknownGatewayText,
  wantedSourceRoutes,
} from '../source-routing.ts';
import type { KernelAddress, KernelRoute, KernelRule } from '../types.ts';
import { type RouterEvidence, RouterMacs } from './router-macs.ts';
import { hasRpFilter, hasSrcValidMark, hasStrictRpFilter, withRpFilter } from './rp-filter.ts';
import { describeSourceRequest, describeTarget, SourceRoutingKernel } from './source-routing-kernel.ts';

/** The nftables tables for a state. Undefined removes them. */
type NftTables<State> = {
  set(wanted: State | undefined): Promise<void>;
  problems(): readonly string[];
  close(): Promise<void>;
};

export type SourceRoutingDriverOptions = {
  readonly settings: () => readonly SourceRoutingSettings[];
  readonly hairpinSettings?: () => readonly HairpinSettings[];
  /** The paths that nobody has asked for. Of their failures, the driver reports only those by another program's rule. */
  readonly automaticPaths?: (configured: readonly ReturnPath[]) => readonly ReturnPath[];
  readonly host: () => HostView;
  /** The host's own routes in the main table. */
  readonly routes: () => readonly KernelRoute[];
  /** Supplies the routing rules that keep other machines inside an advertised VIP prefix reachable. `limitError`: too many prefixes. */
  readonly bypass?: { wanted(): Bypass | undefined; readonly limitError: string | undefined };
  /** Drops packets to unallocated IPs in an advertised prefix, which would otherwise loop between this host and the router. */
  readonly freeAddresses?: NftTables<FreeAddressDrops>;
  /** Marks the packets of connections that arrive on a return path, within the bits of `mask()`. */
  readonly marks?: { mask(): number; readonly table: NftTables<readonly MarkedPath[]> };
  readonly routerEvidence?: RouterEvidence;
  readonly logger: Logger;
  /** Replaces the kernel, for tests. */
  readonly kernel?: Pick<SourceRoutingKernel, 'subscribe' | 'read' | 'apply' | 'lookUp' | 'close'>;
  readonly routerMacs?: Pick<RouterMacs, 'follow' | 'isSilent' | 'close'>;
};

/** The delay before lbd retries after failing to write its routing rules or routes. */
const RETRY_MS = 1_000;
const RESYNC_INTERVAL_MS = 60_000;
/** How long lbd collects rule and route notifications before it syncs. Other programs may change their rules constantly. */
const DEBOUNCE_MS = 10;

type DesiredState = {
  readonly paths: readonly ReturnPath[];
  readonly automatic: readonly ReturnPath[];
  readonly markMask: number;
  readonly hasCilium?: boolean;
  /** The routing rules that keep other machines inside an advertised VIP prefix reachable. Undefined leaves the existing rules alone. */
  readonly bypass: Bypass | undefined;
};

const NO_BYPASS: Bypass = { rules: [], routes: [] };

/** Reconciles lbd's policy routing: the return paths, and the rules that keep machines in an aggregate prefix reachable. */
export class SourceRoutingDriver {
  readonly #options: SourceRoutingDriverOptions;
  readonly #kernel: NonNullable<SourceRoutingDriverOptions['kernel']>;
  readonly #routerMacs: NonNullable<SourceRoutingDriverOptions['routerMacs']>;
  #onAutomaticChanged: () => void = () => {};
  /** The desired routing state at the last sync attempt, as JSON; undefined before the first attempt. */
  #attemptedJson: string | undefined;
  #desired: DesiredState = { paths: [], automatic: [], markMask: 0, bypass: NO_BYPASS };
  /** The automatic paths that have marks and a known router that is not silent. Undefined before the first sync. */
  #automaticInUse: readonly ReturnPath[] | undefined;
  /** The automatic paths that other programs' rules turn off, as of the last sync. */
  #obstacles: readonly Obstacle[] = [];
  /** The marks of current and former paths. A NIC that flaps gets its mark back, which its connections still carry. */
  #usedMarks: PathMarks = new Map();
  /** The desired routing state at the last successful sync, as JSON. It shows whether a sync is an update or a repair. */
  #syncedJson: string | undefined;
  readonly #repairBackoff = new RepairBackoff();
  #nextRepairAt: Instant = NEVER;
  #repairCount = 0;
  /** The netlink port ID of the program that removed one of lbd's rules or routes, for the log. */
  #removerPort: number | undefined;
  #debounceTimer: NodeJS.Timeout | undefined;
  #syncError: string | undefined;
  #refusedPrefixes: readonly Prefix[] = [];
  #runningSync: Promise<void> | undefined;
  #isSyncDue = false;
  /** True if the kernel itself may have removed routes since the last sync. Adding them again is not a repair. */
  #expectsLostRoutes = false;
  #isRemovingAll = false;
  #isStopped = false;
  #resyncTimer: NodeJS.Timeout | undefined;

  constructor(options: SourceRoutingDriverOptions) {
    this.#options = options;
    this.#kernel = options.kernel ?? new SourceRoutingKernel();
    this.#routerMacs =
      options.routerMacs ?? new RouterMacs(() => this.#scheduleSync(), options.routerEvidence);
  }

  /** Sets the listener that is called when `automaticMarkedNics()` may have changed. */
  onAutomaticChanged(listener: () => void): void {
    this.#onAutomaticChanged = listener;
  }

  /** Call when the host or the configuration may have changed. Syncs only if the desired state has changed. */
  hostChanged(): void {
    const desiredJson = JSON.stringify(this.#computeDesired());
    // The first call always syncs, which also removes the rules that an earlier configuration left in the kernel.
    if (desiredJson !== this.#attemptedJson) this.#scheduleSync();
  }

  /** Restores the routes that the kernel removes without a notification: when a NIC goes down, or loses its last IPv4 address. */
  kernelChanged({ links, addresses }: KernelChanges): void {
    const nics = new Set([...this.#desired.paths, ...this.#desired.automatic].map(({ ifIndex }) => ifIndex));
    // An address that is present may have been gone in between. VIPs come and go too often, and never outlast their anchor.
    const hasLostAddress = [...addresses.gone, ...addresses.present].some(
      (address) => nics.has(address.ifIndex) && familyOf(address.ip) === 'v4' && isAnchorOrOwn(address),
    );
    if (!hasLostAddress && !links.present.some(({ index }) => nics.has(index))) return;
    this.#expectsLostRoutes = true;
    this.#scheduleSync();
  }

  markedNics(): readonly string[] {
    const { paths, markMask } = this.#desiredPaths();
    const routing = { host: this.#options.host(), routes: this.#options.routes() };
    return markedNics(paths, markMask, routing, { isStrict: hasStrictRpFilter, isOn: hasRpFilter });
  }

  /** The NICs on which automatic paths need `src_valid_mark`. Until the first sync, these keep what the previous process has set. */
  automaticMarkedNics(): readonly string[] {
    const paths =
      this.#automaticInUse ??
      this.#desiredPaths().automatic.filter((path) => hasSrcValidMark(path.interface));
    return paths.filter(({ automatic }) => automatic?.isStrict).map((path) => path.interface);
  }

  /** Whether the marked NICs or the paths may change with `rp_filter`. */
  get followsRpFilter(): boolean {
    return [...this.#desired.paths, ...this.#desired.automatic].some(marksV4Requests);
  }

  /** Updates the kernel's rules and routes if the desired state has changed, and resolves when done. Undefined if nothing is to do. */
  syncNow(): Promise<void> | undefined {
    this.hostChanged();
    return this.#runningSync;
  }

  #scheduleSync(): void {
    this.#isSyncDue = true;
    this.#runningSync ??= this.#runSyncs();
  }

  /** The aggregate prefixes for which the kernel rejected a routing rule at the last sync. */
  get refused(): readonly Prefix[] {
    return this.#refusedPrefixes;
  }

  get repairs(): number {
    return this.#repairCount;
  }

  #onNotification(removerPort: number | undefined): void {
    this.#removerPort = removerPort ?? this.#removerPort;
    this.#debounceTimer ??= setTimeout(() => {
      this.#debounceTimer = undefined;
      this.#scheduleSync();
    }, DEBOUNCE_MS);
  }

  /** Why routing does not work as configured: the paths without a gateway, other programs' rules, and what the driver cannot do. */
  faults(): Record<'gateways' | 'obstacles' | 'errors', readonly string[]> {
    const { paths, markMask } = this.#desired;
    const withoutGateway = paths.filter(
      ({ gateway, network }) => gateway === undefined && network === undefined,
    );
    const { bypass, freeAddresses, marks } = this.#options;
    const errors = [
      this.#syncError,
      bypass?.limitError,
      ...(freeAddresses?.problems() ?? []),
      ...(paths.some(hasRoutes) ? (marks?.table.problems() ?? []) : []),
      tooFewBitsText(paths, markMask),
    ].filter((text) => text !== undefined);
    const gateways = [
      ...withoutGateway.map((state) => unknownGatewayText(state)),
      ...paths.flatMap((path) => missingGatewayText(path, hasStrictRpFilter) ?? []),
    ];
    return { gateways, obstacles: [...new Set(this.#obstacles.map(obstacleText))], errors };
  }

  /** Removes all of lbd's rules and routes from the host. */
  async removeAll(): Promise<void> {
    this.#isRemovingAll = true;
    this.#scheduleSync();
    await this.#runningSync;
  }

  /** Stops reconciling, and leaves the rules and routes in the kernel. */
  close(): void {
    this.#isStopped = true;
    clearTimeout(this.#resyncTimer);
    clearTimeout(this.#debounceTimer);
    this.#kernel.close();
    this.#routerMacs.close();
    void this.#options.freeAddresses?.close();
    void this.#options.marks?.table.close();
  }

  #computeDesired(): DesiredState {
    const { bypass } = this.#options;
    return { ...this.#desiredPaths(), bypass: bypass && !this.#isRemovingAll ? bypass.wanted() : NO_BYPASS };
  }

  #desiredPaths(): Omit<DesiredState, 'bypass'> {
    const { settings, hairpinSettings, automaticPaths, host, routes, marks } = this.#options;
    const markMask = marks?.mask() ?? 0;
    if (this.#isRemovingAll) return { paths: [], automatic: [], markMask };
    // Hairpin paths come first, because the other paths of their NIC would match their requests, too.
    const hairpins = hairpinPaths(hairpinSettings?.() ?? [], host(), routes());
    const paths = [...hairpins, ...sourceRouting(settings(), host(), routes())];
    const isPossible = whyNotAutomatic(host(), markMask) === undefined;
    const automatic = (isPossible ? (automaticPaths?.(paths) ?? []) : []).map((path) => withRpFilter(path));
    return { paths, automatic, markMask, hasCilium: host().isCiliumNode === true };
  }

  /** Whether the configuration or an aggregate needs routing rules. */
  get #needsRules(): boolean {
    const { paths, bypass } = this.#desired;
    return paths.length > 0 || (bypass !== undefined && bypass.rules.length > 0);
  }

  async #runSyncs(): Promise<void> {
    clearTimeout(this.#resyncTimer);
    try {
      while (this.#isSyncDue && !this.#isStopped) {
        this.#isSyncDue = false;
        const failure = await this.#sync();
        // A request that was cancelled by the shutdown is not a failure.
        if (this.#isStopped) return;
        if (failure !== this.#syncError) this.#options.logger.problemsChanged();
        this.#syncError = failure;
      }
    } finally {
      // Clear `#runningSync` here, with no `await` since the loop's last check, so that a later `#scheduleSync()` starts a new run.
      this.#runningSync = undefined;
    }
    if (this.#isStopped || this.#isRemovingAll) return;
    if (!this.#needsRules && this.#desired.automatic.length === 0 && this.#syncError === undefined) return;
    const recheckMs = this.#syncError === undefined ? RESYNC_INTERVAL_MS : RETRY_MS;
    const repairMs = Math.max(1, Math.ceil(this.#nextRepairAt - bootTimeMs()));
    this.#resyncTimer = setTimeout(() => this.#scheduleSync(), Math.min(recheckMs, repairMs));
  }

  /** Makes the kernel's rules and routes match the desired state. Returns the first error, if any. */
  async #sync(): Promise<string | undefined> {
    this.#desired = this.#computeDesired();
    this.#attemptedJson = JSON.stringify(this.#desired);
    const expectsLostRoutes = this.#expectsLostRoutes;
    this.#expectsLostRoutes = false;
    try {
      if (this.#needsRules || this.#desired.automatic.length > 0)
        this.#kernel.subscribe((removerPort) => this.#onNotification(removerPort));
    } catch (error) {
      if (this.#needsRules) return `subscribe to rules: ${errorText(error)}`;
    }
    const present = await this.#kernel.read();
    if (!present.ok) return `read rules and routes: ${present.error}`;
    const { bypass } = this.#desired;
    const drops = bypass?.drops;
    const hasDrops = drops && drops.aggregates.length > 0 && drops.routerNics.length > 0;
    // Install the nftables drop rules first. Otherwise the routing rules would send packets for unallocated IPs back to the router.
    if (bypass !== undefined) await this.#options.freeAddresses?.set(hasDrops ? drops : undefined);
    const { foreign } = present.value;
    const { marked, obstacles } = await this.#updateMarks(present.value.rules, foreign);
    const forAggregates = bypass ?? {
      rules: present.value.rules.filter(isAggregateRule),
      routes: present.value.routes.filter(({ table }) => table === BYPASS_TABLE),
    };
    const requestsFor = (paths: readonly MarkedPath[]) =>
      sourceRequests(this.#wanted(paths, forAggregates), present.value);
    const requests = requestsFor(marked);
    const required = new Set(
      requestsFor(marked.filter(({ automatic }) => !automatic)).map(describeSourceRequest),
    );
    // Automatic paths also come and go with their routers' MACs and other programs' rules.
    const stateJson = JSON.stringify([
      this.#attemptedJson,
      marked.map(({ table, forcedMark }) => [table, forcedMark]),
    ]);
    const isRoutesOnly = requests.every(({ kind }) => kind === 'replace-source-route');
    const isExpected =
      this.#isRemovingAll || (isRoutesOnly && (expectsLostRoutes || this.#expectsLostRoutes));
    const isRepair = this.#syncedJson === stateJson && !isExpected;
    const { due, nextAt } = isRepair
      ? this.#repairBackoff.due(requests, describeSourceRequest, bootTimeMs())
      : { due: requests, nextAt: NEVER };
    this.#nextRepairAt = nextAt;
    let failure: string | undefined;
    const applied: SourceRequest[] = [];
    const refused: Prefix[] = [];
    for (const request of due) {
      const error = await this.#kernel.apply(request);
      if (error === undefined) applied.push(request);
      else if (request.kind === 'add-rule' && isAggregateRule(request.rule)) refused.push(request.rule.to);
      if (required.has(describeSourceRequest(request))) failure ??= error;
    }
    this.#refusedPrefixes = refused;
    this.#syncedJson = applied.length === due.length ? stateJson : undefined;
    if (applied.length > 0) this.#report(applied, isRepair);
    if (requests.length === 0) this.#removerPort = undefined;
    const isComplete = applied.length === requests.length;
    this.#obstacles = [...obstacles, ...(isComplete ? await this.#findOverridden(marked, foreign) : [])];
    return failure;
  }

  /** Asks the kernel how it routes the replies of automatic paths, because an earlier rule may take them. */
  async #findOverridden(
    marked: readonly MarkedPath[],
    foreign: readonly KernelRule[],
  ): Promise<readonly Obstacle[]> {
    const obstacles: Obstacle[] = [];
    for (const path of marked.filter(({ automatic }) => automatic)) {
      const earlier = earlierRules(path, foreign);
      for (const to of earlier.length === 0 ? [] : sampleClients(path)) {
        if (this.#isStopped) return [];
        const route = await this.#kernel.lookUp({ to, mark: path.forcedMark });
        const obstacle = route.ok ? routeObstacle(path, route.value, earlier) : undefined;
        if (obstacle !== undefined) obstacles.push(obstacle);
      }
    }
    return obstacles;
  }

  /** Updates the nftables rules that set marks, and returns the paths that need routing rules. A mark without its rules has no effect. */
  async #updateMarks(
    present: readonly SourceRule[],
    foreign: readonly KernelRule[],
  ): Promise<{ marked: readonly MarkedPath[]; obstacles: readonly Obstacle[] }> {
    const { paths, automatic, markMask } = this.#desired;
    const { marks } = this.#options;
    const withMacs = await this.#routerMacs.follow([...paths, ...automatic]);
    const known = [...withMacs.filter((path) => !path.automatic), ...onePathPerRouter(withMacs)];
    const bySysctl = sysctlObstacles(known, markMask, foreign);
    const usable = known.filter((path) => !bySysctl.some((obstacle) => obstacle.path === path));
    const used = new Map([...usedMarks(present), ...this.#usedMarks]);
    const marked = markPaths(usable, markMask, used, foreign);
    this.#usedMarks = new Map([...used, ...usedMarks(markRules(marked))]);
    await marks?.table.set(marked.length === 0 ? undefined : marked);
    const hasTable = marks?.table.problems().length === 0;
    // The path of a silent router keeps its nftables rules, whose counter shows when that router forwards again.
    const inUse = marked.filter((path) => !path.automatic || (hasTable && !this.#routerMacs.isSilent(path)));
    const before = this.#automaticInUse ?? [];
    this.#automaticInUse = inUse.filter((path) => path.automatic);
    if (!isDeepStrictEqual(before, this.#automaticInUse)) this.#onAutomaticChanged();
    return { marked: inUse, obstacles: [...bySysctl, ...markObstacles(usable, markMask, foreign)] };
  }

  #wanted(marked: readonly MarkedPath[], forAggregates: SourceRoutes): SourceRoutes {
    const { paths, hasCilium } = this.#desired;
    const bySource = wantedSourceRoutes([...paths, ...marked.filter(({ automatic }) => automatic)]);
    const byMark = [...markRules(marked), ...(hasCilium === true ? ciliumRules(marked) : [])];
    return {
      rules: [...byMark, ...bySource.rules, ...forAggregates.rules],
      routes: [...bySource.routes, ...forAggregates.routes],
    };
  }

  #report(applied: readonly SourceRequest[], isRepair: boolean): void {
    const { logger } = this.#options;
    const changes = applied.map(describeSourceRequest);
    if (!isRepair) return logger.info({ changes }, 'source-routing.changed');
    this.#repairCount += applied.length;
    for (const change of changes) this.#repairBackoff.recordRepair(change, bootTimeMs());
    const by = this.#removerPort === undefined ? {} : { by: netlinkProcess(this.#removerPort) };
    this.#removerPort = undefined;
    logger.warn({ changes, ...by }, 'source-routing.repaired');
  }
}

function isAnchorOrOwn(address: KernelAddress): boolean {
  return address.ip === ANCHOR_IP ? address.peer === undefined : !hasLbdTag(address);
}

export type SourceRoutingCleanup = {
  readonly removed: readonly string[];
  /** How many of the removed rules and routes were for advertised VIP prefixes. These are only counted, not listed in `removed`. */
  readonly bypasses: number;
  readonly failures: readonly string[];
};

/** Removes all of lbd's routing rules and their routes, whichever process created them. Needs no daemon and no configuration. */
export async function removeSourceRouting(): Promise<SourceRoutingCleanup> {
  const kernel = new SourceRoutingKernel();
  const removed: string[] = [];
  const failures: string[] = [];
  let bypasses = 0;
  try {
    const present = await kernel.read();
    if (!present.ok) return { removed, bypasses, failures: [`read rules and routes: ${present.error}`] };
    for (const request of sourceRequests({ rules: [], routes: [] }, present.value)) {
      const error = await kernel.apply(request);
      if (error !== undefined) failures.push(error);
      else if (isForAggregate(request)) bypasses += 1;
      else removed.push(describeTarget(request));
    }
    return { removed, bypasses, failures };
  } finally {
    kernel.close();
  }
}

function isForAggregate(request: SourceRequest): boolean {
  return 'rule' in request ? isAggregateRule(request.rule) : request.route.table === BYPASS_TABLE;
}
