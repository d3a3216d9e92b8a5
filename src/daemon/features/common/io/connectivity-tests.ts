import type { MemberName } from '../../../../election/types.ts';
import { errorText } from '../../../../lib/errors.ts';
import type { Ip } from '../../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import type { TrialOwner, WayState } from '../connectivity-test-owners.ts';
import type { Trial } from '../connectivity-test-table.ts';

/**
 * Tries whether clients get this host's answers for the addresses of each other host. Switches and firewalls may drop them, because they come
 * from another port than those of the owner.
 *
 *   untried ──a whole connection──► works ──3 failures in a row──► blocked ──a whole connection──► works
 *
 * With two hosts, their gateway is the third machine. A failure shows nothing then, so the way stays as it is.
 */

const AGAIN_MS = 600_000;
const FIRST_PAUSE_MS = 250;
const LONGEST_PAUSE_MS = 30_000;
const FAILURES = 3;
/** `retry()` may be called for each of thousands of moves. */
const RETRY_PAUSE_MS = 2_000;
/** Ways to owners that have no shared address now are forgotten beyond this number. */
const WAYS_MAX = 4_096;

/** Why a trial failed; undefined when it did not. `isSure`: the third machine takes connections, so the network is the cause. */
type Result = { readonly failure: string | undefined; readonly isSure: boolean };

type Way = {
  readonly owner: MemberName;
  state: WayState;
  failures: number;
  count: number;
  nextAt: Instant;
  /** The earliest time for a trial that `retry()` asks for. */
  retryAt: Instant;
};

export type TrialsOptions = {
  readonly run: (trial: Trial, from: Ip) => Promise<string | undefined>;
  /** The state of a way has changed. */
  readonly onChange: () => void;
  readonly onFailure: (owner: MemberName, reason: string) => void;
  readonly now: () => Instant;
  /** The owners with which trials worked before a restart of lbd. They count until a new trial has a result. */
  readonly earlier?: readonly MemberName[];
};

export class Trials {
  readonly #options: TrialsOptions;
  /** By `wayKey()`. */
  #owners: ReadonlyMap<string, TrialOwner> = new Map();
  /** Bounded by the owners. */
  readonly #ways = new Map<string, Way>();
  readonly #earlier: Set<MemberName>;
  #isRunning = false;
  readonly #timer = new DeadlineTimer(() => void this.#runNext());

  constructor(options: TrialsOptions) {
    this.#options = options;
    this.#earlier = new Set(options.earlier);
  }

  /** Also former owners, which may get an address back. */
  get triedBy(): readonly MemberName[] {
    const ways = this.#ways.values().filter(({ state }) => state === 'works');
    return [...new Set(ways.map(({ owner }) => owner)).union(this.#earlier)].sort();
  }

  get blockedBy(): readonly MemberName[] {
    const blocked = [...this.#owners].filter(([key]) => this.#ways.get(key)?.state === 'blocked');
    return [...new Set(blocked.map(([, { name }]) => name))].sort();
  }

  /** Whether the trials to some owner fail, and do not show why: only a gateway could answer, and it does not. */
  get isUnanswered(): boolean {
    const ways = this.#owners.keys().map((key) => this.#ways.get(key));
    return ways.some((way) => way?.state === 'untried' && way.failures >= FAILURES);
  }

  /** What is known of one owner in one subnet. `key`: see `wayKey()`. */
  stateOf(key: string): WayState {
    return this.#ways.get(key)?.state ?? 'untried';
  }

  /** All owners but this host. */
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

  /** Tries all ways again soon, because traffic is about to depend on them. */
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
    // A gateway may drop such packets, although it would forward the answers.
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
