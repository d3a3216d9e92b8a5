import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkFilters, presentVips } from '../../../../src/features/service-ports-only/network-filters.ts';
import {
  IFA_F_MANAGETEMPADDR,
  RT_TABLE_MAIN,
  RTN_UNICAST,
  RTPROT_BGP,
  RTPROT_RA,
} from '../../../../src/iface/netlink/netlink-constants.ts';
import { type KernelRoute, LBD_PROTOCOL } from '../../../../src/iface/types.ts';
import { formatPrefix, type Ip } from '../../../../src/lib/ip.ts';
import { ADDRESSLESS, dmzHost, type HostCase } from '../../../support/dmz-host.ts';
import { defaultRoute, ETH0, ETH1, kernelAddress } from '../../../support/fake-host.ts';

function filtersOf(given: HostCase) {
  const { config, observed } = dmzHost(given);
  return networkFilters(observed, config.pools);
}

function routeOnEth1(network: string, length: number, protocol: number): KernelRoute {
  const gateway = length === 0 ? ('fe80::9' as Ip) : undefined;
  const destination = { network: network as Ip, length };
  return {
    family: 'v6',
    destination,
    gateway,
    ifIndex: ETH1,
    metric: 1,
    table: RT_TABLE_MAIN,
    protocol,
    type: RTN_UNICAST,
  };
}

test('a NIC is closed unless the host has an address or an unnumbered uplink there', () => {
  const advertised = [routeOnEth1('::', 0, RTPROT_RA), routeOnEth1('2001:db8:5::', 64, RTPROT_RA)];
  for (const [given, closed] of [
    [{}, ['eth1']],
    [{ routes: advertised }, ['eth1']],
    [{ routes: [routeOnEth1('::', 0, RTPROT_BGP)] }, []],
    [{ onEth1: ['198.51.100.2/32'] }, []],
    [{ onEth1: ['fd01::2/64'] }, []],
    [{ pool: 'layer2 = true\ninterfaces = ["eth0"]\n' }, []],
  ] as const)
    assert.deepEqual(
      filtersOf(given).closedNics.map(({ name }) => name),
      closed,
      JSON.stringify(given),
    );
});

const UPLINK = defaultRoute(ETH0, '192.168.1.1' as Ip);
const ADVERTISED = routeOnEth1('::', 0, RTPROT_RA);
const OFFERED = defaultRoute(ETH1, '203.0.113.1' as Ip);
const SLAAC = '2001:db8:5::99/64 dynamic';
const LEASE = '203.0.113.20/27 dynamic';
const V6_POOL = `${ADDRESSLESS}[[pool]]\naddresses = ["2001:db8:6::9"]\n`;

/** The closed NICs, and whether IPv6 addresses that they learn are closed too. */
function closedOf(given: HostCase, nodeIps: readonly string[] = []): string {
  const { config, observed } = dmzHost({ routes: [UPLINK], ...given });
  const filters = networkFilters({ ...observed, nodeIps: nodeIps as Ip[] }, config.pools);
  return filters.closedNics
    .map(({ name }) => (filters.closesV6Addresses ? name : `${name} but its address`))
    .join();
}

test('nothing that a NIC learns from its network opens it', () => {
  const everlasting = {
    ...kernelAddress(ETH1, '2001:db8:5::99' as Ip, 64, undefined, Number.POSITIVE_INFINITY),
    flags: IFA_F_MANAGETEMPADDR,
  };
  const cases: readonly HostCase[] = [
    { onEth1: [SLAAC] },
    { ours: [everlasting] },
    { onEth1: [LEASE, SLAAC], routes: [UPLINK, ADVERTISED, { ...OFFERED, metric: 100 }] },
    { onEth1: ['169.254.7.7/16'] },
    // Subnets that conflict with the pool's, or that would make its VIPs ordinary ones.
    { onEth1: ['203.0.113.20/24 dynamic', '2001:db8:5::99/48 dynamic'] },
    { onEth1: [SLAAC], pool: 'layer2 = true\ninterfaces = ["eth1"]\n' },
    { onEth1: ['2001:db8:6::99/64 dynamic'], pool: V6_POOL, routes: [UPLINK, ADVERTISED] },
    // The uplink is itself configured by the network.
    { onEth0: ['192.168.1.2/24 dynamic'], onEth1: [SLAAC], routes: [UPLINK, ADVERTISED] },
    {
      onEth0: ['fd00::2/64 dynamic'],
      onEth1: [SLAAC],
      routes: [defaultRoute(ETH0, 'fe80::9' as Ip), ADVERTISED],
    },
  ];
  for (const given of cases) assert.equal(closedOf(given), 'eth1', JSON.stringify(given));
  assert.equal(closedOf({ onEth1: ['192.168.1.2/24 dynamic'] }, ['192.168.1.2']), 'eth1');
});

