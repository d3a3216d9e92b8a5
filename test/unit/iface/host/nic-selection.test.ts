import assert from 'node:assert/strict';
import { test } from 'node:test';
import { NicNames } from '../../../../src/iface/host/nic-names.ts';
import type { PoolNicRules } from '../../../../src/iface/host/nic-rules.ts';
import {
  buildHostView,
  type HostView,
  hasLbdTag,
  interfacesInUse,
  isNicUp,
  nicOf,
  selectNic,
  strictArpNics,
  whyUnselected,
} from '../../../../src/iface/host/nic-selection.ts';
import {
  type IfIndex,
  type KernelAddress,
  type KernelRoute,
  LBD_PROTOCOL,
  type Link,
} from '../../../../src/iface/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress, link } from '../../../support/fake-host.ts';
import { fc } from '../../fast-check.ts';

const UP = 0x1 | 0x10000;
const LOOPBACK = 0x8;
const POINT_TO_POINT = 0x10;
const NO_ARP = 0x80;
const LO = 1 as IfIndex;
const OTHER = 9 as IfIndex;

type Facts = {
  readonly links?: readonly Link[];
  readonly addresses?: readonly KernelAddress[];
  readonly routes?: readonly KernelRoute[];
  readonly patterns?: readonly string[];
  readonly pools?: readonly PoolNicRules[];
  readonly nodeIps?: readonly Ip[];
  readonly formerNames?: ReadonlyMap<IfIndex, string>;
};

function address(ifIndex: IfIndex, text: string, protocol?: number): KernelAddress {
  const [ip, length] = text.split('/');
  return kernelAddress(ifIndex, ip as Ip, Number(length), protocol, Number.POSITIVE_INFINITY);
}

/** eth0 with 192.0.2.2/24 and 2001:db8::2/64, and the default routes over it, unless said otherwise. */
function view(facts: Facts = {}): HostView {
  const {
    links = [link(ETH0, 'eth0')],
    addresses = [address(ETH0, '192.0.2.2/24'), address(ETH0, '2001:db8::2/64')],
    routes = [defaultRoute(ETH0, '192.0.2.1' as Ip), defaultRoute(ETH0, 'fe80::1' as Ip)],
    patterns = [],
    pools = [],
    nodeIps = [],
    formerNames = new Map(),
  } = facts;
  return buildHostView(
    { links, addresses, routes },
    { interfaces: patterns, pools, chosen: { nodeIps } },
    hasLbdTag,
    formerNames,
  );
}

/** Where `ip` is placed, in one line: `eth0 192.0.2.0/24`, or the kind and the reason. */
function placed(ip: string, host: HostView): string {
  const selection = selectNic(ip as Ip, host);
  if (selection.kind !== 'nic') return `${selection.kind}: ${selection.reason}`;
  return `${selection.nic.name} ${selection.subnet.network}/${selection.subnet.length}`;
}

const TWO = [link(ETH0, 'eth0'), link(ETH1, 'eth1')];

test('selectNic() picks the NIC whose subnet contains the address, in each family', () => {
  assert.equal(placed('192.0.2.77', view()), 'eth0 192.0.2.0/24');
  assert.equal(placed('2001:db8::77', view()), 'eth0 2001:db8::/64');
});

test('the default route selects the NIC separately for each family', () => {
  const host = view({
    links: TWO,
    addresses: [
      address(ETH0, '192.0.2.2/24'),
      address(ETH0, '2001:db8::2/64'),
      address(ETH1, '198.51.100.2/24'),
      address(ETH1, '2001:db8:1::2/64'),
    ],
    routes: [defaultRoute(ETH0, '192.0.2.1' as Ip), defaultRoute(ETH1, 'fe80::1' as Ip)],
  });
  assert.equal(placed('192.0.2.7', host), 'eth0 192.0.2.0/24');
  assert.equal(placed('2001:db8:1::7', host), 'eth1 2001:db8:1::/64');
  assert.match(
    placed('198.51.100.7', host),
    /^none: eth1 has the subnet 198\.51\.100\.0\/24 of 198\.51\.100\.7, but only eth0 is selected: set interfaces = \["eth0", "eth1"\] under \[local\]$/,
  );
  assert.match(placed('2001:db8::7', host), /^none: eth0 has the subnet 2001:db8::\/64/);
});

