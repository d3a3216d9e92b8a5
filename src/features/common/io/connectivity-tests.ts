/**
 * Tests, for each other host, whether clients receive the replies that this host sends from that host's VIPs. Switches and firewalls
 * may drop these replies, because they do not come from the owner's switch port.
 *
 *   untried ──test passes──► works ──3 failures in a row──► blocked ──test passes──► works
 *
 * With two hosts, or with IPVS, the gateway or a reference plays the client. A failure then proves nothing, so the path keeps its state.
 *
 * With IPVS, no host can play the client: every node treats the VIP as its own address, and drops packets that come from it. Each host has its own source
 * ports for the tests, so the owner can tell which host a reply belongs to.
 */

import type { MemberName } from '../../../election/types.ts';
import { errorText } from '../../../lib/errors.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, earliest, exponentialBackoffMs, type Instant, NEVER } from '../../../lib/time.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import type { ConnectivityState, TestedOwner } from '../connectivity-test-owners.ts';
import type { TestConnection } from '../connectivity-test-table.ts';

const RETEST_INTERVAL_MS = 600_000;
const MIN_BACKOFF_MS = 250;
const MAX_BACKOFF_MS = 30_000;
const MAX_FAILURES = 3;
/** Minimum time between a test and an early retest. Every VIP move may request a retest, and thousands of VIPs can move at once. */
const MIN_RETEST_GAP_MS = 2_000;
/** Maximum number of stored test results. Above it, the results for hosts that no longer own a VIP to test are evicted. */
const MAX_STORED_RESULTS = 4_096;

/** The result of one test. `failure` is undefined if it passed. `isConclusive`: the target is known to listen, so blame the network. */
type TestResult = { readonly failure: string | undefined; readonly isConclusive: boolean };

type PathStatus = {
  readonly owner: MemberName;
  state: ConnectivityState;
  failureCount: number;
  testCount: number;
  nextTestAt: Instant;
  /** The earliest time at which the test may be repeated ahead of schedule. */
  minRetestAt: Instant;
};

export type ConnectivityTestsOptions = {
  readonly run: (test: TestConnection, localIp: Ip) => Promise<string | undefined>;
  /** Called when the test result (untried, works or blocked) for a VIP owner changes. */
  readonly onChange: () => void;
  readonly logger: Pick<Logger, 'info' | 'problemsChanged'>;
  readonly now: () => Instant;
  /** The VIP owners for which the connectivity test passed before lbd restarted. That result stands until a new test replaces it. */
  readonly verifiedBefore?: readonly MemberName[];
};

export class ConnectivityTests {
  readonly #options: ConnectivityTestsOptions;
  #ownersToTest: ReadonlyMap<string, TestedOwner> = new Map();
  /** The test result and schedule for each subnet and VIP owner (`pathKey()`). Bounded by the number of owners. */
  readonly #statusByPath = new Map<string, PathStatus>();
  readonly #verifiedBeforeRestart: Set<MemberName>;
  #isTestRunning = false;
  readonly #nextTestTimer = new DeadlineTimer(() => void this.#runNextTest());

  constructor(options: ConnectivityTestsOptions) {
    this.#options = options;
    this.#verifiedBeforeRestart = new Set(options.verifiedBefore);
  }

