import assert from 'node:assert/strict';
import { test } from 'node:test';
import { riskOf } from '../../../../../src/daemon/run/config-map/lockout.ts';
import type { Ip } from '../../../../../src/lib/ip.ts';
import { configOf, DMZ_POOL, OUTSIDE_POOL } from '../../../../support/network-host.ts';

const VIP = '203.0.113.5' as Ip;

function isRisky(good: string, next: string): boolean {
  const withVip = (pools: string) => configOf(`${pools}\n[[address]]\nname = "api"\nv4 = "${VIP}"`);
  return riskOf(withVip(good), withVip(next), [VIP], () => false) !== undefined;
}

test('riskOf() finds a change to the VIP network of the control plane VIP', () => {
  for (const next of [
    OUTSIDE_POOL,
    DMZ_POOL.replace('eth1', 'eth2'),
    DMZ_POOL.replace('203.0.113.1', '203.0.113.6'),
    `${DMZ_POOL}node_interfaces = { h1 = ["eth2"] }`,
  ]) {
    assert.ok(isRisky(DMZ_POOL, next), next);
    assert.ok(isRisky(next, DMZ_POOL), next);
  }
});

test('riskOf() finds a new prefix of the control plane VIP, and ignores that of another VIP', () => {
  const table = `[[address]]\nname = "api"\nv4 = "${VIP}"\n`;
  assert.ok(riskOf(configOf(table), configOf(`${table}prefix = "subnet"`), [VIP], () => false));
  assert.ok(!isRisky('', '[[address]]\nname = "dns"\nv4 = "203.0.113.6"\nprefix = "subnet"'));
});

test('riskOf() ignores changes to other networks, other Nodes and the ranges of the pool', () => {
  for (const next of [
    DMZ_POOL + OUTSIDE_POOL,
    `${DMZ_POOL}node_interfaces = { h2 = ["eth2"] }`,
    DMZ_POOL.replace('203.0.113.0/29', '203.0.113.2'),
  ])
    assert.ok(!isRisky(DMZ_POOL, next), next);
});
