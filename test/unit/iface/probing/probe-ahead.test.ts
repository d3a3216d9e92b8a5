import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { NicSelection } from '../../../../src/iface/host/nic-selection.ts';
import { availabilityOf } from '../../../../src/iface/layer2/layer2-status.ts';
import { ProbeAhead } from '../../../../src/iface/probing/probe-ahead.ts';
import { CONFLICT_RETRY_MS, Probing } from '../../../../src/iface/probing/probing.ts';
import type { ProbeCandidate } from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { after, instant, NEVER } from '../../../../src/lib/time.ts';
import { defaultRoute, ETH0, ETH1, FakeHost, link, NEIGHBOUR } from '../../../support/fake-host.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;
const T0 = instant(1_000);
const NOBODY = () => false;

function later(...ips: readonly Ip[]): readonly ProbeCandidate[] {
  return ips.map((ip) => ({ ip, urgency: 'later' }));
}

const ON_ETH0: NicSelection = {
  kind: 'nic',
  nic: { ifIndex: ETH0, name: 'eth0', mac: NEIGHBOUR, up: true, subnets: [] },
  subnet: { network: '192.0.2.0' as Ip, length: 24 },
};

function setUp(select: (ip: Ip) => NicSelection = () => ON_ETH0) {
  const probing = new Probing();
  return { probing, candidates: new ProbeAhead(probing, select) };
}

test('candidates are probed at once, and again before their probe results expire', () => {
  const { probing, candidates } = setUp();
  candidates.replace(later(X));
  assert.ok(candidates.deadline() <= T0);
  candidates.advance(T0, NOBODY);
  assert.equal(probing.isProbing(X), true);
  probing.forget(X);
  probing.markFree(X, ETH0, T0);
  candidates.schedule(T0);
  candidates.advance(T0, NOBODY);
  assert.equal(candidates.deadline(), probing.dueAt(X));
  candidates.advance(after(probing.dueAt(X), -1), NOBODY);
  assert.equal(probing.isProbing(X), false);
  candidates.advance(probing.dueAt(X), NOBODY);
  assert.equal(probing.isProbing(X), true);
});

test('only one of several due candidates is probed at a time', () => {
  const { probing, candidates } = setUp();
  candidates.replace(later(X, Y));
  candidates.advance(T0, NOBODY);
  assert.deepEqual([probing.isProbing(X), probing.isProbing(Y)], [true, false]);
  assert.equal(candidates.deadline(), NEVER);
  probing.onArpNdpSender(X, NEIGHBOUR, T0);
  assert.ok(candidates.deadline() <= T0);
  candidates.advance(T0, NOBODY);
  assert.equal(probing.isProbing(Y), true);
});

test('a candidate is probed at once when a Service waits for it or would get it next', () => {
  const { probing, candidates } = setUp();
  const [first, second, third] = [X, Y, '192.0.2.12' as Ip] as const;
  candidates.replace([{ ip: first, urgency: 'next' }, ...later(second, third)]);
  candidates.advance(T0, NOBODY);
  assert.deepEqual([probing.isProbing(first), probing.isProbing(second)], [true, false]);
  candidates.replace([{ ip: first, urgency: 'now' }, { ip: second, urgency: 'next' }, ...later(third)]);
  candidates.advance(T0, NOBODY);
  assert.deepEqual(
    [first, second, third].map((ip) => probing.isProbing(ip)),
    [true, true, false],
  );
});

test('a candidate is skipped while the host is acquiring it', () => {
  const { probing, candidates } = setUp();
  candidates.replace(later(X, Y));
  candidates.advance(T0, (ip) => ip === X);
  assert.deepEqual([probing.isProbing(X), probing.isProbing(Y)], [false, true]);
});

test("a candidate that belongs on no NIC is not probed until the host's network changes", () => {
  let selection: NicSelection = { kind: 'none', reason: 'eth0 is down' };
  const { probing, candidates } = setUp(() => selection);
  candidates.replace(later(X));
  candidates.advance(T0, NOBODY);
  assert.equal(candidates.deadline(), NEVER);
  selection = ON_ETH0;
  candidates.schedule(T0);
  candidates.advance(T0, NOBODY);
  assert.equal(probing.isProbing(X), true);
});

test('an address that a machine answered for is probed until it is free, even when it is no longer a candidate', () => {
  const { probing, candidates } = setUp();
  candidates.replace(later(X));
  candidates.advance(T0, NOBODY);
  probing.onArpNdpSender(X, NEIGHBOUR, T0);
  candidates.replace([]);
  candidates.advance(T0, NOBODY);
  assert.equal(candidates.has(X), false);
  assert.equal(candidates.deadline(), after(T0, CONFLICT_RETRY_MS));
  candidates.advance(after(T0, CONFLICT_RETRY_MS), NOBODY);
  assert.equal(probing.isProbing(X), true);
  probing.forget(X);
  candidates.schedule(T0);
  candidates.advance(T0, NOBODY);
  assert.equal(candidates.deadline(), NEVER);
});

