import assert from 'node:assert/strict';
import { test } from 'node:test';
import { portPodsOf, vipsToWatch } from '../../../../src/features/dead-nodes/port-pods.ts';
import { MAX_TARGETS } from '../../../../src/features/dead-nodes/redirect-limits.ts';
import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { countCalls } from '../../../support/count-calls.ts';
import { service, slice, VIP } from './cluster-view.ts';

const TWO = { '10.1.0.1': 'own', '10.1.0.2': 'other' };
const LOCAL = { externalTrafficPolicy: 'Local' };

function viewOf(services: readonly (readonly [Service, ...EndpointSlice[]])[]) {
  return {
    services: new Map(services.map(([each]) => [each.key, each])),
    slicesOf: (key: ServiceKey) => services.flatMap(([each, ...slices]) => (each.key === key ? slices : [])),
    ownNode: 'own' as NodeName,
  };
}

for (const [name, isWatched, web, pods] of [
  ['pods on two nodes', true, service('web'), slice('web', TWO)],
  ['one pod', false, service('web'), slice('web', { '10.1.0.1': 'own', '10.1.0.2': 'unready' })],
  [
    'pods of the other IP family',
    false,
    service('web'),
    slice('web', { 'fd00::1': 'own', 'fd00::2': 'own' }),
  ],
  ['only UDP', false, service('web'), slice('web', TWO, [{ port: 53, protocol: 'UDP' }])],
  ['the policy Local and one pod here', false, service('web', LOCAL), slice('web', TWO)],
  [
    'the policy Local and two pods here',
    true,
    service('web', LOCAL),
    slice('web', { ...TWO, '10.1.0.3': 'own' }),
  ],
] as const)
  test(`the VIP of a Service with ${name} is ${isWatched ? '' : 'not '}watched`, () => {
    const watched = runAllSteps(vipsToWatch([{ ip: VIP, services: [web.key] }], viewOf([[web, pods]])));
    assert.equal(watched.has(VIP), isWatched);
  });

test("a namespace with more pods and ports than the observer's sets should hold loses its own place", () => {
  const ports = Array.from({ length: 100 }, (_, at) => ({ name: `p${at}`, port: 1 + at }));
  const pods = Object.fromEntries(Array.from({ length: 200 }, (_, at) => [`10.2.0.${at}`, 'other']));
  assert.ok(2 * ports.length * 200 > MAX_TARGETS);
  const greedy = ['a', 'b'].map(
    (name) => [{ ...service(name), key: `greedy/${name}` as ServiceKey }, slice(name, pods, ports)] as const,
  );
  const services = [...greedy, [service('web'), slice('web', TWO)] as const];
  const addresses = services.map(([{ key }], at) => ({ ip: `192.0.2.${at}` as Ip, services: [key] }));
  assert.deepEqual([...runAllSteps(vipsToWatch(addresses, viewOf(services)))], ['192.0.2.0', '192.0.2.2']);
});

test('a named TCP port has its pods of all slices, each with its own number', () => {
  const web = service('web');
  const slices = [
    slice('web', TWO, [
      { name: 'http', port: 8080 },
      { name: 'dns', port: 53, protocol: 'UDP' },
    ]),
    slice('web', { '10.1.0.3': 'other' }, [{ name: 'http', port: 9090 }]),
  ];
  const ports = portPodsOf([web.key], 'v4', viewOf([[web, ...slices]]));
  assert.deepEqual(
    ports.map(({ pods }) => [...pods.keys()]),
    [['10.1.0.1 8080', '10.1.0.2 8080', '10.1.0.3 9090']],
  );
});

test('finding the VIPs to watch builds no lists for each of them', async () => {
  const web = service('web');
  const addresses = Array.from({ length: 200 }, (_, at) => ({
    ip: `192.0.2.${at}` as Ip,
    services: [web.key],
  }));
  const view = viewOf([[web, slice('web', TWO)]]);
  const calls = await countCalls(() => runAllSteps(vipsToWatch(addresses, view)), '/port-pods.ts');
  assert.ok(calls < 5 * addresses.length, `${calls} calls`);
});