  /** The VIP owners for which this host's connectivity test passed. Includes previous owners, because they may get a VIP back. */
  get verifiedOwners(): readonly MemberName[] {
    const paths = this.#statusByPath.values().filter(({ state }) => state === 'works');
    return [...new Set(paths.map(({ owner }) => owner)).union(this.#verifiedBeforeRestart)].sort();
  }

  get blockedOwners(): readonly MemberName[] {
    const blocked = [...this.#ownersToTest].filter(
      ([key]) => this.#statusByPath.get(key)?.state === 'blocked',
    );
    return [...new Set(blocked.map(([, { name }]) => name))].sort();
  }

  /** Whether the tests for some owner keep failing inconclusively: no target runs lbd, and none responds. */
  get isInconclusive(): boolean {
    const paths = this.#ownersToTest.keys().map((key) => this.#statusByPath.get(key));
    return paths.some((path) => path?.state === 'untried' && path.failureCount >= MAX_FAILURES);
  }

  stateOf(key: string): ConnectivityState {
    return this.#statusByPath.get(key)?.state ?? 'untried';
  }

  /** Sets the VIP owners to run connectivity tests with. This host must not be among them. */
  update(owners: ReadonlyMap<string, TestedOwner>): void {
    this.#ownersToTest = owners;
    const now = this.#options.now();
    if (this.#statusByPath.size > MAX_STORED_RESULTS)
      for (const key of this.#statusByPath.keys()) if (!owners.has(key)) this.#statusByPath.delete(key);
    const initial = {
      state: 'untried',
      failureCount: 0,
      testCount: 0,
      nextTestAt: now,
      minRetestAt: now,
    } as const;
    for (const [key, { name: owner }] of owners)
      if (!this.#statusByPath.has(key)) this.#statusByPath.set(key, { owner, ...initial });
    this.#armTimer();
  }

  /** Repeats all connectivity tests soon, because traffic is about to depend on their results. */
  retry(): void {
    for (const path of this.#statusByPath.values())
      path.nextTestAt = earliest(path.nextTestAt, path.minRetestAt);
    this.#armTimer();
  }

  close(): void {
    this.#ownersToTest = new Map();
    this.#nextTestTimer.close();
  }

  #armTimer(): void {
    if (this.#isTestRunning) return;
    let next = NEVER;
    for (const owner of this.#ownersToTest.keys()) {
      const { nextTestAt = NEVER } = this.#statusByPath.get(owner) ?? {};
      if (nextTestAt < next) next = nextTestAt;
    }
    this.#nextTestTimer.set(next);
  }

  async #runNextTest(): Promise<void> {
    const now = this.#options.now();
    const due = [...this.#ownersToTest].find(
      ([owner]) => (this.#statusByPath.get(owner)?.nextTestAt ?? NEVER) <= now,
    );
    if (due === undefined || this.#isTestRunning) return this.#armTimer();
    const [key, owner] = due;
    this.#isTestRunning = true;
    try {
      this.#recordResult(key, owner.name, await this.#runTest(key, owner));
    } finally {
      this.#isTestRunning = false;
      this.#armTimer();
    }
  }

  async #runTest(key: string, owner: TestedOwner): Promise<TestResult> {
    const { localIp, ports, targets } = owner;
    const { testCount = 0, failureCount = 0 } = this.#statusByPath.get(key) ?? {};
    const [port, target] = [ports[testCount % ports.length], targets[testCount % targets.length]];
    if (port === undefined) return { failure: 'there are too many hosts', isConclusive: true };
    if (target === undefined)
      return { failure: 'there is no third host to act as the client', isConclusive: false };
    // With an even number of targets, each would always get the same VIP. So the VIPs swap places after each round.
    const swapCount = targets.length % 2 === 0 ? Math.floor(failureCount / targets.length) : 0;
    const vip = (failureCount + swapCount) % 2 === 0 ? owner.vip : (owner.spareVip ?? owner.vip);
    const test = { vip, port, target: target.ip, targetPort: target.port };
    const failure = await this.#options.run(test, localIp).catch((error: unknown) => errorText(error));
    const isGatewayReset = failure === 'ECONNREFUSED' && !target.runsLbd;
    return { failure: isGatewayReset ? undefined : failure, isConclusive: target.runsLbd };
  }

  #recordResult(key: string, name: MemberName, { failure, isConclusive }: TestResult): void {
    const path = this.#statusByPath.get(key);
    if (path === undefined) return;
    const oldState = path.state;
    path.testCount += 1;
    path.failureCount = failure === undefined ? 0 : path.failureCount + 1;
    if (failure === undefined) path.state = 'works';
    // Report `blocked` only if the target runs lbd: a gateway may drop test connections and still forward real replies.
    else if (path.failureCount >= MAX_FAILURES && isConclusive) path.state = 'blocked';
    const delayMs =
      failure === undefined
        ? RETEST_INTERVAL_MS
        : exponentialBackoffMs(path.failureCount + 1, MIN_BACKOFF_MS, MAX_BACKOFF_MS);
    const now = this.#options.now();
    path.nextTestAt = after(now, delayMs);
    path.minRetestAt = after(now, MIN_RETEST_GAP_MS);
    if (path.state === oldState) return;
    this.#verifiedBeforeRestart.delete(name);
    const { logger, onChange } = this.#options;
    if (failure !== undefined) logger.info({ member: name, reason: failure }, 'test-connection.failed');
    onChange();
    logger.problemsChanged();
  }
}
