import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type LeasePlan, planLeases } from '../../../../../src/daemon/features/dhcp/leases.ts';
import type { RegisterLookup } from '../../../../../src/ipam/types.ts';
import type { Service, ServiceKey } from '../../../../../src/kube/types.ts';
import { ip, pool, run, service } from '../../../ipam/fixtures.ts';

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
    [key.replace('default/', ''), `${request.ip ?? 'any'}${request.hasIt ? '+' : ''}`, request.others].join(
      ' ',
    ),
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
  assert.deepEqual([...found.former], []);
});

test('planLeases() has no lease for what a Service had before the server gave it another address', () => {
  const found = plan([service('web', { status: ['192.0.2.80', '192.0.2.5'] })]);
  assert.deepEqual(brief(found), ['web 192.0.2.80+ late']);
  assert.deepEqual([...found.former], ['192.0.2.5']);
});

test('planLeases() keeps no more leases than max_leases, and names the Services without one', () => {
  const services = ['a', 'b', 'c'].map((name, index) =>
    service(name, { createdAt: index, status: [`192.0.2.${5 + index}`] }),
  );
  const found = plan(services);
  assert.deepEqual(brief(found), ['a 192.0.2.5+ late', 'b 192.0.2.6+ late']);
  assert.deepEqual(
    found.beyond.map((each) => each.service),
    ['default/c'],
  );
});