test('the default route with the lowest metric selects the NIC, and equal ones select all their NICs', () => {
  const to = (ifIndex: IfIndex, metric: number) => ({ ...defaultRoute(ifIndex, '192.0.2.1' as Ip), metric });
  const selected = (...routes: KernelRoute[]) => [...view({ links: TWO, routes }).selected.v4];
  assert.deepEqual(selected(to(ETH0, 200), to(ETH1, 100)), [ETH1]);
  assert.deepEqual(selected(to(ETH0, 100), to(ETH1, 100)), [ETH0, ETH1]);
});

test('a host without a default route selects every NIC, in that family only', () => {
  const host = view({
    links: TWO,
    addresses: [
      address(ETH0, '192.0.2.2/24'),
      address(ETH1, '198.51.100.2/24'),
      address(ETH1, '2001:db8::2/64'),
    ],
    routes: [defaultRoute(ETH0, 'fe80::1' as Ip)],
  });
  assert.equal(placed('192.0.2.7', host), 'eth0 192.0.2.0/24');
  assert.equal(placed('198.51.100.7', host), 'eth1 198.51.100.0/24');
  assert.match(placed('2001:db8::7', host), /^none: eth1 has the subnet/);
});

test('a route to a subnet does not count as a default route', () => {
  const connected = {
    ...defaultRoute(ETH1, '192.0.2.1' as Ip),
    destination: { network: '192.0.2.0' as Ip, length: 24 },
  };
  assert.deepEqual([...view({ links: TWO, routes: [connected] }).selected.v4], [ETH0, ETH1]);
});

const PATTERNS: readonly (readonly [patterns: readonly string[], selected: readonly string[]])[] = [
  [['eth0'], ['eth0']],
  [['eth*'], ['eth0', 'eth1', 'eth10']],
  [['eth?'], ['eth0', 'eth1']],
  [['*'], ['eth0', 'eth1', 'eth10', 'br.100']],
  [
    ['br.100', 'eth1'],
    ['eth1', 'br.100'],
  ],
  [['brx100'], []],
  [['eth'], []],
  [['(eth0|eth1)'], []],
  [['ETH0'], []],
];

for (const [patterns, selected] of PATTERNS) {
  test(`the patterns ${JSON.stringify(patterns)} select ${selected.join(', ') || 'nothing'}, whatever the routes`, () => {
    const links = ['eth0', 'eth1', 'eth10', 'br.100'].map((name, index) =>
      link((index + 2) as IfIndex, name),
    );
    const host = view({ links, patterns });
    const names = (indexes: ReadonlySet<IfIndex>) =>
      host.nics.filter((nic) => indexes.has(nic.ifIndex)).map((nic) => nic.name);
    assert.deepEqual(names(host.selected.v4), selected);
    assert.deepEqual(names(host.selected.v6), selected);
  });
}

const NONE = 'no NIC of this host has a subnet that contains 192.0.2.7 (this host has no usable NIC)';
const HAS = 'eth0 has the subnet 192.0.2.0/24 of 192.0.2.7, but it';

const NO_NICS: readonly (readonly [what: string, change: Partial<Link>, reason: string])[] = [
  ['a member of a bridge or bond', { master: OTHER }, `${HAS} is a member of interface 9`],
  ['a loopback', { flags: UP | LOOPBACK, type: 772 }, NONE],
  ['a link without ARP', { flags: UP | NO_ARP }, `${HAS} does not use ARP`],
  ['a point-to-point link', { flags: UP | POINT_TO_POINT }, `${HAS} is point-to-point`],
  ['a tunnel', { type: 776 }, `${HAS} is not Ethernet`],
  ['a link without a MAC', { mac: undefined }, `${HAS} has no hardware address`],
];

for (const [what, change, reason] of NO_NICS) {
  test(`${what} carries no addresses`, () => {
    const host = view({ links: [link(ETH0, 'eth0', change)], patterns: ['eth0'] });
    assert.deepEqual(host.nics, []);
    assert.equal(placed('192.0.2.7', host), `none: ${reason}`);
  });
}

