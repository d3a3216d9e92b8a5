import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Acquisition, MemberName } from '../../../../src/election/types.ts';
import { FAILOVER_PROBE_COUNT } from '../../../../src/iface/probing/failover-probe-group.ts';
import { SAMPLE_COUNT } from '../../../../src/iface/probing/failover-probes.ts';
import { MAX_EVIDENCE_AGE_MS } from '../../../../src/iface/probing/renewal-permit.ts';
import {
  ELECTION_WAIT_MS,
  MAX_INTERRUPTIONS,
  RESUME_CHECK_MS,
} from '../../../../src/iface/probing/resume-checks.ts';
import { type Ip, prefixOf } from '../../../../src/lib/ip.ts';
import { after } from '../../../../src/lib/time.ts';
import { ETH0, FakeHost, NEIGHBOUR } from '../../../support/fake-host.ts';
import { IS_TEST_ALL } from '../../../support/level.ts';

/** After a pause or a network cut, lbd probes held addresses before it renews them (safety rule 3). */
const VIP = '192.0.2.10';
const RETURN: Acquisition = { kind: 'return' };

function holding(count: number): FakeHost {
  const host = new FakeHost().start();
  host.grant(RETURN, ...addresses(count)).advance(8_000);
  return host;
}

function addresses(count: number): string[] {
  return Array.from({ length: count }, (_, index) => `192.0.2.${10 + index}`);
}

/** The host was paused. A peer has since confirmed its claims. */
function paused(host: FakeHost): FakeHost {
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.frames.length = 0;
  host.programs.length = 0;
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  return host;
}

function renewed(host: FakeHost): string[] {
  return host.programs.flatMap(({ requests }) =>
    requests.flatMap(({ op, ip }) => (op === 'renew' ? ip : [])),
  );
}

function probed(host: FakeHost): string[] {
  return host.frames.flatMap(({ frame, ip }) => (frame === 'probe' ? ip : []));
}

function hearMember(host: FakeHost, ip: string): void {
  const sender = { ip: ip as Ip, mac: NEIGHBOUR, kind: 'has' } as const;
  host.deliver({ kind: 'sender-seen', ifIndex: ETH0, sender, member: 'runs' });
}

test('a few samples are probed several times before all addresses are renewed', () => {
  const host = paused(holding(12));
  host.advance(RESUME_CHECK_MS - 1);
  assert.deepEqual(renewed(host), []);
  assert.equal(probed(host).length, SAMPLE_COUNT * FAILOVER_PROBE_COUNT);
  assert.equal(new Set(probed(host)).size, SAMPLE_COUNT);
  host.advance(1);
  assert.equal(renewed(host).length, 12);
  assert.equal(probed(host).length, SAMPLE_COUNT * FAILOVER_PROBE_COUNT);
});

test('a renewal that becomes due during the probes waits for their end', () => {
  const host = holding(1);
  const dueAt = host.machine.deadline();
  host.advance(dueAt - 10 - host.now);
  paused(host).advance(RESUME_CHECK_MS - 1);
  assert.ok(host.now > dueAt);
  assert.deepEqual(renewed(host), []);
  host.advance(1);
  assert.deepEqual(renewed(host), [VIP]);
});

test('each check probes other samples than the last one', () => {
  const host = holding(12);
  const asked = new Set<string>();
  for (let pause = 0; pause < 4; pause++) {
    paused(host).advance(1_000);
    for (const ip of probed(host)) asked.add(ip);
  }
  assert.equal(asked.size, 12);
});

test('isStillValid() is false for a queued renewal until the probes are over', () => {
  const host = holding(1);
  const request = {
    op: 'renew',
    ip: VIP as Ip,
    ifIndex: ETH0,
    prefixLength: 32,
    lifetimeMs: 30_000,
  } as const;
  paused(host).advance(RESUME_CHECK_MS - 1);
  assert.equal(host.machine.isStillValid(request, host.now), false);
  host.advance(1);
  assert.equal(host.machine.isStillValid(request, host.now), true);
});

test('nothing is announced until the probes are over', () => {
  const host = holding(1);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.deliver({ kind: 'announce', ips: [VIP as Ip] });
  paused(host).advance(RESUME_CHECK_MS - 1);
  host.deliver({ kind: 'announce', ips: [VIP as Ip] });
  const announced = () => host.frames.filter(({ frame }) => frame === 'announce').length;
  assert.equal(announced(), 0);
  host.advance(1);
  assert.equal(announced(), 1);
});

test('all addresses are probed when a member answers, and renewals wait until the epochs can have been compared', () => {
  const host = paused(holding(12));
  host.advance(20);
  const [first = VIP] = probed(host);
  hearMember(host, first);
  assert.ok(host.reports.some((report) => report.kind === 'rival-heard' && report.ip === first));
  host.advance(ELECTION_WAIT_MS - 1);
  assert.equal(new Set(probed(host)).size, 12);
  assert.deepEqual(renewed(host), []);
  // The member's epoch is higher.
  host.deliver({ kind: 'withdraw', ips: [first as Ip] });
  host.advance(1);
  assert.deepEqual(
    renewed(host).sort(),
    addresses(12)
      .filter((ip) => ip !== first)
      .sort(),
  );
  assert.equal(host.holds(first), false);
});

test('an address is renewed when this host has the higher epoch, although a member goes on answering for it', () => {
  const host = paused(holding(3));
  for (let heardMs = 0; heardMs < 1_000; heardMs += 50) {
    hearMember(host, VIP);
    host.advance(50);
  }
  assert.equal(new Set(renewed(host)).size, 3);
});

