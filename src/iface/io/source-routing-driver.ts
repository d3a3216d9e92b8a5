import { errorText } from '../../lib/errors.ts';
import type { Prefix } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { type Instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { netlinkProcess } from '../../sys/sockets/netlink-process.ts';
import type { HostView } from '../host/nic-selection.ts';
import { RepairPace } from '../layer2/repair-backoff.ts';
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
  /** The host's own routes of the main table. */
  readonly routes: () => readonly KernelRoute[];
  /** The rules and routes for aggregates, and what this host cannot do because of their number. */
  readonly bypass?: { wanted(): Bypass | undefined; readonly inability: string | undefined };
  /** Absent: packets for free addresses in aggregates are not dropped. */
  readonly freeAddresses?: Pick<FreeAddressDriver, 'update' | 'failure' | 'close'>;
  readonly logger: Logger;
  /** Replaces the kernel, for tests. */
  readonly kernel?: Pick<SourceRoutingKernel, 'subscribe' | 'read' | 'apply' | 'close'>;
};

/** Time until the next look after a failed one (RETRY_MS), and after one that worked (COMPARE_MS). */
const RETRY_MS = 1_000;
const COMPARE_MS = 60_000;
/** lbd waits this long after a change: changes come in groups, and other programs may change their rules all the time. */
const NOTICED_MS = 10;

type Wanted = {
  readonly states: readonly SourceRoutingStatus[];
  /** Undefined: leave what is there. */
  readonly bypass: Bypass | undefined;
};

const NOTHING: Bypass = { rules: [], routes: [] };

/**
 * Keeps lbd's rules and their tables as they should be: those of source routing and those for aggregates. Level-triggered;
 * owns its sockets and its timer.
 */
