import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { allocate } from '../../../src/ipam/allocate.ts';
import { NO_RELEASED } from '../../support/released.ts';
import { fc, runs } from '../fast-check.ts';
import { pool, type ServiceChange } from '../ipam/fixtures.ts';
import { TenantCluster, tcp } from '../ipam/tenant-cluster.ts';
import { loadReleased } from './releases.ts';

const POOLS = [pool('lan', ['192.0.2.1-192.0.2.30']), pool('dmz', ['198.51.100.1'], false)];

const chart = fc
  .record({
    address: fc.constantFrom(
      '',
      '',
      '192.0.2.1',
      '192.0.2.29',
      '198.51.100.1',
      '10.9.9.9',
      '2001:db8::1',
      'x',
    ),
    pool: fc.constantFrom('', 'lan', 'dmz', 'gone', ','),
    key: fc.constantFrom('', 'k', 'k', 'l'),
    loadBalancerIp: fc.constantFrom(undefined, '192.0.2.30'),
    externalTrafficPolicy: fc.constantFrom('Cluster', 'Local'),
    port: fc.constantFrom(53, 80, 443),
  })
  .map(
    ({ address, pool: from, key, port, loadBalancerIp, ...spec }): ServiceChange => ({
      ...spec,
      ...(loadBalancerIp && { loadBalancerIp }),
      ports: tcp(port),
      annotations: {
        'metallb.io/loadBalancerIPs': address,
        'metallb.io/address-pool': from,
        'metallb.universe.tf/allow-shared-ip': key,
      },
    }),
  );
/** A Service never loses lbd's own key or `loadBalancerIP`, because such an edit may end its sharing. */
const edit = fc
  .tuple(fc.constantFrom('a/1', 'a/2', 'a/3', 'a/keyed', 'b/1', 'b/keyed'), chart)
  .map(([key, change]): [string, ServiceChange] => {
    const ownKey = key.endsWith('keyed') ? 'k' : '';
    return [key, { ...change, annotations: { ...change.annotations, 'lbd.io/sharing-key': ownKey } }];
  });
const edits = fc.array(edit, { maxLength: 10, size: 'max' });
const compats = fc.constantFrom([] as const, ['kube-vip'] as const);

function vipsOf(cluster: TenantCluster): ReadonlyMap<string, string> {
  return new Map(
    cluster.services.keys().flatMap((key) => (cluster.has(key) ? [[key, cluster.has(key)] as const] : [])),
  );
}

function settleKeepingVips(cluster: TenantCluster): void {
  const before = vipsOf(cluster);
  cluster.pass(60_000).pass(60_000);
  for (const [key, vip] of before) assert.equal(cluster.has(key), vip, key);
}

describe("MetalLB's annotations without compat, and the released allocator", { skip: NO_RELEASED }, () => {
  const released = () => loadReleased<{ allocate: typeof allocate }>('src/ipam/allocate.ts');

  test('no Service changes its VIP while the allocator alternates', async () => {
    const allocators = [(await released()).allocate, allocate] as const;
    await fc.assert(
      fc.property(edits, fc.nat(1_023), compats, (changes, turns, compat) => {
        const cluster = Object.assign(new TenantCluster(POOLS), { input: { compat } });
        for (const [index, [key, change]] of changes.entries()) {
          const isOurs = ((turns >> index) & 1) === 1;
          cluster.apply(key, change).pass(60_000).pass(60_000);
          cluster.allocate = allocators[isOurs ? 1 : 0];
          settleKeepingVips(cluster.newAllocator());
        }
      }),
      { numRuns: runs(200) },
    );
  });

  test('a Service that is created again after the upgrade gets what its annotations name, or waits', async () => {
    const old = await released();
    await fc.assert(
      fc.property(edits, fc.boolean(), (changes, isForgotten) => {
        const cluster = Object.assign(new TenantCluster(POOLS), {
          allocate: old.allocate,
          input: { compat: [] },
        });
        // Without the Services that wait for an address: they would take it as soon as it is free.
        for (const [key, change] of new Map(changes))
          if (cluster.apply(key, change).settle().has(key) === '') cluster.delete(key);
        cluster.allocate = allocate;
        for (const [key, change] of new Map(changes)) {
          if (cluster.has(key) === '') continue;
          cluster.delete(key).settle();
          if (isForgotten) cluster.newAllocator();
          const vip = cluster.apply(key, change).settle().has(key);
          const address = change.loadBalancerIp ?? change.annotations?.['metallb.io/loadBalancerIPs'];
          const from = change.annotations?.['metallb.io/address-pool'];
          if (!address && !from) assert.notEqual(vip, '', cluster.message(key));
          if (vip === '') continue;
          if (address) assert.equal(vip, address);
          if (from) assert.equal(vip === '198.51.100.1' ? 'dmz' : 'lan', from);
        }
      }),
      { numRuns: runs(200) },
    );
  });
});
