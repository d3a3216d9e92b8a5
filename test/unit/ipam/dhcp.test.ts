import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Renumberings } from '../../../src/ipam/renumber.ts';
import type { DhcpLeaseRequest, ExternalIpamLookup } from '../../../src/ipam/types.ts';
import type { Service, ServiceKey } from '../../../src/kube/types.ts';
import { allocationOf, applied, ip, pool, run, type ServiceChange, service, summary } from './fixtures.ts';

/** Pools with `ipam = "dhcp"`: allocation waits for the lease of each Service. */

const HOME = pool('home', ['192.0.2.0/24'], true, { maxLeases: 3 });
const SPARE = pool('spare', ['198.51.100.0/30']);

/** What the DHCP server gave, by the name of the Service. */
function leases(given: Readonly<Record<string, string>>): { readonly externalIpam: ExternalIpamLookup } {
  const recordedFor = (key: ServiceKey) => {
    const text = given[key.replace('default/', '')];
    return text === undefined ? [] : [ip(text)];
  };
  return { externalIpam: { refusalFor: () => undefined, isTaken: () => false, recordedFor } };
}

function leaseOf(services: readonly Service[], name: string, given: Readonly<Record<string, string>> = {}) {
  const allocation = allocationOf(run([HOME], services, leases(given)), name);
  return allocation.kind === 'probing' ? allocation.lease : allocation.kind;
}

const asking = (addresses: string, change: ServiceChange = {}) =>
  service('web', { annotations: { 'lbd.io/addresses': addresses }, ...change });

test('a Service waits for its lease, and gets the address that the server gave it', () => {
  const web = service('web');
  assert.deepEqual(leaseOf([web], 'web'), { ip: undefined, isExact: false });
  const given = run([HOME], [web, service('api', { createdAt: 1 })], leases({ web: '192.0.2.57' }));
  assert.deepEqual(summary(given), { web: 'assign 192.0.2.57', api: 'probing ' });
  assert.deepEqual(summary(run([HOME], applied([web], given))), { web: 'settled 192.0.2.57' });
});

test('lbd probes only the leased address of a DHCP pool', () => {
  const probe = (given: Readonly<Record<string, string>>) => {
    const availabilityOf = () => ({ kind: 'unknown' }) as const;
    const options = { ...leases(given), availabilityOf, probeAheadCount: 16 };
    return run([HOME], [service('web')], options).probeAhead.map((each) => each.ip);
  };
  assert.deepEqual(probe({}), []);
  assert.deepEqual(probe({ web: '192.0.2.57' }), ['192.0.2.57']);
});

test('a Service asks the DHCP server for its requested or former address', () => {
  assert.deepEqual(leaseOf([asking('192.0.2.7')], 'web'), { ip: '192.0.2.7', isExact: true });
  const former = {
    of: (key: ServiceKey) => ({ service: key, uid: undefined, addresses: [ip('192.0.2.8')] }),
  };
  const again = allocationOf(run([SPARE, HOME], [service('web')], { ...leases({}), former }), 'web');
  assert.deepEqual(again.kind === 'probing' && again.lease, { ip: '192.0.2.8', isExact: false });
});

test('a Service with a lease cannot request another address', () => {
  const result = run([HOME], [asking('192.0.2.7')], leases({ web: '192.0.2.57' }));
  const allocation = allocationOf(result, 'web');
  assert.equal(
    allocation.kind === 'refused' && allocation.reason,
    'lbd.io/addresses requests 192.0.2.7: the DHCP server leased 192.0.2.57 to this Service, and leases only one address per Service',
  );
  const kept = run([HOME], [asking('192.0.2.7', { status: ['192.0.2.57'] })], leases({ web: '192.0.2.57' }));
  assert.deepEqual(summary(kept), { web: 'settled 192.0.2.57 !address-taken' });
});

test('a pool assigns at most max_leases VIPs, then the next pool is used', () => {
  const had = service('had', { status: ['192.0.2.5'] });
  const names = ['a', 'b', 'c'];
  const services = [had, ...names.map((name, index) => service(name, { createdAt: 1 + index }))];
  assert.deepEqual(summary(run([HOME, SPARE], services, leases({}))), {
    had: 'settled 192.0.2.5',
    a: 'probing ',
    b: 'probing ',
    c: 'assign 198.51.100.0',
  });
  const refused = allocationOf(run([HOME], services, leases({ a: '192.0.2.6' })), 'c');
  assert.equal(
    refused.kind === 'refused' && refused.reason,
    'pool "home" (192.0.2.0/24, 256 addresses) has reached its limit of DHCP leases: max_leases is 3',
  );
});

