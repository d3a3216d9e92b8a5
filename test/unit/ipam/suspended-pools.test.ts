import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { ServiceKey } from '../../../src/kube/types.ts';
import { ip, pool } from './fixtures.ts';
import { TenantCluster } from './tenant-cluster.ts';

const POOLS = [pool('private', ['192.0.2.1-192.0.2.9']), pool('public', ['198.51.100.1-198.51.100.9'])];

function suspending(site: TenantCluster, ...suspendedPools: readonly string[]): TenantCluster {
  return Object.assign(site, { input: { suspendedPools } });
}

test('a new Service waits for a suspended pool, instead of getting a VIP from the next', () => {
  const site = suspending(new TenantCluster(POOLS), 'private')
    .apply('a/any', {})
    .apply('a/exact', { loadBalancerIp: '192.0.2.7' })
    .apply('a/public', { annotations: { 'lbd.io/pool': 'public' } })
    .settle();
  const vips = () => ['a/any', 'a/exact', 'a/public'].map((key) => site.has(key));
  assert.deepEqual(vips(), ['', '', '198.51.100.1']);
  for (const key of ['a/any', 'a/exact']) assert.match(site.message(key), /pool "private" is suspended/);
  suspending(site).settle();
  assert.deepEqual(vips(), ['192.0.2.1', '192.0.2.7', '198.51.100.1']);
});

test('a suspended pool delays only the Services that would use it, such as one that returns to it', () => {
  const site = new TenantCluster(POOLS).apply('a/back', { loadBalancerIp: '198.51.100.5' }).settle();
  suspending(site.delete('a/back').settle(), 'public').apply('a/back', {}).apply('a/new', {}).settle();
  assert.deepEqual([site.has('a/back'), site.has('a/new')], ['', '192.0.2.1']);
  assert.equal(suspending(site).settle().has('a/back'), '198.51.100.5');
});

test('a suspended pool still replaces a VIP that its Service has to give up', () => {
  const site = new TenantCluster(POOLS).apply('a/web', {}).settle();
  const renumberings = new Map([
    ['a/web' as ServiceKey, { old: new Set([ip('192.0.2.1')]), keepsOld: false }],
  ]);
  site.input = { suspendedPools: ['private', 'public'], renumberings };
  site.plan();
  assert.equal(site.has('a/web'), '192.0.2.2');
});