test('an address is defended and renewed when a machine that is not a member answers', () => {
  const host = holding(1);
  host.neighbours.set(VIP as Ip, NEIGHBOUR);
  paused(host).advance(RESUME_CHECK_MS);
  assert.deepEqual(renewed(host), [VIP]);
  assert.equal(host.frames.filter(({ frame }) => frame === 'announce').length, 1);
});

test('thousands of addresses are probed within the frame budget of the NIC', () => {
  const host = new FakeHost();
  host.putHostAddress(ETH0, '10.0.0.2' as Ip, 16);
  host.start();
  const ips = Array.from(
    { length: IS_TEST_ALL ? 2_000 : 1_000 },
    (_, index) => `10.0.${1 + (index >> 8)}.${index & 255}`,
  );
  host.grant(RETURN, ...ips).advance(8_000);
  paused(host).advance(5);
  hearMember(host, ips[0] ?? VIP);
  host.advance(1_000);
  assert.equal(new Set(probed(host)).size, ips.length);
  for (const at of new Set(host.frames.map((frame) => frame.at))) {
    const within = host.frames.filter((frame) => frame.at >= at && frame.at < at + 100).length;
    assert.ok(within <= 256 + 500 + 5, `${within} within 100 ms`);
  }
  assert.equal(new Set(renewed(host)).size, ips.length);
});

test('a host that is paused again and again finally renews after a short check', () => {
  const host = holding(3);
  for (let pause = 0; pause < MAX_INTERRUPTIONS; pause++) {
    paused(host).advance(20);
    assert.deepEqual(renewed(host), [], `${pause}`);
  }
  paused(host).advance(20);
  assert.equal(new Set(renewed(host)).size, 3);
  assert.equal(probed(host).length, 3);
  paused(host).advance(20);
  assert.deepEqual(renewed(host), [], 'the next one is a whole one');
});

test('unsent probes are repeated, but a NIC that sends nothing does not block renewals for long', () => {
  const host = holding(1);
  host.sends = false;
  paused(host).advance(RESUME_CHECK_MS);
  assert.deepEqual(renewed(host), []);
  host.advance(500);
  assert.deepEqual(renewed(host), [VIP]);
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.programs.length = 0;
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
  host.sends = true;
  host.frames.length = 0;
  host.advance(200);
  assert.equal(probed(host).length, FAILOVER_PROBE_COUNT);
  assert.deepEqual(renewed(host), [VIP]);
});

test('an address acquired during the check does not wait for it', () => {
  const host = holding(3);
  paused(host);
  const handOver: Acquisition = { kind: 'hand-over', from: 'h2' as MemberName, until: after(host.now, 300) };
  host.grant(handOver, ...addresses(4));
  assert.equal(host.holds('192.0.2.13'), true);
  assert.equal(host.frames.filter(({ frame, ip }) => frame === 'announce' && ip === '192.0.2.13').length, 1);
  assert.deepEqual(renewed(host), []);
});

const TURN_MS = 150;

/** A stall, and then a peer's confirmation. The next stall comes before any timer. */
function busyTurn(host: FakeHost, stallMs = TURN_MS): void {
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.pause(stallMs);
  host.deliver({ kind: 'renewals', allowed: true, ifIndex: ETH0 });
}

/** A host that has stalled in every turn for a while, and whose next renewal is due within the next turn. */
function starved(): FakeHost {
  const host = holding(1);
  const { lastRenewedAt = host.now, lifetimeMs } = host.machine.lifetimes;
  while (host.now + TURN_MS < lastRenewedAt + lifetimeMs / 4) busyTurn(host);
  host.frames.length = 0;
  host.programs.length = 0;
  return host;
}

test('a host that stalls in every turn renews on schedule, but announces nothing', () => {
  const host = starved();
  host.deliver({ kind: 'announce', ips: [VIP as Ip] });
  for (let turn = 0; turn < 10; turn++) busyTurn(host);
  assert.deepEqual(renewed(host), [VIP]);
  assert.deepEqual(new Set(host.frames.map(({ frame }) => frame)), new Set(['probe']));
});

test('a host that stalls in every turn renews nothing without a confirmation', () => {
  const host = starved();
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0 });
  host.advance(2_000);
  assert.deepEqual(renewed(host), []);
});

test('a host that stalls in every turn renews nothing while a member answers, or its probes are not sent', () => {
  for (const fault of ['answered', 'unsent']) {
    const host = starved();
    host.sends = fault !== 'unsent';
    for (let turn = 0; turn < 10; turn++) {
      if (fault === 'answered') hearMember(host, VIP);
      else host.deliver({ kind: 'probes-unsent', ips: [VIP as Ip] });
      busyTurn(host);
    }
    assert.deepEqual(renewed(host), [], fault);
  }
});

test('a host that stalls in every turn needs two new rounds of probes after a long stall', () => {
  const host = starved();
  busyTurn(host, MAX_EVIDENCE_AGE_MS);
  busyTurn(host);
  assert.deepEqual(renewed(host), []);
  busyTurn(host);
  assert.deepEqual(renewed(host), [VIP]);
});

test('a host that stalls in every turn does not restore a VIP that has left the kernel', () => {
  const host = starved();
  host.removeByHand(VIP);
  for (let turn = 0; turn < 10; turn++) busyTurn(host);
  assert.ok(!host.holds(VIP));
});

test('a host that stalls in every turn renews nothing in a subnet where it is isolated, whatever else is confirmed', () => {
  const host = starved();
  host.deliver({ kind: 'renewals', allowed: false, ifIndex: ETH0, subnet: prefixOf(VIP as Ip, 28) });
  for (let turn = 0; turn < 10; turn++) busyTurn(host);
  assert.deepEqual(renewed(host), []);
});
