import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Acquisition, MemberName } from '../../../src/election/types.ts';
import { addressStatuses } from '../../../src/iface/layer2/layer2-status.ts';
import { RESUME_CHECK_MS } from '../../../src/iface/probing/resume-checks.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { after, NEVER } from '../../../src/lib/time.ts';
import { ETH0, ETH1, FakeHost, link, NEIGHBOUR } from '../../support/fake-host.ts';

/** How an address comes to be held, for each way in which this host acquires it, and how it is released. */

const VIP = '192.0.2.10';
const OTHER = '192.0.2.11';
const OLD = '02:00:00:00:00:10' as Mac;
const OLD_IP = '192.0.2.3' as Ip;
const RETURN: Acquisition = { kind: 'return' };

function handOver(host: FakeHost, forMs = 400): Acquisition {
  return { kind: 'hand-over', from: 'node-a' as MemberName, until: after(host.now, forMs) };
}

function takeOver(host: FakeHost, lifetimeLeftMs = 10_000): Acquisition {
  const previousOwner = {
    name: 'node-a' as MemberName,
    mac: OLD,
    ip: OLD_IP,
    notBefore: after(host.now, 50),
    minDelayMs: 220,
    lifetimeEndsAt: after(host.now, lifetimeLeftMs),
    lifetimeLateMs: 1_500,
  };
  return { kind: 'take-over', previousOwner };
}

function states(host: FakeHost, ip: string): readonly string[] {
  return host.states.filter((each) => each.ip === ip).map(({ state }) => state);
}

function kinds(host: FakeHost): readonly string[] {
  return host.frames.map(({ frame }) => frame);
}

test('return: an address is added after three probes 20 ms apart, whatever earlier probes found', () => {
  const host = new FakeHost().start().plan([], [VIP]).advance(500);
  host.frames.length = 0;
  host.grant(RETURN, VIP).advance(59);
  assert.equal(host.holds(VIP), false);
  host.advance(1);
  assert.equal(host.holds(VIP), true);
  assert.deepEqual(kinds(host), ['probe', 'probe', 'probe', 'announce']);
});

test('return: a reply is a conflict, and the address is probed again after 1, 2, 4 … s until it is silent', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.grant(RETURN, VIP).advance(100);
  assert.equal(host.status(VIP), 'conflict');
  assert.match(addressStatuses(host.machine, host.now)[0]?.reason ?? '', /lbd probes again in 0\.9 s$/);
  host.advance(10_000);
  const asked = host.frames.filter(({ frame }) => frame === 'probe').map(({ at }) => Math.round(at - 1_000));
  assert.deepEqual(asked, [0, 1_000, 3_000, 7_000]);
  host.neighbours.clear();
  host.advance(8_000);
  assert.equal(host.status(VIP), 'held');
  assert.deepEqual(states(host, VIP), ['taking', 'conflict', 'taking', 'held']);
});

test('hand-over: the address is added at once and announced, though its owner still answers', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, OLD);
  host.grant(handOver(host), VIP);
  assert.equal(host.holds(VIP), true);
  assert.deepEqual(states(host, VIP), ['taking', 'held']);
  host.advance(0);
  assert.deepEqual(kinds(host), ['announce']);
});

test('hand-over: an address is held only after its announcement, because the owner then removes it', () => {
  const host = new FakeHost().start();
  const ips = Array.from({ length: 200 }, (_, index) => `192.0.2.${index + 20}`);
  host
    .grant(handOver(host), ...ips)
    .advance(1)
    .plan([], [])
    .advance(1);
  host.states.length = 0;
  host.frames.length = 0;
  // Together these need more announcements than the frame budget allows at once.
  host.grant(handOver(host), ...ips).advance(1_000);
  const held = host.states.filter(({ state }) => state === 'held');
  assert.equal(held.length, ips.length);
  assert.ok(held.some(({ at }) => at > (held[0]?.at ?? NEVER)));
  for (const { ip, at } of held) {
    const announced = host.frames.find((frame) => frame.ip === ip && frame.frame === 'announce');
    assert.ok(announced !== undefined && announced.at <= at, `${ip} is held before it is announced`);
  }
});