test('pool rules apply before lbd requests a lease', () => {
  const rules = { maxLeases: 3, maxPerNamespace: 1 };
  const services = [service('had', { status: ['192.0.2.5'] }), service('web', { createdAt: 1 })];
  const result = run([pool('home', ['192.0.2.0/24'], true, rules)], services, leases({}));
  assert.equal(summary(result)['web'], 'refused quota-reached');
});

test('a Service whose lease changes has both addresses, the new one first', () => {
  const web = service('web', { status: ['192.0.2.57'] });
  const key = 'default/web' as ServiceKey;
  const renumberings: Renumberings = new Map([[key, { old: new Set([ip('192.0.2.57')]), keepsOld: true }]]);
  const options = { ...leases({ web: '192.0.2.80' }), renumberings };
  const result = run([HOME], [web], options);
  assert.deepEqual(summary(result), { web: 'assign 192.0.2.80 192.0.2.57' });
  const both = { web: 'settled 192.0.2.80 192.0.2.57' };
  assert.deepEqual(summary(run([HOME], applied([web], result), options)), both);
  assert.deepEqual(summary(run([HOME], applied([web], result), leases({ web: '192.0.2.80' }))), both);
});

test('Services share a DHCP address like any other VIP', () => {
  const shared = { annotations: { 'lbd.io/sharing-key': 'dns' } };
  const tcp = service('tcp', { ...shared, status: ['192.0.2.57'] });
  const udp = service('udp', { ...shared, createdAt: 1, ports: [{ protocol: 'UDP', port: 80 }] });
  assert.deepEqual(summary(run([HOME], [tcp, udp], leases({}))), {
    tcp: 'settled 192.0.2.57',
    udp: 'assign 192.0.2.57',
  });
});

test('kube-vip.io/loadbalancerIPs: 0.0.0.0 requests a VIP from a DHCP pool', () => {
  const annotations = { 'kube-vip.io/loadbalancerIPs': '0.0.0.0' };
  const web = service('web', { annotations });
  const options = { ...leases({ web: '192.0.2.57' }), compat: ['kube-vip'] as const };
  assert.deepEqual(summary(run([SPARE, HOME], [web], options)), { web: 'assign 192.0.2.57' });
  const refused = allocationOf(run([SPARE], [web], options), 'web');
  assert.equal(
    refused.kind === 'refused' && refused.reason,
    'kube-vip.io/loadbalancerIPs: 0.0.0.0 requests an address from DHCP, but no pool has ipam = "dhcp": specify an address, or remove the request',
  );
});

test('Services that wait for a lease count for the quota, and leave the other leases to other namespaces', () => {
  const pools = [pool('home', ['192.0.2.0/24'], true, { maxLeases: 2, maxPerNamespace: 1 })];
  const services = [
    service('a'),
    service('b', { createdAt: 1 }),
    service('c', { createdAt: 2, namespace: 'other' }),
  ];
  assert.deepEqual(summary(run(pools, services, leases({}))), {
    a: 'probing ',
    b: 'refused quota-reached',
    'other/c': 'probing ',
  });
});

test('a granted lease cannot exceed max_leases or the quota', () => {
  const had = ['a', 'b', 'c'].map((name, index) => service(name, { status: [`192.0.2.${5 + index}`] }));
  const [services, given] = [[...had, service('web')], leases({ web: '192.0.2.57' })];
  assert.equal(summary(run([HOME], services, given))['web'], 'refused pool-exhausted');
  const limited = pool('home', ['192.0.2.0/24'], true, { maxLeases: 9, maxPerNamespace: 3 });
  assert.equal(summary(run([limited], services, given))['web'], 'refused quota-reached');
});

test('new Services with one sharing key wait for one lease', () => {
  const shared = { annotations: { 'lbd.io/sharing-key': 'dns' } };
  const ports = [{ protocol: 'UDP', port: 80 }] as const;
  const services = [service('tcp', shared), service('udp', { ...shared, createdAt: 1, ports })];
  assert.equal((leaseOf(services, 'udp') as DhcpLeaseRequest).sharedWith, 'default/tcp');
  assert.deepEqual(summary(run([HOME], services, leases({ tcp: '192.0.2.57' }))), {
    tcp: 'assign 192.0.2.57',
    udp: 'assign 192.0.2.57',
  });
  const stranger = service('tcp', { ...shared, namespace: 'other' });
  assert.deepEqual(leaseOf(services.with(0, stranger), 'udp'), { ip: undefined, isExact: false });
});
