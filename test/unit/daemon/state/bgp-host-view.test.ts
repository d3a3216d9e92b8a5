import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import { bgpHostViewOf } from '../../../../src/daemon/state/bgp-host-view.ts';
import { hasLbdTag } from '../../../../src/iface/host/nic-selection.ts';
import { routedLinkMac } from '../../../../src/iface/routed/routed-link.ts';
import {
  type IfIndex,
  type KernelAddress,
  type KernelRoute,
  LBD_PROTOCOL,
  type Link,
} from '../../../../src/iface/types.ts';
import { familyOf, formatPrefix, type Ip } from '../../../../src/lib/ip.ts';

const UP = 0x1;
const LOOPBACK = 0x8;
const LINK_SCOPE = 253;
const HOST_SCOPE = 254;

function link(index: number, name: string, more: Partial<Link> = {}): Link {
  return {
    index: index as IfIndex,
    name,
    flags: UP,
    type: 1,
    mac: undefined,
    master: undefined,
    kind: undefined,
    ...more,
  };
}

/** `10.0.0.12/24` on the link with that index. */
function address(index: number, text: string, more: Partial<KernelAddress> = {}): KernelAddress {
  const [ip = '', length] = text.split('/');
  return {
    ifIndex: index as IfIndex,
    ip: ip as Ip,
    prefixLength: Number(length),
    scope: 0,
    flags: 0,
    protocol: undefined,
    preferredSeconds: Number.POSITIVE_INFINITY,
    validSeconds: Number.POSITIVE_INFINITY,
    ...more,
  };
}

function defaultVia(gateway: string | undefined, index: number, metric = 0, family = 'v4'): KernelRoute {
  return {
    family: family === 'v4' ? 'v4' : 'v6',
    destination: { network: (family === 'v4' ? '0.0.0.0' : '::') as Ip, length: 0 },
    gateway: gateway as Ip | undefined,
    ifIndex: index as IfIndex,
    metric,
    table: 254,
    protocol: 3,
    type: 1,
  };
}

const LINKS = [link(1, 'lo', { flags: UP | LOOPBACK }), link(2, 'eth0'), link(3, 'eth1')];
const ADDRESSES = [address(2, '10.0.0.12/24'), address(3, '10.1.0.12/24')];

function seen(
  facts: {
    readonly links?: readonly Link[];
    readonly addresses?: readonly KernelAddress[];
    readonly routes?: readonly KernelRoute[];
  } = {},
) {
  const { links = LINKS, addresses = ADDRESSES, routes = [] } = facts;
  return bgpHostViewOf({ name: 'a', kernelState: { links, addresses, routes }, isVip: hasLbdTag });
}

describe('bgpHostViewOf()', () => {
  for (const [what, routes, expected] of [
    ['returns no gateway without a default route', [], []],
    [
      'returns the gateway with the lowest metric',
      [defaultVia('10.1.0.1', 3, 200), defaultVia('10.0.0.1', 2, 100)],
      ['10.0.0.1 eth0'],
    ],
    [
      'returns the gateway of every hop of a multipath route, always in the same order',
      [defaultVia('10.1.0.1', 3), defaultVia('10.0.0.1', 2), defaultVia('10.0.0.1', 2)],
      ['10.0.0.1 eth0', '10.1.0.1 eth1'],
    ],
    [
      'returns the IPv4 gateway when there is one for each family',
      [defaultVia('fe80::1', 2, 1, 'v6'), defaultVia('10.0.0.1', 2, 100)],
      ['10.0.0.1 eth0'],
    ],
    [
      'returns the IPv6 gateway when there is no other',
      [defaultVia('fe80::1', 2, 1024, 'v6')],
      ['fe80::1 eth0'],
    ],
    [
      'ignores a default route into a tunnel',
      [defaultVia(undefined, 3), defaultVia('10.0.0.1', 2, 100)],
      ['10.0.0.1 eth0'],
    ],
  ] as const) {
    test(what, () => {
      const { gateways } = seen({ routes });
      assert.deepEqual(
        gateways.map(({ ip, nic }) => `${ip} ${nic}`),
        expected,
      );
    });
  }
});

