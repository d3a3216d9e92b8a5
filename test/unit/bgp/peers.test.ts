import assert from 'node:assert/strict';
import { describe, test } from 'node:test';
import {
  type BgpHostView,
  isSameRouter,
  peersOf,
  stickyGateways,
  unnumberedNics,
} from '../../../src/bgp/peers.ts';
import type { BgpPeerConfig } from '../../../src/config/types.ts';
import { type Ip, parsePrefix } from '../../../src/lib/ip.ts';

const PEER: BgpPeerConfig = {
  name: undefined,
  address: undefined,
  interface: undefined,
  port: 179,
  asn: undefined,
  localAsn: 64_512,
  source: undefined,
  passwordFile: undefined,
  holdTimeMs: 9_000,
  bfdMs: undefined,
  ttlSecurity: false,
  maxPrefixes: undefined,
  hosts: [],
};

const HOST: BgpHostView = {
  name: 'rack1-a',
  gateways: [{ ip: '10.0.0.1' as Ip, nic: 'eth0' }],
  nics: ['eth0', 'eth1', 'ib0'],
  subnets: [],
  primaryIp: undefined,
  routers: new Map([['eth0', 'fe80::1' as Ip]]),
  addresses: [
    { ip: '10.0.0.12' as Ip, nic: 'eth0' },
    { ip: '10.1.0.12' as Ip, nic: 'eth1' },
  ],
};

/** Each peer of the host as `name address nic source`, and each problem. */
function found(peer: Partial<BgpPeerConfig>, host: Partial<BgpHostView> = {}): readonly string[] {
  const bgp = { asn: 64_512, routerId: undefined, peers: [{ ...PEER, ...peer }], rules: [] };
  const { targets, problems } = peersOf(bgp, { ...HOST, ...host });
  return [
    ...targets.map(({ name, address, nic, source }) =>
      [name, address, nic, source].map((part) => part ?? '-').join(' '),
    ),
    ...problems.map(({ name, problem }) => `${name}: ${problem}`),
  ];
}

function within(text: string): Pick<BgpPeerConfig, 'source'> {
  const prefix = parsePrefix(text);
  assert.ok(prefix.ok);
  return { source: prefix.value };
}

describe('peersOf()', () => {
  for (const [what, peers, expected] of [
    ['returns a peer with its address', found({ address: '192.0.2.1' as Ip }), ['192.0.2.1 192.0.2.1 - -']],
    [
      'returns a peer with its name',
      found({ name: 'core', address: '192.0.2.1' as Ip }),
      ['core 192.0.2.1 - -'],
    ],
    ['returns the default gateway for a peer without an address', found({}), ['10.0.0.1 10.0.0.1 - -']],
    [
      'returns the interface of a gateway with a link-local address',
      found({ name: 'tor' }, { gateways: [{ ip: 'fe80::1' as Ip, nic: 'eth0' }] }),
      ['tor fe80::1 eth0 -'],
    ],
    [
      'returns a peer for each hop of a multipath default route',
      found({ name: 'tor' }, { gateways: [...HOST.gateways, { ip: '10.1.0.1' as Ip, nic: 'eth1' }] }),
      ['tor 10.0.0.1 10.0.0.1 - -', 'tor 10.1.0.1 10.1.0.1 - -'],
    ],
    [
      'returns the gateway of the family that the peer names',
      (['v4', 'v6'] as const).flatMap((gateway) =>
        found({ gateway }, { ipv6Gateways: [{ ip: 'fe80::9' as Ip, nic: 'eth1' }] }),
      ),
      ['10.0.0.1 10.0.0.1 - -', 'eth1 fe80::9 eth1 -'],
    ],
    [
      'reports a host without a gateway of that family',
      found({ gateway: 'v6' }),
      ['the default gateway: this host has no default gateway of IPv6 yet: set bgp.peer.address'],
    ],
    [
      'reports a host without a default gateway',
      found({}, { gateways: [] }),
      ['the default gateway: this host has no default gateway yet: set bgp.peer.address'],
    ],
    [
      'returns a peer for each interface that matches the pattern',
      found({ interface: 'eth*' }),
      ['eth0 fe80::1 eth0 -', 'eth1: no router discovered on eth1 yet'],
    ],
    [
      'reports an interface that the host does not have',
      found({ interface: 'eno1' }),
      ['eno1: this host has no network interface eno1'],
    ],
    [
      'finds the source address by its prefix',
      found({ ...within('10.1.0.0/16') }),
      ['10.0.0.1 10.0.0.1 - 10.1.0.12'],
    ],
    [
      'reports a source address that the host does not have',
      found({ ...within('10.2.0.0/16') }),
      ['10.0.0.1: this host has no address in 10.2.0.0/16'],
    ],
    [
      'returns a peer whose hosts include this one',
      found({ hosts: ['rack2-*', 'rack1-*'] }),
      ['10.0.0.1 10.0.0.1 - -'],
    ],
    ['leaves out a peer for other hosts', found({ hosts: ['rack2-*'] }), []],
  ] as const) {
    test(what, () => assert.deepEqual(peers, expected));
  }
});

