import assert from 'node:assert/strict';
import { test } from 'node:test';
import { EndpointCounts, hasEndpoints } from '../../../../src/daemon/state/endpoint-counts.ts';
import type { Endpoint, EndpointSlice, NodeName, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';

const WEB = 'default/web' as ServiceKey;

function on(node: string | undefined, change: Partial<Endpoint> = {}): Endpoint {
  return { node: node as NodeName | undefined, ready: true, serving: true, terminating: false, ...change };
}

function slice(name: string, endpoints: readonly Endpoint[], addressType = 'IPv4'): EndpointSlice {
  return { namespace: 'default', name, service: WEB, addressType, endpoints };
}

function byName(...slices: readonly EndpointSlice[]): ReadonlyMap<string, EndpointSlice> {
  return new Map(slices.map((each) => [each.name, each]));
}

test('EndpointCounts counts ready endpoints of all slices by family, including those without a node', () => {
  const slices = [
    slice('a', [on('n1', { count: 2 }), on('n2'), on('n1', { ready: false, serving: false })]),
    slice('b', [on('n1'), on(undefined)]),
    slice('c', [on('n2')], 'IPv6'),
  ];
  const countOf = new EndpointCounts('n1').count(byName(...slices));
  assert.deepEqual(countOf(WEB, 'v4'), { here: 3, anywhere: 5 });
  assert.deepEqual(countOf(WEB, 'v6'), { here: 0, anywhere: 1 });
  assert.equal(countOf('default/other' as ServiceKey, 'v4'), undefined, 'nobody but its user knows');
});

test('EndpointCounts counts terminating endpoints when there are no others', () => {
  const leaving = on('n1', { ready: false, terminating: true });
  const counts = new EndpointCounts('n1');
  assert.deepEqual(counts.count(byName(slice('a', [leaving])))(WEB, 'v4'), { here: 1, anywhere: 1 });
  const both = counts.count(byName(slice('a', [leaving]), slice('b', [on('n2')])));
  assert.deepEqual(both(WEB, 'v4'), { here: 0, anywhere: 1 });
});

test('a starting pod counts if it needs replies to its egress IP', () => {
  const starting = slice('a', [on('n2', { ready: false, serving: false })]);
  const address = { ip: '192.0.2.10' as Ip, services: [WEB] };
  for (const isForEgress of [true, false]) {
    const endpointsOf = new EndpointCounts('n1', () => isForEgress).count(byName(starting));
    assert.equal(hasEndpoints(address, { services: new Set([WEB]), endpointsOf }), isForEgress);
    assert.equal(endpointsOf(WEB, 'v4')?.anywhere, 0);
  }
  const endpointsOf = new EndpointCounts('n1', () => true).count(byName(slice('a', [])));
  assert.equal(hasEndpoints(address, { services: new Set([WEB]), endpointsOf }), false);
});
