import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  Checks,
  CLIENTS_LAST_MS,
  EARLY_AGAIN_AFTER_MS,
  EARLY_PATIENCE_MS,
  MAX_DUE_CHECKS,
  MAX_ROUNDS_PER_S,
  PATIENCE_MS,
  ROUND_DELAY_MS,
  type Round,
} from '../../../../src/features/service-probe/checks.ts';
import type { ServicePortAt } from '../../../../src/features/service-probe/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { after, earliest, instant, latest, NEVER } from '../../../../src/lib/time.ts';
import { ip } from '../../ipam/fixtures.ts';

const MINUTE_MS = 60_000;

function portOf(service: string): ServicePortAt {
  return { service: service as ServiceKey, ip: ip('10.0.0.200'), port: 80 };
}

const WEB = portOf('shop/web');
const many = (namespace: string, count: number) =>
  Array.from({ length: count }, (_, index) => portOf(`${namespace}/s${index}`));

/** Runs the checks in virtual time. `owner` and `control` are the shares of the probes that are answered through each. */
class Bench {
  readonly checks = new Checks();
  readonly rounds: (Round & { readonly at: number })[] = [];
  readonly warned = new Set<string>();
  readonly #random = seededRandom(1);
  now = instant(0);
  owner = 1;
  control = 1;

  constructor(ports: readonly ServicePortAt[], shares: Partial<Pick<Bench, 'owner' | 'control'>> = {}) {
    Object.assign(this, shares);
    for (const port of ports) this.checks.begin(port);
  }

  get failing(): readonly ServicePortAt[] {
    return this.checks.verdicts.failing.map(({ since, isConclusive, isEarly, ...port }) => port);
  }

  /** Clients fail on `WEB` until it has a verdict, which may be an early one. Returns the seconds that this takes. */
  secondsOfFailingClients(mayLeaveEarly = true): number {
    const since = this.now;
    this.owner = 0;
    while (this.failing.length === 0) {
      this.checks.hurry(WEB, { since: this.now, mayLeaveEarly }, this.now);
      this.run(100);
    }
    return Math.floor((this.now - since) / 1_000);
  }

  recover(): this {
    this.owner = 1;
    return this.run(ROUND_DELAY_MS + CLIENTS_LAST_MS);
  }

  run(ms: number): this {
    const end = after(this.now, ms);
    while (this.checks.deadline() <= end) {
      this.now = latest(after(this.now, 1), this.checks.deadline());
      for (const round of this.checks.startRounds(this.now)) this.#finish(round);
    }
    this.now = latest(this.now, earliest(end));
    return this;
  }

  #finish(round: Round): void {
    const answers = (share: number) =>
      Array.from({ length: round.probes }).filter(() => this.#random() < share).length;
    const controlAnswers = round.hasControl ? answers(this.control) : 0;
    const unanswered = { kind: 'unanswered', controlAnswers } as const;
    this.rounds.push({ ...round, at: this.now });
    this.checks.finishRound(
      round,
      answers(this.owner) > 0 ? { kind: 'passed', isAnswered: true } : unanswered,
      this.now,
    );
    for (const { service } of this.checks.verdicts.failing) this.warned.add(service);
  }
}

test('one answered probe ends a check', () => {
  const { rounds, checks } = new Bench([WEB, WEB]).run(MINUTE_MS);
  assert.deepEqual(
    rounds.map(({ at, probes }) => [at, probes]),
    [[1, 1]],
  );
  assert.equal(checks.deadline(), NEVER);
});

test('a port fails if only the control answers for long enough, until the owner answers again', () => {
  const bench = new Bench([WEB], { owner: 0 }).run(PATIENCE_MS - 1);
  assert.deepEqual(bench.failing, []);
  assert.deepEqual(bench.run(15_000).failing, [WEB]);
  assert.deepEqual(bench.run(60 * MINUTE_MS).failing, [WEB]);
  bench.owner = 1;
  assert.deepEqual(bench.run(ROUND_DELAY_MS).failing, []);
  assert.equal(bench.checks.deadline(), NEVER);
});

