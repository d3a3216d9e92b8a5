import { errorText } from '../../lib/errors.ts';
import type { Prefix } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { netlinkProcess } from '../../sys/sockets/netlink-process.ts';
import type { HostView } from '../host/nic-selection.ts';
import { RepairBackoff } from '../layer2/repair-backoff.ts';
import { NO_DROPS } from '../netfilter/free-address-table.ts';
import type { Bypass } from '../routed/bypass.ts';
import {
  type SourceRequest,
  type SourceRoutingSettings,
  type SourceRoutingStatus,
  sourceRequests,
  sourceRouting,
  unknownGatewayText,
  wantedSourceRoutes,
} from '../source-routing.ts';
import type { KernelRoute } from '../types.ts';
import type { FreeAddressDriver } from './netfilter/free-address-driver.ts';
import { describe, describeTarget, SourceRoutingKernel } from './source-routing-kernel.ts';

export type SourceRoutingDriverOptions = {
  readonly settings: () => readonly SourceRoutingSettings[];
  readonly host: () => HostView;
  /** The host's own routes in the main table. */
  readonly routes: () => readonly KernelRoute[];
  /** The desired bypass rules and routes for aggregates, and an error message if there are too many aggregates. */
  readonly bypass?: { wanted(): Bypass | undefined; readonly inability: string | undefined };
  /** Drops packets to unallocated addresses in aggregates. If absent, they are not dropped. */
  readonly freeAddresses?: Pick<FreeAddressDriver, 'update' | 'failure' | 'close'>;
  readonly logger: Logger;
  /** Replaces the kernel, for tests. */
  readonly kernel?: Pick<SourceRoutingKernel, 'subscribe' | 'read' | 'apply' | 'close'>;
};

/** The delay before the next sync after a failure. After a success, `COMPARE_MS` applies. */
const RETRY_MS = 1_000;
const COMPARE_MS = 60_000;
/** The delay between a notification and the sync, because changes come in bursts, and other programs may change their rules constantly. */
const DEBOUNCE_MS = 10;

type DesiredState = {
  readonly states: readonly SourceRoutingStatus[];
  /** If undefined, the existing bypass rules and routes are left unchanged. */
  readonly bypass: Bypass | undefined;
};

const NO_BYPASS: Bypass = { rules: [], routes: [] };