/** The flags that rtnetlink reports for each kind on Linux 6: IFF_MASTER is 0x400, IFF_SLAVE 0x800. */
const UPPER_LINKS: readonly (readonly [what: string, upper: Partial<Link>, lower: Partial<Link>])[] = [
  ['a bond', { kind: 'bond', flags: UP | 0x400 }, { master: OTHER, flags: UP | 0x800 }],
  ['a bridge', { kind: 'bridge' }, { master: OTHER }],
  ['a VLAN', { kind: 'vlan' }, {}],
  ['a macvlan', { kind: 'macvlan' }, {}],
];

for (const [what, upper, lower] of UPPER_LINKS) {
  test(`${what} carries the addresses of its own subnet, and so does the NIC below it unless that is a member`, () => {
    const links = [link(ETH0, 'eth0', lower), link(OTHER, 'upper0', upper)];
    const addresses = [address(ETH0, '10.0.0.2/24'), address(OTHER, '192.0.2.2/24')];
    const host = view({ links, addresses, routes: [], patterns: ['*'] });
    assert.equal(placed('192.0.2.7', host), 'upper0 192.0.2.0/24');
    const below = 'eth0 10.0.0.0/24';
    const member = 'none: eth0 has the subnet 10.0.0.0/24 of 10.0.0.7, but it is a member of upper0';
    assert.equal(placed('10.0.0.7', host), lower.master === undefined ? below : member);
  });
}

test('neither a VRF nor a NIC in one carries addresses, as the host does not route through it', () => {
  // rtnetlink reports a VRF device as Ethernet without ARP (vrf_setup in drivers/net/vrf.c).
  const vrf = link(OTHER, 'red', { kind: 'vrf', flags: UP | 0x400 | NO_ARP });
  const links = [link(ETH0, 'eth0', { master: OTHER }), vrf];
  const host = view({ links, addresses: [address(ETH0, '192.0.2.2/24')], patterns: ['*'] });
  assert.deepEqual(host.nics, []);
  assert.equal(
    placed('192.0.2.7', host),
    'none: eth0 has the subnet 192.0.2.0/24 of 192.0.2.7, but it is in the VRF red',
  );
});

const TWO_SUBNETS = [
  address(ETH0, '192.0.2.2/24'),
  address(ETH1, '10.1.0.2/24'),
  address(ETH1, '2001:db8::2/64'),
];

test('a prefix selects the NICs that have a subnet in it', () => {
  for (const [rule, names] of [
    ['10.0.0.0/8', ['eth1']],
    ['10.1.0.0/24', ['eth1']],
    ['10.1.0.0/25', []],
    ['2001:db8::/32', ['eth1']],
    ['0.0.0.0/0', ['eth0', 'eth1']],
  ] as const) {
    const host = view({ links: TWO, addresses: TWO_SUBNETS, patterns: [rule] });
    const selected = host.nics.filter(({ ifIndex }) => host.selected.v4.has(ifIndex));
    assert.deepEqual(
      selected.map(({ name }) => name),
      names,
      rule,
    );
  }
});

test('the addresses of a pool with interfaces are placed only on those', () => {
  const ranges = [{ first: '10.1.0.100' as Ip, last: '10.1.0.110' as Ip }];
  const of = (name: string) =>
    view({ links: TWO, addresses: TWO_SUBNETS, pools: [{ name: 'storage', ranges, interfaces: [name] }] });
  const host = of('eth1');
  assert.equal(placed('10.1.0.100', host), 'eth1 10.1.0.0/24');
  const other = 'none: eth1 has the subnet 10.1.0.0/24 of';
  assert.equal(
    placed('10.1.0.99', host),
    `${other} 10.1.0.99, but only eth0 is selected: set interfaces = ["eth0", "eth1"] under [local]`,
  );
  assert.deepEqual(
    interfacesInUse(host).map(({ name }) => name),
    ['eth0', 'eth1'],
  );
  assert.equal(
    placed('10.1.0.100', of('eth0')),
    `${other} 10.1.0.100, but only eth0 is selected: add "eth1" to the interfaces of the pool "storage"`,
  );
  assert.notEqual(host.signature, of('eth0').signature);
});

