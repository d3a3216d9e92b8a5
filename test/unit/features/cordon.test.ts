import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import { combineFeatures, type FeatureHost } from '../../../src/daemon/controllers/feature.ts';
import { cordonFeature } from '../../../src/features/cordon/feature.ts';
import type { Service, ServiceKey } from '../../../src/kube/types.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { buildElection, claimOf } from '../builders/election.ts';

const IP = '192.0.2.1' as Ip;
const TOO_LARGE = 'default/too-large' as ServiceKey;

function featureWith({
  local = {},
  isListed = true,
  isCordoned = true,
  loss = '',
  election = buildElection(),
  testNow = async (): Promise<boolean> => assert.fail('nothing would move'),
}) {
  const core = {
    currentConfig: () => ({
      host: { name: 'h1', node: 'a' },
      local: { keepConnections: true, handOverOnCordon: true, ...local },
    }),
    nodes: () => (isListed ? new Map([['a', { isCordoned }]]) : undefined),
    changes: { onAny: (_topics: unknown, update: () => void) => update() },
    gossipMeta: () => undefined,
    election: () => election,
    peers: () => election.peers,
  } as unknown as FeatureHost;
  return combineFeatures([
    cordonFeature(
      core,
      { connectionLoss: () => loss || undefined, probes: { sourceFilter: { testNow } } },
      { isForEgress: (service) => service?.name === 'egress' },
      { omittedServices: new Set([TOO_LARGE]) },
    ),
  ]);
}

test('a host is exempt from cordons if the key is off, it loses connections, or it has not listed the Nodes', () => {
  assert.deepEqual(featureWith({}).facts(), { isCordoned: true, isCordonExempt: false });
  assert.deepEqual(featureWith({ isCordoned: false }).facts(), { isCordoned: false, isCordonExempt: false });
  for (const setup of [
    { local: { handOverOnCordon: false } },
    { local: { keepConnections: false } },
    { loss: 'a firewall' },
    { isListed: false },
  ])
    assert.deepEqual(featureWith(setup).facts(), { isCordoned: false, isCordonExempt: true });
});

for (const passes of [true, false])
  test(`the cordon of a VIP's owner ${passes ? 'counts once' : 'does not count unless'} its paths have passed a test`, async () => {
    const election = buildElection({ claims: [claimOf(IP, 'h1')] });
    const feature = featureWith({ election, testNow: async () => passes });
    assert.deepEqual(feature.facts(), { isCordoned: false, isCordonExempt: true });
    await turn();
    assert.deepEqual(feature.facts(), { isCordoned: passes, isCordonExempt: !passes });
  });

test('after a restart, the cordon of an owner waits until there are hosts to test with', () => {
  const election = buildElection({ claims: [claimOf(IP, 'h1')], isStartupOver: false });
  assert.deepEqual(featureWith({ election }).facts(), { isCordoned: false, isCordonExempt: true });
});

test('a VIP follows a cordon only if all of its Services survive a move', () => {
  const { followsCordon } = featureWith({});
  const service = (fields: object = {}) =>
    ({ ports: [{ protocol: 'TCP' }], ...fields }) as unknown as Service;
  assert.ok(followsCordon(IP, [service(), service()]));
  assert.ok(!followsCordon(IP, []));
  for (const fields of [
    { ports: [{ protocol: 'TCP' }, { protocol: 'UDP' }] },
    { isSticky: true },
    { name: 'egress' },
    { key: TOO_LARGE },
  ])
    assert.ok(!followsCordon(IP, [service(), service(fields)]));
});

test('moveCost() names the Service and what a move would cost it', () => {
  const { moveCost } = featureWith({});
  const web = { key: 'shop/web', ports: [{ protocol: 'TCP', port: 443 }] } as unknown as Service;
  const costWith = (fields: object) => moveCost([web, { ...web, key: 'shop/dns' as ServiceKey, ...fields }]);
  assert.equal(costWith({}), undefined);
  for (const [fields, cost] of [
    [{ ports: [...web.ports, { protocol: 'UDP', port: 53 }] }, /UDP port 53 of shop\/dns/],
    [{ ports: [{ protocol: 'SCTP', port: 3868 }] }, /SCTP port 3868 of shop\/dns/],
    [{ isSticky: true }, /shop\/dns .*session affinity/],
    [{ name: 'egress' }, /egress IP of shop\/dns/],
    [{ key: TOO_LARGE }, /default\/too-large .*eBPF/],
  ] as const)
    assert.match(costWith(fields) ?? '', cost);
  assert.match(moveCost([]) ?? '', /\[\[address]]/);
});