export class SourceRoutingDriver {
  readonly problemCode = 'source-routing';
  readonly #options: SourceRoutingDriverOptions;
  readonly #kernel: NonNullable<SourceRoutingDriverOptions['kernel']>;
  /** What the last look was based on, as text; undefined before the first. */
  #seen: string | undefined;
  #wanted: Wanted = { states: [], bypass: NOTHING };
  /** `#seen` when the kernel last had everything. What is missing since then was changed by another program. */
  #settled: string | undefined;
  readonly #pace = new RepairPace();
  #nextRepairAt: Instant = NEVER;
  #repairs = 0;
  /** Netlink port of the program that removed one of lbd's rules or routes. */
  #remover: number | undefined;
  #noticed: NodeJS.Timeout | undefined;
  #failure: string | undefined;
  #refused: readonly Prefix[] = [];
  #running: Promise<void> | undefined;
  #isDue = false;
  #isLeaving = false;
  #isStopped = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: SourceRoutingDriverOptions) {
    this.#options = options;
    this.#kernel = options.kernel ?? new SourceRoutingKernel();
  }

  /** Call it when something of the host or of the configuration may have changed. Mostly there is nothing to do here. */
  hostChanged(): void {
    const seen = JSON.stringify(this.#wantedNow());
    // The first look also removes what an earlier configuration left.
    if (seen !== this.#seen) this.#schedule();
  }

  /**
   * Like `hostChanged()`. Resolves when the kernel has answered all requests; returns undefined when there is nothing to ask.
   */
  settle(): Promise<void> | undefined {
    this.hostChanged();
    return this.#running;
  }

  #schedule(): void {
    this.#isDue = true;
    this.#running ??= this.#run();
  }

  /** Aggregates for which the kernel refused a rule at the last look. */
  get refused(): readonly Prefix[] {
    return this.#refused;
  }

  /** How many rules and routes lbd repaired after another program had changed them. */
  get repairs(): number {
    return this.#repairs;
  }

  #notice(remover: number | undefined): void {
    this.#remover = remover ?? this.#remover;
    this.#noticed ??= setTimeout(() => {
      this.#noticed = undefined;
      this.#schedule();
    }, NOTICED_MS);
  }

  /** What does not work as it is configured, for status. */
  problems(): readonly string[] {
    const unknown = this.#wanted.states.filter(({ gateway }) => gateway === undefined);
    const { bypass, freeAddresses } = this.#options;
    const undropped =
      freeAddresses?.failure &&
      `drop packets for free addresses of aggregates, so they go back to the router: ${freeAddresses.failure}`;
    const inabilities = [this.#failure, bypass?.inability, undropped].filter((text) => text !== undefined);
    return [
      ...unknown.map((state) => unknownGatewayText(state)),
      ...inabilities.map((text) => `source routing: cannot ${text}`),
    ];
  }

  /** Removes all of lbd's rules and routes from the host. */
  async removeAll(): Promise<void> {
    this.#isLeaving = true;
    this.#schedule();
    await this.#running;
  }

  /** Leaves everything where it is. */
  close(): void {
    this.#isStopped = true;
    clearTimeout(this.#timer);
    clearTimeout(this.#noticed);
    this.#kernel.close();
    void this.#options.freeAddresses?.close();
  }

  #wantedNow(): Wanted {
    const { settings, host, routes, bypass } = this.#options;
    if (this.#isLeaving) return { states: [], bypass: NOTHING };
    return {
      states: sourceRouting(settings(), host(), routes()),
      bypass: bypass ? bypass.wanted() : NOTHING,
    };
  }

  get #isNeeded(): boolean {
    const { states, bypass } = this.#wanted;
    return states.length > 0 || (bypass !== undefined && bypass.rules.length > 0);
  }

  async #run(): Promise<void> {
    clearTimeout(this.#timer);
    try {
      while (this.#isDue && !this.#isStopped) {
        this.#isDue = false;
        const failure = await this.#sync();
        // A request that was cut off because lbd ended is no failure.
        if (this.#isStopped) return;
        if (failure !== this.#failure && failure !== undefined)
          this.#options.logger.warn({ error: failure }, 'source-routing.failed');
        this.#failure = failure;
      }
    } finally {
      // In the same turn as the last look at `#isDue`: a later `#schedule()` must start anew.
      this.#running = undefined;
    }
    if (this.#isStopped || this.#isLeaving) return;
    if (!this.#isNeeded && this.#failure === undefined) return;
    const recheckMs = this.#failure === undefined ? COMPARE_MS : RETRY_MS;
    const repairMs = Math.max(1, Math.ceil(this.#nextRepairAt - bootTimeMs()));
    this.#timer = setTimeout(() => this.#schedule(), Math.min(recheckMs, repairMs));
  }

  /** Returns the first failure. */
  async #sync(): Promise<string | undefined> {
    this.#wanted = this.#wantedNow();
    this.#seen = JSON.stringify(this.#wanted);
    try {
      if (this.#isNeeded) this.#kernel.subscribe((remover) => this.#notice(remover));
    } catch (error) {
      return `subscribe to rules: ${errorText(error)}`;
    }
    const present = await this.#kernel.read();
    if (!present.ok) return `read rules and routes: ${present.error}`;
    const { states, bypass } = this.#wanted;
    // Before the rules: without the drops, they send packets for free addresses back.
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
    const isRepair = this.#settled === this.#seen && !this.#isLeaving;
    const { due, nextAt } = isRepair
      ? this.#pace.due(requests, describe, bootTimeMs())
      : { due: requests, nextAt: NEVER };
    this.#nextRepairAt = nextAt;
    let failure: string | undefined;
    const done: SourceRequest[] = [];
    const refused: Prefix[] = [];
    for (const request of due) {
      const failed = await this.#kernel.apply(request);
      if (failed === undefined) done.push(request);
      else if (request.kind === 'add-rule' && request.rule.to !== undefined) refused.push(request.rule.to);
      failure ??= failed;
    }
    this.#refused = refused;
    this.#settled = failure === undefined ? this.#seen : undefined;
    if (done.length > 0) this.#report(done, isRepair);
    if (requests.length === 0) this.#remover = undefined;
    return failure;
  }

  #report(done: readonly SourceRequest[], isRepair: boolean): void {
    const { logger } = this.#options;
    const changes = done.map(describe);
    if (!isRepair) return logger.info({ changes }, 'source-routing.changed');
    this.#repairs += done.length;
    for (const change of changes) this.#pace.count(change, bootTimeMs());
    const by = this.#remover === undefined ? {} : { by: netlinkProcess(this.#remover) };
    this.#remover = undefined;
    logger.warn({ changes, ...by }, 'source-routing.repaired');
  }
}

export type SourceRoutingCleanup = {
  readonly removed: readonly string[];
  /** How many rules and routes for aggregates were removed, which `removed` leaves out. */
  readonly bypasses: number;
  readonly failures: readonly string[];
};

/**
 * Removes all of lbd's rules from the host and the routes that they lead to, whichever run of lbd made them. Needs neither
 * a daemon nor a configuration.
 */
export async function removeSourceRouting(): Promise<SourceRoutingCleanup> {
  const kernel = new SourceRoutingKernel();
  const removed: string[] = [];
  const failures: string[] = [];
  let bypasses = 0;
  try {
    const present = await kernel.read();
    if (!present.ok) return { removed, bypasses, failures: [`read rules and routes: ${present.error}`] };
    for (const request of sourceRequests({ rules: [], routes: [] }, present.value)) {
      const failed = await kernel.apply(request);
      if (failed !== undefined) failures.push(failed);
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