test("the owner's rules may lag behind the control's, however late those were", () => {
  const bench = new Bench([], { owner: 0, control: 0 });
  for (let second = 0; second < 28; second++) {
    bench.control = Number(second >= 20);
    bench.checks.hurry(WEB, { since: bench.now, mayLeaveEarly: false }, bench.now);
    bench.run(1_000);
  }
  assert.equal(bench.recover().warned.size, 0);
});

test('dead pods cause no warning, and only a few probes, through several controls', () => {
  const { rounds, warned, checks } = new Bench([WEB], { owner: 0, control: 0 }).run(10 * MINUTE_MS);
  assert.deepEqual([warned.size, rounds.length, checks.deadline()], [0, 4, NEVER]);
});

test('a warning ends when no host answers any more', () => {
  const bench = new Bench([WEB], { owner: 0 }).run(MINUTE_MS);
  bench.control = 0;
  assert.deepEqual([bench.warned.size, bench.run(MINUTE_MS).failing], [1, []]);
});

test('overloaded pods cause no warning, whichever share of the probes they drop', () => {
  for (const share of [0.01, 0.03, 0.1, 0.3]) {
    const bench = new Bench(many('shop', 2_000), { owner: share, control: share }).run(600 * MINUTE_MS);
    assert.deepEqual([bench.warned.size, bench.checks.deadline()], [0, NEVER], `${share}`);
  }
});

test('a broken owner is found although half of the pods are dead', () => {
  assert.equal(new Bench([WEB], { owner: 0, control: 0.5 }).run(2 * MINUTE_MS).warned.size, 1);
});

test('after a hiccup, the next verdict is a full one for a minute, but no later than usual', () => {
  const bench = new Bench([]);
  assert.equal(bench.secondsOfFailingClients(), EARLY_PATIENCE_MS / 1_000);
  bench.recover().run(EARLY_AGAIN_AFTER_MS);
  assert.equal(bench.secondsOfFailingClients(), EARLY_PATIENCE_MS / 1_000);
  assert.equal(bench.recover().secondsOfFailingClients(), PATIENCE_MS / 1_000);
});

test('failing clients wait longer only from the third full verdict within an hour', () => {
  const bench = new Bench([]);
  const seconds = [1, 2, 3].map(() => bench.recover().secondsOfFailingClients(false));
  assert.deepEqual(seconds.slice(0, 2), [10, 10]);
  assert.ok((seconds[2] ?? 0) >= 70, `${seconds}`);
});

test('a stranger who knocks all the time causes one check in five seconds', () => {
  const bench = new Bench([]);
  for (let second = 0; second < 60; second++) {
    bench.checks.hurry(WEB, { since: bench.now, mayLeaveEarly: true }, bench.now);
    bench.run(1_000);
  }
  assert.equal(bench.rounds.length, 10);
});

test('a port that has recovered takes a minute longer to fail again', () => {
  const bench = new Bench([WEB], { owner: 0 }).run(MINUTE_MS);
  bench.owner = 1;
  bench.run(MINUTE_MS).owner = 0;
  bench.checks.begin(WEB);
  assert.deepEqual(bench.run(MINUTE_MS).failing, []);
  assert.deepEqual(bench.run(PATIENCE_MS + ROUND_DELAY_MS).failing, [WEB]);
});

test("a burst is rate limited, and does not delay another namespace's check", () => {
  const { rounds } = new Bench([...many('busy', 1_000), WEB]).run(10_000);
  assert.ok(rounds.length <= 11 * MAX_ROUNDS_PER_S, `${rounds.length}`);
  assert.equal(rounds[1]?.port, WEB);
});

test('when a thousand VIPs fail at once, the first warnings take little longer than for one', () => {
  assert.ok(new Bench(many('shop', 1_000), { owner: 0 }).run(2 * MINUTE_MS).warned.size > 0);
});

test('beyond the limit, the largest namespace loses checks', () => {
  const { rounds, checks } = new Bench([WEB, ...many('busy', MAX_DUE_CHECKS + 10)]).run(60 * MINUTE_MS);
  assert.deepEqual([rounds.length, rounds[0]?.port, checks.deadline()], [MAX_DUE_CHECKS, WEB, NEVER]);
});
