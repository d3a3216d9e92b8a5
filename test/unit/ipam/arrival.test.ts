import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eligibleNodesOf } from '../../../src/daemon/plan/eligible-nodes.ts';
import { planLeases } from '../../../src/features/dhcp/leases.ts';
import { inOrderOfArrival } from '../../../src/ipam/deciding-services.ts';
import { wantedRecords } from '../../../src/ipam/external/wanted.ts';
import { ALLOCATED, type ServiceKey } from '../../../src/kube/types.ts';
import type { Family } from '../../../src/lib/ip.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { fc, runs } from '../fast-check.ts';
import { ip, pool } from './fixtures.ts';
import { ingressOf, TenantCluster, tcp } from './tenant-cluster.ts';

const VIP = ip('192.0.2.0');
const RANGES = ['192.0.2.0/29', '2001:db8::10/126'];
/** Oldest first. */
const NAMES = ['other/old', 'other/app', 'third/db', 'shop/mail', 'shop/web'];
const EXPOSED = { type: 'LoadBalancer', externalTrafficPolicy: 'Local' } as const;

/** All Services exist as ClusterIP Services, and these get the shared VIP one by one. */
function arriving(...names: readonly string[]): TenantCluster {
  const cluster = new TenantCluster([pool('lan', RANGES)]);
  for (const [index, name] of NAMES.entries())
    cluster.apply(name, {
      type: 'ClusterIP',
      ports: tcp(index + 1),
      annotations: { 'lbd.io/sharing-key': 'k' },
    });
  for (const name of names) cluster.apply(name, EXPOSED).settle().newAllocator();
  return cluster.settle();
}

const holders = ({ services }: TenantCluster) =>
  [...services.values()].filter(({ ingress }) => ingress.length > 0);
const order = (cluster: TenantCluster, family: Family = 'v4') =>
  inOrderOfArrival(holders(cluster), family).map(({ key }) => key);

/** The nodes of the VIP, if each Service has its pod on a node of its own name. */
function nodesOfVip(cluster: TenantCluster): readonly string[] {
  const { addresses } = runAllSteps(
    eligibleNodesOf({
      desired: [{ ip: VIP, services: holders(cluster).map(({ key }) => key) }],
      services: cluster.services,
      endpointSlices: new Map(),
      nodes: new Map(),
      endpointsSynced: true,
      usableNodes: (key) => ({ nodes: new Set([key]), isLastResort: false }),
      isFresh: true,
      excludeLabelled: false,
      excludeNetworkUnavailable: false,
      unhealthyNodes: new Map(),
      nodesWithHost: () => undefined,
    }),
  );
  return [...(addresses.get(VIP)?.nodes ?? [])];
}

test('a shared VIP follows its Services in their order of arrival, whatever their age and namespace', async () => {
  await fc.assert(
    fc.property(fc.shuffledSubarray(NAMES, { minLength: 2 }), (names) => {
      const cluster = arriving(...names);
      assert.deepEqual(order(cluster), names);
      assert.deepEqual(nodesOfVip(cluster), names.slice(0, 1));
    }),
    { numRuns: runs(100) },
  );
});

test('Services that arrive in the order of their age have records without a turn', () => {
  const cluster = arriving(...NAMES);
  for (const name of NAMES) assert.doesNotMatch(cluster.message(name), /turn/);
});

test('an older Service whose record has no turn comes after the namespace that was first', () => {
  const cluster = arriving('shop/mail', 'shop/web', 'other/old');
  const message = `The Service has ${VIP} [ports TCP/1 (joined); sharing key k]`;
  cluster.apply('other/old', {
    conditions: { [ALLOCATED]: { status: 'True', reason: 'Allocated', message } },
  });
  assert.deepEqual(order(cluster.settle()), ['shop/mail', 'shop/web', 'other/old']);
});

test('a pending status write does not make its namespace the first', () => {
  const cluster = arriving('shop/web').apply('other/old', { ...EXPOSED, ingress: ingressOf([VIP]) });
  cluster.apply('other/app', EXPOSED).plan(({ name }) => name === 'app');
  assert.match(cluster.message('other/app'), /\(turn 2\) \(joined\)/);
});

test('each IP family has its own order', () => {
  const cluster = arriving('shop/web', 'other/old');
  for (const name of ['other/old', 'shop/web'])
    cluster.apply(name, { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' }).settle();
  assert.equal(cluster.has('shop/web'), `${VIP},2001:db8::10`);
  assert.deepEqual(order(cluster), ['shop/web', 'other/old']);
  assert.deepEqual(order(cluster, 'v6'), ['other/old', 'shop/web']);
  cluster.apply('shop/web', { annotations: {} }).settle();
  assert.deepEqual(
    [cluster.has('shop/web'), cluster.has('other/old')],
    [`${VIP},2001:db8::11`, '192.0.2.1,2001:db8::10'],
  );
});

test("a Service that joins another's IPv6 VIP stays the first on its IPv4 VIP", () => {
  const cluster = arriving('shop/web', 'other/old')
    .apply('other/app', { ...EXPOSED, ipFamilies: ['IPv6'] })
    .settle();
  cluster.apply('shop/web', { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' }).settle();
  assert.match(cluster.message('shop/web'), /TCP\/5 \(IPv6: turn 1, joined\);/);
  assert.deepEqual(nodesOfVip(cluster.delete('other/app')), ['shop/web']);
});

for (const name of ['shop/web', 'other/old'])
  test(`${name} returns to its place when it is recreated`, () => {
    const cluster = arriving('shop/web', 'other/old').delete(name).settle();
    cluster.apply(name, { annotations: { 'lbd.io/sharing-key': 'k' } }).settle();
    assert.deepEqual(order(cluster), ['shop/web', 'other/old']);
  });

test('a Service that an operator moves onto a VIP comes after a former guest that is alone there', () => {
  const cluster = arriving('third/db', 'shop/web').delete('third/db');
  cluster.apply('other/old', { ...EXPOSED, ingress: ingressOf(['192.0.2.5']) }).settle();
  cluster.input = {
    renumberings: new Map([
      ['other/old' as ServiceKey, { old: new Set([ip('192.0.2.5')]), keepsOld: false }],
    ]),
  };
  assert.equal(cluster.settle().has('other/old'), VIP);
  assert.deepEqual(order(cluster), ['shop/web', 'other/old']);
});

test('the order stays when an operator replaces the VIP', () => {
  const cluster = arriving('shop/web', 'other/old');
  const renumbering = { old: new Set([VIP]), keepsOld: false };
  cluster.input = { renumberings: new Map(holders(cluster).map(({ key }) => [key, renumbering])) };
  cluster.settle();
  assert.deepEqual([cluster.has('shop/web'), cluster.has('other/old')], ['192.0.2.1', '192.0.2.1']);
  assert.deepEqual(order(cluster), ['shop/web', 'other/old']);
});

for (const [when, isWritable] of [
  ['while', false],
  ['after', true],
] as const)
  test(`the first Service keeps the DHCP lease and the record in external IPAM ${when} an older one joins`, () => {
    const { allocations, services } = arriving('shop/web')
      .apply('other/old', EXPOSED)
      .settle(() => isWritable);
    const input = { allocations, services, pools: [pool('lan', RANGES, true, { maxLeases: 2 })] };
    assert.deepEqual(
      planLeases({ ...input, isAllocator: true }).leases.map(({ service }) => service),
      ['shop/web'],
    );
    assert.equal(
      wantedRecords({ ...input, ipamName: 'netbox', isFree: () => true }).get(VIP)?.service,
      'shop/web',
    );
  });
