import type { Node } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../../lib/time.ts';
import { type BootWait, waitsOf } from './boot-waits.ts';
import type { ProbeTarget } from './probe-targets.ts';
import { type Network, probe, sampleOf } from './probes.ts';
import type { ProxyWatch } from './proxy-watch.ts';
import type { SavedForwarding } from './saved-forwarding.ts';

/** How long a booted host may wait for its CNI and its Service proxy. Counts from lbd's first start. */
export const MAX_BOOT_WAIT_MS = 120_000;

export type BootPhaseOptions = Network & {
  /** The kernel's boot ID. */
  readonly boot: string;
  readonly now: () => Instant;
  readonly node: () => Node | undefined;
  readonly isNode: () => boolean;
  readonly logger: Logger;
};

/** The time after a boot in which a host is presumed not to forward traffic. It ends with the last of `waitsOf()`, or at the limit. */
export class BootPhase {
  readonly #options: BootPhaseOptions;
  readonly #proxy: ProxyWatch;
  readonly #startedAt: Instant;
  /** Whether the phase had ended before this process started, according to the previous one. */
  readonly wasOver: boolean;
  isOver: boolean;
  /** What the host waits for. It stays set if the limit has ended the wait. */
  wait: BootWait | undefined;
  /** The pods and ports that accepted a test connection. Bounded by the targets, because each wait ends with one of them. */
  readonly #reachedTargets: ProbeTarget[] = [];
  /** When the timeouts of the remaining waits began to run. NEVER while a wait without a timeout remains. */
  #timeoutsFrom = NEVER;

  constructor(options: BootPhaseOptions, proxy: ProxyWatch, { boot, waiting }: SavedForwarding) {
    this.#options = options;
    this.#proxy = proxy;
    this.#startedAt = earliest(
      options.now(),
      waiting?.boot === options.boot ? instant(waiting.sinceMs) : NEVER,
    );
    this.wasOver = boot === options.boot;
    // No boot ID is saved after a first install, so use the uptime.
    this.isOver = this.wasOver || ((boot ?? waiting) === undefined && this.#startedAt >= MAX_BOOT_WAIT_MS);
  }

  get saved(): Pick<SavedForwarding, 'boot' | 'waiting'> {
    const { boot } = this.#options;
    return this.isOver ? { boot } : { waiting: { boot, sinceMs: Math.round(this.#startedAt) } };
  }

  get limitAt(): Instant {
    return after(this.#startedAt, MAX_BOOT_WAIT_MS);
  }

  /** Whether the limit has ended the wait, and the hosts that were booting then may not have reached their own limits yet. */
  get hasJustTimedOut(): boolean {
    return (
      this.isOver && this.wait !== undefined && this.#options.now() < after(this.limitAt, MAX_BOOT_WAIT_MS)
    );
  }

  /** Whether the host waits for a test connection that a healthy host would always pass. */
  get indicatesFault(): boolean {
    return this.wait !== undefined && this.wait.targets.length > 0 && this.wait.graceMs === undefined;
  }

  /** Makes one round of test connections, and updates what the host waits for. `targets` is undefined while they are not known. */
  async advance(targets: readonly ProbeTarget[] | undefined): Promise<void> {
    const { now, isNode } = this.#options;
    let wait = this.#nextWait(targets);
    // If test connections end one wait, test the next one immediately instead of in the next round.
    for (let probed: string | undefined; wait !== undefined && wait.text !== probed;) {
      probed = wait.text;
      this.#reachedTargets.push(...(await probe(sampleOf(wait.targets), this.#options)).reached);
      wait = this.#nextWait(targets);
    }
    this.wait = wait;
    // A host that is not a Kubernetes node has no CNI to wait for, so its limit runs from the boot, not from lbd's start.
    const limitAt = targets === undefined || isNode() ? this.limitAt : MAX_BOOT_WAIT_MS;
    if (wait === undefined || now() >= limitAt) this.#end();
  }

  #nextWait(targets: readonly ProbeTarget[] | undefined): BootWait | undefined {
    const { boot, now } = this.#options;
    const node = this.#options.node();
    const isNodeReady = node?.ready === true && node.bootId === boot;
    const { rules: proxyRules, hasProxy } = this.#proxy;
    const waits = waitsOf({
      proxyRules,
      hasProxy,
      isNodeReady,
      targets,
      reachedTargets: this.#reachedTargets,
    });
    const allHaveTimeouts = waits.every(({ graceMs }) => graceMs !== undefined);
    this.#timeoutsFrom = allHaveTimeouts ? earliest(this.#timeoutsFrom, now()) : NEVER;
    return waits.find(({ graceMs = 0 }) => now() < after(this.#timeoutsFrom, graceMs));
  }

  #end(): void {
    const { now, logger, isNode } = this.#options;
    const { wait } = this;
    this.isOver = true;
    // A healthy node meets every condition that has no timeout. Other hosts have no kube-proxy or Node to wait for.
    if (wait && (this.indicatesFault || (wait.graceMs === undefined && isNode())))
      logger.warn({ waitedFor: wait.text }, 'host.forwarding-unproven');
    const untested =
      this.#reachedTargets.length === 0 ? 'no connection has shown that it can forward traffic' : undefined;
    const note = wait === undefined ? untested : `it gave up waiting for ${wait.text}`;
    logger.info({ uptimeMs: Math.round(now()), ...(note !== undefined && { note }) }, 'host.forwards');
  }
}
