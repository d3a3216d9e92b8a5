/**
 * Notices a full conntrack table, with which a host serves its open connections but no new one. Pure.
 *
 *   state    the table                                        ends
 *   none     admits new flows                                 when it has refused all test flows for 10 s
 *   yields   is the first in the cluster to be full for an    when it has admitted them for a minute, and is not near its limit
 *            hour, so the host gives its VIPs up
 *   keeps    is full, and the host keeps its VIPs             when it has admitted them for a minute
 *
 * The clients of a VIP may fill the table of each host that it moves to. So a host decides only once whether it yields, and a table
 * that stays full starts the hour again and again.
 *
 * The count alone proves nothing: at the limit, the kernel evicts entries that are not assured. So flows decide, and the count only
 * says when to test them.
 *
 * A test flow is a datagram over loopback, for which the kernel returns EPERM if it gets no entry. While flows are refused, a kube-proxy
 * that does not answer is not down. Hosts whose tables fill in the same second may all give their VIPs up, each of them once.
 */

import type { ProxyHealth } from '../../../kube/io/kube-proxy-metrics.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, type Instant, instant } from '../../../lib/time.ts';
import type { OwnFacts } from '../../../placement/facts/facts.ts';
import type { ConntrackUsage } from '../../../sys/conntrack-table.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';
import type { SavedForwarding } from './saved-forwarding.ts';
import type { Members } from './witness.ts';

const READ_EVERY_MS = 5_000;
/** Shares of `nf_conntrack_max`: from which lbd warns, below which it ceases to, and from which it tests flows. */
const SHARES = { warn: 0.8, clear: 0.7, nearLimit: 0.9 };
/** A test fails only if all of these are refused. While the table admits most flows, clients get through with a retransmission. */
const FLOWS_PER_TEST = 3;
/** Tests are a second apart, so these take the 10 s that it needs to move UDP flows. */
const FAILED_TESTS_TO_FULL = 11;
/** How long after a refused flow the table explains lbd's own failed connections. Longer than a query to kube-proxy can take. */
const EXPLAINS_FOR_MS = 15_000;
export const RECOVERY_MS = 60_000;
/** How long no host yields after any host's table was full. */
export const HOLD_DOWN_MS = 3_600_000;

export type ConntrackWatchOptions = {
  readonly now: () => Instant;
  readonly readConntrackUsage: () => ConntrackUsage | undefined;
  /** Tries to open one flow, which does not leave the host. */
  readonly isNewFlowRefused: () => boolean;
  /** The other members. Undefined while lbd has just started and may not know them all. */
  readonly members: () => Members | undefined;
  /** `verify_forwarding`. If false, a full table is only reported. */
  readonly isEnabled: boolean;
  readonly logger: Logger;
};

export class ConntrackWatch {
  readonly #options: ConntrackWatchOptions;
  readonly #carriesServices: () => boolean;
  #state: 'none' | 'yields' | 'keeps' = 'none';
  #max: number | undefined;
  #share = 0;
  #isNearlyFull = false;
  #failedTests = 0;
  #readAt = instant(0);
  #explainsUntil = instant(0);
  #recoversAt = instant(0);
  #holdsDownUntil = instant(0);

  /** `carriesServices`: whether the connections to Services need the table. An eBPF proxy has its own. */
  constructor(options: ConntrackWatchOptions, carriesServices: () => boolean) {
    this.#options = options;
    this.#carriesServices = carriesServices;
  }

