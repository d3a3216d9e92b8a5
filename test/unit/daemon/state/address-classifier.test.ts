import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { PoolConfig } from '../../../../src/config/types.ts';
import { AddressClassifier } from '../../../../src/daemon/state/address-classifier.ts';
import { EMPTY_HOST, type HostView } from '../../../../src/iface/host/nic-selection.ts';
import type { VipNetwork } from '../../../../src/iface/host/vip-networks.ts';
import { SUBNET_RETENTION_MS } from '../../../../src/iface/routed/known-subnets.ts';
import type { IfIndex } from '../../../../src/iface/types.ts';
import { compilePools } from '../../../../src/ipam/pools.ts';
import {
  type Family,
  formatPrefix,
  type Ip,
  type Prefix,
  parsePrefix,
  prefixRange,
} from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { type Instant, NEVER } from '../../../../src/lib/time.ts';
import { pool } from '../../ipam/fixtures.ts';

function subnet(text: string): Prefix {
  const parsed = parsePrefix(text);
  assert.ok(parsed.ok, text);
  return parsed.value;
}

function host(
  subnets: readonly string[],
  own: readonly string[] = [],
  gateways: readonly string[] = [],
): HostView {
  return {
    ...EMPTY_HOST,
    nics: [
      {
        ifIndex: 2 as IfIndex,
        name: 'eth0',
        mac: '02:00:00:00:00:01' as Mac,
        up: true,
        subnets: subnets.map(subnet),
      },
    ],
    ownAddresses: new Map(own.map((ip) => [ip as Ip, 'lo'])),
    gateways: new Set(gateways as Ip[]),
    signature: JSON.stringify([subnets, own, gateways]),
  };
}

function places(pools: readonly PoolConfig[], view = host(['10.0.0.0/24']), others: readonly string[] = []) {
  const found = new AddressClassifier();
  found.setPools(pools);
  found.update(view, others.map(subnet), 0 as Instant);
  return found;
}

function aggregated(
  name: string,
  addresses: readonly string[],
  aggregate: Partial<PoolConfig['aggregate']>,
): PoolConfig {
  return { ...pool(name, addresses), aggregate: { v4: undefined, v6: undefined, ...aggregate } };
}

function routeOf(found: AddressClassifier, ip: string): string | undefined {
  const place = found.routeOf(ip as Ip);
  return place && formatPrefix(place.route);
}

test('of() is undefined for a host’s own address and for an address in a subnet of this host or of another', () => {
  const view = host(['10.0.0.0/24', '2001:db8::/64'], ['198.51.100.1'], ['198.51.100.254']);
  const found = places([], view, ['10.0.9.0/24']);
  for (const ip of ['10.0.0.7', '2001:db8::7', '10.0.9.7', '198.51.100.1', '198.51.100.254'])
    assert.equal(found.routeOf(ip as Ip), undefined, ip);
  assert.equal(routeOf(found, '198.51.100.2'), '198.51.100.2/32');
  assert.equal(routeOf(found, '2001:db8:0:1::7'), '2001:db8:0:1::7/128');
});

test('of() is undefined for an address in the subnet of a bridge, bond or VRF member, but not in the subnet of a tunnel', () => {
  const link = { name: 'eth1', subnets: [subnet('10.85.0.0/24')], why: 'it is in the VRF red' };
  const at = (isMember: boolean) => {
    const view = { ...host(['10.0.0.0/24']), unusable: [{ ...link, isMember }] };
    return places([aggregated('a', ['10.85.0.200-10.85.0.210'], { v4: 28 })], view).routeOf(
      '10.85.0.201' as Ip,
    );
  };
  assert.equal(at(true), undefined);
  const place = at(false);
  assert.equal(place && formatPrefix(place.route), '10.85.0.201/32');
  assert.match(
    place?.reason ?? '',
    /aggregate 10\.85\.0\.192\/28 of pool "a" overlaps 10\.85\.0\.0\/24 of eth1/,
  );
});

test('of() returns the aggregate that the address’s pool has for its family', () => {
  const found = places([
    aggregated('a', ['203.0.113.1-203.0.113.254', '2001:db8:a::/64'], { v4: 24 }),
    aggregated('b', ['198.51.100.0/24', '2001:db8:b::1-2001:db8:b:0:ffff:ffff:ffff:ffff'], {
      v4: 26,
      v6: 64,
    }),
    pool('c', ['192.0.2.0/24']),
  ]);
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.0/24');
  assert.equal(routeOf(found, '2001:db8:a::5'), '2001:db8:a::5/128');
  assert.equal(routeOf(found, '198.51.100.70'), '198.51.100.64/26');
  assert.equal(routeOf(found, '2001:db8:b::11'), '2001:db8:b::/64');
  assert.equal(routeOf(found, '192.0.2.9'), '192.0.2.9/32');
  assert.equal(routeOf(found, '203.0.113.255'), '203.0.113.255/32', 'in the aggregate, but in no pool');
});

