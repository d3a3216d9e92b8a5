import assert from 'node:assert/strict';
import { test } from 'node:test';
import { networkIdOf } from '../../../../src/election/attachments.ts';
import type { Member, MemberFailure, MemberState, NetworkState } from '../../../../src/election/types.ts';
import { keyOf, NetworkHops } from '../../../../src/features/keep-connections/network-hops.ts';
import type { Nic } from '../../../../src/iface/host/nic.ts';
import type { VipNetwork } from '../../../../src/iface/host/vip-networks.ts';
import type { IfIndex, KernelRoute } from '../../../../src/iface/types.ts';
import type { Family, Ip, Prefix } from '../../../../src/lib/ip.ts';
import type { Mac } from '../../../../src/lib/mac.ts';
import { peersOver } from '../../builders/peers.ts';
import { macOf, metaOf, nameOf, SUBNET } from '../../election/ownership-cluster.ts';

const LAN: Nic = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(0), up: true, subnets: [SUBNET] };
const DMZ: Nic = { ...LAN, ifIndex: 3 as IfIndex, name: 'eth1', subnets: [] };
const DMZ_MAC = '02:00:0a:0b:0c:0d' as Mac;
const OTHER = nameOf(1);
const OTHER_IP = metaOf(1).endpoint.ip;

const prefix = (network: string, length: number): Prefix => ({ network: network as Ip, length });
const linkLocalRoute = ({ ifIndex }: Nic) =>
  ({ family: 'v6', ifIndex, destination: prefix('fe80::', 64) }) as KernelRoute;
const DEFAULT_ROUTE = {
  family: 'v4',
  ifIndex: LAN.ifIndex,
  destination: prefix('0.0.0.0', 0),
  gateway: '10.0.0.254',
} as KernelRoute;

type Situation = {
  readonly nic: Nic;
  readonly family?: Family;
  readonly routes?: readonly KernelRoute[];
  readonly link?: NetworkState;
  readonly state?: MemberState;
  readonly failure?: MemberFailure['why'];
  readonly sharesSubnet?: boolean;
};

/** What this host makes of one other member. The network has `subnets` if it is on the NIC without an address. */
function hopsIn({ nic, family = 'v4', link = 'gateway', state = 'alive', ...more }: Situation) {
  const { routes = [DEFAULT_ROUTE, linkLocalRoute(nic)], failure, sharesSubnet = true } = more;
  const network = { name: 'dmz', family, nic, ...(nic === DMZ && { subnet: SUBNET }) } as VipNetwork;
  const networks = [{ id: networkIdOf(keyOf(network)), mac: nic === DMZ ? DMZ_MAC : macOf(1), state: link }];
  const meta = metaOf(1, { networks, ...(!sharesSubnet && { segments: [] }) });
  const { others } = peersOver(
    () => new Map([[OTHER, { name: OTHER, state, meta } as Member]]),
    nameOf(0),
    () => failure && ({ why: failure } as MemberFailure),
  );
  const hops = new NetworkHops({ nics: [LAN, DMZ], vipNetworks: [network] }, routes, others);
  const hop = hops.hopTo(network, OTHER) ?? assert.fail('no next hop');
  const { neighbours, errors } = hops;
  return {
    hop,
    isUsable: hops.isUsable(network, hop),
    neighbours,
    host: hops.hostOf(hop),
    error: errors.get(network),
  };
}

test("on the hosts' wire, the next hop is the host's own IP, if it has one of that family", () => {
  const { hop, isUsable, neighbours } = hopsIn({ nic: LAN });
  assert.deepEqual([hop, isUsable, neighbours], [OTHER_IP, true, []]);
  assert.equal(hopsIn({ nic: LAN, family: 'v6' }).neighbours[0]?.mac, macOf(1));
});

test('on a NIC without an address, the next hop is a static neighbour, whose host is probed in a shared subnet', () => {
  for (const [family, ip] of [
    ['v4', '242.11.12.13'],
    ['v6', 'fe80::6c62:200:a0b:c0d'],
  ] as const) {
    const { hop, isUsable, neighbours, host } = hopsIn({ nic: DMZ, family, failure: 'silent' });
    assert.deepEqual([hop, isUsable, neighbours], [ip, true, [{ ifIndex: DMZ.ifIndex, ip, mac: DMZ_MAC }]]);
    assert.deepEqual(host, { name: OTHER, probeIp: OTHER_IP, isSilent: false });
  }
  assert.equal(hopsIn({ nic: DMZ, failure: 'silent', sharesSubnet: false }).host?.isSilent, true);
});

test('a host whose replies would not reach clients gets no packets', () => {
  assert.equal(hopsIn({ nic: DMZ, link: 'down' }).isUsable, false);
  assert.equal(hopsIn({ nic: DMZ, link: 'unreachable' }).isUsable, false);
  assert.equal(hopsIn({ nic: DMZ, state: 'left' }).isUsable, false);
  assert.equal(hopsIn({ nic: DMZ, link: 'silent', failure: 'restarting' }).isUsable, true);
  assert.equal(hopsIn({ nic: LAN, state: 'left' }).isUsable, true, 'its replies need no rules of lbd');
});

test('without a direct route to a static neighbour, connections are reset, and the cause is known', () => {
  const noLinkLocal = hopsIn({ nic: DMZ, family: 'v6', routes: [linkLocalRoute(LAN)] });
  assert.deepEqual([noLinkLocal.isUsable, noLinkLocal.error], [false, 'eth1 has no IPv6 link-local address']);
  const viaGateway = hopsIn({ nic: LAN, sharesSubnet: false });
  assert.equal(viaGateway.isUsable, false);
  assert.match(viaGateway.error ?? '', /^eth0 has a default route, and some hosts share no IPv4 subnet/);
});
