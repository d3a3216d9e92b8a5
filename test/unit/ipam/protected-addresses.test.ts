import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import type { FormerLookup } from '../../../src/ipam/former-addresses.ts';
import type { ProtectedAddress, ProtectionLookup } from '../../../src/ipam/types.ts';
import { ANNOTATIONS } from '../../../src/lib/annotations.ts';
import { parsePrefix, prefixContains } from '../../../src/lib/ip.ts';
import { allocationOf, ip, pool, range, run, service, summary } from './fixtures.ts';

const POOL = pool('default', ['192.0.2.0/29']);

function needs(prefixes: Readonly<Record<string, Omit<ProtectedAddress, 'prefix'>>>): {
  protectionOf: ProtectionLookup;
} {
  const list = Object.entries(prefixes).map(([text, need]) => {
    const prefix = parsePrefix(text);
    assert(prefix.ok, text);
    return { ...need, prefix: prefix.value };
  });
  return {
    protectionOf: (address, isExempt) =>
      list.find((need) => prefixContains(need.prefix, address) && isExempt?.(need) !== true),
  };
}

const SERVER = needs({ '192.0.2.0/32': { why: 'the API server', mayBeService: true } });
const ROUTER = needs({ '192.0.2.0/32': { why: 'a router' } });

function had(name: string, address: string): { readonly former: FormerLookup } {
  const former = { service: service(name).key, uid: undefined, addresses: [ip(address)] };
  return { former: { of: (key) => (key === former.service ? former : undefined) } };
}

test('no Service gets a protected address', () => {
  const result = run([POOL], [service('web')], SERVER);
  assert.deepEqual(summary(result), { web: 'assign 192.0.2.1' });
  assert.deepEqual(result.usage[0]?.blocked, [{ ip: '192.0.2.0', reason: '192.0.2.0 is the API server' }]);
});

test('a Service that already has a protected address keeps it, and may share it', () => {
  const annotations = { [ANNOTATIONS.sharingKey.name]: 'k' };
  const holder = service('api', { status: ['192.0.2.0'], annotations });
  const joiner = service('web', { annotations, ports: [{ protocol: 'TCP', port: 81 }], createdAt: 1 });
  const result = run([POOL], [holder, joiner], SERVER);
  assert.deepEqual(summary(result), { api: 'settled 192.0.2.0', web: 'assign 192.0.2.0' });
});

test('a Service whose status was emptied keeps a protected address', () => {
  const { former } = had('api', '192.0.2.0');
  const owned: FormerLookup = {
    of: (key) => {
      const known = former.of(key);
      return known && { ...known, uid: 'uid-api' };
    },
  };
  const result = run([POOL], [service('api')], { ...ROUTER, former: owned });
  assert.deepEqual(summary(result), { api: 'assign 192.0.2.0' });
});

test('a Service that requests a protected address is refused with the reason', () => {
  const asking = [
    service('a', { annotations: { [ANNOTATIONS.addresses.name]: '192.0.2.0' } }),
    service('b', { loadBalancerIp: '192.0.2.0' }),
  ];
  const result = run([POOL], asking, ROUTER);
  const reasons = ['a', 'b'].map((name) => {
    const allocation = allocationOf(result, name);
    return allocation.kind === 'refused' ? [allocation.code, allocation.reason] : [];
  });
  assert.deepEqual(reasons, [
    ['address-taken', 'lbd.io/addresses requests 192.0.2.0: 192.0.2.0 is a router'],
    ['address-taken', 'spec.loadBalancerIP requests 192.0.2.0: 192.0.2.0 is a router'],
  ]);
});

test('a refusal advises a reservation, but only if that would lift every protection', () => {
  const both = needs({
    '192.0.2.0/32': { why: 'a DNS server', mayBeService: true },
    '192.0.2.0/31': { why: 'the range of clusterIPs' },
  });
  for (const request of [{ loadBalancerIp: '192.0.2.0' }, {}]) {
    const reasonWith = (protections: typeof both) => {
      const result = run([pool('default', ['192.0.2.0/32'])], [service('dns', request)], protections);
      const allocation = allocationOf(result, 'dns');
      return allocation.kind === 'refused' ? allocation.reason : '';
    };
    assert.match(reasonWith(SERVER), /"default\/dns" = \["192\.0\.2\.0"\] .*\[pool\.reserve\]/);
    assert.match(reasonWith(both), /the range of clusterIPs$/);
  }
});

