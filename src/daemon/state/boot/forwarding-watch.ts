import type { ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Node } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';
import { type BootWait, waitsOf } from './boot-waits.ts';
import type { ProbeTarget } from './probe-targets.ts';
import { type Connect, probe } from './probes.ts';

/** How long a booted host may test its packet forwarding before lbd assumes that it works. Counts from lbd's first start. */
export const MAX_BOOT_WAIT_MS = 120_000;
const BOOT_POLL_EVERY_S = 1;
/** How often a host whose test failed until the limit looks for another one that has passed, and then tests again. */
const RETEST_EVERY_S = 3;
/** How often lbd queries kube-proxy after the boot. The result tells the next boot whether to wait for kube-proxy. */
const IDLE_POLL_EVERY_S = 60;
/** After this long without a response, lbd assumes that kube-proxy was uninstalled and is not just restarting. */
export const FORGET_PROXY_MS = 600_000;

export type ForwardingWatchOptions = {
  readonly boot: string;
  /** The time since boot. */
  readonly now: () => Instant;
  readonly queryRules: (onlyPresence: boolean) => Promise<ProxyRules>;
  readonly node: () => Node | undefined;
  readonly isNode: () => boolean;
  /** Finds pods and NodePorts for test connections. Resolves with undefined until Services, EndpointSlices and Nodes are listed. */
  readonly findTargets: () => Promise<readonly ProbeTarget[] | undefined>;
  readonly connect: Connect;
  readonly logger: Logger;
  /** Whether the boot test of another live host has reached a pod, which shows that no firewall blocks all such tests. */
  readonly hasOtherPassed: () => boolean;
  /** Called when `isBooting`, `hasFailed` or `hasPassed` changes. */
  readonly onChange: () => void;
  /** Called when lbd finds that this host has no kube-proxy, or has one again. */
  readonly onProxyChange?: () => void;
};

/** The saved result of the forwarding test after a boot, so that a restarted lbd does not repeat the test. */
export type SavedForwarding = {
  /** The kernel's boot ID, if this host was found able to forward traffic in that boot. */
  readonly boot?: string | undefined;
  readonly hasProxy: boolean;
  /** Set while this host cannot forward traffic yet: the boot ID, and the uptime at which lbd first started in that boot. */
  readonly waiting?: { readonly boot: string; readonly sinceMs: number } | undefined;
};

/** Detects when a booted host can forward traffic to pods, once per boot. Until then, other hosts are preferred for VIPs. */
export class ForwardingWatch {
  readonly #options: ForwardingWatchOptions;
  #canForward = false;
  #couldForward = false;
  #hasProxy = false;
  /** Whether an earlier run of lbd saved a boot ID. False after a first install. */
  #hasSavedBoot = false;
  #startedAt: Instant;
  /** When kube-proxy last responded, or when polling started. */
  #proxySeenAt: Instant;
  #proxyRules: ProxyRules | undefined;
  /** The pods and ports that accepted a test connection. Bounded by the targets, because each wait ends with one of them. */
  readonly #reachedTargets: ProbeTarget[] = [];
  #currentWait: BootWait | undefined;
  /** When the timeouts of the remaining boot conditions began to run. NEVER while a condition without a timeout remains. */
  #timeoutsFrom = NEVER;
  /** When the time limit ended the boot test. Cleared once the hosts that were booting then have reached their limits, too. */
  #failedAt: Instant | undefined;
  /** The time limit ended the test, and it has not passed since. */
  #isUnproven = false;
  /** This host repeats the test, because another host has passed it. */
  #isRetesting = false;
  #failsRetest = false;
  #isPolling = false;
  #stopPolling: () => void = () => {};
  #isClosed = false;

  constructor(options: ForwardingWatchOptions) {
    this.#options = options;
    this.#startedAt = options.now();
    this.#proxySeenAt = this.#startedAt;
  }