test('a prefix that a closed NIC learns is no subnet of the host, and moves no network to another NIC', () => {
  const pool = ADDRESSLESS.replace('["eth1"]', '["eth1", "eth0"]');
  const { host } = dmzHost({ pool, onEth1: ['fd09::9/64 dynamic'], routes: [UPLINK] }).observed;
  assert.deepEqual(
    host.vipNetworks?.map(({ nic }) => [nic?.name, nic?.subnets]),
    [
      ['eth1', []],
      ['eth1', []],
    ],
  );
});

test('a NIC is open if the host depends on what it learns there', () => {
  const cases: readonly HostCase[] = [
    { onEth0: [], onEth1: [SLAAC], routes: [] },
    { onEth0: [], onEth1: [LEASE], routes: [] },
    { onEth1: [LEASE, SLAAC], routes: [OFFERED] },
    { onEth1: [LEASE], routes: [OFFERED, { ...UPLINK, metric: 100 }] },
    {
      onEth1: [SLAAC],
      pool: `${ADDRESSLESS}[gossip]\nseeds = ["2001:db8:5::98"]\nbind = ["2001:db8:5::/64"]\n`,
    },
    { onEth1: ['2001:db8:6::99/64 dynamic'], pool: `${V6_POOL}interfaces = ["eth1"]\n` },
    { onEth0: ['192.168.1.2/24 dynamic'], pool: 'layer2 = true\n' },
  ];
  for (const given of cases) assert.equal(closedOf(given), '', JSON.stringify(given));
  assert.equal(closedOf({ onEth1: [LEASE] }, ['203.0.113.20']), '');
  assert.equal(closedOf({ onEth1: [SLAAC] }, ['2001:db8:5::99']), '');
});

test('without a default route elsewhere, an IPv6 address that a closed NIC learns is reachable', () => {
  assert.equal(closedOf({ onEth1: [SLAAC], routes: [ADVERTISED] }), 'eth1 but its address');
  assert.equal(closedOf({ onEth0: [], routes: [] }), 'eth1 but its address');
});

test("ARP requests become probes in a subnet on the hosts' wire, unless the host has an address in it", () => {
  const pool = ADDRESSLESS.replace('eth1', 'eth0');
  const subnets = (given: HostCase) =>
    filtersOf(given).foreignSubnets.map(({ subnet }) => formatPrefix(subnet));
  assert.deepEqual(subnets({ pool }), ['203.0.113.0/27']);
  assert.deepEqual(subnets({ pool, onEth0: ['203.0.113.20/27'] }), []);
});

test('connections from IPv6 VIPs are dropped only on a host without a global IPv6 address', () => {
  assert.deepEqual(filtersOf({}).sourceRanges, []);
  const { sourceRanges } = filtersOf({ onEth0: ['192.168.1.2/24', 'fe80::2/64', '::1/128'] });
  assert.deepEqual(
    sourceRanges.map(({ range }) => range.first),
    ['2001:db8:5::10'],
  );
});

test("presentVips() lists lbd's VIPs on closed NICs", () => {
  const ours = [
    kernelAddress(ETH1, '203.0.113.2' as Ip, 32, LBD_PROTOCOL, 5),
    kernelAddress(ETH0, '192.168.1.200' as Ip, 32, LBD_PROTOCOL, 5),
  ];
  const { config, observed } = dmzHost({ ours });
  assert.deepEqual(presentVips(observed, networkFilters(observed, config.pools)), ['203.0.113.2']);
});
