import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  ClusterAddresses,
  type ClusterObjects,
} from '../../../../../src/daemon/state/protected-addresses/cluster-addresses.ts';
import { endpointSliceItem } from '../../../../../src/kube/objects.ts';
import type { NodeName } from '../../../../../src/kube/types.ts';
import { formatPrefix } from '../../../../../src/lib/ip.ts';
import { ip, pool, service } from '../../../ipam/fixtures.ts';

const NOTHING: ClusterObjects = {
  services: [],
  served: { loadBalancerClass: undefined },
  clusterIps: [],
  nodes: new Map(),
  endpointSlices: new Map(),
};

function found(facts: Partial<ClusterObjects>): readonly string[] {
  return new ClusterAddresses().of({ ...NOTHING, ...facts }).map(({ prefix, why, askedBy }) => {
    return `${formatPrefix(prefix)} ${why}${askedBy === undefined ? '' : `, asked by ${askedBy.join()}`}`;
  });
}

test('the clusterIP range and the endpoints of the API server are protected', () => {
  const slice = endpointSliceItem({
    metadata: { namespace: 'default', name: 'kubernetes' },
    endpoints: [{ addresses: ['192.0.2.5'] }, { addresses: ['192.0.2.6'] }],
  });
  assert(slice?.value !== undefined);
  const endpointSlices = new Map([[slice.key, slice.value]]);
  assert.deepEqual(found({ clusterIps: [{ network: ip('10.96.0.0'), length: 12 }], endpointSlices }), [
    '10.96.0.0/12 the clusterIP range',
    '192.0.2.5/32 an API server, according to the endpoints of default/kubernetes',
    '192.0.2.6/32 an API server, according to the endpoints of default/kubernetes',
  ]);
});

test('the pod networks of all Nodes are protected', () => {
  const nodes = new Map([['n1' as NodeName, { podNetworks: [{ network: ip('10.244.0.0'), length: 24 }] }]]);
  assert.deepEqual(found({ nodes }), ['10.244.0.0/24 a pod network (spec.podCIDRs of Nodes)']);
});

test('an externalIP is protected, and only Services of lbd that list it may request it', () => {
  const [first, second] = [ip('192.0.2.1'), ip('192.0.2.2')];
  const gateway = service('gateway', { externalIps: [first, second] });
  const inside = service('inside', { type: 'ClusterIP', externalIps: [second] });
  const foreign = service('foreign', { loadBalancerClass: 'other', externalIps: [ip('192.0.2.3')] });
  assert.deepEqual(found({ services: [service('web'), gateway, inside, foreign] }).toSorted(), [
    '192.0.2.1/32 one of the externalIPs of default/gateway, asked by default/gateway',
    '192.0.2.2/32 one of the externalIPs of default/inside',
    '192.0.2.3/32 one of the externalIPs of default/foreign',
  ]);
});

test('of() returns the same array until a Service with externalIPs changes more than its status', () => {
  const needs = new ClusterAddresses();
  const gateway = service('gateway', { externalIps: [ip('192.0.2.1')] });
  const before = needs.of({ ...NOTHING, services: [gateway] });
  assert.equal(needs.of({ ...NOTHING, services: [service('web'), gateway] }), before);
  const withVip = {
    ...gateway,
    resourceVersion: '99',
    ingress: service('web', { status: ['192.0.2.1'] }).ingress,
  };
  assert.equal(needs.of({ ...NOTHING, services: [withVip] }), before);
  assert.notEqual(needs.of({ ...NOTHING, services: [{ ...withVip, labels: { team: 'a' } }] }), before);
});

test('of more than 10,000 externalIPs, those of the oldest Services count', () => {
  const addresses = (network: number) =>
    Array.from({ length: 64 }, (_, index) => ip(`10.${network >> 8}.${network & 255}.${index}`));
  const many = Array.from({ length: 200 }, (_, index) =>
    service(`s${index}`, { createdAt: -index, externalIps: addresses(index) }),
  );
  const needs = found({ services: many });
  assert.equal(needs.length, 9_984);
  assert.match(needs[0] ?? '', /default\/s199,/);
});

test('a namespace with more than 10,000 externalIPs does not displace those of others', () => {
  const many = Array.from({ length: 10_000 }, (_, index) =>
    service(`s${index}`, { namespace: 'tenant', externalIps: [ip(`10.0.${index >> 8}.${index & 255}`)] }),
  );
  const late = service('late', { createdAt: 1, externalIps: [ip('192.0.2.1')] });
  assert(found({ services: [...many, late] }).some((text) => text.includes('default/late')));
});

test('externalIPs reserve addresses of a pool only within the rules of the pool', () => {
  const pools = [
    pool('small', ['192.0.2.0/29'], true, { maxPerNamespace: 2, reserve: { 'shop/web': [ip('192.0.2.0')] } }),
    pool('shop', ['198.51.100.0/29'], true, { namespaces: ['shop'] }),
  ];
  const externalIps = ['192.0.2.0', '192.0.2.1', '192.0.2.2', '192.0.2.3', '198.51.100.1', '10.0.0.1'].map(
    ip,
  );
  const needs = found({ pools, services: [service('greedy', { type: 'ClusterIP', externalIps })] });
  assert.deepEqual(
    needs.map((text) => text.split('/')[0]),
    ['192.0.2.1', '192.0.2.2', '10.0.0.1'],
  );
});