  /** Restores what the previous run of lbd knew about forwarding and kube-proxy. Call before `start()`. */
  restore({ boot, hasProxy, waiting }: SavedForwarding): void {
    this.#hasProxy = hasProxy;
    this.#hasSavedBoot = (boot ?? waiting) !== undefined;
    this.#couldForward = boot !== undefined && boot === this.#options.boot;
    this.#canForward = this.#couldForward;
    if (waiting?.boot === this.#options.boot)
      this.#startedAt = earliest(this.#startedAt, instant(waiting.sinceMs));
  }

  /** Whether an earlier run of lbd has found that this host can forward traffic in this boot. */
  get couldForward(): boolean {
    return this.#couldForward;
  }

  savedState(): SavedForwarding {
    const { boot } = this.#options;
    const hasProxy = this.#hasProxy;
    return this.#canForward
      ? { boot, hasProxy }
      : { hasProxy, waiting: { boot, sinceMs: Math.round(this.#startedAt) } };
  }

  get isBooting(): boolean {
    return !this.#canForward || this.#failsRetest;
  }

  /** Whether this process has passed the boot test with a connection to a pod on another node. */
  get hasPassed(): boolean {
    return this.#canForward && !this.#isUnproven && this.#reachedTargets.some(({ kind }) => kind === 'pod');
  }

  /** Whether the boot test has recently reached its time limit. This host then forwards no better than one that is still booting. */
  get hasFailed(): boolean {
    return this.#failedAt !== undefined;
  }

  /** What the host is waiting for, for the status; undefined once it can forward traffic. */
  get waitsFor(): string | undefined {
    return this.isBooting ? this.#currentWait?.text : undefined;
  }

  /** Whether the host has a replacement for kube-proxy, such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.#proxyRules === 'absent' && !this.#hasProxy;
  }

  problems(): readonly Problem[] {
    if (!this.isBooting || !indicatesFault(this.#currentWait)) return [];
    return [problem('host-booting', { connection: this.waitsFor ?? '' })];
  }

  start(): void {
    // No boot ID is saved after a first install, so use the uptime: a host that has been up for long can forward traffic.
    this.#canForward ||= !this.#hasSavedBoot && this.#startedAt >= MAX_BOOT_WAIT_MS;
    void this.#poll();
    this.#setPollInterval(this.#canForward ? IDLE_POLL_EVERY_S : BOOT_POLL_EVERY_S);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopPolling();
  }

  #setPollInterval(seconds: number): void {
    this.#stopPolling();
    this.#stopPolling = pollEvery(seconds, () => void this.#poll());
  }

  async #poll(): Promise<void> {
    if (this.#isPolling) return;
    this.#isPolling = true;
    await this.#queryProxy();
    if (!this.#canForward) await this.#testForwarding();
    else if (this.#isUnproven) await this.#retest(this.#options.hasOtherPassed());
    this.#expireFailure();
    this.#isPolling = false;
  }

  #expireFailure(): void {
    const { now, onChange } = this.#options;
    if (this.#isClosed || this.#failedAt === undefined || now() < after(this.#failedAt, MAX_BOOT_WAIT_MS))
      return;
    this.#failedAt = undefined;
    onChange();
  }

  async #queryProxy(): Promise<void> {
    const rules = await this.#options.queryRules(this.#canForward && !this.#isRetesting);
    const { lacksProxy } = this;
    this.#proxyRules = rules;
    const now = this.#options.now();
    if (this.#proxyRules !== 'absent') {
      this.#hasProxy = true;
      this.#proxySeenAt = now;
    } else if (now >= after(this.#proxySeenAt, FORGET_PROXY_MS)) this.#hasProxy = false;
    if (!this.#isClosed && this.lacksProxy !== lacksProxy) this.#options.onProxyChange?.();
  }

  /** After the time limit, a failing test counts again while another host's has passed. Otherwise a firewall may block all tests. */
  async #retest(hasOtherPassed: boolean): Promise<void> {
    const { now, logger, onChange } = this.#options;
    // The first round does not count, because it may have tried only dead pods.
    const counts = hasOtherPassed && this.#isRetesting;
    this.#isRetesting = hasOtherPassed;
    if (hasOtherPassed) await this.#connect();
    const wait = this.#currentWait;
    const fails = counts && indicatesFault(wait);
    if (this.#isClosed || (wait !== undefined && fails === this.#failsRetest)) return;
    this.#failsRetest = fails;
    if (wait === undefined) {
      this.#isUnproven = this.#isRetesting = false;
      this.#failedAt = undefined;
      this.#setPollInterval(IDLE_POLL_EVERY_S);
      logger.info({ uptimeMs: Math.round(now()) }, 'host.forwards');
    }
    onChange();
  }

  async #testForwarding(): Promise<void> {
    const { now, isNode } = this.#options;
    const hasTargets = await this.#connect();
    // A host that is not a Kubernetes node has no CNI to wait for, so its timeout runs from the boot, not from lbd's start.
    const timeoutFrom = !hasTargets || isNode() ? this.#startedAt : instant(0);
    if (!this.#isClosed && (this.#currentWait === undefined || now() >= after(timeoutFrom, MAX_BOOT_WAIT_MS)))
      this.#markForwarding();
  }

  /** Makes one round of test connections, and updates what the host waits for. Resolves with whether the targets are known. */
  async #connect(): Promise<boolean> {
    const { findTargets, connect } = this.#options;
    const targets = await findTargets();
    let wait = this.#nextWait(targets);
    // If test connections satisfy one boot condition, test the next one immediately instead of in the next poll.
    for (let probed: string | undefined; wait !== undefined && wait.text !== probed && !this.#isClosed; ) {
      probed = wait.text;
      this.#reachedTargets.push(...(await probe(wait.targets, connect)));
      wait = this.#nextWait(targets);
    }
    this.#currentWait = wait;
    return targets !== undefined;
  }

  #nextWait(targets: readonly ProbeTarget[] | undefined): BootWait | undefined {
    const { boot, now } = this.#options;
    const node = this.#options.node();
    const isNodeReady = node?.ready === true && node.bootId === boot;
    const bootState = { proxyRules: this.#proxyRules, hasProxy: this.#hasProxy, isNodeReady, targets };
    const waits = waitsOf({ ...bootState, reachedTargets: this.#reachedTargets });
    const allHaveTimeouts = waits.every(({ graceMs }) => graceMs !== undefined);
    this.#timeoutsFrom = allHaveTimeouts ? earliest(this.#timeoutsFrom, now()) : NEVER;
    return waits.find(({ graceMs = 0 }) => now() < after(this.#timeoutsFrom, graceMs));
  }

  #markForwarding(): void {
    const { now, logger, onChange } = this.#options;
    const [wait, uptimeMs] = [this.#currentWait, Math.round(now())];
    this.#canForward = true;
    if (wait !== undefined) this.#failedAt = now();
    this.#isUnproven = indicatesFault(wait);
    this.#setPollInterval(this.#isUnproven ? RETEST_EVERY_S : IDLE_POLL_EVERY_S);
    if (indicatesFault(wait)) logger.warn({ waitedFor: wait.text }, 'host.forwarding-unproven');
    const unproven = this.#reachedTargets.length === 0 ? 'no connection has tested it' : undefined;
    const note = wait === undefined ? unproven : `the limit ended the wait for ${wait.text}`;
    logger.info({ uptimeMs, ...(note !== undefined && { note }) }, 'host.forwards');
    onChange();
  }
}

/** Whether waiting for this boot condition is a fault. It is if a healthy host would always pass its connection test. */
function indicatesFault(wait: BootWait | undefined): wait is BootWait {
  return wait !== undefined && wait.targets.length > 0 && wait.graceMs === undefined;
}
