import assert from 'node:assert/strict';
import { test } from 'node:test';
import { nicRules } from '../../../../src/daemon/controllers/network/nic-rules.ts';
import {
  ADDRESS_WAIT_MS,
  DISABLED_WAIT_MS,
  OrdinarySubnetWatch,
} from '../../../../src/daemon/state/ordinary-subnets.ts';
import type { Member, MemberMeta } from '../../../../src/election/types.ts';
import type { OrdinarySubnets } from '../../../../src/iface/host/nic-rules.ts';
import { placeVipNetworks } from '../../../../src/iface/host/vip-networks.ts';
import { SUBNET_RETENTION_MS } from '../../../../src/iface/routed/known-subnets.ts';
import { ownNetworks, vipNetworkId } from '../../../../src/layer2-coordinator/own-networks.ts';
import { chooseSegments } from '../../../../src/layer2-coordinator/own-segments.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { instant } from '../../../../src/lib/time.ts';
import { configOf, hostViewOf, type Nics, OUTSIDE_POOL, prefix } from '../../../support/network-host.ts';
import { macOf, metaOf, nameOf } from '../../election/ownership-cluster.ts';

const CONFIG = configOf(OUTSIDE_POOL);
const RULES = nicRules(CONFIG).vipNetworks ?? [];
const [ETH0, ETH1] = [macOf(10), macOf(11)];
const MAIN = { subnet: prefix('192.0.2.0/24'), ip: '192.0.2.3' as Ip, mac: ETH0 };
const OTHER_RACK = { subnet: prefix('10.9.0.0/24'), ip: '10.9.0.3' as Ip, mac: ETH0 };
const inPool = (mac = ETH0) => ({ subnet: prefix('198.51.100.0/24'), ip: '198.51.100.3' as Ip, mac });
const ON_NETWORK = RULES.map((rule) => ({ id: vipNetworkId(rule), mac: ETH0, state: 'members' as const }));
const PLAIN: Nics = { eth0: ['192.0.2.2/24'], eth1: [] };

type Step = {
  readonly nics?: Nics;
  readonly member?: Partial<MemberMeta> | 'forgotten';
  readonly state?: Member['state'];
  readonly atMs?: number;
};

function viewOf(nics: Nics, subnets: OrdinarySubnets) {
  const host = { unusable: [], ...hostViewOf(CONFIG, nics) };
  return { ...host, vipNetworks: placeVipNetworks(RULES, host, subnets) };
}

/** Whether this host has the pool's VIP network after each step. Like the daemon, it sees a change before it updates the watch. */
function hasNetwork(...steps: readonly Step[]): readonly boolean[] {
  const watch = new OrdinarySubnetWatch();
  let subnets: OrdinarySubnets = { own: [], ofMembers: [] };
  return steps.map(({ nics = PLAIN, member = {}, state = 'alive', atMs = 0 }) => {
    const meta = member === 'forgotten' ? [] : [metaOf(1, { segments: [MAIN], ...member })];
    const members = meta.map((each) => ({
      name: nameOf(1),
      incarnation: 1,
      state,
      meta: each,
      since: instant(0),
    }));
    subnets = watch.update({ host: viewOf(nics, subnets), rules: RULES, members }, instant(atMs));
    return viewOf(nics, subnets).vipNetworks.length > 0;
  });
}

test('an extra address on the shared wire leaves the VIP network as it is', () => {
  const member = { segments: [MAIN, inPool()], networks: ON_NETWORK };
  assert.deepEqual(hasNetwork({}, { member }, { member, state: 'dead' }, {}), [true, true, true, true]);
  const nics = { eth0: ['192.0.2.2/24', '198.51.100.2/24'] };
  assert.deepEqual(hasNetwork({}, { nics }, {}), [true, true, true]);
  assert.deepEqual(
    hasNetwork({}, { nics }, { nics, member }),
    [true, true, false],
    'two hosts have the subnet',
  );
});