test('stickyGateways() keeps the last gateways while there is no default route, and IPv4 gateways while there is only an IPv6 route', () => {
  const [old, other, ipv6] = ['10.0.0.1', '10.0.0.2', 'fe80::1'].map((ip) => [{ ip: ip as Ip, nic: 'eth0' }]);
  assert.ok(old && other && ipv6);
  assert.deepEqual(stickyGateways([], ipv6), ipv6);
  assert.deepEqual(stickyGateways(ipv6, old), old);
  assert.deepEqual(stickyGateways(old, other), other);
  assert.deepEqual(stickyGateways(old, []), old);
  assert.deepEqual(stickyGateways(old, ipv6), old);
});

test('rules match all routers of a peer by its configured name', () => {
  const gateways = [...HOST.gateways, { ip: '10.1.0.1' as Ip, nic: 'eth1' }];
  const bgp = { asn: 64_512, routerId: undefined, peers: [{ ...PEER, name: 'tor' }], rules: [] };
  const { targets } = peersOf(bgp, { ...HOST, gateways });
  assert.deepEqual(
    targets.map(({ ruleName }) => ruleName),
    ['tor', 'tor'],
  );
});

test("a peer's interface can be a whole alternative name, which then names the peer", () => {
  const host = { altNames: [{ altName: 'uplink', nic: 'eth0' }] };
  assert.deepEqual(found({ interface: 'uplink' }, host), ['uplink fe80::1 eth0 -']);
  assert.deepEqual(found({ interface: 'up*' }, host), ['up*: this host has no network interface up*']);
});

describe('unnumberedNics()', () => {
  const nics = (peer: Partial<BgpPeerConfig>, host: Partial<BgpHostView> = {}) => {
    const bgp = { asn: 64_512, routerId: undefined, peers: [{ ...PEER, ...peer }], rules: [] };
    return [...unnumberedNics(bgp, { ...HOST, ...host })];
  };
  test('returns the matching interfaces, whether or not a router was discovered on them', () => {
    assert.deepEqual(nics({ interface: 'eth*' }), ['eth0', 'eth1']);
    assert.deepEqual(nics({ interface: 'eth*', hosts: ['rack2-*'] }), []);
  });
  test('returns the interface of a gateway with a link-local address, and of no other gateway', () => {
    assert.deepEqual(nics({}, { gateways: [{ ip: 'fe80::1' as Ip, nic: 'eth1' }] }), ['eth1']);
    assert.deepEqual(nics({}), []);
    const ipv6Gateways = [{ ip: 'fe80::1' as Ip, nic: 'ib0' }];
    const bgp = { asn: 64_512, routerId: undefined, peers: [{ ...PEER, gateway: 'v6' as const }], rules: [] };
    assert.deepEqual([...unnumberedNics(bgp, { ...HOST, ipv6Gateways })], ['ib0']);
  });
});

test('isSameRouter() distinguishes routers with the same link-local address on two NICs', () => {
  const router = (address: string, nic: string | undefined) => ({ address: address as Ip, nic });
  assert.equal(isSameRouter(router('fe80::1', 'eth0'), router('fe80::1', 'eth1')), false);
  assert.equal(isSameRouter(router('fe80::1', 'eth0'), router('fe80::1', 'eth0')), true);
  assert.equal(isSameRouter(router('192.0.2.1', undefined), router('192.0.2.1', 'eth0')), true);
});