test('hand-over: lbd probes for the address when the process was frozen until the offer had ended', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, OLD);
  host.freezeMs = 401;
  host.grant(handOver(host), VIP).advance(200);
  assert.equal(host.holds(VIP), false);
  assert.equal(host.status(VIP), 'conflict');
});

test('hand-over: a slow add succeeds while the owner still waits, and not later', () => {
  for (const [waitsMs, isTaken] of [
    [1_600, true],
    [1_400, false],
  ] as const) {
    const host = new FakeHost();
    host.links = [link(ETH0, 'eth0', { flags: 0x2 })];
    host.start().grant(handOver(host, waitsMs), VIP).advance(1_000);
    host.neighbours.set(VIP as Ip, OLD);
    host.links = [link(ETH0, 'eth0')];
    host.freezeMs = 500;
    host.observe().advance(600);
    assert.equal(host.holds(VIP), isTaken, `${waitsMs}`);
  }
});

test('hand-over: an offer is void when the NIC comes up after the offer has ended', () => {
  const host = new FakeHost();
  host.links = [link(ETH0, 'eth0', { flags: 0x2 })];
  host.start().grant(handOver(host), VIP).advance(1_000);
  host.neighbours.set(VIP as Ip, OLD);
  host.links = [link(ETH0, 'eth0')];
  host.observe().advance(200);
  assert.equal(host.holds(VIP), false);
  assert.equal(host.status(VIP), 'conflict');
});

test('hand-over: an address that is lost later is probed before it is reacquired', () => {
  const host = new FakeHost().start();
  host.grant(handOver(host), VIP).advance(100);
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.pause(40_000).advance(200);
  assert.equal(host.status(VIP), 'conflict');
});

test('failover: a silent VIP is added at the earliest failover time, not before, and announced at once', () => {
  const host = new FakeHost().start();
  host.grant(takeOver(host), VIP, OTHER).advance(49);
  assert.deepEqual(states(host, VIP), ['taking']);
  assert.equal(host.holds(VIP), false);
  host.advance(1);
  assert.deepEqual([host.holds(VIP), host.holds(OTHER)], [true, true]);
  assert.deepEqual(states(host, VIP), ['taking', 'held']);
  assert.deepEqual(kinds(host).slice(-2), ['announce', 'announce']);
});

test('failover: status names a previous owner that still answers and since when; the VIP is acquired when it stops', () => {
  const host = new FakeHost().start();
  for (const ip of [VIP as Ip, OLD_IP]) host.neighbours.set(ip, OLD);
  host.grant(takeOver(host), VIP).advance(2_000);
  const [status] = addressStatuses(host.machine, host.now);
  assert.equal(status?.state, 'probing');
  assert.match(status?.reason ?? '', /^node-a \(02:00:00:00:00:10\) still answers for it after 2\.0 s;/);
  assert.equal(host.reports.filter(({ kind }) => kind === 'still-served').length, 1);
  host.advance(8_000);
  host.neighbours.delete(VIP as Ip);
  const from = host.now;
  host.advance(1_000);
  assert.equal(host.holds(VIP), true);
  const heldAt = host.states.find(({ state }) => state === 'held')?.at ?? NEVER;
  assert.ok(heldAt - from <= 41, `held after ${heldAt - from} ms`);
});

test('failover: status reports a switch that answers for the previous owner, and how long lbd waits', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, OLD);
  host.grant(takeOver(host), VIP).advance(1_000);
  assert.match(
    addressStatuses(host.machine, host.now)[0]?.reason ?? '',
    /^node-a sends no heartbeats, .* in 10\.0 s$/,
  );
  host.advance(10_100);
  assert.equal(host.holds(VIP), true);
});

