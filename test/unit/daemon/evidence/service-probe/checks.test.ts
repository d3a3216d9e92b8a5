import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  Checks,
  MAX_DUE_CHECKS,
  MAX_ROUNDS_PER_S,
  MAX_SILENT_ROUNDS,
  PATIENCE_MS,
  ROUND_DELAY_MS,
  type Round,
} from '../../../../../src/daemon/evidence/service-probe/checks.ts';
import type { ServicePortAt } from '../../../../../src/daemon/evidence/service-probe/types.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';
import { seededRandom } from '../../../../../src/lib/prng.ts';
import { after, earliest, instant, latest, NEVER } from '../../../../../src/lib/time.ts';
import { ip } from '../../../ipam/fixtures.ts';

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
    for (const port of ports) this.checks.request(port, this.now);
  }

  get failing(): readonly ServicePortAt[] {
    return this.checks.failing.map(({ since, isConclusive, ...port }) => port);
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
    const controlAnswers = round.number === 0 ? 0 : answers(this.control);
    const unanswered = { kind: 'unanswered', controlAnswers } as const;
    this.rounds.push({ ...round, at: this.now });
    this.checks.finishRound(round, answers(this.owner) > 0 ? { kind: 'passed' } : unanswered, this.now);
    for (const { service } of this.checks.failing) this.warned.add(service);
  }
}

test('one answered probe ends a check, a few seconds after the change', () => {
  const { rounds, checks } = new Bench([WEB, WEB]).run(MINUTE_MS);
  assert.deepEqual(
    rounds.map(({ at, probes }) => [at, probes]),
    [[ROUND_DELAY_MS, 1]],
  );
  assert.equal(checks.deadline(), NEVER);
});

test('a port fails if only the control answers for long enough, until the owner answers again', () => {
  const bench = new Bench([WEB], { owner: 0 }).run(PATIENCE_MS);
  assert.deepEqual(bench.failing, []);
  assert.deepEqual(bench.run(15_000).failing, [WEB]);
  assert.deepEqual(bench.run(60 * MINUTE_MS).failing, [WEB]);
  bench.owner = 1;
  assert.deepEqual(bench.run(ROUND_DELAY_MS).failing, []);
  assert.equal(bench.checks.deadline(), NEVER);
});

test("the owner's rules may lag behind the control's, however late those were", () => {
  const bench = new Bench([WEB], { owner: 0, control: 0 }).run(20_000);
  bench.control = 1;
  bench.run(PATIENCE_MS - 1_000).owner = 1;
  assert.equal(bench.run(MINUTE_MS).warned.size, 0);
});

test('dead pods cause no warning, and only a few probes', () => {
  const { rounds, warned, checks } = new Bench([WEB], { owner: 0, control: 0 }).run(10 * MINUTE_MS);
  assert.deepEqual([warned.size, rounds.length, checks.deadline()], [0, MAX_SILENT_ROUNDS, NEVER]);
  assert.equal(rounds.filter(({ probes }) => probes > 1).length, 1);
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

test('endpoints that change every second do not delay the warning', () => {
  const bench = new Bench([], { owner: 0 });
  for (let second = 0; second < 15; second++) bench.run(1_000).checks.request(WEB, bench.now);
  assert.deepEqual(bench.failing, [WEB]);
});

test('an answer does not end the check of a change that came just before it', () => {
  const bench = new Bench([WEB]).run(ROUND_DELAY_MS - 100);
  bench.checks.request(WEB, bench.now);
  bench.run(200).owner = 0;
  assert.equal(bench.rounds.length, 1);
  assert.deepEqual(bench.run(MINUTE_MS).failing, [WEB]);
});

test('a port that has recovered takes a minute longer to fail again', () => {
  const bench = new Bench([WEB], { owner: 0 }).run(MINUTE_MS);
  bench.owner = 1;
  bench.run(MINUTE_MS).owner = 0;
  bench.checks.begin(WEB);
  assert.deepEqual(bench.run(MINUTE_MS).failing, []);
  assert.deepEqual(bench.run(PATIENCE_MS + ROUND_DELAY_MS).failing, [WEB]);
});

test('a check at rest ends with the second round if the control is silent too', () => {
  const bench = new Bench([], { owner: 0, control: 0 });
  bench.checks.begin(WEB);
  assert.equal(bench.run(MINUTE_MS).rounds.length, 2);
});

test("a burst is rate limited, and does not delay another namespace's check", () => {
  const { rounds } = new Bench([...many('busy', 1_000), WEB]).run(ROUND_DELAY_MS + 10_000);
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
