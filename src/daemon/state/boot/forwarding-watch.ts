import type { ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Node } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, earliest, type Instant, instant, NEVER } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';
import { problem } from '../../messages/problem.ts';
import type { Problem } from '../../types.ts';
import { type Wait, waitsOf } from './boot-waits.ts';
import type { Target } from './probe-targets.ts';
import { type Connect, probe } from './probes.ts';

/** This long after lbd's first start in a boot, the host is assumed to forward traffic even without proof. */
export const LIMIT_MS = 120_000;
const ASK_EVERY_S = 1;
/** Once this host can forward, lbd polls kube-proxy only so that the next boot knows whether to wait for it. */
const ASK_LATER_EVERY_S = 60;
/** A kube-proxy that has not responded for this long has been removed. Until then it may be restarting. */
export const FORGET_MS = 600_000;

export type ForwardingWatchOptions = {
  readonly boot: string;
  /** The time since boot. */
  readonly now: () => Instant;
  readonly askRules: (onlyPresence: boolean) => Promise<ProxyRules>;
  readonly node: () => Node | undefined;
  readonly isNode: () => boolean;
  /** Resolves with undefined until Services, EndpointSlices and Nodes are listed. */
  readonly findTargets: () => Promise<readonly Target[] | undefined>;
  readonly connect: Connect;
  readonly logger: Logger;
  /** Called when this host becomes able to forward traffic. */
  readonly onChange: () => void;
  /** Called when `lacksProxy` has changed. */
  readonly onProxy?: () => void;
};

/** The forwarding state that is saved for lbd's next run. */
export type RememberedForwarding = {
  /** The ID of the boot in which this host could forward traffic. */
  readonly boot?: string | undefined;
  readonly hasProxy: boolean;
  /** The ID of the boot in which this host was still waiting, and the uptime at lbd's first start in that boot. */
  readonly waiting?: { readonly boot: string; readonly sinceMs: number } | undefined;
};

/**
 * Detects when a host that has booted can forward traffic to pods. Until then, the host has a lower priority for VIPs. The result
 * holds until the next boot, also across restarts of lbd.
 */
export class ForwardingWatch {
  readonly #options: ForwardingWatchOptions;
  #isAble = false;
  #wasAble = false;
  #hasProxy = false;
  /** Whether an earlier run of lbd has recorded any boot. */
  #hasHistory = false;
  #startedAt: Instant;
  /** When kube-proxy last responded, or when polling started. */
  #answeredAt: Instant;
  #rules: ProxyRules | undefined;
  /** The targets that accepted a connection. Bounded by the number of probes within `MAX_WAIT_MS`. */
  readonly #reached: Target[] = [];
  #wait: Wait | undefined;
  /** Since when all remaining waits have had a `graceMs`. */
  #graceFrom = NEVER;
  #isAsking = false;
  #stopAsking: () => void = () => {};
  #isClosed = false;

  constructor(options: ForwardingWatchOptions) {
    this.#options = options;
    this.#startedAt = options.now();
    this.#answeredAt = this.#startedAt;
  }

