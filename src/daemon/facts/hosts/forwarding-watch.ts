import type { ProxyRules } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Node } from '../../../kube/types.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant } from '../../../lib/time.ts';
import { pollEvery } from '../../../sys/poll-every.ts';

/** This long after a boot, the host counts as able to forward traffic in any case. */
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
  readonly askRules: () => Promise<ProxyRules>;
  readonly node: () => Node | undefined;
  readonly logger: Logger;
  /** This host can forward now. */
  readonly onChange: () => void;
  /** `lacksProxy` has changed. */
  readonly onProxy?: () => void;
};

/** What lbd remembers for its next run: whether this host has a kube-proxy, and the boot in which it could forward. */
export type RememberedForwarding = { readonly boot?: string | undefined; readonly hasProxy: boolean };

/** Watches after a boot when this host can forward traffic. From then on, and over restarts of lbd, it counts as able. */
export class ForwardingWatch {
  readonly #options: ForwardingWatchOptions;
  #isAble = false;
  #wasAble = false;
  #hasProxy = false;
  /** When kube-proxy last answered, or lbd began to ask. */
  #answeredAt: Instant;
  #rules: ProxyRules | undefined;
  #stopAsking: () => void = () => {};
  #isClosed = false;

  constructor(options: ForwardingWatchOptions) {
    this.#options = options;
    this.#answeredAt = options.now();
  }

  /** Call this before `start()`. */
  restore({ boot, hasProxy }: RememberedForwarding): void {
    this.#hasProxy = hasProxy;
    this.#wasAble = boot !== undefined && boot === this.#options.boot;
    this.#isAble = this.#wasAble;
  }

  /** Whether an earlier lbd found since the boot that this host can forward. */
  get wasAble(): boolean {
    return this.#wasAble;
  }

  remembered(): RememberedForwarding {
    return { boot: this.#isAble ? this.#options.boot : undefined, hasProxy: this.#hasProxy };
  }

  /** Whether this host cannot forward traffic yet. */
  get isBooting(): boolean {
    return !this.#isAble;
  }

  /** Whether something else serves Services on this host, such as Cilium. False until that is known. */
  get lacksProxy(): boolean {
    return this.#rules === 'absent' && !this.#hasProxy;
  }

  start(): void {
    this.#isAble ||= this.#canForward();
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
    const rules = await this.#options.askRules();
    const { lacksProxy } = this;
    this.#rules = rules;
    const now = this.#options.now();
    if (this.#rules !== 'absent') {
      this.#hasProxy = true;
      this.#answeredAt = now;
    } else if (now >= after(this.#answeredAt, FORGET_MS)) this.#hasProxy = false;
    if (this.#isClosed) return;
    if (this.lacksProxy !== lacksProxy) this.#options.onProxy?.();
    this.#check();
  }

  #check(): void {
    if (this.#isAble || !this.#canForward()) return;
    this.#isAble = true;
    this.#askEvery(ASK_LATER_EVERY_S);
    const { now, logger, onChange } = this.#options;
    logger.info({ uptimeMs: Math.round(now()) }, 'host.forwards');
    onChange();
  }

  #canForward(): boolean {
    const { boot, now, node } = this.#options;
    const uptimeMs = now();
    return canForward({ uptimeMs, rules: this.#rules, hasProxy: this.#hasProxy, node: node(), boot });
  }
}

export type ForwardingFacts = {
  readonly uptimeMs: number;
  /** Undefined until the first answer. */
  readonly rules: ProxyRules | undefined;
  /** Whether kube-proxy has answered before, also in an earlier run. */
  readonly hasProxy: boolean;
  /** This host's Node, as far as the API server has told. */
  readonly node: Pick<Node, 'ready' | 'bootId'> | undefined;
  readonly boot: string;
};

/**
 * Whether this host can forward traffic to pods since its boot. Until then it ranks behind hosts that can. Pure.
 *
 *   kube-proxy answers                     when it has written its rules
 *   none answers, and one did before       it has not started yet
 *   none answers, and none ever did        when the Node is ready in this boot: k3s has it inside, Cilium replaces it
 *   LIMIT_MS after the boot                in any case
 */
export function canForward({ uptimeMs, rules, hasProxy, node, boot }: ForwardingFacts): boolean {
  if (uptimeMs >= LIMIT_MS || rules === 'written') return true;
  return rules === 'absent' && !hasProxy && node?.ready === true && node.bootId === boot;
}