  /** The hold-down begins anew, so that it needs no clock that outlasts a reboot. */
  restore(saved: SavedForwarding['conntrack'], keepsState: boolean): void {
    if (saved === undefined) return;
    const now = this.#options.now();
    [this.#holdsDownUntil, this.#recoversAt] = [after(now, HOLD_DOWN_MS), after(now, RECOVERY_MS)];
    if (keepsState && saved !== 'held-down') this.#state = saved;
  }

  get saved(): Pick<SavedForwarding, 'conntrack'> {
    if (this.#state !== 'none') return { conntrack: this.#state };
    return this.#options.now() < this.#holdsDownUntil ? { conntrack: 'held-down' } : {};
  }

  /** Whether the table is full, and the clients of Services suffer from that. */
  get blocksClients(): boolean {
    return this.#state === 'yields' || (this.#state === 'keeps' && this.#carriesServices());
  }

  /** Whether a connection of lbd's own may have failed for want of an entry, so that it says nothing about its target. */
  get explainsFailures(): boolean {
    return this.#options.now() < this.#explainsUntil;
  }

  /**
   * A host yields as one does through which no Service answers, because all versions rank that alike. It spares only
   * `selfContainedVips`, whose pods are all here: their flows would need a new entry in this table through any other host.
   */
  facts(selfContainedVips: readonly string[]): OwnFacts {
    if (!this.blocksClients) return {};
    const doubt = { failsProbesV4: true, failsProbesV6: true, selfContainedVips };
    return { hasFullConntrack: true, ...(this.#state === 'yields' && doubt) };
  }

  problems(): readonly Problem[] {
    const max = this.#max ?? 'unknown';
    if (this.#state !== 'none') return [problem('conntrack-full', { max })];
    return this.#isNearlyFull ? [problem('conntrack-nearly-full', { max })] : [];
  }

  /** Call once a second. Returns whether `facts` have changed. */
  poll(): boolean {
    const [before, now] = [this.#state, this.#options.now()];
    if (now >= this.#readAt) this.#read(now);
    const isNearLimit = this.#share >= SHARES.nearLimit;
    if (isNearLimit || before !== 'none' || this.#failedTests > 0) this.#test(now);
    if (before === 'none' && this.#failedTests >= FAILED_TESTS_TO_FULL) this.#becomeFull(now);
    else if (before !== 'none' && now >= this.#recoversAt && !(before === 'yields' && isNearLimit)) {
      this.#state = 'none';
      this.#options.logger.problemsChanged();
    }
    if (this.blocksClients) this.#holdsDownUntil = after(now, HOLD_DOWN_MS);
    return this.#state !== before;
  }

  /** Takes the result of each query to kube-proxy, and returns what it shows about kube-proxy. */
  judge(health: ProxyHealth | 'silent'): ProxyHealth | 'unknown' {
    // A response or a reset has needed an entry too. So a firewall that drops only the test flows is no full table.
    if (health !== 'silent') this.#failedTests = 0;
    else if (this.#failedTests === 0) this.#test(this.#options.now());
    if (health === 'healthy' || health === 'unhealthy') return health;
    return this.explainsFailures ? 'unknown' : 'absent';
  }

  #read(now: Instant): void {
    const { readConntrackUsage, logger } = this.#options;
    const [usage, wasNearlyFull] = [readConntrackUsage(), this.#isNearlyFull];
    this.#readAt = after(now, READ_EVERY_MS);
    [this.#max, this.#share] = [usage?.max, usage ? usage.count / usage.max : 0];
    this.#isNearlyFull = this.#share >= (wasNearlyFull ? SHARES.clear : SHARES.warn);
    if (this.#isNearlyFull !== wasNearlyFull) logger.problemsChanged();
    this.#watchPeers(now);
  }

  /** Each host keeps the hour itself, so it also holds if the host whose table was full is switched off. */
  #watchPeers(now: Instant): void {
    if (this.#options.members()?.peers.some(({ facts }) => facts.hasFullConntrack))
      this.#holdsDownUntil = after(now, HOLD_DOWN_MS);
  }

  #test(now: Instant): void {
    let refused = 0;
    while (refused < FLOWS_PER_TEST && this.#options.isNewFlowRefused()) refused += 1;
    if (refused > 0) this.#explainsUntil = after(now, EXPLAINS_FOR_MS);
    this.#failedTests = refused === FLOWS_PER_TEST ? this.#failedTests + 1 : 0;
    if (this.#failedTests > 0) this.#recoversAt = after(now, RECOVERY_MS);
  }

  #becomeFull(now: Instant): void {
    const { members, isEnabled, logger } = this.#options;
    if (members() === undefined) return;
    this.#watchPeers(now);
    const yields = isEnabled && now >= this.#holdsDownUntil && this.#carriesServices();
    this.#state = yields ? 'yields' : 'keeps';
    logger.problemsChanged();
  }
}