test('a renamed NIC stays selected by the name under which it had addresses', () => {
  const names = new NicNames();
  const at = (name: string) => {
    const host = view({
      links: [link(ETH0, name), link(ETH1, 'eth1')],
      addresses: TWO_SUBNETS,
      patterns: ['eth0'],
      formerNames: names.all,
    });
    names.update(host);
    return placed('192.0.2.7', host).split(' ')[0];
  };
  assert.equal(at('lan0'), 'none:');
  assert.equal(at('eth0'), 'eth0');
  assert.equal(at('lan0'), 'lan0');
  assert.equal(at('lan1'), 'lan1');
  names.forget();
  assert.equal(at('lan1'), 'none:');
  assert.equal(at('eth0'), 'eth0');
  // The former names do not apply to a new NIC that gets the same index.
  names.update(view({ links: [], addresses: [] }));
  assert.equal(at('lan0'), 'none:');
});

test('the subnets of a bridge are its own, not those of its members', () => {
  const links = [link(ETH0, 'eth0', { master: OTHER }), link(OTHER, 'br0', { kind: 'bridge' })];
  const addresses = [address(OTHER, '192.0.2.2/24')];
  const host = view({ links, addresses, routes: [defaultRoute(OTHER, '192.0.2.1' as Ip)] });
  assert.equal(placed('192.0.2.7', host), 'br0 192.0.2.0/24');
});

test('the longest subnet wins, whatever the order of NICs and addresses', () => {
  const addresses = [address(ETH0, '10.0.0.2/8'), address(ETH1, '10.1.0.2/16'), address(ETH0, '10.1.2.2/24')];
  for (const order of [addresses, [...addresses].reverse()]) {
    const host = view({ links: TWO, addresses: order, patterns: ['eth*'] });
    assert.equal(placed('10.1.2.7', host), 'eth0 10.1.2.0/24');
    assert.equal(placed('10.1.3.7', host), 'eth1 10.1.0.0/16');
    assert.equal(placed('10.2.3.7', host), 'eth0 10.0.0.0/8');
  }
});

test('the longest subnet wins even when its NIC is down, as a shorter one elsewhere is another segment', () => {
  const down = { flags: 0x1 };
  const long = (ifIndex: IfIndex) => address(ifIndex, '10.1.2.2/24');
  const short = (ifIndex: IfIndex) => address(ifIndex, '10.0.0.2/8');
  for (const [first, second] of [
    [ETH0, ETH1],
    [ETH1, ETH0],
  ] as const) {
    const links = [link(first, 'long', down), link(second, 'short')];
    const host = view({ links, addresses: [long(first), short(second)], patterns: ['*'] });
    assert.equal(placed('10.1.2.7', host), 'none: long, whose subnet contains 10.1.2.7, is down');
  }
});

test('among NICs with the same subnet, the first one that is up wins', () => {
  const addresses = [address(ETH0, '192.0.2.2/24'), address(ETH1, '192.0.2.3/24')];
  const host = (first: number) =>
    view({ links: [link(ETH0, 'eth0', { flags: first }), link(ETH1, 'eth1')], addresses, patterns: ['*'] });
  assert.equal(placed('192.0.2.7', host(0x1)), 'eth1 192.0.2.0/24');
  assert.equal(placed('192.0.2.7', host(UP)), 'eth0 192.0.2.0/24');
});

const STATES: readonly (readonly [flags: number, up: boolean, what: string])[] = [
  [0, false, 'down'],
  [0x1, false, 'up without carrier'],
  [0x10000, false, 'down with carrier'],
  [UP, true, 'up with carrier'],
];

for (const [flags, up, what] of STATES) {
  test(`a NIC that is ${what} ${up ? 'takes' : 'does not take'} addresses`, () => {
    const host = view({ links: [link(ETH0, 'eth0', { flags })] });
    assert.equal(isNicUp(host, ETH0), up);
    assert.equal(nicOf(selectNic('192.0.2.7' as Ip, host)), up ? ETH0 : undefined);
  });
}

