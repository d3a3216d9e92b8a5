import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import { NicHealth } from '../../../../src/iface/host/nic-health.ts';
import { selectNic } from '../../../../src/iface/host/nic-selection.ts';
import { requestSourceFor } from '../../../../src/iface/host/request-source.ts';
import { placeVipNetworks, vipNetworkOf, vipNetworksOn } from '../../../../src/iface/host/vip-networks.ts';
import { formatPrefix, formatRange, type Ip } from '../../../../src/lib/ip.ts';
import {
  configOf,
  DMZ_POOL,
  hostViewOf,
  type Nics,
  OUTSIDE_POOL,
  prefix,
  TWO_NICS,
} from '../../../support/network-host.ts';

const ETH0 = ['192.0.2.2/24'];

/** The NIC of the first network and the unused ones, or why it has none. */
function placed(toml: string, nics: Nics): string | undefined {
  const [network] = hostViewOf(configOf(toml), nics).vipNetworks ?? [];
  return network && (network.whyNoNic ?? [network.nic?.name, ...network.otherNics].join(' '));
}

test('a pool without subnets uses the NIC with the default route, and needs no network in a subnet of the host', () => {
  assert.equal(placed(OUTSIDE_POOL, TWO_NICS), 'eth0');
  assert.equal(placed(`${OUTSIDE_POOL}interfaces = ["eth1"]`, TWO_NICS), 'eth1');
  assert.equal(placed(`${OUTSIDE_POOL}interfaces = ["eth1", "eth0"]`, TWO_NICS), 'eth0 eth1');
  assert.equal(placed(OUTSIDE_POOL, { eth0: ETH0, eth1: ['198.51.100.2/24'] }), undefined);
});

test('a subnet prefers the NIC that has it, then one without an address, then the order of interfaces', () => {
  const anyNic = DMZ_POOL.replace('["eth1"]', '["eth2", "eth*"]');
  assert.equal(placed(anyNic, { eth0: ETH0, eth1: ['203.0.113.6/29'], eth2: [] }), 'eth1 eth2 eth0');
  assert.equal(placed(anyNic, { eth0: ETH0, eth1: [], eth2: ['10.0.0.2/24'] }), 'eth1 eth2 eth0');
  assert.equal(placed(anyNic, { eth0: ETH0, eth1: [], eth2: [] }), 'eth2 eth1 eth0');
  assert.equal(placed(anyNic, { eth0: ETH0, eth1: [], eth2: ['down'] }), 'eth2 eth1 eth0');
});

test('a network has no NIC if none matches, or if its subnet overlaps one of the host or the cluster', () => {
  assert.equal(placed(DMZ_POOL, { eth0: ETH0 }), 'this host has no usable interface that matches "eth1"');
  for (const [nics, own] of [
    [{ eth0: ['203.0.113.6/29'], eth1: [] }, '203.0.113.0/29 on eth0'],
    [{ eth0: ETH0, eth1: ['203.0.113.99/24'] }, '203.0.113.0/24 on eth1'],
  ] as const)
    assert.equal(placed(DMZ_POOL, nics), `203.0.113.0/29 overlaps this host's ${own}`);
  const pods = [{ prefix: prefix('203.0.113.0/24'), why: 'a pod network' }];
  const [network] = hostViewOf(configOf(DMZ_POOL), TWO_NICS, pods).vipNetworks ?? [];
  assert.equal(network?.nic, undefined);
  assert.equal(network?.whyNoNic, '203.0.113.0/29 overlaps 203.0.113.0/24, a pod network');
});

test('a NIC is addressless with a link-local address, but not with a /32', () => {
  const isAddressless = (...eth1: readonly string[]) =>
    hostViewOf(configOf(DMZ_POOL), { eth0: ETH0, eth1 }).vipNetworks?.[0]?.isAddressless;
  assert.deepEqual(
    [isAddressless(), isAddressless('fe80::5/64'), isAddressless('10.0.0.1/32'), isAddressless('fd00::1/64')],
    [true, true, false, false],
  );
});

