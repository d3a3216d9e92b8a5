import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  CHECK_EVERY_MS,
  CHECKS_PER_SECOND,
  FALL_COUNT,
  FLAP_EXPIRY_MS,
  HealthChecks,
  MAX_CHECKED_SERVICES,
  MAX_CHECKS_IN_FLIGHT,
  MAX_RISE_COUNT,
  RECHECK_MS,
} from '../../../src/kube/health-checks.ts';
import type { ServiceKey } from '../../../src/kube/types.ts';
import { after, type Instant, instant } from '../../../src/lib/time.ts';

const WEB = 'default/web' as ServiceKey;
const PORT = 30_123;
const BAD = 'answers 503';

/** Sends each check when it is due and answers at once, on its own clock. */
class Bench {
  now: Instant = instant(1_000_000);
  readonly checks = new HealthChecks(this.now);
  readonly asked: { readonly at: Instant; readonly service: ServiceKey }[] = [];
  /** The answer for each Service; undefined means healthy. */
  answer: (service: ServiceKey) => string | undefined = () => undefined;

  want(count: number, isServed = false): this {
    const targets = Array.from({ length: count }, (_, index) => {
      const service = (count === 1 ? WEB : `default/s${index}`) as ServiceKey;
      return { service, port: PORT, isServed };
    });
    this.checks.setTargets(targets, this.now);
    return this;
  }

  run(ms: number): this {
    const until = after(this.now, ms);
    for (;;) {
      const due = this.checks.deadline();
      if (due > until) break;
      if (due > this.now) this.now = due;
      for (const { service, port } of this.checks.takeDue(this.now)) {
        this.asked.push({ at: this.now, service });
        this.checks.recordResult(service, port, { reason: this.answer(service) }, this.now);
      }
    }
    this.now = until;
    return this;
  }

  get isReady(): boolean {
    return this.checks.unready().size === 0;
  }
}

test('a new Service is ready after its first good response, and not before', () => {
  const bench = new Bench().want(1);
  assert.match(bench.checks.unready().get(WEB) ?? '', /port 30123 has not been checked yet/);
  bench.answer = () => BAD;
  assert.equal(bench.run(RECHECK_MS).checks.unready().get(WEB), BAD);
  bench.answer = () => undefined;
  assert.ok(bench.run(RECHECK_MS).isReady);
});

test('a Service already served here, as after a restart, is ready until it fails several times in a row', () => {
  const bench = new Bench().want(1, true);
  bench.answer = () => BAD;
  bench.run((FALL_COUNT - 1) * RECHECK_MS - 1);
  assert.ok(bench.isReady);
  assert.equal(bench.asked.length, FALL_COUNT - 1);
  assert.equal(bench.run(RECHECK_MS).isReady, false);
});

test('single bad responses have no effect, however many there are', () => {
  const bench = new Bench().want(1, true);
  let count = 0;
  bench.answer = () => (count++ % FALL_COUNT === 0 ? undefined : BAD);
  bench.run(60_000);
  assert.ok(bench.isReady);
  assert.ok(count > 60);
});

test('a Service that flaps needs good responses for longer each time, until it was stable for a minute', () => {
  const bench = new Bench().want(1, true);
  const outages: number[] = [];
  for (let round = 0; round < 8; round++) {
    bench.answer = () => BAD;
    while (bench.isReady) bench.run(1);
    bench.answer = () => undefined;
    let goods = bench.asked.length;
    while (!bench.isReady) bench.run(1);
    goods = bench.asked.length - goods;
    outages.push(goods);
  }
  assert.deepEqual(outages, [2, 4, 8, 16, 32, 32, 32, MAX_RISE_COUNT]);
  bench.run(FLAP_EXPIRY_MS + CHECK_EVERY_MS);
  bench.answer = () => BAD;
  while (bench.isReady) bench.run(1);
  bench.answer = () => undefined;
  bench.run(2 * RECHECK_MS);
  assert.ok(bench.isReady);
});

test('checks of 1,000 Services run at a limited rate, each Service in its turn', () => {
  const bench = new Bench().want(1_000);
  bench.run(10_500);
  assert.ok(bench.isReady);
  const before = bench.asked.length;
  bench.run(60_000);
  const perSecond = (bench.asked.length - before) / 60;
  assert.ok(perSecond > 90 && perSecond <= CHECKS_PER_SECOND, `${perSecond} a second`);
  const counts = Map.groupBy(bench.asked.slice(before), ({ service }) => service);
  assert.equal(counts.size, 1_000);
  for (const [service, { length }] of counts) assert.ok(length >= 5 && length <= 7, `${service}: ${length}`);
});

test('a stopped kube-proxy is detected within three seconds, even with 1,000 Services', () => {
  const bench = new Bench().want(1_000, true).run(20_000);
  bench.answer = () => BAD;
  let ms = 0;
  for (; bench.checks.unready().size <= 64 && ms < 10_000; ms += 10) bench.run(10);
  assert.ok(ms <= 3_000, `${ms} ms`);
});

test('only a few checks run at the same time, and Services no longer wanted are forgotten', () => {
  const bench = new Bench().want(100);
  const taken = bench.checks.takeDue(bench.now);
  assert.equal(taken.length, MAX_CHECKS_IN_FLIGHT);
  bench.now = after(bench.now, 60_000);
  assert.deepEqual(bench.checks.takeDue(bench.now), []);
  assert.equal(bench.checks.deadline(), Number.POSITIVE_INFINITY);
  bench.checks.setTargets([], bench.now);
  assert.deepEqual([...bench.checks.unready()], []);
  const [first] = taken;
  assert.ok(first !== undefined);
  assert.equal(bench.checks.recordResult(first.service, PORT, { reason: undefined }, bench.now), false);
  bench.want(1);
  assert.equal(bench.checks.takeDue(bench.now).length, 1);
});

test('a changed port is checked again, and an answer from the old one is ignored', () => {
  const bench = new Bench().want(1).run(0);
  assert.ok(bench.isReady);
  bench.checks.setTargets([{ service: WEB, port: PORT + 1, isServed: false }], bench.now);
  assert.equal(bench.isReady, false);
  assert.equal(bench.checks.recordResult(WEB, PORT, { reason: undefined }, bench.now), false);
});

test('Services over the limit are not checked, and count as ready', () => {
  const bench = new Bench().want(MAX_CHECKED_SERVICES + 10);
  assert.equal(bench.checks.unready().size, MAX_CHECKED_SERVICES);
});

test('a namespace with very many Services neither displaces nor delays the check of another', () => {
  const { checks, now } = new Bench();
  const many = Array.from({ length: MAX_CHECKED_SERVICES }, (_, index) => `greedy/s${index}` as ServiceKey);
  const targets = (services: readonly ServiceKey[]) =>
    services.map((service) => ({ service, port: PORT, isServed: false }));
  checks.setTargets(targets(many), now);
  const later = after(now, 1);
  checks.setTargets(targets([...many, WEB]), later);
  assert.equal(checks.unready().size, MAX_CHECKED_SERVICES);
  assert.ok(checks.takeDue(later).some(({ service }) => service === WEB));
  checks.recordResult(WEB, PORT, { reason: undefined }, later);
  assert.deepEqual(checks.ready(), [WEB]);
});