const BLOCKED: readonly (readonly [ip: string, own: string, reason: string | undefined])[] = [
  ['192.0.2.0', '192.0.2.2/24', '192.0.2.0 is the network address of 192.0.2.0/24'],
  ['192.0.2.255', '192.0.2.2/24', '192.0.2.255 is the broadcast address of 192.0.2.0/24'],
  ['192.0.2.4', '192.0.2.6/30', '192.0.2.4 is the network address of 192.0.2.4/30'],
  ['192.0.2.7', '192.0.2.6/30', '192.0.2.7 is the broadcast address of 192.0.2.4/30'],
  ['192.0.2.7', '192.0.2.6/31', undefined],
  ['192.0.2.6', '192.0.2.7/31', undefined],
  ['2001:db8::', '2001:db8::2/64', '2001:db8:: is the subnet-router anycast address of 2001:db8::/64'],
  ['2001:db8::', '2001:db8::2/126', '2001:db8:: is the subnet-router anycast address of 2001:db8::/126'],
  ['2001:db8::', '2001:db8::1/127', undefined],
  ['2001:db8::ffff:ffff:ffff:ffff', '2001:db8::2/64', undefined],
];

for (const [ip, own, reason] of BLOCKED) {
  test(`selectNic() ${reason === undefined ? 'accepts' : 'refuses'} ${ip} on a NIC with ${own}`, () => {
    const host = view({ addresses: [address(ETH0, own)] });
    if (reason === undefined) assert.match(placed(ip, host), /^eth0 /);
    else assert.equal(placed(ip, host), `blocked: ${reason}`);
  });
}

test("a network address of another, shorter subnet of the same NIC is free: only the address's own subnet counts", () => {
  const host = view({ addresses: [address(ETH0, '10.0.0.2/8'), address(ETH0, '10.0.0.3/7')] });
  assert.equal(
    placed('10.255.255.255', host),
    'blocked: 10.255.255.255 is the broadcast address of 10.0.0.0/8',
  );
  assert.equal(placed('11.0.0.0', host), 'eth0 10.0.0.0/7');
});

test("the host's own address and a route's gateway are blocked, in each family", () => {
  const host = view({
    links: [...TWO, link(LO, 'lo', { flags: UP | LOOPBACK, type: 772 })],
    addresses: [address(ETH0, '192.0.2.2/24'), address(ETH0, '2001:db8::2/64'), address(LO, '192.0.2.99/32')],
    routes: [defaultRoute(ETH0, '192.0.2.1' as Ip), defaultRoute(ETH0, '2001:db8::1' as Ip)],
  });
  assert.equal(placed('192.0.2.2', host), 'blocked: 192.0.2.2 is already on eth0 and was not added by lbd');
  assert.equal(placed('192.0.2.99', host), 'blocked: 192.0.2.99 is already on lo and was not added by lbd');
  assert.equal(placed('192.0.2.1', host), "blocked: 192.0.2.1 is the gateway of one of this host's routes");
  assert.equal(
    placed('2001:db8::1', host),
    "blocked: 2001:db8::1 is the gateway of one of this host's routes",
  );
});

test('an own /32 on another NIC blocks that address and makes no subnet', () => {
  const host = view({
    links: TWO,
    addresses: [address(ETH0, '192.0.2.2/24'), address(ETH1, '192.0.2.7/32')],
  });
  assert.match(placed('192.0.2.7', host), /^blocked: 192\.0\.2\.7 is already on eth1/);
  assert.deepEqual(
    host.nics.map((nic) => nic.subnets.length),
    [1, 0],
  );
});

test('an address on kube-ipvs0 does not count as taken, because kube-proxy binds every VIP there', () => {
  const ipvs = link(OTHER, 'kube-ipvs0', { flags: NO_ARP });
  const addresses = [address(ETH0, '192.0.2.2/24'), address(OTHER, '192.0.2.7/32')];
  const host = view({ links: [link(ETH0, 'eth0'), ipvs], addresses });
  assert.equal(placed('192.0.2.7', host), 'eth0 192.0.2.0/24');
  assert.equal(host.ownAddresses.has('192.0.2.7' as Ip), false);
});