test('a Service in front of the API server gets its VIP back after it is recreated', () => {
  const again = run([POOL], [service('api')], { ...SERVER, ...had('api', '192.0.2.0') });
  assert.deepEqual(summary(again), { api: 'assign 192.0.2.0' });
  const other = run([POOL], [service('web')], { ...SERVER, ...had('api', '192.0.2.0') });
  assert.deepEqual(summary(other), { web: 'assign 192.0.2.1' });
  const router = run([POOL], [service('api')], { ...ROUTER, ...had('api', '192.0.2.0') });
  assert.deepEqual(summary(router), { api: 'assign 192.0.2.1' });
});

test('an operator can reserve the address of the API server for the Service in front of it', () => {
  const reserving = pool('default', ['192.0.2.0/29'], true, {
    reserve: { 'default/api': [ip('192.0.2.0')] },
  });
  assert.deepEqual(summary(run([reserving], [service('api')], SERVER)), { api: 'assign 192.0.2.0' });
  assert.deepEqual(summary(run([reserving], [service('api')], ROUTER)), { api: 'refused address-taken' });
});

test('a protected range of a million addresses is skipped in one step', () => {
  const ranges = needs({ '10.96.0.0/12': { why: 'the clusterIP range' } });
  let calls = 0;
  const protectionOf: ProtectionLookup = (...asked) => {
    calls += 1;
    return ranges.protectionOf(...asked);
  };
  const wide = pool('wide', ['10.100.0.0-10.113.0.0']);
  assert.deepEqual(summary(run([wide], [service('web')], { protectionOf })), { web: 'assign 10.112.0.0' });
  assert(calls < 10, `${calls} look-ups`);
  const within = run([pool('within', ['10.96.0.0/24'])], [service('web')], { protectionOf });
  const refused = allocationOf(within, 'web');
  assert.match(
    refused.kind === 'refused' ? refused.reason : '',
    /blocked, such as 10\.96\.0\.0: 10\.96\.0\.0 is in 10\.96\.0\.0\/12, the clusterIP range$/,
  );
});

describe('spec.externalIPs of a Service', () => {
  const gateway = service('gateway', { externalIps: [ip('192.0.2.3'), ip('203.0.113.1')] });
  const askedBy = [gateway.key];
  const own = needs({ '192.0.2.3/32': { why: 'one of the externalIPs of default/gateway', askedBy } });

  test('the Service gets a pool address that is listed there, and no other Service does', () => {
    const asking = service('web', { annotations: { [ANNOTATIONS.addresses.name]: '192.0.2.3' } });
    assert.deepEqual(summary(run([POOL], [asking, gateway], own)), {
      web: 'refused address-taken',
      gateway: 'assign 192.0.2.3',
    });
  });

  test('the rules of the pool apply as for lbd.io/addresses', () => {
    const reserving = pool('default', ['192.0.2.0/29'], true, { reserve: { 'shop/web': [ip('192.0.2.3')] } });
    const refused = allocationOf(run([reserving], [gateway], own), 'gateway');
    assert.equal(
      refused.kind === 'refused' && refused.reason,
      'spec.externalIPs requests 192.0.2.3, but pool "default" reserves it for shop/web',
    );
  });

  test('an IP outside the pools is not a request, because it may be a node IP', () => {
    const excluding = pool('default', ['192.0.2.0/29'], true, { exclude: [range('192.0.2.3')] });
    assert.deepEqual(summary(run([excluding], [gateway], own)), { gateway: 'assign 192.0.2.0' });
  });

  test('a Service that has a VIP keeps it, whatever is listed there', () => {
    const settled = { ...gateway, ingress: service('x', { status: ['192.0.2.5'] }).ingress };
    assert.deepEqual(summary(run([POOL], [settled], own)), {
      gateway: 'settled 192.0.2.5 !annotation-ignored',
    });
  });

  test('lbd.io/addresses and spec.loadBalancerIP take precedence', () => {
    const both = { ...gateway, loadBalancerIp: '192.0.2.4' };
    assert.deepEqual(summary(run([POOL], [both], own)), { gateway: 'assign 192.0.2.4' });
  });
});
