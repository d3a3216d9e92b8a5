import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { FakeHost } from '../../../support/fake-host.ts';

/** Another load balancer answers for addresses of Services from the NICs of members, until it is removed. */

/** Clients may wait this long after the other one fell silent. */
const GAP_MS = 2_000;
/** Dynamic ARP inspection disables a port on which more frames come in a second. */
const PORT_LIMIT = 15;

function macOf(member: number): Mac {
  return `02:00:00:00:01:0${member}` as Mac;
}

function addresses(count: number): readonly Ip[] {
  return Array.from({ length: count }, (_, index) => `192.0.2.${10 + index}` as Ip);
}

/** A host that wants addresses that `members` answer for in turn, long after it first found out. */
function waiting(ips: readonly Ip[], members: number): FakeHost {
  const host = new FakeHost();
  for (let member = 0; member < members; member++) host.members.set(macOf(member), 'runs');
  for (const [index, ip] of ips.entries()) host.neighbours.set(ip, macOf(index % members));
  host
    .start()
    .want(...ips)
    .advance(300_000);
  for (const ip of ips) assert.equal(host.status(ip), 'conflict');
  host.arpSentAt.length = 0;
  host.frames.length = 0;
  return host;
}

function mostInASecond({ arpSentAt }: FakeHost): number {
  return Math.max(
    0,
    ...arpSentAt.map((from) => arpSentAt.filter((at) => at >= from && at < from + 1_000).length),
  );
}

test('a host acquires the VIPs within 2 s after the other load balancer stops, whenever that happens', () => {
  for (let offsetMs = 0; offsetMs < 1_200; offsetMs += 100) {
    const ips = addresses(4);
    const host = waiting(ips, 2).advance(offsetMs);
    const left = ips.filter((_, index) => index % 2 === 0);
    for (const ip of left) host.neighbours.delete(ip);
    host.advance(GAP_MS);
    for (const ip of ips) assert.equal(host.status(ip), left.includes(ip) ? 'held' : 'conflict', ip);
    assert.ok(mostInASecond(host) <= PORT_LIMIT, `${mostInASecond(host)} frames`);
  }
});

test('a host polls each NIC twice a second, for one of its addresses in turn', () => {
  const ips = addresses(9);
  const host = waiting(ips, 2).advance(9_000);
  assert.ok(host.frames.length >= 32 && host.frames.length <= 36, `${host.frames.length} polls`);
  assert.deepEqual(new Set(host.frames.map(({ ip }) => ip)), new Set(ips));
  for (const { ip, to } of host.frames) assert.equal(to, host.neighbours.get(ip), 'to that NIC alone');
});

test('a host polls at most 5 times a second, however many NICs answer', () => {
  const host = waiting(addresses(9), 9).advance(60_000);
  assert.ok(mostInASecond(host) <= 5, `${mostInASecond(host)} frames`);
  assert.equal(new Set(host.frames.map(({ to }) => to)).size, 9);
});

test('an address that moved to the NIC of another host stays there', () => {
  const [ip = assert.fail()] = addresses(1);
  const host = waiting([ip], 1);
  host.members.set(macOf(1), 'runs');
  host.neighbours.set(ip, macOf(1));
  host.advance(10_000);
  assert.equal(host.status(ip), 'conflict');
  assert.equal(host.frames.at(-1)?.to, macOf(1));
  host.neighbours.clear();
  host.advance(GAP_MS);
  assert.equal(host.status(ip), 'held');
});

test('a machine outside the cluster is not polled, and is probed only with the conflict backoff', () => {
  const host = new FakeHost();
  const [ip = assert.fail()] = addresses(1);
  host.neighbours.set(ip, macOf(0));
  host.start().want(ip).advance(300_000);
  host.frames.length = 0;
  host.advance(60_000);
  assert.ok(host.frames.length <= 2, `${host.frames.length} questions in a minute`);
});
