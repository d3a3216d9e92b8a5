import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  KnownSubnets,
  MAX_SUBNETS,
  SUBNET_RETENTION_MS,
} from '../../../../src/iface/routed/known-subnets.ts';
import { type Ip, ipFromNumber } from '../../../../src/lib/ip.ts';
import { type Instant, NEVER } from '../../../../src/lib/time.ts';
import { prefix } from '../routed-kernel.ts';

const LAN = prefix('192.0.2.0/24');
const LAN6 = prefix('2001:db8::/64');

function at(ms: number): Instant {
  return ms as Instant;
}

test('isLayer2() is true for addresses in a known subnet, in both families', () => {
  const knownSubnets = new KnownSubnets();
  assert.ok(!knownSubnets.isLayer2('192.0.2.1' as Ip));
  knownSubnets.update([LAN, LAN6], at(0));
  for (const ip of ['192.0.2.0', '192.0.2.255', '2001:db8::ffff'])
    assert.ok(knownSubnets.isLayer2(ip as Ip), ip);
  for (const ip of ['192.0.3.0', '2001:db8:0:1::', '0.0.0.1'])
    assert.ok(!knownSubnets.isLayer2(ip as Ip), ip);
  knownSubnets.update([prefix('0.0.0.0/0')], at(1));
  assert.ok(knownSubnets.isLayer2('203.0.113.1' as Ip));
  assert.ok(!knownSubnets.isLayer2('2001:db9::' as Ip));
});

test('a subnet still counts for an hour after it has gone, and the hour restarts when it comes back', () => {
  const knownSubnets = new KnownSubnets();
  knownSubnets.update([LAN], at(0));
  assert.equal(knownSubnets.deadline(), NEVER);
  knownSubnets.update([], at(1_000));
  assert.equal(knownSubnets.deadline(), 1_000 + SUBNET_RETENTION_MS);
  knownSubnets.update([LAN], at(2_000));
  knownSubnets.update([], at(3_000));
  knownSubnets.update([], at(3_000 + SUBNET_RETENTION_MS - 1));
  assert.ok(knownSubnets.isLayer2('192.0.2.1' as Ip));
  knownSubnets.update([], at(3_000 + SUBNET_RETENTION_MS));
  assert.ok(!knownSubnets.isLayer2('192.0.2.1' as Ip));
});

test('generation changes only when the results of isLayer2() may change', () => {
  const knownSubnets = new KnownSubnets();
  const generations = [[LAN], [LAN, LAN6], [LAN], [LAN6], []].map((subnets, index) => {
    knownSubnets.update(subnets, at(index));
    return knownSubnets.generation;
  });
  assert.deepEqual(generations, [1, 2, 2, 2, 2]);
  knownSubnets.update([], at(SUBNET_RETENTION_MS * 2));
  assert.equal(knownSubnets.generation, 4);
});

test('the subnet that went first is forgotten when there are too many', () => {
  const knownSubnets = new KnownSubnets();
  const subnet = (index: number) => ({ network: ipFromNumber('v4', BigInt(index) << 8n), length: 24 });
  const all = Array.from({ length: MAX_SUBNETS + 2 }, (_, index) => subnet(index + 1));
  knownSubnets.update(all, at(0));
  knownSubnets.update(all.slice(1), at(1));
  knownSubnets.update([], at(2));
  assert.ok(!knownSubnets.isLayer2(subnet(1).network));
  assert.ok(knownSubnets.isLayer2(subnet(MAX_SUBNETS + 2).network));
});