test('failover: a reply from a third MAC is a conflict, and the address is probed again soon', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.grant(takeOver(host), VIP, OTHER).advance(500);
  assert.equal(host.status(VIP), 'conflict');
  assert.equal(host.status(OTHER), 'held');
  host.neighbours.clear();
  host.advance(1_000);
  assert.equal(host.status(VIP), 'held');
});

test('a reply from a member whose lbd has exited is a conflict on first use only, not on a return or failover', () => {
  const sender = { ip: VIP as Ip, mac: NEIGHBOUR, kind: 'has' } as const;
  const hear = (entry: (host: FakeHost) => Acquisition, member: 'runs' | 'ended'): string | undefined => {
    const host = new FakeHost().start();
    host.grant(entry(host), VIP).advance(5);
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender, member });
    return host.advance(200).status(VIP);
  };
  for (const entry of [takeOver, () => RETURN]) {
    assert.equal(hear(entry, 'ended'), 'held');
    assert.equal(hear(entry, 'runs'), 'conflict');
  }
  assert.equal(
    hear(() => ({ kind: 'first' }), 'ended'),
    'conflict',
  );
});

test('failover: lbd waits for an owner whose lbd has exited, even when it probes each VIP individually', () => {
  const host = new FakeHost().start();
  host.members.set(OLD, 'ended');
  const ips = [VIP, OTHER, '192.0.2.12', '192.0.2.13'];
  for (const ip of [...ips, OLD_IP]) host.neighbours.set(ip as Ip, OLD);
  host.grant(takeOver(host), ...ips).advance(300);
  // The lifetime has not ended and some addresses are gone. The owner may still have the others.
  for (const ip of ips.slice(0, 3)) host.neighbours.delete(ip as Ip);
  host.advance(500);
  assert.deepEqual(
    ips.map((ip) => host.holds(ip)),
    [true, true, true, false],
  );
});

test('failover: an earlier reply is forgotten when it came from the host that is now the previous owner', () => {
  const host = new FakeHost().start();
  host.neighbours.set(VIP as Ip, OLD);
  host.grant(RETURN, VIP).advance(100);
  assert.equal(host.status(VIP), 'conflict');
  host.neighbours.clear();
  host.grant(takeOver(host), VIP).advance(50);
  assert.equal(host.status(VIP), 'held');
});

test('failover: lbd yields to another host that probes for the address, and then finds that host has it', () => {
  const host = new FakeHost().start();
  host.grant(takeOver(host), VIP).advance(20);
  host.hear(VIP, '02:00:00:00:00:01' as Mac, 'wants').advance(40);
  assert.equal(host.holds(VIP), false);
  host.hear(VIP, '02:00:00:00:00:01' as Mac).advance(500);
  assert.equal(host.status(VIP), 'conflict');
});

test('failover: lbd probes again when the process was frozen during the add', () => {
  const host = new FakeHost().start().grant(RETURN);
  host.grant(takeOver(host), VIP).advance(49);
  host.freezeMs = 2_000;
  host.advance(1);
  assert.equal(host.holds(VIP), false);
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.advance(200);
  assert.equal(host.status(VIP), 'conflict');
});

test('a changed acquisition kind has no effect while the VIP is held', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  host.frames.length = 0;
  host.programs.length = 0;
  host.grant(RETURN, VIP).grant(handOver(host), VIP).grant(takeOver(host), VIP).advance(2_000);
  assert.equal(host.status(VIP), 'held');
  assert.deepEqual(host.programs, []);
  assert.ok(host.frames.every(({ frame }) => frame === 'announce'));
});

test('an address found in the kernel at start is held, however this host acquires it', () => {
  const host = new FakeHost();
  host.putOwnAddress(ETH0, VIP as Ip, 32, 20);
  host.start().grant(RETURN, VIP).advance(100);
  assert.equal(host.status(VIP), 'held');
  assert.ok(host.frames.every(({ frame }) => frame === 'announce'));
});

