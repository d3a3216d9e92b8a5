import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type OtherHost, subnetConflicts } from '../../../../src/daemon/state/subnet-conflicts.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { defaultRoute, ETH0 } from '../../../support/fake-host.ts';
import { configOf, DMZ_POOL, hostViewOf, prefix, TWO_NICS } from '../../../support/network-host.ts';

function conflicts(
  other: Partial<OtherHost>,
  nics = TWO_NICS,
  pods = '10.244.0.0/16',
  nic = 'eth1',
): readonly string[] {
  const config = configOf(DMZ_POOL.replace('203.0.113.0/29', '203.0.113.2-203.0.113.4').replace('eth1', nic));
  const clusterNetworks = [{ prefix: prefix(pods), why: 'a pod network' }];
  return subnetConflicts({
    host: hostViewOf(config, nics, clusterNetworks),
    routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)],
    clusterNetworks,
    otherHosts: [{ name: 'h2', subnets: [], ips: [], ...other }],
    poolRanges: config.pools.flatMap(({ ranges }) => ranges),
  }).map(({ text }) => text.replace('203.0.113.0/29 ', ''));
}

test('subnetConflicts() finds a subnet that overlaps the pods, this host or another host', () => {
  assert.deepEqual(conflicts({}, TWO_NICS, '203.0.113.4/30'), ['overlaps 203.0.113.4/30, a pod network']);
  assert.deepEqual(conflicts({}, { eth0: ['203.0.113.99/24'] }), [
    "overlaps this host's 203.0.113.0/24 on eth0",
  ]);
  assert.deepEqual(conflicts({ subnets: [prefix('203.0.113.0/24')] }), [
    'overlaps 203.0.113.0/24, a subnet of the host h2',
  ]);
  assert.deepEqual(conflicts({ ips: ['203.0.113.6' as Ip] }), [
    'contains 203.0.113.6, the address of the host h2',
  ]);
});

test('subnetConflicts() accepts hosts with an address on the VIP network, and a Node that lists a VIP', () => {
  const subnets = [prefix('203.0.113.0/29')];
  assert.deepEqual(conflicts({ subnets, ips: ['192.0.2.3', '::cb00:7106'] as Ip[] }), []);
  assert.deepEqual(
    conflicts({ subnets, ips: ['192.0.2.3' as Ip] }, { ...TWO_NICS, eth1: ['203.0.113.5/29'] }),
    [],
  );
  assert.deepEqual(conflicts({ ips: ['203.0.113.2' as Ip] }), []);
});

test("subnetConflicts() finds the hosts' main subnet, by the default route or by a host's address", () => {
  const own = ['203.0.113.5/29'];
  assert.deepEqual(conflicts({}, { eth0: own }, undefined, 'eth0'), [
    "is this host's own subnet on eth0, where a pool needs no subnets",
  ]);
  assert.deepEqual(conflicts({ ips: ['203.0.113.6' as Ip] }, { ...TWO_NICS, eth1: own }), [
    'contains 203.0.113.6, the address of the host h2',
  ]);
});