test("other proxies' addresses do not count as taken, but a global address on another dummy does", () => {
  const isTaken = (name: string, scope: number, flags = NO_ARP) => {
    const addresses = [address(ETH0, '192.0.2.2/24'), { ...address(OTHER, '192.0.2.7/32'), scope }];
    const host = view({ links: [link(ETH0, 'eth0'), link(OTHER, name, { flags })], addresses });
    return placed('192.0.2.7', host).startsWith('blocked');
  };
  const [global, ofLink] = [0, 253];
  assert.equal(isTaken('kube-dummy-if', global), false);
  assert.equal(isTaken('proxy0', ofLink), false);
  assert.equal(isTaken('dummy0', global), true);
  assert.equal(isTaken('eth1', ofLink, 0), true);
});

test("lbd's own addresses do not block an address or add a subnet, whatever their prefix length", () => {
  const ours = [address(ETH0, '192.0.2.7/32', LBD_PROTOCOL), address(ETH0, '198.51.100.7/24', LBD_PROTOCOL)];
  const host = view({ addresses: [address(ETH0, '192.0.2.2/24'), ...ours] });
  assert.equal(placed('192.0.2.7', host), 'eth0 192.0.2.0/24');
  assert.match(placed('198.51.100.9', host), /^none: no NIC of this host has a subnet/);
  assert.equal(host.signature, view({ addresses: [address(ETH0, '192.0.2.2/24')] }).signature);
});

test('a link-local address adds no subnet, but is itself blocked', () => {
  const host = view({ addresses: [address(ETH0, 'fe80::2/64')] });
  assert.match(placed('fe80::7', host), /^none: /);
  assert.match(placed('fe80::2', host), /^blocked: fe80::2 is already on eth0/);
});

test('an address is ignored while its link is unknown', () => {
  const host = view({ addresses: [address(OTHER, '192.0.2.2/24')] });
  assert.equal(host.ownAddresses.size, 0);
});

test('interfacesInUse() returns the selected NICs that have a subnet', () => {
  const links = [...TWO, link(OTHER, 'eth2')];
  const addresses = [
    address(ETH0, '192.0.2.2/24'),
    address(ETH1, '198.51.100.2/24'),
    address(OTHER, 'fe80::2/64'),
  ];
  const names = (patterns: readonly string[]) =>
    interfacesInUse(view({ links, addresses, patterns })).map((nic) => nic.name);
  assert.deepEqual(names([]), ['eth0']);
  assert.deepEqual(names(['*']), ['eth0', 'eth1']);
  assert.deepEqual(names(['eth2']), []);
});

test('interfacesInUse() returns a NIC only if it has a subnet of a family for which it is selected', () => {
  const links = [...TWO, link(OTHER, 'docker0')];
  const addresses = [address(ETH0, '192.0.2.2/24'), address(OTHER, '172.17.0.1/16')];
  // IPv6 has no default route here, so every NIC is selected for it.
  const only4 = view({ links, addresses, routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)] });
  assert.ok(only4.selected.v6.has(OTHER));
  const names = (host: HostView) => interfacesInUse(host).map(({ name }) => name);
  assert.deepEqual(names(only4), ['eth0']);
  const both = view({
    links,
    addresses: [...addresses, address(OTHER, '2001:db8::2/64')],
    routes: [defaultRoute(ETH0, '192.0.2.1' as Ip)],
  });
  assert.deepEqual(names(both), ['eth0', 'docker0']);
  assert.deepEqual(
    strictArpNics(both).map(({ name }) => name),
    ['eth0'],
    'no ARP where IPv6 is all that it carries',
  );
});

test('strictArpNics() returns the NICs in use for IPv4, and others whose subnets overlap with theirs', () => {
  const links = [...TWO, link(OTHER, 'eth2')];
  const names = (second: string, third: string) =>
    strictArpNics(
      view({
        links,
        addresses: [address(ETH0, '192.0.2.2/24'), address(ETH1, second), address(OTHER, third)],
        patterns: ['eth0'],
      }),
    ).map(({ name }) => name);
  assert.deepEqual(names('192.0.2.3/24', '198.51.100.2/24'), ['eth0', 'eth1']);
  assert.deepEqual(names('192.0.2.200/28', '192.0.0.9/16'), ['eth0', 'eth1', 'eth2'], 'also in part');
  assert.deepEqual(names('192.0.3.3/24', '2001:db8::2/64'), ['eth0']);
});

