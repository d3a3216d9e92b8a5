import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  isTaken,
  type LeasePlan,
  planLeases,
  renumberingFor,
} from '../../../../../src/daemon/features/dhcp/leases.ts';
import type { RegisterLookup } from '../../../../../src/ipam/types.ts';
import type { Service, ServiceKey } from '../../../../../src/kube/types.ts';
import { ip, pool, run, service, summary } from '../../../ipam/fixtures.ts';

const POOLS = [
  pool('home', ['192.0.2.0/24'], true, { maxLeases: 2 }),
  pool('static', ['198.51.100.0/24'], false),
];

function plan(
  services: readonly Service[],
  isAllocator = true,
  given: Readonly<Record<string, string>> = {},
): LeasePlan {
  const recordedFor = (key: ServiceKey) => {
    const text = given[key.replace('default/', '')];
    return text === undefined ? [] : [ip(text)];
  };
  const register: RegisterLookup = { objection: () => undefined, isTaken: () => false, recordedFor };
  const verdict = () => ({ kind: 'unknown' }) as const;
  const { allocations } = run(POOLS, services, { register, verdict });
  const known = new Map(services.map((each) => [each.key, each]));
  return planLeases({ pools: POOLS, allocations, services: known, isAllocator });
}

/** `web 192.0.2.5 late`, with a `+` where the Service has the address. */
function brief({ leases }: LeasePlan): readonly string[] {
  return leases.map(({ service: key, request }) =>
    [
      key.replace('default/', ''),
      `${request.ip ?? 'any'}${request.isInStatus ? '+' : ''}`,
      request.acceptsOther,
    ].join(' '),
  );
}

test('planLeases() has a lease for each Service with an address of a pool with DHCP', () => {
  const services = [
    service('web', { status: ['192.0.2.5'] }),
    service('other', { status: ['198.51.100.5'] }),
    service('new', { createdAt: 1 }),
  ];
  assert.deepEqual(brief(plan(services)), ['web 192.0.2.5+ late', 'new any now']);
  // The owner of an address keeps its lease, and takes no other address.
  assert.deepEqual(brief(plan(services, false)), ['web 192.0.2.5+ never']);
});

test('planLeases() keeps a lease while its address is probed and written', () => {
  assert.deepEqual(brief(plan([service('new')], true, { new: '192.0.2.57' })), ['new 192.0.2.57 now']);
});

test('planLeases() gives one lease to Services that share an address: to the oldest', () => {
  const shared = { status: ['192.0.2.5'], annotations: { 'lbd.io/sharing-key': 'dns' } };
  const udp = service('udp', { ...shared, ports: [{ protocol: 'UDP', port: 80 }] });
  const found = plan([service('tcp', { ...shared, createdAt: 1 }), udp]);
  assert.deepEqual(brief(found), ['udp 192.0.2.5+ late']);
  assert.deepEqual([...found.formerVips], []);
});

test('planLeases() has no lease for what a Service had before the server gave it another address', () => {
  const found = plan([service('web', { status: ['192.0.2.80', '192.0.2.5'] })]);
  assert.deepEqual(brief(found), ['web 192.0.2.80+ late']);
  assert.deepEqual([...found.formerVips], ['192.0.2.5']);
});

test('planLeases() keeps no more leases than max_leases, and names the Services without one', () => {
  const services = ['a', 'b', 'c'].map((name, index) =>
    service(name, { createdAt: index, status: [`192.0.2.${5 + index}`] }),
  );
  const found = plan(services);
  assert.deepEqual(brief(found), ['a 192.0.2.5+ late', 'b 192.0.2.6+ late']);
  assert.deepEqual(
    found.overLimit.map((each) => each.service),
    ['default/c'],
  );
});

test('planLeases() asks for one lease for new Services that will share an address', () => {
  const shared = { annotations: { 'lbd.io/sharing-key': 'dns' } };
  const udp = service('udp', { ...shared, createdAt: 1, ports: [{ protocol: 'UDP', port: 80 }] });
  assert.deepEqual(brief(plan([service('tcp', shared), udp])), ['tcp any now']);
});

test('the address of the lease comes first in the status, also the third one and one that the Service had before', () => {
  const web = service('web', { status: ['192.0.2.80', '192.0.2.5'] });
  const [lease = assert.fail()] = plan([web]).leases;
  const after = (granted: string) => {
    const renumbering = renumberingFor(lease, ip(granted));
    const register = { objection: () => undefined, isTaken: () => false, recordedFor: () => [ip(granted)] };
    const renumberings = renumbering && new Map([[web.key, renumbering]]);
    return summary(run(POOLS, [web], { register, renumberings }))['web'];
  };
  assert.equal(after('192.0.2.80'), 'settled 192.0.2.80 192.0.2.5');
  assert.equal(after('192.0.2.5'), 'assign 192.0.2.5 192.0.2.80');
  assert.equal(after('192.0.2.9'), 'assign 192.0.2.9 192.0.2.80 192.0.2.5');
});

test('isTaken() is true for the address of another Service although nobody answers for it, and false for its own although a host does', () => {
  const found = plan([
    service('a', { status: ['192.0.2.80', '192.0.2.5'] }),
    service('b', { createdAt: 1, status: ['192.0.2.6'] }),
  ]);
  const [lease = assert.fail()] = found.leases;
  const taken = (isBlocked: boolean) =>
    ['192.0.2.5', '192.0.2.6', '192.0.2.7'].map((text) => isTaken(ip(text), lease, found, () => isBlocked));
  assert.deepEqual(taken(false), [false, true, false]);
  assert.deepEqual(taken(true), [false, true, true]);
});
