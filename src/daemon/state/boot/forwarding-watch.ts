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

/** This long after lbd's first start in a boot, the host counts as able to forward traffic in any case. */
export const LIMIT_MS = 120_000;
const ASK_EVERY_S = 1;
/** Once this host can forward, lbd asks only for the next boot, which has to know whether to wait for kube-proxy. */
const ASK_LATER_EVERY_S = 60;
/** A kube-proxy that has not answered for this long is gone for good. Until then it may be restarting. */
export const FORGET_MS = 600_000;

export type ForwardingWatchOptions = {
  readonly boot: string;
  /** Counts from the boot. */
  readonly now: () => Instant;
  readonly askRules: (onlyPresence: boolean) => Promise<ProxyRules>;
  readonly node: () => Node | undefined;
  readonly isNode: () => boolean;
  /** Resolves with undefined until lbd knows the cluster. */
  readonly findTargets: () => Promise<readonly Target[] | undefined>;
  readonly connect: Connect;
  readonly logger: Logger;
  /** This host can forward now. */
  readonly onChange: () => void;
  /** `lacksProxy` has changed. */
  readonly onProxy?: () => void;
};

/** What lbd remembers for its next run. */
export type RememberedForwarding = {
  /** The boot in which this host could forward. */
  readonly boot?: string | undefined;
  readonly hasProxy: boolean;
  /** The boot in which it could not yet, and the uptime at lbd's first start in it. */
  readonly waiting?: { readonly boot: string; readonly sinceMs: number } | undefined;
};

/**
 * Finds out after a boot when this host can forward traffic to pods. Until then it ranks behind hosts that can. From then on, and over
 * restarts of lbd, it counts as able.
 */
export class ForwardingWatch {
  readonly #options: ForwardingWatchOptions;
  #isAble = false;
  #wasAble = false;
  #hasProxy = false;
  /** Whether an earlier lbd has recorded a boot, this one or another. */
  #hasHistory = false;
  #startedAt: Instant;
  /** When kube-proxy last answered, or lbd began to ask. */
  #answeredAt: Instant;
  #rules: ProxyRules | undefined;
  /** Bounded by the probes within `LIMIT_MS`. */
  readonly #reached: Target[] = [];
  #wait: Wait | undefined;
  /** Since when only waits with a `graceMs` are left. */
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

  /** Whether an earlier lbd found since the boot that this host can forward. */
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

  /** For status. Undefined when this host can forward. */
  get waitsFor(): string | undefined {
    return this.#isAble ? undefined : this.#wait?.text;
  }

  /** Whether something else serves Services on this host, such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.#rules === 'absent' && !this.#hasProxy;
  }

  codedProblems(): readonly Problem[] {
    if (this.#isAble || !isFailure(this.#wait)) return [];
    const text = `this host has booted and cannot forward traffic yet: waiting for ${this.waitsFor}`;
    return [problem('host-booting', text)];
  }

  start(): void {
    // A first install or a lost state directory. Without a record, only the uptime tells whether the host has just booted.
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
    // A wait that has ended leads to the next in the same round.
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

/** Whether connections fail that succeed on a host that works. */
function isFailure(wait: Wait | undefined): wait is Wait {
  return wait !== undefined && wait.targets.length > 0 && wait.graceMs === undefined;
}