test("the MACs of all links count as the host's own, including those of bridge members", () => {
  const host = view({ links: [link(ETH0, 'eth0'), link(ETH1, 'eth1', { master: OTHER })] });
  assert.deepEqual(host.macs, new Set(['02:00:00:00:00:02', '02:00:00:00:00:03']));
});

const CHANGES: readonly (readonly [what: string, facts: Facts, same: boolean])[] = [
  ['nothing', {}, true],
  [
    'a virtual link without addresses',
    { links: [link(ETH0, 'eth0'), link(OTHER, 'tun0', { mac: undefined, type: 65534 })] },
    true,
  ],
  ['the name', { links: [link(ETH0, 'lan0')] }, false],
  ['the carrier', { links: [link(ETH0, 'eth0', { flags: 0x1 })] }, false],
  ['an own address', { addresses: [address(ETH0, '192.0.2.3/24'), address(ETH0, '2001:db8::2/64')] }, false],
  [
    'the gateway',
    { routes: [defaultRoute(ETH0, '192.0.2.254' as Ip), defaultRoute(ETH0, 'fe80::1' as Ip)] },
    false,
  ],
  ['the selection', { patterns: ['eth1'] }, false],
];

for (const [what, facts, same] of CHANGES) {
  test(`the signature ${same ? 'stays' : 'differs'} when ${what} changes`, () => {
    assert.equal(view(facts).signature === view().signature, same);
  });
}

test('property: the signature and all decisions are independent of the order in which the kernel reports', async () => {
  const links = [link(ETH0, 'eth0'), link(ETH1, 'eth1'), link(LO, 'lo', { flags: UP | LOOPBACK })];
  const addresses = [
    address(ETH0, '192.0.2.2/24'),
    address(ETH0, '198.51.100.2/24'),
    address(ETH0, '192.0.2.130/25'),
    address(ETH1, '192.0.2.3/24'),
    address(ETH1, '192.0.2.9/32'),
    address(LO, '192.0.2.9/32'),
    address(ETH1, '2001:db8::2/64'),
    address(ETH0, '2001:db8:1::2/64'),
  ];
  const routes = [
    defaultRoute(ETH0, '192.0.2.1' as Ip),
    defaultRoute(ETH1, '198.51.100.1' as Ip),
    defaultRoute(ETH1, 'fe80::1' as Ip),
  ];
  const expected = view({ links, addresses, routes });
  const asked = ['192.0.2.7', '192.0.2.9', '192.0.2.140', '198.51.100.7', '2001:db8::7', '2001:db8:1::7'];
  const shuffled = <Value>(values: readonly Value[]) =>
    fc.shuffledSubarray([...values], { minLength: values.length, maxLength: values.length });
  await fc.assert(
    fc.property(shuffled(links), shuffled(addresses), shuffled(routes), (l, a, r) => {
      const host = view({ links: l, addresses: a, routes: r });
      assert.equal(host.signature, expected.signature);
      for (const ip of asked) assert.equal(placed(ip, host), placed(ip, expected));
    }),
  );
});

test("the NIC of the Node's InternalIP carries a pool in its subnet, unless the user has chosen NICs", () => {
  const vip = '198.51.100.200' as Ip;
  const pool = { name: 'lan', ranges: [{ first: vip, last: vip }], interfaces: [] };
  const vagrant = {
    links: [link(ETH0, 'eth0'), link(ETH1, 'eth1')],
    addresses: [address(ETH0, '192.0.2.2/24'), address(ETH1, '198.51.100.2/24')],
    nodeIps: ['198.51.100.2' as Ip],
    pools: [pool],
  };
  assert.equal(nicOf(selectNic(vip, view(vagrant))), ETH1);
  assert.equal(whyUnselected(vip, view(vagrant)), undefined);
  const otherwise: readonly Facts[] = [
    { patterns: ['eth0'] },
    { pools: [{ ...pool, interfaces: ['eth0'] }] },
    { nodeIps: ['192.0.2.2' as Ip] },
    { pools: [] },
  ];
  for (const change of otherwise) {
    const host = view({ ...vagrant, ...change });
    assert.equal(interfacesInUse(host).length, 1);
    assert.match(whyUnselected(vip, host) ?? '', /^eth1 has the subnet .* only eth0 is selected/);
  }
});
