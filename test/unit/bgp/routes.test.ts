import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { advertisableRoutes, type RoutedAddress } from '../../../src/bgp/routes.ts';
import { type Ip, parsePrefix } from '../../../src/lib/ip.ts';

function address(ip: string, route: string, more: Partial<RoutedAddress> = {}): RoutedAddress {
  const prefix = parsePrefix(route);
  assert.ok(prefix.ok);
  return {
    ip: ip as Ip,
    services: [`default/s${ip.split('.').at(-1)}`],
    route: prefix.value,
    pool: 'public',
    isLayer2: false,
    absenceReason: undefined,
    isInKernel: true,
    localEndpointCount: undefined,
    hasEndpoints: true,
    createdAt: 1,
    ...more,
  };
}

const HOST_ROUTES: readonly (readonly [string, Partial<RoutedAddress>, string | undefined])[] = [
  ['gives no obstacle when the kernel has the address', {}, undefined],
  [
    'gives the obstacle when the kernel does not have the address yet',
    { isInKernel: false },
    'it is not on this host yet',
  ],
  [
    'gives the drain as the obstacle when a drained host still has the address',
    { absenceReason: 'this host is drained' },
    'this host is drained',
  ],
  ['gives the obstacle when no host has an endpoint', { hasEndpoints: false }, 'no endpoint is ready'],
  ['gives no obstacle while the endpoints are not known', { hasEndpoints: undefined }, undefined],
];

describe('advertisableRoutes()', () => {
  for (const [what, more, obstacle] of HOST_ROUTES) {
    test(what, () => {
      const routes = advertisableRoutes([address('203.0.113.9', '203.0.113.9/32', more)]);
      assert.equal(routes.get('203.0.113.9/32')?.withholdReason, obstacle);
    });
  }

  test('an aggregate is advertised while one of its VIPs is on this host and has endpoints', () => {
    const gone = address('203.0.113.1', '203.0.113.0/24', { hasEndpoints: false });
    const late = address('203.0.113.2', '203.0.113.0/24', { isInKernel: false });
    const served = address('203.0.113.3', '203.0.113.0/24');
    const [route] = advertisableRoutes([gone, late, served]).values();
    assert.equal(route?.withholdReason, undefined);
    assert.deepEqual(route?.services, ['default/s1', 'default/s2', 'default/s3']);
    assert.equal(route?.note, 'aggregate of pool public');
    const [without] = advertisableRoutes([gone, late]).values();
    assert.equal(without?.withholdReason, 'no endpoint is ready');
  });
});