test('withdraw: the address is removed at once, and probed before it is reacquired', () => {
  const host = new FakeHost().start().want(VIP, OTHER).advance(500);
  host.deliver({ kind: 'withdraw', ips: [VIP as Ip] });
  assert.deepEqual([host.holds(VIP), host.holds(OTHER)], [false, true]);
  assert.deepEqual(states(host, VIP), ['taking', 'held', 'absent']);
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.want(VIP, OTHER);
  assert.equal(host.status(VIP), 'conflict');
});

test('withdraw: an older notification from the kernel does not restore the address', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  const stale = [...host.kernel.values()].filter(({ ip }) => ip === VIP);
  const effects = host.machine.step({ kind: 'withdraw', ips: [VIP as Ip] }, host.now);
  assert.ok(effects.some((effect) => effect.kind === 'program' && effect.requests[0]?.op === 'remove'));
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.grant(RETURN, VIP).deliver({ kind: 'addresses-changed', present: stale, gone: [] });
  assert.equal(host.status(VIP), 'conflict');
  host.deliver({ kind: 'addresses-changed', present: [], gone: stale });
  assert.equal(host.status(VIP), 'conflict');
});

test('renewals forbidden: the address expires; it is renewed when renewals are allowed again in time', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.programs.length = 0;
  host.advance(10_000);
  assert.deepEqual(host.programs, []);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  host.advance(RESUME_CHECK_MS);
  const asked: readonly FakeHost['programs'][number][] = host.programs;
  assert.deepEqual(
    asked.map(({ requests }) => requests.map(({ op }) => op)),
    [['renew']],
  );
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: undefined });
  host.advance(40_000);
  assert.equal(host.holds(VIP), false);
  assert.ok(host.reports.some(({ kind }) => kind === 'lost'));
  assert.equal(host.status(VIP), 'probing');
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: undefined });
  host.advance(200);
  assert.equal(host.status(VIP), 'held');
});

test('renewals forbidden on one NIC: addresses on other NICs are renewed', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH1 });
  host.advance(60_000);
  assert.equal(host.holds(VIP), true);
});

test('renewals forbidden: no address is added or repaired until renewals are allowed again', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: undefined });
  host.removeByHand(VIP);
  host.want(VIP, OTHER).advance(2_000);
  assert.deepEqual([host.holds(VIP), host.holds(OTHER)], [false, false]);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: undefined });
  host.advance(500);
  assert.deepEqual([host.holds(VIP), host.holds(OTHER)], [true, true]);
});

test('renewals forbidden: an address that had an owner is probed again afterwards, despite earlier silence', () => {
  const host = new FakeHost().start();
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: undefined });
  host.grant(RETURN, VIP).advance(2_000);
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: undefined });
  host.advance(200);
  assert.equal(host.holds(VIP), false);
});

test('renewals forbidden: a new VIP is probed again afterwards too, because its probes may not have got through', () => {
  const host = new FakeHost().start();
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.plan([VIP], [OTHER]).advance(2_000);
  for (const ip of [VIP, OTHER]) host.neighbours.set(ip as Ip, NEIGHBOUR);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  host.advance(200);
  assert.equal(host.status(VIP), 'conflict');
  assert.equal(host.machine.probeResult(OTHER as Ip, host.now)?.kind, 'answered');
});

test('isStillValid() is false for a stale request', () => {
  const host = new FakeHost().start().want(VIP).advance(500);
  const request = {
    op: 'renew',
    ip: VIP as Ip,
    ifIndex: ETH0,
    prefixLength: 32,
    lifetimeMs: 30_000,
  } as const;
  assert.equal(host.machine.isStillValid(request, host.now), true);
  assert.equal(host.machine.isStillValid({ ...request, ifIndex: ETH1 }, host.now), false);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  assert.equal(host.machine.isStillValid(request, host.now), false);
  assert.equal(host.machine.isStillValid({ ...request, op: 'remove' }, host.now), true);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  host.deliver({ kind: 'withdraw', ips: [VIP as Ip] });
  assert.equal(host.machine.isStillValid(request, host.now), false);
});