  /** Call this before `start()`. */
  restore({ boot, hasProxy, waiting }: RememberedForwarding): void {
    this.#hasProxy = hasProxy;
    this.#hasHistory = (boot ?? waiting) !== undefined;
    this.#wasAble = boot !== undefined && boot === this.#options.boot;
    this.#isAble = this.#wasAble;
    if (waiting?.boot === this.#options.boot)
      this.#startedAt = earliest(this.#startedAt, instant(waiting.sinceMs));
  }

  /** Whether an earlier run of lbd has found that this host can forward traffic in this boot. */
  get wasAble(): boolean {
    return this.#wasAble;
  }

  remembered(): RememberedForwarding {
    const { boot } = this.#options;
    const hasProxy = this.#hasProxy;
    return this.#isAble
      ? { boot, hasProxy }
      : { hasProxy, waiting: { boot, sinceMs: Math.round(this.#startedAt) } };
  }

  /** Whether this host cannot forward traffic yet. */
  get isBooting(): boolean {
    return !this.#isAble;
  }

  /** What the host is waiting for, for the status; undefined once it can forward traffic. */
  get waitsFor(): string | undefined {
    return this.#isAble ? undefined : this.#wait?.text;
  }

  /** Whether the host has a replacement for kube-proxy, such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.#rules === 'absent' && !this.#hasProxy;
  }

  codedProblems(): readonly Problem[] {
    if (this.#isAble || !isFailure(this.#wait)) return [];
    const text = `this host has booted and cannot forward traffic yet: waiting for ${this.waitsFor}`;
    return [problem('host-booting', text)];
  }

  start(): void {
    // After a first install or the loss of the state directory, only the uptime shows whether the host has just booted.
    this.#isAble ||= !this.#hasHistory && this.#startedAt >= LIMIT_MS;
    void this.#ask();
    this.#askEvery(this.#isAble ? ASK_LATER_EVERY_S : ASK_EVERY_S);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopAsking();
  }

  #askEvery(seconds: number): void {
    this.#stopAsking();
    this.#stopAsking = pollEvery(seconds, () => void this.#ask());
  }

  async #ask(): Promise<void> {
    if (this.#isAsking) return;
    this.#isAsking = true;
    await this.#askProxy();
    if (!this.#isAble) await this.#check();
    this.#isAsking = false;
  }

  async #askProxy(): Promise<void> {
    const rules = await this.#options.askRules(this.#isAble);
    const { lacksProxy } = this;
    this.#rules = rules;
    const now = this.#options.now();
    if (this.#rules !== 'absent') {
      this.#hasProxy = true;
      this.#answeredAt = now;
    } else if (now >= after(this.#answeredAt, FORGET_MS)) this.#hasProxy = false;
    if (!this.#isClosed && this.lacksProxy !== lacksProxy) this.#options.onProxy?.();
  }

  async #check(): Promise<void> {
    const { findTargets, connect, now, isNode } = this.#options;
    const targets = await findTargets();
    let wait = this.#nextWait(targets);
    // When one wait ends, probe for the next wait in the same round.
    for (let tried: string | undefined; wait !== undefined && wait.text !== tried && !this.#isClosed; ) {
      tried = wait.text;
      this.#reached.push(...(await probe(wait.targets, connect)));
      wait = this.#nextWait(targets);
    }
    this.#wait = wait;
    // A host that is not a node has no pod network that a slow boot could delay.
    const limitFrom = targets === undefined || isNode() ? this.#startedAt : instant(0);
    if (!this.#isClosed && (wait === undefined || now() >= after(limitFrom, LIMIT_MS))) this.#finish();
  }

  #nextWait(targets: readonly Target[] | undefined): Wait | undefined {
    const { boot, now } = this.#options;
    const node = this.#options.node();
    const isNodeReady = node?.ready === true && node.bootId === boot;
    const facts = { rules: this.#rules, hasProxy: this.#hasProxy, isNodeReady, targets };
    const waits = waitsOf({ ...facts, reached: this.#reached });
    const isInGrace = waits.every(({ graceMs }) => graceMs !== undefined);
    this.#graceFrom = isInGrace ? earliest(this.#graceFrom, now()) : NEVER;
    return waits.find(({ graceMs = 0 }) => now() < after(this.#graceFrom, graceMs));
  }

  #finish(): void {
    const { now, logger, onChange } = this.#options;
    const [wait, uptimeMs] = [this.#wait, Math.round(now())];
    this.#isAble = true;
    this.#askEvery(ASK_LATER_EVERY_S);
    if (isFailure(wait)) logger.warn({ waitedFor: wait.text }, 'host.forwarding-unproven');
    const unproven = this.#reached.length === 0 ? 'no connection has tested it' : undefined;
    const note = wait === undefined ? unproven : `the limit ended the wait for ${wait.text}`;
    logger.info({ uptimeMs, ...(note !== undefined && { note }) }, 'host.forwards');
    onChange();
  }
}

/** Whether the wait is for connections that must succeed on a healthy host. */
function isFailure(wait: Wait | undefined): wait is Wait {
  return wait !== undefined && wait.targets.length > 0 && wait.graceMs === undefined;
}