test('of() uses a host route when the aggregate would cover addresses that the host depends on', () => {
  const pools = [aggregated('a', ['10.1.0.0/24'], { v4: 12 })];
  const cases: readonly (readonly [HostView, RegExp])[] = [
    [host(['10.5.0.0/24']), /aggregate 10\.0\.0\.0\/12 of pool "a" overlaps 10\.5\.0\.0\/24 of eth0/],
    [host(['10.0.0.0/8']), /./],
    [host([], [], ['10.9.0.1']), /contains 10\.9\.0\.1, the gateway of one of this host's routes/],
    [host([], ['10.9.0.2']), /contains 10\.9\.0\.2, which is on lo/],
  ];
  for (const [view, reason] of cases) {
    const place = places(pools, view).routeOf('10.1.0.9' as Ip);
    if (view.nics[0]?.subnets[0]?.length === 8) assert.equal(place, undefined, 'local by then');
    else {
      assert.equal(place && formatPrefix(place.route), '10.1.0.9/32');
      assert.match(place?.reason ?? '', reason);
    }
  }
});

test('of() names the reserved role of an address in its aggregate: network, broadcast or anycast', () => {
  const found = places([aggregated('a', ['203.0.113.0/24', '2001:db8:a::/112'], { v4: 24, v6: 64 })]);
  assert.match(
    found.routeOf('203.0.113.0' as Ip)?.reservedReason ?? '',
    /is the network address of 203\.0\.113\.0\/24/,
  );
  assert.match(found.routeOf('203.0.113.255' as Ip)?.reservedReason ?? '', /is the broadcast address of/);
  assert.match(
    found.routeOf('2001:db8:a::' as Ip)?.reservedReason ?? '',
    /is the subnet-router anycast address of/,
  );
  assert.equal(found.routeOf('203.0.113.1' as Ip)?.reservedReason, undefined);
  const alone = places([pool('a', ['203.0.113.0/24'])]);
  assert.equal(alone.routeOf('203.0.113.0' as Ip)?.reservedReason, undefined);
});

test('of() follows changes of the host’s subnets, of other members’ subnets and of the pools', () => {
  const found = places([pool('a', ['203.0.113.0/24'])]);
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.5/32');
  found.setPools([aggregated('a', ['203.0.113.0/24'], { v4: 24 })]);
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.0/24');
  found.update(host(['10.0.0.0/24']), [subnet('203.0.113.0/24')], 1 as Instant);
  assert.equal(routeOf(found, '203.0.113.5'), undefined);
  found.update(host(['10.0.0.0/24']), [], 2 as Instant);
  assert.equal(routeOf(found, '203.0.113.5'), undefined, 'the other one may be back any moment');
});

test('of() is undefined before the classifier has seen the host', () => {
  assert.equal(new AddressClassifier().routeOf('203.0.113.5' as Ip), undefined);
});

test('of() reports whether a pool contains the address', () => {
  const found = places([pool('far', ['203.0.113.0/28'])]);
  assert.equal(found.routeOf('203.0.113.15' as Ip)?.isInPool, true);
  assert.equal(found.routeOf('203.0.113.16' as Ip)?.isInPool, false);
});

test('of() is undefined for an hour for an address that was in a known subnet or claimed before a restart', () => {
  const found = new AddressClassifier();
  found.setPools([pool('a', ['203.0.113.0/24', '198.51.100.0/24'])]);
  const gone = { subnet: subnet('203.0.113.0/25'), goneAt: -1_000 as Instant };
  found.restore([gone], 0 as Instant);
  found.restoreClaimed(['198.51.100.7' as Ip], 0 as Instant);
  // The NIC has no address yet.
  const update = (now: number) => found.update(host([]), [], now as Instant);
  update(1);
  assert.equal(found.deadline(), SUBNET_RETENTION_MS - 1_000);
  assert.equal(routeOf(found, '203.0.113.5'), undefined);
  assert.equal(routeOf(found, '203.0.113.200'), '203.0.113.200/32');
  assert.equal(routeOf(found, '198.51.100.7'), undefined);
  assert.equal(routeOf(found, '198.51.100.8'), '198.51.100.8/32');
  update(SUBNET_RETENTION_MS - 1_000);
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.5/32', 'it had gone before the restart');
  assert.equal(found.deadline(), SUBNET_RETENTION_MS);
  update(SUBNET_RETENTION_MS);
  assert.equal(routeOf(found, '198.51.100.7'), '198.51.100.7/32');
  assert.equal(found.deadline(), NEVER);
});

test('savedSubnets() returns the subnets that the next run needs, with the time each one disappeared', () => {
  const found = places([], host(['10.0.0.0/24']), ['10.0.9.0/24']);
  found.update(host(['10.0.0.0/24']), [], 5 as Instant);
  assert.deepEqual(
    found.savedSubnets().map(({ subnet: prefix, goneAt }) => [formatPrefix(prefix), goneAt]),
    [
      ['10.0.0.0/24', undefined],
      ['10.0.9.0/24', 5],
    ],
  );
});

test('an aggregate with protected addresses is advertised in parts of at least 64 addresses', () => {
  const found = places([aggregated('a', ['203.0.113.0/24'], { v4: 24 })]);
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.0/24');
  const update = (prefix: string) =>
    found.update(host(['10.0.0.0/24']), [], 0 as Instant, [
      { prefix: subnet(prefix), why: 'the API server' },
    ]);
  update('203.0.113.250/32');
  const routes = ['5', '127', '130', '191', '192', '249'].map((last) => routeOf(found, `203.0.113.${last}`));
  assert.deepEqual(routes, [
    '203.0.113.0/25',
    '203.0.113.0/25',
    '203.0.113.128/26',
    '203.0.113.128/26',
    '203.0.113.192/32',
    '203.0.113.249/32',
  ]);
  const why = 'the aggregate 203.0.113.0/24 of pool "a"';
  const reasonOf = (ip: string) => found.routeOf(ip as Ip)?.reason;
  assert.equal(
    reasonOf('203.0.113.249'),
    `advertised as a host route: ${why} contains 203.0.113.250, the API server`,
  );
  assert.equal(
    reasonOf('203.0.113.5'),
    `advertised with a longer prefix: ${why} contains 203.0.113.250, the API server`,
  );
  update('203.0.112.0/20');
  assert.equal(
    reasonOf('203.0.113.5'),
    `advertised as a host route: ${why} overlaps 203.0.112.0/20, the API server`,
  );
  update('198.51.100.1/32');
  assert.equal(routeOf(found, '203.0.113.5'), '203.0.113.0/24');
});

function modeOf(found: AddressClassifier, addresses: readonly string[], family: Family = 'v4') {
  const [compiled] = compilePools([pool('a', addresses)]).list;
  return found.modeOf(compiled?.ranges[family] ?? assert.fail(), family);
}

test('modeOf() is layer 2 in the subnets of hosts and in VIP networks, routed outside them, and mixed across their edges', () => {
  const network = { ranges: [prefixRange(subnet('192.0.2.0/25'))] } as unknown as VipNetwork;
  const view = { ...host(['10.0.0.0/24', '2001:db8::/64']), vipNetworks: [network] };
  const found = places([], view, ['10.0.1.0/24']);
  for (const [mode, ...addresses] of [
    ['layer2', '10.0.0.200-10.0.0.220'],
    ['layer2', '10.0.0.200-10.0.1.20', '192.0.2.0/25'],
    ['routed', '203.0.113.0/24', '10.0.2.0/24', '9.255.255.255/32'],
    ['mixed', '10.0.0.200/29', '203.0.113.0/24'],
    ['mixed', '10.0.1.255-10.0.2.0'],
    ['mixed', '9.255.255.255-10.0.0.0'],
    ['mixed', '192.0.0.0/16'],
  ])
    assert.equal(modeOf(found, addresses), mode, addresses.join());
  assert.equal(modeOf(found, ['2001:db8::/64'], 'v6'), 'layer2');
  assert.equal(modeOf(found, ['2001:db8:1::/48'], 'v6'), 'routed');
});

test('modeOf() follows a subnet that another host joins with', () => {
  const found = places([]);
  assert.equal(modeOf(found, ['10.0.1.200/29']), 'routed');
  found.update(host(['10.0.0.0/24']), [subnet('10.0.1.0/24')], 0 as Instant);
  assert.equal(modeOf(found, ['10.0.1.200/29']), 'layer2');
});

test('trimCaches() keeps as many unused addresses as there are VIPs, and at least 1,000', () => {
  const ipAt = (index: number) => `198.18.${index >> 8}.${index & 255}` as Ip;
  const keepsUnused = (usedCount: number, unusedCount: number): boolean => {
    const classifier = places([]);
    const ips = Array.from({ length: unusedCount + usedCount }, (_, index) => ipAt(index));
    const [first] = ips.map((ip) => classifier.routeOf(ip));
    classifier.trimCaches(new Set(ips.slice(unusedCount)));
    return classifier.routeOf(ipAt(0)) === first;
  };
  assert.deepEqual([keepsUnused(10, 1_000), keepsUnused(10, 1_001)], [true, false]);
  assert.deepEqual([keepsUnused(3_000, 3_000), keepsUnused(3_000, 3_001)], [true, false]);
});
