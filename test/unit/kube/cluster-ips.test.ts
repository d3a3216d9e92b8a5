import assert from 'node:assert/strict';
import { test } from 'node:test';
import { ClusterIps } from '../../../src/kube/cluster-ips.ts';
import { formatPrefix } from '../../../src/lib/ip.ts';

function service(...clusterIPs: readonly unknown[]): unknown {
  return { spec: { clusterIPs } };
}

function rangesAfter(services: readonly unknown[], cidrs: readonly unknown[] = []): readonly string[] {
  const clusterIps = new ClusterIps();
  for (const each of services) clusterIps.observeService(each);
  if (cidrs.length > 0)
    clusterIps.setServiceCidrs({ items: cidrs.map((each) => ({ spec: { cidrs: each } })) });
  return clusterIps.ranges.map(formatPrefix);
}

test('the inferred range is the smallest prefix that covers all clusterIPs', () => {
  const few = [service('10.96.0.1'), service('10.96.0.10', 'fd00:10:96::a'), service('None'), service()];
  assert.deepEqual(rangesAfter(few), ['10.96.0.0/28', 'fd00:10:96::a/128']);
  assert.deepEqual(rangesAfter([...few, service('10.100.3.4', 'fd00:10:96::1:0')]), [
    '10.96.0.0/13',
    'fd00:10:96::/111',
  ]);
});

test('two distant ranges are not merged into one', () => {
  assert.deepEqual(rangesAfter([service('10.96.0.1'), service('10.96.0.9'), service('172.20.0.7')]), [
    '10.96.0.0/28',
    '172.20.0.7/32',
  ]);
});

test('ServiceCIDR objects define the ranges, and a clusterIP outside them reveals a newer range', () => {
  const seen = [service('10.96.0.1'), service('10.96.0.10')];
  assert.deepEqual(rangesAfter(seen, [['10.96.0.0/12', 'fd00:10:96::/112']]), [
    '10.96.0.0/12',
    'fd00:10:96::/112',
  ]);
  assert.deepEqual(rangesAfter([...seen, service('172.20.0.7')], [['10.96.0.0/12']]), [
    '10.96.0.0/12',
    '172.20.0.7/32',
  ]);
});

test('a prefix inferred across two ranges is dropped once the ranges are known', () => {
  const seen = [service('10.43.0.1'), service('10.44.0.5')];
  assert.deepEqual(rangesAfter(seen), ['10.40.0.0/13']);
  assert.deepEqual(rangesAfter(seen, [['10.43.0.0/16'], ['10.44.0.0/16']]), ['10.43.0.0/16', '10.44.0.0/16']);
});

test('malformed responses are ignored', () => {
  assert.deepEqual(rangesAfter([undefined, service(7, {}), service('x')], [['10.96.0.1/12', 7], 'x']), []);
});

test('the ranges are the same array while they do not change', () => {
  const clusterIps = new ClusterIps();
  clusterIps.observeService(service('10.96.0.1'));
  clusterIps.observeService(service('10.96.0.3'));
  const { ranges } = clusterIps;
  clusterIps.observeService(service('10.96.0.2'));
  assert.equal(clusterIps.ranges, ranges);
});