test('an address that a machine outside the cluster answered for stays blocked when a member releases it', () => {
  const host = new FakeHost().start();
  host.neighbours.set(X, NEIGHBOUR);
  host
    .plan([], [X])
    .advance(200)
    .deliver({ kind: 'released', ips: [X] });
  assert.equal(availabilityOf(host.machine, X, host.now).kind, 'blocked');
});

test('an address is probed again after its link was unplugged, despite earlier silence', () => {
  const host = new FakeHost().start().plan([], [X]).advance(200);
  assert.equal(availabilityOf(host.machine, X, host.now).kind, 'usable');
  host.links = [link(ETH0, 'eth0', { flags: 0x3 })];
  host.observe().advance(10_000);
  host.links = [link(ETH0, 'eth0')];
  // Another host takes the address while this one hears nothing.
  host.neighbours.set(X, NEIGHBOUR);
  host.observe();
  assert.equal(availabilityOf(host.machine, X, host.now).kind, 'blocked');
  host.want(X).advance(1_000);
  assert.equal(host.status(X), 'conflict');
  assert.equal(host.holds(X), false);
});

test('an address that moves to another NIC is probed there, despite silence on the first one', () => {
  const host = new FakeHost();
  host.links = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];
  host.putHostAddress(ETH1, '192.0.2.3' as Ip, 24);
  host.start().plan([], [X]).advance(200);
  assert.equal(availabilityOf(host.machine, X, host.now).kind, 'usable');
  host.frames.length = 0;
  host.routes = [defaultRoute(ETH1, '192.0.2.1' as Ip)];
  host.observe().want(X);
  assert.equal(host.status(X), 'probing');
  host.advance(200);
  assert.deepEqual(host.frames.filter(({ frame }) => frame === 'probe').length, 3);
  assert.equal(host.status(X), 'held');
});

test("a probe result is kept when the host's network changes but the address stays on its NIC", () => {
  const host = new FakeHost().start().plan([], [X]).advance(200);
  host.links = [link(ETH0, 'lan0')];
  host.observe();
  assert.equal(availabilityOf(host.machine, X, host.now).kind, 'usable');
  host.want(X);
  assert.equal(host.status(X), 'held');
});

describe('a member that answers for the address of a deleted Service', () => {
  const MEMBER = '02:00:00:00:00:10' as Mac;

  function deletedService(): FakeHost {
    const host = new FakeHost().start();
    host.members.set(MEMBER, 'runs');
    host.neighbours.set(X, MEMBER);
    return host.plan([], [X]);
  }

  function probesOf(host: FakeHost): readonly number[] {
    return host.frames.filter(({ frame }) => frame === 'probe').map(({ at }) => Math.round(at - 1_000));
  }

  test('is probed again at once, and the address is free when the member has removed it', () => {
    const host = deletedService().advance(30);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'unknown');
    host.neighbours.clear();
    const changes = host.evidenceChanges;
    host.advance(200);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'usable');
    assert.equal(host.evidenceChanges, changes + 1);
  });

  test('blocks the address when it still answers after a second, and is probed less and less often', () => {
    const host = deletedService().advance(999);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'unknown');
    const changes = host.evidenceChanges;
    host.advance(300);
    assert.deepEqual(availabilityOf(host.machine, X, host.now), {
      kind: 'blocked',
      reason: `${MEMBER} answers for ${X} on eth0`,
    });
    assert.equal(host.evidenceChanges, changes + 1);
    assert.deepEqual(probesOf(host), [0, 20, 40, 80, 160, 320, 640, 1_280]);
    host.advance(3_600_000);
    assert.ok(probesOf(host).length <= 75, `${probesOf(host).length} probes in an hour`);
  });

  test('is probed again at once when it has released the address', () => {
    const host = deletedService().advance(30_000);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'blocked');
    host.neighbours.clear();
    const changes = host.evidenceChanges;
    host.deliver({ kind: 'released', ips: [X] });
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'unknown');
    assert.equal(host.evidenceChanges, changes + 1);
    host.advance(200);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'usable');
  });

  test('is ignored while another Service has the address', () => {
    const host = deletedService().advance(2_000);
    host.plan([], []);
    host.hear(X, MEMBER).advance(60_000);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'unknown');
    host.plan([], [X]).advance(30);
    assert.equal(availabilityOf(host.machine, X, host.now).kind, 'unknown');
  });
});

test('the end of one probe series does not make lbd look at all other waiting addresses again', (t) => {
  const ips = Array.from({ length: 200 }, (_, at) => `192.0.2.${20 + at}`);
  const host = new FakeHost().start();
  const { mock } = t.mock.method(host.machine, 'selectNic');
  host.plan([], ips).advance(1_000);
  const looks = mock.callCount();
  for (const ip of ips) assert.equal(availabilityOf(host.machine, ip as Ip, host.now).kind, 'usable');
  assert.ok(looks <= 2 * ips.length, `${looks} looks`);
});
