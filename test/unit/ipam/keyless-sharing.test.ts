import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_RENAME_WAIT_MS } from '../../../src/ipam/key-renames.ts';
import { pool } from './fixtures.ts';
import { TenantCluster, tcp } from './tenant-cluster.ts';

const [VIP, OTHER] = ['192.0.2.5', '192.0.2.6'];
const NAMES = ['dns/a', 'dns/b', 'dns/c'];
const KEY = { 'lbd.io/sharing-key': 'dns' };
const ofKubeVip = (ip: string) => ({ annotations: { 'kube-vip.io/loadbalancerIPs': ip } });
const ofLbd = (ip: string, more = {}) => ({ annotations: { 'lbd.io/addresses': ip, ...more } });
const vips = (cluster: TenantCluster) => NAMES.map((name) => cluster.has(name));

function sharing(names = NAMES): TenantCluster {
  const cluster = new TenantCluster([pool('lan', ['192.0.2.0/29'])]);
  cluster.input = { compat: ['kube-vip'] };
  for (const [index, name] of names.entries())
    cluster.apply(name, { ports: tcp(index + 1), ...ofKubeVip(VIP) });
  return cluster.settle();
}

for (const [what, edit, message] of [
  ["another address in kube-vip's annotation", ofKubeVip(OTHER), /applies only to the first allocation/],
  ["a typo in kube-vip's annotation", ofKubeVip('192.0.2.600'), /applies only to the first allocation/],
  ['a request that lbd cannot grant', ofLbd('198.51.100.1'), /198\.51\.100\.1/],
  ["lbd's annotation", ofLbd(VIP), /only because of compat/],
  ["lbd's annotation and a key", ofLbd(VIP, KEY), /sharing key dns\]$/],
  ['only a key', { annotations: KEY }, /sharing key dns\]$/],
] as const)
  test(`Services that share a VIP without a key keep it when one after the other gets ${what}`, () => {
    for (const order of [NAMES, NAMES.toReversed()]) {
      const cluster = sharing();
      for (const name of order) {
        cluster.apply(name, edit).settle().pass(MAX_RENAME_WAIT_MS).newAllocator().settle();
        assert.deepEqual(vips(cluster), [VIP, VIP, VIP]);
      }
      for (const name of NAMES) assert.match(cluster.message(name), message);
    }
  });

test('a Service still leaves for the address that it requests, or if it stops sharing', () => {
  assert.deepEqual(vips(sharing().apply('dns/a', ofLbd(OTHER)).settle()), [OTHER, VIP, VIP]);
  assert.deepEqual(vips(sharing().apply('dns/a', { annotations: {} }).settle()), ['192.0.2.0', VIP, VIP]);
});

test('a converted Service neither takes a port nor keeps a recreated Service from the VIP', () => {
  const cluster = sharing().apply('dns/a', ofLbd(VIP)).settle().delete('dns/c').settle();
  cluster.apply('dns/c', { ports: tcp(3), ...ofKubeVip(VIP) }).settle();
  assert.deepEqual(vips(cluster), [VIP, VIP, VIP]);
  assert.deepEqual(vips(cluster.apply('dns/a', { ports: tcp(2) }).settle()), ['', VIP, VIP]);
});

test("a recreated Service returns to its VIP although the only other Service there has edited kube-vip's annotation", () => {
  for (const edit of [ofKubeVip(OTHER), ofKubeVip('192.0.2.600')]) {
    const cluster = sharing(['dns/a', 'dns/b']).apply('dns/a', edit).settle().delete('dns/b').settle();
    cluster
      .newAllocator()
      .apply('dns/b', { ports: tcp(2), ...ofKubeVip(VIP) })
      .settle();
    assert.deepEqual([cluster.has('dns/a'), cluster.has('dns/b')], [VIP, VIP]);
  }
});

test('the advice for an edited annotation names the sharing key that a shared VIP then needs', () => {
  const cluster = sharing();
  for (const name of NAMES) cluster.apply(name, ofKubeVip(OTHER)).settle();
  assert.match(cluster.message('dns/a'), /set lbd\.io\/addresses \(and lbd\.io\/sharing-key to share it\)/);
  for (const name of NAMES) cluster.apply(name, ofLbd(OTHER, KEY)).settle();
  assert.deepEqual(vips(cluster), [OTHER, OTHER, OTHER]);
});

test('a converted VIP admits no Service without its key', () => {
  for (const [names, edit] of [
    [['dns/a'], ofLbd(VIP)],
    [NAMES, ofLbd(VIP, KEY)],
  ] as const) {
    const cluster = sharing([...names]);
    for (const name of names) cluster.apply(name, edit).settle();
    cluster.apply('other/web', { ports: tcp(80), ...ofKubeVip(VIP) }).settle();
    assert.deepEqual([cluster.has('dns/a'), cluster.has('other/web')], [VIP, '']);
  }
});

test('without compat, Services need a key to share a VIP', () => {
  const cluster = sharing();
  for (const name of NAMES) cluster.apply(name, ofLbd(VIP)).settle();
  cluster.input = { compat: [] };
  assert.deepEqual(vips(cluster.restart().settle()), [VIP, '', '']);
});
