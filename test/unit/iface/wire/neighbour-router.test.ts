import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  initialNeighbour,
  type NeighbourEffect,
  type NeighbourEvent,
  neighbourDeadline,
  otherRouters,
  stepNeighbour,
} from '../../../../src/iface/wire/neighbour-router.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { seededRandom } from '../../../../src/lib/prng.ts';
import { instant } from '../../../../src/lib/time.ts';
import { fc, runs } from '../../fast-check.ts';

const [ONE, TWO, THREE] = ['fe80::1', 'fe80::2', 'fe80::3'] as unknown as readonly [Ip, Ip, Ip];

/** One NIC with its own clock; `sent` has what it sent, with the second. */
class Link {
  readonly sent: (readonly [NeighbourEffect, number])[] = [];
  session: Ip | undefined;
  nowMs = 0;
  state = initialNeighbour(undefined);
  readonly #random: () => number;

  constructor(random: () => number = () => 0.5) {
    this.#random = random;
  }

  tell(event: NeighbourEvent): this {
    const hasSession = (router: Ip) => router === this.session;
    const moment = { now: instant(this.nowMs), random: this.#random, hasSession };
    const { state, effects } = stepNeighbour(this.state, event, moment);
    this.state = state;
    for (const effect of effects) this.sent.push([effect, this.nowMs / 1_000]);
    return this;
  }

  hear(by: Ip): this {
    return this.tell({ kind: 'advertised', by });
  }

  ready(isReady = true): this {
    return this.tell({ kind: 'link-changed', isReady });
  }

  /** Runs until that second, with each timer at its time. */
  wait(untilS: number): this {
    for (;;) {
      const due = neighbourDeadline(this.state);
      if (due > untilS * 1_000) break;
      assert.ok(due > this.nowMs || this.sent.length === 0, 'a timer is due once');
      this.nowMs = due;
      this.tell({ kind: 'time-passed' });
    }
    this.nowMs = untilS * 1_000;
    return this;
  }

  times(effect: NeighbourEffect): readonly number[] {
    return this.sent.flatMap(([kind, at]) => (kind === effect ? [at] : []));
  }
}

test('a NIC that comes up solicits and advertises at once, solicits three times, and advertises every 10 s at most', () => {
  const link = new Link().ready().wait(60);
  assert.deepEqual(link.times('solicit'), [0, 4, 8]);
  assert.deepEqual(link.times('advertise'), [0, 8.75, 17.5, 26.25, 35, 43.75, 52.5]);
  assert.deepEqual(new Link(() => 0).ready().wait(25).times('advertise'), [0, 10, 20]);
});

test('the first router that advertises becomes the peer, and soon gets an advertisement', () => {
  const link = new Link().ready().wait(5).hear(ONE).wait(7);
  assert.equal(link.state.router, ONE);
  assert.deepEqual(link.times('solicit'), [0, 4]);
  assert.deepEqual(link.times('advertise'), [0, 5.25]);
});

test('a solicitation is answered after a random delay, and 3 s after the last advertisement', () => {
  const link = new Link().ready().wait(1).tell({ kind: 'solicited' }).tell({ kind: 'solicited' }).wait(5);
  assert.deepEqual(link.times('advertise'), [0, 3.25]);
  link.tell({ kind: 'solicited' }).wait(7);
  assert.deepEqual(link.times('advertise'), [0, 3.25, 6.5]);
});

test('a router is not forgotten when it is silent or the NIC is down', () => {
  const link = new Link().ready().hear(ONE).wait(7_200).ready(false).wait(7_300);
  const before = link.sent.length;
  assert.equal(link.wait(7_400).sent.length, before, 'nothing is sent while the NIC is down');
  assert.equal(link.ready().wait(7_500).state.router, ONE);
});

test('another router replaces a peer that is silent and has no session', () => {
  const link = new Link().ready().hear(ONE).wait(20).hear(TWO);
  assert.deepEqual(link.times('solicit'), [0, 20], 'the first one is asked');
  assert.equal(link.wait(23.9).state.router, ONE);
  assert.equal(link.wait(24).state.router, TWO);
  assert.deepEqual(otherRouters(link.state), []);
});

test('a silent router stays the peer while its session is up, even if others advertise', () => {
  const link = new Link().ready().hear(ONE);
  link.session = ONE;
  link.ready(false).ready().wait(1).hear(TWO).wait(60);
  assert.equal(link.state.router, ONE);
  link.session = undefined;
  assert.equal(link.tell({ kind: 'time-passed' }).state.router, TWO, 'the session has decided');
});

test('the first of several routers stays the peer, and otherRouters() returns the others', () => {
  const link = new Link().ready();
  for (let second = 0; second < 120; second += 10) link.wait(second).hear(TWO).hear(THREE).hear(ONE);
  assert.equal(link.state.router, TWO);
  assert.deepEqual(otherRouters(link.state), [ONE, THREE]);
  assert.deepEqual(link.times('solicit'), [0], 'while they are heard nobody is asked');
  link.wait(2_000).hear(TWO);
  assert.deepEqual(otherRouters(link.state), [], 'half an hour later');
});

test('the router from before a restart stays the peer until another one replaces it', () => {
  const link = new Link();
  link.state = initialNeighbour(ONE);
  assert.equal(link.ready().state.router, ONE);
  assert.equal(link.wait(1).hear(TWO).state.router, ONE);
  assert.equal(link.wait(4).state.router, TWO);
});

test('property: the number of routers is bounded, the rate limits hold, and no timer stalls', async () => {
  const event = fc.oneof(
    fc.record({
      kind: fc.constant('advertised' as const),
      by: fc.nat(40).map((n) => `fe80::${n + 1}` as Ip),
    }),
    fc.record({ kind: fc.constant('link-changed' as const), isReady: fc.boolean() }),
    fc.constant({ kind: 'solicited' as const }),
  );
  const steps = fc.array(fc.tuple(event, fc.integer({ min: 0, max: 5_000 }), fc.boolean()), {
    maxLength: 80,
  });
  await fc.assert(
    fc.property(steps, fc.nat(), (drawn, seed) => {
      const link = new Link(seededRandom(seed)).ready();
      for (const [next, pauseMs, isUp] of drawn) {
        link.session = isUp ? link.state.router : undefined;
        link.tell(next).wait((link.nowMs + pauseMs) / 1_000);
        assert.ok(otherRouters(link.state).length <= 16);
      }
      const gaps = (effect: NeighbourEffect) =>
        link.times(effect).map((at, index, all) => at - (all[index - 1] ?? Number.NEGATIVE_INFINITY));
      assert.ok(gaps('advertise').every((gap) => gap >= 2.999));
      assert.ok(gaps('solicit').every((gap) => gap >= 0.999));
    }),
    { numRuns: runs(500) },
  );
});
