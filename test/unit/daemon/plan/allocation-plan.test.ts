import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  type AllocationPlanInput,
  planAllocation,
  vipSourceOf,
} from '../../../../src/daemon/plan/allocation-plan.ts';
import type { Allocation } from '../../../../src/ipam/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { service } from '../../ipam/fixtures.ts';

const X = '192.0.2.10' as Ip;
const Y = '192.0.2.11' as Ip;
const KEY = 'default/a' as ServiceKey;
const UNMET = { code: 'unknown-pool', reason: 'no such pool' } as const;

const settled = (...addresses: Ip[]): Allocation => ({
  kind: 'settled',
  service: KEY,
  addresses,
  foreign: [],
  unmet: undefined,
  explain: '',
});

const assign = (addresses: readonly Ip[], current: readonly Ip[]): Allocation => ({
  kind: 'assign',
  service: KEY,
  addresses,
  current,
  pool: 'p',
  unmet: undefined,
  explain: '',
});

const probing = (addresses: readonly Ip[], current: readonly Ip[]): Allocation => ({
  kind: 'probing',
  service: KEY,
  addresses,
  current,
  unprobed: addresses,
  pool: 'p',
  explain: '',
});

const release = (...addresses: Ip[]): Allocation => ({
  kind: 'release',
  service: KEY,
  addresses,
  explain: '',
});

const refused = (...stale: string[]): Allocation => ({
  kind: 'refused',
  service: KEY,
  code: 'pool-exhausted',
  reason: 'pool "p" has no free address',
  stale,
});

function plan(
  services: readonly Service[],
  allocations: readonly Allocation[],
  change: Partial<AllocationPlanInput> = {},
) {
  return runAllSteps(
    planAllocation({
      services: new Map(services.map((each) => [each.key, each])),
      allocations,
      hasPendingWrite: () => false,
      belongsTo: () => false,
      mayAllocate: true,
      ...change,
    }),
  );
}

const HELD: readonly (readonly [
  what: string,
  status: readonly string[],
  reserved: boolean,
  allocation: Allocation,
  held: readonly Ip[],
])[] = [
  ['holds a settled address', [X], false, settled(X), [X]],
  ['holds nothing while the first address is being written', [], true, settled(X), []],
  ['holds only the written one of two settled addresses', [X], true, settled(X, Y), [X]],
  ['holds nothing for a new Service', [], false, assign([X], []), []],
  ['holds the old address while a second one is assigned', [X], false, assign([X, Y], [X]), [X]],
  ['holds the old address while another one is assigned', [X], false, assign([Y], [X]), [X]],
  ['drops an address that an older Service won', [X], false, assign([Y], []), []],
  ['holds only what status has while an assignment is being written', [X], true, assign([Y], [X, Y]), [X]],
  ['holds the old address while another one is probed', [X], false, probing([X, Y], [X]), [X]],
  ['holds nothing while the first address is probed', [], false, probing([X], []), []],
  ['drops a released address', [X], false, release(X), []],
  ['holds nothing for a refused Service, whatever its status says', [X], false, refused(X), []],
  [
    'holds an address that status writes in another form',
    ['2001:DB8:0::1'],
    true,
    settled('2001:db8::1' as Ip),
    ['2001:db8::1' as Ip],
  ],
];

for (const [what, status, reserved, allocation, held] of HELD) {
  test(`planAllocation() ${what}`, () => {
    const subject = service('a', { status });
    const { desired } = plan([subject], [allocation], { hasPendingWrite: () => reserved });
    assert.deepEqual(
      desired.map(({ ip }) => ip),
      held,
    );
    for (const { services } of desired) assert.deepEqual(services, [KEY]);
  });
}

test('planAllocation() lists each Service that shares an address once', () => {
  const a = service('a', { status: [X] });
  const b = service('b', { status: [X, Y] });
  const { desired } = plan([a, b], [settled(X), { ...settled(X, Y), service: b.key }]);
  assert.deepEqual(desired, [
    { ip: X, services: ['default/a', 'default/b'] },
    { ip: Y, services: ['default/b'] },
  ]);
});

test('planAllocation() ignores an allocation whose Service was deleted', () => {
  assert.deepEqual(plan([], [assign([X], []), refused(X), settled(X)]), {
    desired: [],
    writes: [],
    refusals: [],
  });
});

const WRITES: readonly (readonly [what: string, allocation: Allocation, write: string | undefined])[] = [
  ['a settled Service', settled(X), undefined],
  ['an assignment', assign([X, Y], [X]), 'assign 192.0.2.10,192.0.2.11 of p'],
  ['a Service whose address is probed', probing([X], []), undefined],
  ['a release', release(X), 'release  of undefined'],
  ['a refused Service with an empty status', refused(), undefined],
  ['a refused Service with rubbish in its status', refused('rubbish'), 'release  of undefined'],
];

for (const [what, allocation, expected] of WRITES) {
  test(`planAllocation() writes ${expected === undefined ? 'nothing' : 'the status'} for ${what}`, () => {
    const subject = service('a', { status: [X] });
    const { writes } = plan([subject], [allocation]);
    assert.deepEqual(
      writes.map(({ kind, addresses, pool }) => `${kind} ${addresses.join(',')} of ${pool}`),
      expected === undefined ? [] : [expected],
    );
    for (const write of writes) assert.equal(write.service, subject);
  });

  test(`planAllocation() only holds the addresses for ${what} on a host that does not allocate`, () => {
    const subject = service('a', { status: [X] });
    const may = plan([subject], [allocation]);
    const mayNot = plan([subject], [allocation], { mayAllocate: false });
    assert.deepEqual(mayNot, { desired: may.desired, writes: [], refusals: [] });
  });
}

test('planAllocation() reports why a Service has no address, or not the one it requests', () => {
  const subject = service('a', { status: [X] });
  const told = [refused(), { ...settled(X), unmet: UNMET }, { ...assign([X], []), unmet: UNMET }].map(
    (allocation) => plan([subject], [allocation as Allocation]).refusals,
  );
  assert.deepEqual(
    told.map((notes) => notes.map(({ note }) => note)),
    [['pool "p" has no free address'], ['no such pool'], ['no such pool']],
  );
  assert.deepEqual(told[0]?.[0], {
    service: { namespace: 'default', name: 'a', uid: 'uid-a' },
    type: 'Warning',
    reason: 'AllocationFailed',
    action: 'Allocate',
    note: 'pool "p" has no free address',
  });
  const ignored = { ...settled(X), unmet: { code: 'annotation-ignored', reason: 'unknown' } } as Allocation;
  assert.equal(plan([subject], [ignored]).refusals[0]?.reason, 'AnnotationIgnored');
  for (const allocation of [settled(X), assign([X], []), probing([X], []), release(X)]) {
    assert.deepEqual(plan([subject], [allocation]).refusals, []);
  }
});

test('vipSourceOf() allows no new VIPs while Nodes are unknown', () => {
  const basis = (areServicesListed: boolean, hasCachedServices: boolean, areNodesKnown: boolean) =>
    vipSourceOf({ areServicesListed, hasCachedServices, areNodesKnown });
  assert.equal(basis(true, true, false), 'none');
  assert.equal(basis(true, true, true), 'list');
  assert.equal(basis(true, false, true), 'list', 'the last Service was deleted');
  assert.equal(basis(false, true, true), 'cache', 'the API server is away');
  assert.equal(basis(false, true, false), 'none', 'and has never told of Nodes');
  assert.equal(basis(false, false, true), 'none');
});
