import assert from 'node:assert/strict';
import { test } from 'node:test';
import { leaseIdentities, leaseIdentity } from '../../../../../src/features/dhcp/io/lease-identity.ts';
import type { ServiceKey } from '../../../../../src/kube/types.ts';

const CLUSTER = '3f2a91c0-1b2c-4d5e-8f90-0a1b2c3d4e5f';
const identityOf = (key: string, cluster = CLUSTER) => leaseIdentity(cluster, key as ServiceKey);

test('leaseIdentity() never changes, because static leases in routers refer to the MAC', () => {
  assert.deepEqual(identityOf('shop/web'), { mac: '02:31:7c:62:1d:92', hostName: 'lbd-shop-web' });
});

test('leaseIdentity() differs for each Service and each cluster, and its host name is a DNS label', () => {
  const long = 'n'.repeat(63);
  const keys = ['shop/web', 'shop/api', 'crm/web', `${long}/web`, `${long}/${long}`];
  const found = [...keys.map((key) => identityOf(key)), identityOf('shop/web', 'other')];
  assert.equal(new Set(found.map(({ mac }) => mac)).size, found.length);
  for (const { mac, hostName } of found) {
    assert.match(mac, /^02(:[0-9a-f]{2}){5}$/);
    assert.match(hostName, /^[a-z0-9](?:[a-z0-9-]{0,61}[a-z0-9])?$/);
  }
  assert.notEqual(found[3]?.hostName, found[4]?.hostName);
});

test('of Services with the same host name the oldest keeps it, and all keep their MAC', () => {
  const long = `${'n'.repeat(46)}-`;
  const keys = ['shop-prod/web', 'shop/prod-web', 'shop/api', `${long}a/b`, `${long.slice(0, -1)}/a-b`];
  const found = [...leaseIdentities(CLUSTER, keys as ServiceKey[]).values()];
  const usual = keys.map((key) => identityOf(key));
  assert.deepEqual(
    found.map(({ mac }) => mac),
    usual.map(({ mac }) => mac),
  );
  const marked = (index: number) => `lbd${usual[index]?.mac.replaceAll(':', '')}`;
  assert.deepEqual(
    found.map(({ hostName }) => hostName),
    [
      'lbd-shop-prod-web',
      `${marked(1)}-shop-prod-web`,
      'lbd-shop-api',
      `lbd-${long}a-b`,
      `${marked(4)}-${long.slice(0, -1)}`,
    ],
  );
});