test('the lease is the longest remaining lifetime of all addresses', () => {
  const host = new FakeHost().start();
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), 0);
  assert.equal(host.machine.lifetimes.lastRenewedAt, undefined);
  host.want(VIP).advance(150);
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), 30_000);
  const addedAt = host.now;
  host.advance(5_000);
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), 25_000);
  host.advance(3_000);
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), 29_500);
  assert.equal(host.machine.lifetimes.lastRenewedAt, after(addedAt, 7_500));
  host.want();
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), 0);
});

test('a permanent address has a lease without end', () => {
  const host = new FakeHost({ prefix: 'host', lifetimeMs: 0 }).start().want(VIP).advance(500);
  assert.equal(host.machine.lifetimes.lifetimeLeftMs(host.now), undefined);
});

test('1,000 VIPs fail over at the earliest failover time, and are announced within the frame budget', () => {
  const ips = Array.from({ length: 1_000 }, (_, index) => `10.0.${16 + (index >> 8)}.${index & 255}`);
  const host = new FakeHost();
  host.putHostAddress(ETH0, '10.0.0.1' as Ip, 16);
  host.start();
  host.grant(takeOver(host), ...ips).advance(50);
  assert.equal(ips.filter((ip) => host.holds(ip)).length, 1_000);
  host.advance(200);
  const announced = new Set(host.frames.flatMap(({ frame, ip }) => (frame === 'announce' ? [ip] : [])));
  assert.equal(announced.size, 1_000);
});

test('the host with the lower MAC goes first when two hosts probe for the same address, and the other probes again', () => {
  const lower = '02:00:00:00:00:01' as Mac;
  const yielding = new FakeHost().start().want(VIP).advance(140);
  yielding.hear(VIP, lower, 'wants').advance(200);
  assert.equal(yielding.holds(VIP), false);
  yielding.advance(60);
  assert.equal(yielding.holds(VIP), true);
  const first = new FakeHost().start().want(VIP).advance(140);
  first.hear(VIP, NEIGHBOUR, 'wants').advance(10);
  assert.equal(first.holds(VIP), true);
});

test('a host that keeps probing and never takes the address does not block it', () => {
  const host = new FakeHost().start().want(VIP);
  for (let round = 0; round < 80; round++) host.hear(VIP, '02:00:00:00:00:01' as Mac, 'wants').advance(10);
  assert.equal(host.holds(VIP), true);
});

test('announce: held addresses are announced again in a series, others are not', () => {
  const host = new FakeHost().start().want(VIP).advance(5_000);
  host.frames.length = 0;
  host.deliver({ kind: 'announce', ips: [VIP as Ip, OTHER as Ip] });
  host.advance(4_000);
  const frames = host.frames.filter(({ isRoutine }) => isRoutine !== true);
  assert.equal(frames.length, 5);
  assert.ok(frames.every(({ ip, frame }) => ip === VIP && frame === 'announce'));
});

test('a late announcement from the previous owner is answered at once after a hand-over', () => {
  const former = '02:00:00:00:00:10' as Mac;
  const host = new FakeHost().start();
  host.members.set(former, 'runs');
  const hear = () => {
    host.frames.length = 0;
    const sender = { ip: VIP as Ip, mac: former, kind: 'has' } as const;
    host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender, member: 'runs' });
    return host.frames.filter(({ frame }) => frame === 'announce').length;
  };
  host.grant({ kind: 'hand-over', from: 'h2' as MemberName, until: after(host.now, 50) }, VIP);
  assert.equal(host.status(VIP), 'held');
  host.advance(5);
  assert.equal(hear(), 1);
  host.advance(10_000);
  assert.equal(hear(), 0, 'later, the claims decide');
});