/** Reconciles lbd's policy routing rules and tables, both for source routing and for bypassing aggregates. */
export class SourceRoutingDriver {
  readonly problemCode = 'source-routing';
  readonly #options: SourceRoutingDriverOptions;
  readonly #kernel: NonNullable<SourceRoutingDriverOptions['kernel']>;
  /** The desired state at the last sync, as JSON; undefined before the first sync. */
  #desiredJson: string | undefined;
  #desired: DesiredState = { states: [], bypass: NO_BYPASS };
  /** The desired state at the last successful sync. While that is current, any difference in the kernel was caused by another program. */
  #syncedJson: string | undefined;
  readonly #repairBackoff = new RepairBackoff();
  #nextRepairAt: Instant = NEVER;
  #repairs = 0;
  /** The netlink port of the program that removed one of lbd's rules or routes. */
  #removerPort: number | undefined;
  #debounceTimer: NodeJS.Timeout | undefined;
  #failure: string | undefined;
  #refused: readonly Prefix[] = [];
  #running: Promise<void> | undefined;
  #isDue = false;
  #isRemovingAll = false;
  #isStopped = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: SourceRoutingDriverOptions) {
    this.#options = options;
    this.#kernel = options.kernel ?? new SourceRoutingKernel();
  }

  /** Call when the host or the configuration may have changed. Syncs only if the desired state has changed. */
  hostChanged(): void {
    const desiredJson = JSON.stringify(this.#computeDesired());
    // The first sync also removes the leftovers of an earlier configuration.
    if (desiredJson !== this.#desiredJson) this.#schedule();
  }

  /** Like `hostChanged()`, but resolves when the kernel has responded. Returns undefined if there is nothing to do. */
  syncNow(): Promise<void> | undefined {
    this.hostChanged();
    return this.#running;
  }

  #schedule(): void {
    this.#isDue = true;
    this.#running ??= this.#run();
  }

  /** The aggregates for which the kernel rejected a rule at the last sync. */
  get refused(): readonly Prefix[] {
    return this.#refused;
  }

  /** How many rules and routes lbd has restored after another program changed them. */
  get repairs(): number {
    return this.#repairs;
  }

  #onNotification(removerPort: number | undefined): void {
    this.#removerPort = removerPort ?? this.#removerPort;
    this.#debounceTimer ??= setTimeout(() => {
      this.#debounceTimer = undefined;
      this.#schedule();
    }, DEBOUNCE_MS);
  }

  /** Messages for status about what does not work as configured. */
  problems(): readonly string[] {
    const withoutGateway = this.#desired.states.filter(({ gateway }) => gateway === undefined);
    const { bypass, freeAddresses } = this.#options;
    const dropError =
      freeAddresses?.failure &&
      `drop packets for free addresses of aggregates, so they go back to the router: ${freeAddresses.failure}`;
    const errors = [this.#failure, bypass?.inability, dropError].filter((text) => text !== undefined);
    return [
      ...withoutGateway.map((state) => unknownGatewayText(state)),
      ...errors.map((text) => `source routing: cannot ${text}`),
    ];
  }

  /** Removes all of lbd's rules and routes from the host. */
  async removeAll(): Promise<void> {
    this.#isRemovingAll = true;
    this.#schedule();
    await this.#running;
  }

  /** Stops reconciling, and leaves the rules and routes in the kernel. */
  close(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#debounceTimer);
    this.#kernel.close();
    void this.#options.freeAddresses?.close();
  }

  #computeDesired(): DesiredState {
    const { settings, host, routes, bypass } = this.#options;
    if (this.#isRemovingAll) return { states: [], bypass: NO_BYPASS };
    return {
      states: sourceRouting(settings(), host(), routes()),
      bypass: bypass ? bypass.wanted() : NO_BYPASS,
    };
  }

  get #isNeeded(): boolean {
    const { states, bypass } = this.#desired;
    return states.length > 0 || (bypass !== undefined && bypass.rules.length > 0);
  }

  async #run(): Promise<void> {
    clearTimeout(this.#timer);
    try {
      while (this.#isDue && !this.#isStopped) {
        this.#isDue = false;
        const failure = await this.#sync();
        // A request that was cancelled by the shutdown is not a failure.
        if (this.#isStopped) return;
        if (failure !== this.#failure && failure !== undefined)
          this.#options.logger.warn({ error: failure }, 'source-routing.failed');
        this.#failure = failure;
      }
    } finally {
      // Reset synchronously after the last check of `#isDue`, so that a later `#schedule()` starts a new run.
      this.#running = undefined;
    }
    if (this.#isStopped || this.#isRemovingAll) return;
    if (!this.#isNeeded && this.#failure === undefined) return;
    const recheckMs = this.#failure === undefined ? COMPARE_MS : RETRY_MS;
    const repairMs = Math.max(1, Math.ceil(this.#nextRepairAt - bootTimeMs()));
    this.#timer = setTimeout(() => this.#schedule(), Math.min(recheckMs, repairMs));
  }

  /** Makes the kernel's rules and routes match the desired state. Returns the first error, if any. */
  async #sync(): Promise<string | undefined> {
    this.#desired = this.#computeDesired();
    this.#desiredJson = JSON.stringify(this.#desired);
    try {
      if (this.#isNeeded) this.#kernel.subscribe((removerPort) => this.#onNotification(removerPort));
    } catch (error) {
      return `subscribe to rules: ${errorText(error)}`;
    }
    const present = await this.#kernel.read();
    if (!present.ok) return `read rules and routes: ${present.error}`;
    const { states, bypass } = this.#desired;
    // Install the drops before the rules, which would otherwise send packets for unallocated addresses back to the router.
    if (bypass !== undefined) await this.#options.freeAddresses?.update(bypass.drops ?? NO_DROPS);
    const bySource = wantedSourceRoutes(states);
    const forAggregates = bypass ?? {
      rules: present.value.rules.filter(({ to }) => to !== undefined),
      routes: present.value.routes.filter(({ destination }) => destination !== undefined),
    };
    const wanted = {
      rules: [...bySource.rules, ...forAggregates.rules],
      routes: [...bySource.routes, ...forAggregates.routes],
    };
    const requests = sourceRequests(wanted, present.value);
    const isRepair = this.#syncedJson === this.#desiredJson && !this.#isRemovingAll;
    const { due, nextAt } = isRepair
      ? this.#repairBackoff.due(requests, describe, bootTimeMs())
      : { due: requests, nextAt: NEVER };
    this.#nextRepairAt = nextAt;
    let failure: string | undefined;
    const applied: SourceRequest[] = [];
    const refused: Prefix[] = [];
    for (const request of due) {
      const error = await this.#kernel.apply(request);
      if (error === undefined) applied.push(request);
      else if (request.kind === 'add-rule' && request.rule.to !== undefined) refused.push(request.rule.to);
      failure ??= error;
    }
    this.#refused = refused;
    this.#syncedJson = failure === undefined ? this.#desiredJson : undefined;
    if (applied.length > 0) this.#report(applied, isRepair);
    if (requests.length === 0) this.#removerPort = undefined;
    return failure;
  }

  #report(applied: readonly SourceRequest[], isRepair: boolean): void {
    const { logger } = this.#options;
    const changes = applied.map(describe);
    if (!isRepair) return logger.info({ changes }, 'source-routing.changed');
    this.#repairs += applied.length;
    for (const change of changes) this.#repairBackoff.recordRepair(change, bootTimeMs());
    const by = this.#removerPort === undefined ? {} : { by: netlinkProcess(this.#removerPort) };
    this.#removerPort = undefined;
    logger.warn({ changes, ...by }, 'source-routing.repaired');
  }
}

export type SourceRoutingCleanup = {
  readonly removed: readonly string[];
  /** The number of removed bypass rules and routes for aggregates, which are not listed in `removed`. */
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
  return 'rule' in request ? request.rule.to !== undefined : request.route.destination !== undefined;
}
