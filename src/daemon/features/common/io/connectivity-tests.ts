import type { MemberName } from '../../../../election/types.ts';
import { errorText } from '../../../../lib/errors.ts';
import type { Ip } from '../../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import type { TrialOwner, WayState } from '../connectivity-test-owners.ts';
import type { Trial } from '../connectivity-test-table.ts';

/**
 * Tests, for each other host, whether clients receive the replies that this host sends from that host's VIPs. Switches and firewalls
 * may drop these replies, because they do not come from the owner's switch port.
 *
 *   untried ──test passes──► works ──3 failures in a row──► blocked ──test passes──► works
 *
 * In a cluster of two hosts, the gateway plays the client. A failure then proves nothing, so the path keeps its state.
 */

const AGAIN_MS = 600_000;
const FIRST_PAUSE_MS = 250;
const LONGEST_PAUSE_MS = 30_000;
const FAILURES = 3;
/** Rate limit for `retry()`, which may be called for each of thousands of VIP moves. */
const RETRY_PAUSE_MS = 2_000;
/** Above this many paths, those whose owner no longer has a VIP to test are evicted. */
const WAYS_MAX = 4_096;

/** `failure` is undefined on success. `isConclusive`: the target is known to accept connections, so a failure is the network's fault. */
type Result = { readonly failure: string | undefined; readonly isSure: boolean };

type Way = {
  readonly owner: MemberName;
  state: WayState;
  failures: number;
  count: number;
  nextAt: Instant;
  /** The earliest time to which `retry()` may advance the next test. */
  retryAt: Instant;
};

export type TrialsOptions = {
  readonly run: (trial: Trial, from: Ip) => Promise<string | undefined>;
  /** Called when the state of a path changes. */
  readonly onChange: () => void;
  readonly onFailure: (owner: MemberName, reason: string) => void;
  readonly now: () => Instant;
  /** The owners whose tests passed before lbd restarted. They count as verified until a new test has a result. */
  readonly earlier?: readonly MemberName[];
};

export class Trials {
  readonly #options: TrialsOptions;
  /** Keyed by `pathKey()`. */
  #owners: ReadonlyMap<string, TrialOwner> = new Map();
  /** Keyed by `pathKey()`. Bounded by the number of owners. */
  readonly #ways = new Map<string, Way>();
  readonly #earlier: Set<MemberName>;
  #isRunning = false;
  readonly #timer = new DeadlineTimer(() => void this.#runNext());

  constructor(options: TrialsOptions) {
    this.#options = options;
    this.#earlier = new Set(options.earlier);
  }

  /** The owners whose test passed. Includes previous owners, which may get a VIP back. */
  get triedBy(): readonly MemberName[] {
    const ways = this.#ways.values().filter(({ state }) => state === 'works');
    return [...new Set(ways.map(({ owner }) => owner)).union(this.#earlier)].sort();
  }

  get blockedBy(): readonly MemberName[] {
    const blocked = [...this.#owners].filter(([key]) => this.#ways.get(key)?.state === 'blocked');
    return [...new Set(blocked.map(([, { name }]) => name))].sort();
  }

  /** Whether the tests for some owner keep failing inconclusively: the only target is a gateway, and it does not respond. */
  get isUnanswered(): boolean {
    const ways = this.#owners.keys().map((key) => this.#ways.get(key));
    return ways.some((way) => way?.state === 'untried' && way.failures >= FAILURES);
  }

  /** The test result for one owner in one subnet. `key` comes from `pathKey()`. */
  stateOf(key: string): WayState {
    return this.#ways.get(key)?.state ?? 'untried';
  }

  /** Sets the owners to test, which must exclude this host. */
  update(owners: ReadonlyMap<string, TrialOwner>): void {
    this.#owners = owners;
    const now = this.#options.now();
    if (this.#ways.size > WAYS_MAX)
      for (const key of this.#ways.keys()) if (!owners.has(key)) this.#ways.delete(key);
    for (const [key, { name: owner }] of owners)
      if (!this.#ways.has(key))
        this.#ways.set(key, { owner, state: 'untried', failures: 0, count: 0, nextAt: now, retryAt: now });
    this.#wait();
  }

  /** Retests all paths soon, because traffic is about to depend on them. */
  retry(): void {
    for (const way of this.#ways.values()) way.nextAt = earliest(way.nextAt, way.retryAt);
    this.#wait();
  }

  close(): void {
    this.#owners = new Map();
    this.#timer.close();
  }

  #wait(): void {
    if (this.#isRunning) return;
    let next = NEVER;
    for (const owner of this.#owners.keys()) {
      const { nextAt = NEVER } = this.#ways.get(owner) ?? {};
      if (nextAt < next) next = nextAt;
    }
    this.#timer.set(next);
  }

  async #runNext(): Promise<void> {
    const now = this.#options.now();
    const due = [...this.#owners].find(([owner]) => (this.#ways.get(owner)?.nextAt ?? NEVER) <= now);
    if (due === undefined || this.#isRunning) return this.#wait();
    const [key, owner] = due;
    this.#isRunning = true;
    try {
      this.#ended(key, owner.name, await this.#run(key, owner));
    } finally {
      this.#isRunning = false;
      this.#wait();
    }
  }

  async #run(key: string, { as, spare = as, from, ports, thirds }: TrialOwner): Promise<Result> {
    const { count = 0, failures = 0 } = this.#ways.get(key) ?? {};
    const [port, to] = [ports[count % ports.length], thirds[count % thirds.length]];
    if (port === undefined) return { failure: 'there are too many hosts', isSure: true };
    if (to === undefined) return { failure: 'there is no third host to act as the client', isSure: false };
    const trial = { as: failures % 2 === 0 ? as : spare, port, to: to.ip, toPort: to.port };
    const failure = await this.#options.run(trial, from).catch((error: unknown) => errorText(error));
    return { failure: failure === 'ECONNREFUSED' && !to.isHost ? undefined : failure, isSure: to.isHost };
  }

  #ended(key: string, name: MemberName, { failure, isSure }: Result): void {
    const way = this.#ways.get(key);
    if (way === undefined) return;
    const before = way.state;
    way.count += 1;
    way.failures = failure === undefined ? 0 : way.failures + 1;
    if (failure === undefined) way.state = 'works';
    // Only a conclusive failure blocks the path: a gateway may drop test packets and still forward real replies.
    else if (way.failures >= FAILURES && isSure) way.state = 'blocked';
    const pause =
      failure === undefined ? AGAIN_MS : Math.min(LONGEST_PAUSE_MS, FIRST_PAUSE_MS * 2 ** way.failures);
    const now = this.#options.now();
    way.nextAt = after(now, pause);
    way.retryAt = after(now, RETRY_PAUSE_MS);
    if (way.state === before) return;
    this.#earlier.delete(name);
    if (failure !== undefined) this.#options.onFailure(name, failure);
    this.#options.onChange();
  }
}
