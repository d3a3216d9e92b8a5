import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Provenance } from '../../../src/daemon/controllers/allocation/provenance.ts';
import type { AllocationInput } from '../../../src/ipam/allocate.ts';
import { FormerAddresses } from '../../../src/ipam/former-addresses.ts';
import type { Service } from '../../../src/kube/types.ts';
import { allocationOf, brief, ip, pool, run, type ServiceChange, service } from './fixtures.ts';

const POOLS = [pool('default', ['192.0.2.0/28', '2001:db8::/124'])];
const [N1, N2, N1_V6] = ['10.0.0.11', '10.0.0.12', 'fd00::11'];
/** Neither in a pool nor of a host that lbd knows. */
const UNKNOWN = '10.0.0.99';
const BY_NAME = { ip: undefined, hostname: 'lb.example', ipMode: undefined };
const IGNORED = { 'kube-vip.io/ignore': 'true' };

function decide(web: Service, options: Partial<AllocationInput> = {}, pools = POOLS) {
  const provenance = new Provenance(
    () => new FormerAddresses(),
    () => false,
  );
  return run(pools, [web], {
    compat: ['kube-vip'],
    hostOf: (address) => ([N1, N2, N1_V6].includes(address) ? `${address} is of a node` : undefined),
    isForeign: (each, address) => provenance.isForeign(each, address),
    ...options,
  });
}

/** Its allocation, or why it has none. A Service with both, or with neither, matches no case. */
function outcome(change: ServiceChange, options: Partial<AllocationInput> = {}): string {
  const { allocations, leftAlone } = decide(service('web', { ingressManager: 'other', ...change }), options);
  return [...allocations.map(brief), ...leftAlone.map(({ cause }) => `left: ${cause}`)].join(' and ');
}

const DUAL = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' } as const;
const CASES: readonly (readonly [string, ServiceChange, string])[] = [
  ['only addresses of nodes', { status: [N1, N2] }, 'assign 192.0.2.0'],
  ['addresses of nodes in both families', { ...DUAL, status: [N1, N1_V6] }, 'assign 192.0.2.0 2001:db8::'],
  [
    'a deleted node among them, from k3s',
    { status: [N1, UNKNOWN], ingressManager: 'k3s' },
    'assign 192.0.2.0',
  ],
  ['only a deleted node, from k3s', { status: [UNKNOWN], ingressManager: 'k3s' }, 'assign 192.0.2.0'],
  ['a node and an address of a pool', { status: [N1, '192.0.2.5'] }, 'settled 192.0.2.5'],
  ['a node and a foreign address', { status: [N1, UNKNOWN] }, 'left: foreign-address'],
  ['a node and a host name', { ingress: [{ ...BY_NAME, ip: N1 }, BY_NAME] }, 'left: foreign-address'],
  ['a foreign address', { status: [UNKNOWN] }, 'left: foreign-address'],
  ['a host name', { ingress: [BY_NAME] }, 'left: host-name'],
  ['another class', { loadBalancerClass: 'example.com/x' }, 'left: class'],
  ['another class and nodes', { loadBalancerClass: 'example.com/x', status: [N1] }, 'left: class'],
  ['an ignore annotation', { annotations: IGNORED, status: ['192.0.2.5'] }, 'left: annotation'],
  ['a deletion and no address', { deleting: true }, 'left: deleting'],
  ['a deletion and addresses of nodes', { deleting: true, status: [N1] }, 'left: deleting'],
  ['a deletion and a VIP', { deleting: true, status: ['192.0.2.5'] }, 'settled 192.0.2.5'],
  ['another type', { type: 'ClusterIP', status: [UNKNOWN] }, ''],
];

for (const [what, change, expected] of CASES)
  test(`allocate() on a Service with ${what}: ${expected || 'nothing'}`, () => {
    assert.equal(outcome(change), expected);
  });

test('allocate() leaves a Service without a class alone when lbd has one', () => {
  assert.equal(outcome({ status: [N1] }, { loadBalancerClass: 'example.com/lbd' }), 'left: class');
});

test('allocate() lets no host serve the address of a node, present or deleted, before it is replaced', () => {
  const allocation = allocationOf(
    decide(service('web', { status: [N1, UNKNOWN], ingressManager: 'k3s' })),
    'web',
  );
  assert.ok(allocation.kind === 'assign');
  assert.deepEqual([allocation.current, allocation.hostIpReasons], [[], [`${N1} is of a node`]]);
});

test('allocate() keeps what ServiceLB wrote while lbd has no VIP for the Service', () => {
  const web = service('web', { status: [N1, UNKNOWN], ingressManager: 'k3s' });
  const allocation = allocationOf(decide(web, {}, []), 'web');
  assert.ok(allocation.kind === 'refused');
  assert.deepEqual(allocation.stale, []);
});

test('allocate() restores the VIP when ServiceLB writes the addresses of nodes over it', () => {
  const web = service('web', { status: [N1, N2], ingressManager: 'k3s' });
  const former = new FormerAddresses([{ service: web.key, uid: web.uid, addresses: [ip('192.0.2.9')] }]);
  const allocation = allocationOf(decide(web, { former }), 'web');
  assert.ok(allocation.kind === 'assign');
  assert.deepEqual([allocation.addresses, allocation.isRestored], [['192.0.2.9'], true]);
});

test('allocate() keeps the address of a node that a "host" pool has', () => {
  const hostVips = {
    isHostVip: (_: Service, address: string) => address === N1,
    availabilityOf: () => ({ kind: 'usable' }) as const,
  };
  const web = service('web', { status: [N1], ingressManager: 'k3s' });
  assert.equal(brief(allocationOf(decide(web, { hostVips }, [pool('host', [N1])]), 'web')), `settled ${N1}`);
});
