import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  isUsedElsewhere,
  type LeasePlan,
  planLeases,
  renumberingOf,
} from '../../../../src/features/dhcp/leases.ts';
import type { ExternalIpamLookup } from '../../../../src/ipam/types.ts';
import type { Service, ServiceKey } from '../../../../src/kube/types.ts';
import { ip, pool, run, service, summary } from '../../ipam/fixtures.ts';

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
  const externalIpam: ExternalIpamLookup = { refusalFor: () => undefined, isTaken: () => false, recordedFor };
  const availabilityOf = () => ({ kind: 'unknown' }) as const;
  const { allocations } = run(POOLS, services, { externalIpam, availabilityOf });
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

test('planLeases() has a lease for each Service with a VIP from a DHCP pool', () => {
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

test('planLeases() gives the lease of a shared VIP to the oldest Service', () => {
  const shared = { status: ['192.0.2.5'], annotations: { 'lbd.io/sharing-key': 'dns' } };
  const udp = service('udp', { ...shared, ports: [{ protocol: 'UDP', port: 80 }] });
  const found = plan([service('tcp', { ...shared, createdAt: 1 }), udp]);
  assert.deepEqual(brief(found), ['udp 192.0.2.5+ late']);
  assert.deepEqual([...found.formerVips], []);
});

test("planLeases() has no lease for a Service's old VIP after the server granted a different address", () => {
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

test('planLeases() requests one lease for new Services that will share a VIP', () => {
  const shared = { annotations: { 'lbd.io/sharing-key': 'dns' } };
  const udp = service('udp', { ...shared, createdAt: 1, ports: [{ protocol: 'UDP', port: 80 }] });
  assert.deepEqual(brief(plan([service('tcp', shared), udp])), ['tcp any now']);
});

test('the leased address comes first in the status, even if it is the third one or a former VIP', () => {
  const web = service('web', { status: ['192.0.2.80', '192.0.2.5'] });
  const [lease = assert.fail()] = plan([web]).leases;
  const after = (granted: string) => {
    const renumbering = renumberingOf(lease, ip(granted));
    const externalIpam = {
      refusalFor: () => undefined,
      isTaken: () => false,
      recordedFor: () => [ip(granted)],
    };
    const renumberings = renumbering && new Map([[web.key, renumbering]]);
    return summary(run(POOLS, [web], { externalIpam, renumberings }))['web'];
  };
  assert.equal(after('192.0.2.80'), 'settled 192.0.2.80 192.0.2.5');
  assert.equal(after('192.0.2.5'), 'assign 192.0.2.5 192.0.2.80');
  assert.equal(after('192.0.2.9'), 'assign 192.0.2.9 192.0.2.80 192.0.2.5');
});

test("isTaken() is true for another Service's VIP even if it answers no probe, and false for the Service's own even if it does", () => {
  const found = plan([
    service('a', { status: ['192.0.2.80', '192.0.2.5'] }),
    service('b', { createdAt: 1, status: ['192.0.2.6'] }),
  ]);
  const [lease = assert.fail()] = found.leases;
  const taken = (isBlocked: boolean) =>
    ['192.0.2.5', '192.0.2.6', '192.0.2.7'].map((text) =>
      isUsedElsewhere(ip(text), lease, found, () => isBlocked),
    );
  assert.deepEqual(taken(false), [false, true, false]);
  assert.deepEqual(taken(true), [false, true, true]);
});