test('vipNetworkOf() and vipNetworksOn() find networks by address and by NIC', () => {
  const host = hostViewOf(configOf(DMZ_POOL + OUTSIDE_POOL));
  assert.deepEqual(
    ['203.0.113.7', '203.0.113.8', '198.51.100.9', 'fd00::1'].map((ip) => vipNetworkOf(ip as Ip, host)?.name),
    ['203.0.113.0/29', undefined, 'pool "outside"', undefined],
  );
  assert.deepEqual(
    host.nics.map((nic) => [vipNetworksOn(nic, host, 'v4')[0]?.name, vipNetworksOn(nic, host, 'v6').length]),
    [
      ['pool "outside"', 0],
      ['203.0.113.0/29', 0],
    ],
  );
});

test('selectNic() blocks the gateway and the ends of a subnet, even on a host without the NIC', () => {
  const host = hostViewOf(configOf(DMZ_POOL), { eth0: ETH0 });
  assert.deepEqual(
    [0, 1, 2, 7].map((last) => selectNic(`203.0.113.${last}` as Ip, host).kind),
    ['blocked', 'blocked', 'none', 'blocked'],
  );
});

test('NicHealth does not report the loss of a test address in the range of a pool without subnets', () => {
  const config = configOf(`${OUTSIDE_POOL}interfaces = ["eth1"]\n`);
  const health = new NicHealth(new Set(['eth1']));
  health.update(hostViewOf(config, { eth0: ETH0, eth1: ['198.51.100.2/24'] }), () => true);
  const view = hostViewOf(config, TWO_NICS);
  health.update(view, () => true);
  assert.deepEqual(health.faults(view), []);
});

test('NicHealth reports the NIC of a VIP network when it is down, but not for lack of an address', () => {
  const faultsAfter = (...states: readonly Nics[]) => {
    const health = new NicHealth(new Set(['eth1']));
    const views = states.map((nics) => hostViewOf(configOf(DMZ_POOL), nics));
    for (const view of views) health.update(view, ({ name }) => (name === 'eth1' ? true : undefined));
    return views
      .slice(-1)
      .flatMap((view) => health.faults(view))
      .map(({ name, kind, subnets }) => [name, kind, ...subnets.map(formatPrefix)].join(' '));
  };
  const withEth1 = (...eth1: readonly string[]) => ({ eth0: ETH0, eth1 });
  assert.deepEqual(faultsAfter(TWO_NICS), []);
  assert.deepEqual(faultsAfter(withEth1('203.0.113.6/29'), TWO_NICS), []);
  assert.deepEqual(faultsAfter(withEth1('10.0.0.2/24'), TWO_NICS), ['eth1 no-address 10.0.0.0/24']);
  assert.deepEqual(faultsAfter(TWO_NICS, withEth1('down')), ['eth1 down 203.0.113.0/29']);
});

test("a pool without subnets has a network only for its addresses outside the hosts' subnets", () => {
  const rules = nicRules(configOf(OUTSIDE_POOL)).vipNetworks ?? [];
  const host = { ...hostViewOf(configOf(OUTSIDE_POOL)), unusable: [] };
  const rangesWith = (subnet: string) =>
    placeVipNetworks(rules, host, { own: [], ofMembers: [prefix(subnet)] }).flatMap(({ ranges }) =>
      ranges.map(formatRange),
    );
  assert.deepEqual(rangesWith('198.51.100.0/24'), []);
  assert.deepEqual(rangesWith('198.51.100.8/31'), ['198.51.100.10-198.51.100.11']);
});

test('a layer 2 pool uses the NIC that has its subnet, unless interfaces are configured', () => {
  const nicFor = (toml: string) => {
    const host = hostViewOf(configOf(toml), { eth0: ETH0, eth1: ['198.51.100.2/24'] });
    const selection = selectNic('198.51.100.9' as Ip, host);
    return selection.kind === 'nic' ? selection.nic.name : undefined;
  };
  const tomls = [
    OUTSIDE_POOL,
    OUTSIDE_POOL.replace('layer2 = true', ''),
    `${OUTSIDE_POOL}[local]\ninterfaces = ["eth0"]`,
  ];
  assert.deepEqual(tomls.map(nicFor), ['eth1', undefined, undefined]);
});

test('the gateway is probed from 0.0.0.0, and other addresses from one of the NIC', () => {
  const host = hostViewOf(configOf(DMZ_POOL.replace('eth1', 'eth0')));
  const sources = host.nics
    .slice(0, 1)
    .flatMap((nic) => ['203.0.113.1', '203.0.113.2'].map((ip) => requestSourceFor(host, nic, ip as Ip)));
  assert.deepEqual(sources, ['0.0.0.0', '192.0.2.2']);
});
