import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { availabilityOf } from '../../../src/iface/layer2/layer2-status.ts';
import { AddressProbes } from '../../../src/iface/probing/address-probes.ts';
import { FAST_TIMING, LATE_REPLY_MS, SLOW_TIMING } from '../../../src/iface/probing/probing.ts';
import { RecentArpNdpSenders, SENDER_RETENTION_MS } from '../../../src/iface/wire/recent-senders.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, instant } from '../../../src/lib/time.ts';
import { ETH0, ETH1, FakeHost, NEIGHBOUR } from '../../support/fake-host.ts';

/** A Service asks for a specific address, so lbd cannot probe it before the Service exists. */

const X = '192.0.2.10' as Ip;
const T0 = instant(1_000);

function verdict(host: FakeHost): string {
  return availabilityOf(host.machine, X, host.now).kind;
}

/** This host allocates the address and then holds it. Its status is written as early as allowed, which takes 8 ms. */
function named(prepare: (host: FakeHost) => void = () => {}): {
  readonly host: FakeHost;
  readonly at: number;
} {
  const host = new FakeHost().start();
  prepare(host);
  const startedAt = host.now;
  host.plan([], [X]);
  while (verdict(host) === 'unknown') host.advance(1);
  if (verdict(host) === 'blocked') return { host, at: host.now - startedAt };
  host.advance(8).want(X);
  while (host.status(X) === 'probing') host.advance(1);
  return { host, at: host.now - startedAt };
}

test('the address is held 40 ms after its Service appeared, including 8 ms in which the status is written', () => {
  const { host, at } = named();
  assert.equal(host.status(X), 'held');
  assert.equal(at, 40);
  const asked = host.frames.filter(({ ip, frame }) => ip === X && frame === 'probe');
  assert.deepEqual(
    asked.map(({ at: sentAt }) => sentAt - T0),
    [0, 8, 16],
  );
});

test('an address that another machine answers for is not allocated', () => {
  const { host } = named(({ neighbours }) => neighbours.set(X, NEIGHBOUR));
  assert.equal(verdict(host), 'blocked');
});

test('a reply while the status is being written keeps the address off the host', () => {
  const host = new FakeHost().start().plan([], [X]).advance(24);
  assert.equal(verdict(host), 'usable');
  host.hear(X, NEIGHBOUR).want(X).advance(100);
  assert.equal(host.status(X), 'conflict');
  assert.deepEqual(host.programs, []);
});

describe('a machine that answers late', () => {
  const answer = { ip: X, mac: NEIGHBOUR, kind: 'has', isReply: true } as const;

  test(`gets the address back within ${LATE_REPLY_MS} ms`, () => {
    const { host } = named();
    host.advance(LATE_REPLY_MS);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender: answer });
    assert.equal(host.status(X), 'conflict');
    assert.equal(
      [...host.kernel.values()].some(({ ip }) => ip === X),
      false,
    );
    assert.ok(host.reports.some(({ kind }) => kind === 'conflict'));
  });

  test('gets the address back even when this host has claimed it in the meantime', () => {
    const { host } = named();
    host.grant({ kind: 'return' }, X);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender: answer });
    assert.equal(host.status(X), 'conflict');
  });

  test('is a conflict after that time, and at once when it is a member or sends a request', () => {
    const { host } = named();
    host.hear(X, NEIGHBOUR);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender: answer, member: 'runs' });
    assert.equal(host.status(X), 'held');
    host.advance(LATE_REPLY_MS + 1);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender: answer });
    assert.equal(host.status(X), 'held');
  });
});

test('a machine that recently had the address gets time to answer, unless it is a member', () => {
  const recentSenders = new RecentArpNdpSenders();
  const member = '02:00:00:00:00:51' as Mac;
  const questions = new AddressProbes(undefined, {
    recentSenders,
    memberOf: (mac) => (mac === member ? 'runs' : undefined),
  });
  assert.equal(questions.timingFor(X, ETH0, T0), FAST_TIMING);
  recentSenders.record({ ip: X, mac: NEIGHBOUR, kind: 'has' }, ETH0, T0);
  assert.equal(questions.timingFor(X, ETH0, after(T0, SENDER_RETENTION_MS)), SLOW_TIMING);
  assert.equal(questions.timingFor(X, ETH1, T0), FAST_TIMING);
  assert.equal(questions.timingFor(X, ETH0, after(T0, SENDER_RETENTION_MS + 1)), FAST_TIMING);
  recentSenders.record({ ip: X, mac: member, kind: 'has' }, ETH0, T0);
  assert.equal(questions.timingFor(X, ETH0, T0), FAST_TIMING);
  questions.probing.markFree(X, ETH0, T0);
  questions.probing.onArpNdpSender(X, NEIGHBOUR, T0);
  assert.equal(questions.timingFor(X, ETH0, T0), SLOW_TIMING);
});