test('returns the IPv6 gateway even if there is an IPv4 gateway', () => {
  const { ipv6Gateways } = seen({
    routes: [defaultVia('fe80::1', 2, 1, 'v6'), defaultVia('10.0.0.1', 2, 100)],
  });
  assert.deepEqual(ipv6Gateways, [{ ip: 'fe80::1', nic: 'eth0' }]);
});

test('lists the NICs that are up, except enslaved links and links for VIPs', () => {
  const { nics } = seen({
    links: [
      ...LINKS,
      link(4, 'eth2', { flags: 0 }),
      link(5, 'bond0', { kind: 'bond' }),
      link(6, 'eth3', { master: 5 as IfIndex }),
      link(7, 'kube-lb0', { kind: 'dummy', mac: routedLinkMac(undefined) }),
      link(8, 'kube-ipvs0', { kind: 'dummy' }),
    ],
  });
  assert.deepEqual(nics, ['bond0', 'eth0', 'eth1']);
});

test('lists the global addresses of the host, the most stable first, without VIPs', () => {
  const links = [
    ...LINKS,
    link(7, 'kube-lb0', { kind: 'dummy', mac: routedLinkMac(undefined) }),
    link(8, 'kube-ipvs0', { kind: 'dummy' }),
    link(9, 'blue', { kind: 'vrf' }),
    link(10, 'eth9', { master: 9 as IfIndex }),
  ];
  const { addresses } = seen({
    links,
    addresses: [
      // As keepalived and a person add them.
      address(2, '10.0.0.2/32'),
      address(2, '10.0.0.3/24', { flags: 0x01 }),
      address(2, '10.0.0.12/24'),
      address(2, '10.0.0.100/32', { protocol: LBD_PROTOCOL }),
      address(7, '203.0.113.1/32'),
      address(8, '203.0.113.2/32'),
      address(10, '10.9.0.1/24'),
      address(1, '127.0.0.1/8', { scope: HOST_SCOPE }),
      address(2, 'fe80::12/64', { scope: LINK_SCOPE }),
      address(2, '2001:db8::aaaa/64', { flags: 0x01 }),
      address(2, '2001:db8::5/64', { flags: 0x20 }),
      address(2, '2001:db8::12/64'),
      address(2, '2001:db8::13/64', { flags: 0x08 }),
    ],
  });
  assert.deepEqual(
    addresses.map(({ ip }) => ip),
    ['10.0.0.12', '2001:db8::12', '10.0.0.2', '10.0.0.3', '2001:db8::5'],
  );
});

test('lists the subnets of the host, and the other end of a point-to-point link', () => {
  const addresses = [
    ...ADDRESSES,
    address(2, '10.0.0.100/32', { protocol: LBD_PROTOCOL }),
    address(3, '10.2.0.1/32', { peer: '10.2.0.2' as Ip }),
  ];
  assert.deepEqual(seen({ addresses }).subnets.map(formatPrefix), [
    '10.0.0.0/24',
    '10.1.0.0/24',
    '10.2.0.2/32',
  ]);
});

test('returns the IPv4 address of the NIC with the default route', () => {
  assert.equal(seen({ routes: [defaultVia('10.1.0.1', 3)] }).primaryIp, '10.1.0.12');
  assert.equal(seen({ routes: [defaultVia('fe80::1', 2, 0, 'v6')] }).primaryIp, '10.0.0.12');
  assert.equal(seen().primaryIp, undefined);
});

test('does not depend on the order of its input', () => {
  const facts = {
    links: LINKS,
    addresses: [...ADDRESSES, address(2, '2001:db8::12/64'), address(2, '10.0.0.3/24', { flags: 0x01 })],
    routes: [defaultVia('10.1.0.1', 3), defaultVia('10.0.0.1', 2)],
  };
  const turned = {
    links: facts.links.toReversed(),
    addresses: facts.addresses.toReversed(),
    routes: facts.routes.toReversed(),
  };
  assert.equal(JSON.stringify(seen(turned)), JSON.stringify(seen(facts)));
  assert.ok(seen(facts).addresses.some(({ ip }) => familyOf(ip) === 'v6'));
});