test('a host with an extra address gossips the network with its address in the shared subnet', () => {
  const shared = prefix('203.0.113.0/24');
  const host = viewOf({ eth0: ['198.51.100.2/24', '203.0.113.2/24'] }, { own: [], ofMembers: [shared] });
  const networks = ownNetworks(host, chooseSegments(host, host.nics, [], false).segments);
  assert.deepEqual(
    networks.map(({ ip }) => ip),
    ['203.0.113.2'],
  );
});

test('a subnet in which the host has a gateway is no extra one', () => {
  const host = viewOf({ eth0: ['192.0.2.2/24', '198.51.100.2/24'] }, { own: [], ofMembers: [] });
  const gateways = new Set(['198.51.100.1' as Ip]);
  assert.deepEqual(placeVipNetworks(RULES, { ...host, gateways }, { own: [], ofMembers: [MAIN.subnet] }), []);
});

test('an address that is removed from a working NIC leaves nothing behind', () => {
  // As it looks on a VLAN, which has the MAC of its parent.
  assert.deepEqual(hasNetwork({ member: { segments: [MAIN, inPool()] } }, {}), [false, true]);
  const onEth1 = { member: { segments: [MAIN, inPool(ETH1)] } };
  assert.deepEqual(hasNetwork(onEth1, { member: { networks: ON_NETWORK } }), [false, true]);
  assert.deepEqual(hasNetwork({ nics: { ...PLAIN, eth1: ['198.51.100.2/24'] } }, {}), [false, true]);
});

test("a host leaves the subnet of another rack alone while that rack's hosts are down or boot", () => {
  const member = { segments: [OTHER_RACK, inPool(ETH1)] };
  const booting = { segments: [OTHER_RACK], networks: ON_NETWORK, isBooting: true };
  const atMs = 2 * SUBNET_RETENTION_MS;
  assert.deepEqual(
    hasNetwork(
      { member },
      { member, state: 'dead', atMs },
      { member: booting, atMs },
      { member: 'forgotten', atMs },
    ),
    [false, false, false, true],
  );
  const extraThere = { segments: [OTHER_RACK, inPool()], networks: ON_NETWORK };
  assert.deepEqual(hasNetwork({ member: extraThere }), [false]);
});

test('a subnet that is lost with its NIC counts while that is down, for at most an hour', () => {
  const atMs = SUBNET_RETENTION_MS;
  const member = { segments: [MAIN, inPool(ETH1)] };
  assert.deepEqual(hasNetwork({ member }, {}, { atMs: atMs - 1 }, { atMs }), [false, false, false, true]);
  const [own, down] = [
    { nics: { ...PLAIN, eth1: ['198.51.100.2/24'] } },
    { nics: { ...PLAIN, eth1: ['down'] } },
  ];
  assert.deepEqual(hasNetwork(own, down, { ...down, atMs: atMs - 1 }, { ...down, atMs }), [
    false,
    false,
    false,
    true,
  ]);
  assert.deepEqual(
    hasNetwork(own, down, {}, { atMs: ADDRESS_WAIT_MS - 1 }, { atMs: ADDRESS_WAIT_MS }),
    [false, false, false, false, true],
    'DHCP may take a while',
  );
});

test('a test address whose cable is pulled counts only for as long as the host had it', () => {
  const [own, down] = [
    { nics: { ...PLAIN, eth1: ['198.51.100.2/24'] } },
    { nics: { ...PLAIN, eth1: ['down'] } },
  ];
  const steps = [{}, own, ...[30_000, 59_999, 60_000].map((atMs) => ({ ...down, atMs }))];
  assert.deepEqual(hasNetwork(...steps), [true, false, false, false, true]);
});

test('a subnet that is removed from a NIC that was taken down counts only for seconds', () => {
  const watch = new OrdinarySubnetWatch();
  const ownAt = (eth1: readonly string[], atMs: number) => {
    const host = viewOf({ ...PLAIN, eth1 }, { own: [], ofMembers: [] });
    return watch.update({ host, rules: RULES, members: [] }, instant(atMs)).own.length;
  };
  assert.deepEqual([ownAt(['198.51.100.2/24'], 0), ownAt(['disabled'], 0)], [2, 2]);
  assert.equal(watch.deadline(), DISABLED_WAIT_MS);
  assert.equal(ownAt(['disabled'], DISABLED_WAIT_MS), 1);
});
