import assert from 'node:assert/strict';
import { existsSync } from 'node:fs';
import { test } from 'node:test';
import { FilterDriver } from '../../../src/features/service-ports-only/io/filter-driver.ts';
import { NO_NETWORK_FILTERS } from '../../../src/features/service-ports-only/network-filters.ts';
import type { VipFilter } from '../../../src/features/service-ports-only/vip-ports.ts';
import { ANCHOR_IP } from '../../../src/iface/programming/anchor.ts';
import { type Ip, prefixOf, prefixRange } from '../../../src/lib/ip.ts';
import type { SocketStore } from '../../../src/nft/io/table-socket.ts';
import {
  enterOwnNamespace,
  indexOf,
  ip,
  ipBatch,
  type OtherHost,
  run,
  SKIP,
  startOtherHost,
} from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const NO_STORE: SocketStore = { descriptor: undefined, keep: () => {}, drop: () => {} };
const [MAC, VM_MAC] = ['02:00:00:00:00:02', '02:00:00:00:00:03'];

/** The addresses of one family. `lagging` is a VIP that the filter does not know yet, and `leased` one that DHCP assigns later. */
function addressesOf(network: string, cluster: string, length: number) {
  const at = (prefix: string, last: number) => `${prefix}${last}` as Ip;
  return {
    length,
    client: at(network, 1),
    vm: at(network, 2),
    leased: at(network, 3),
    vip: at(network, 64),
    fixed: at(network, 65),
    lagging: at(network, 66),
    node: at(cluster, 1),
    pod: at(cluster, 2),
    otherVip: at(cluster, 3),
    clusterIp: at(cluster, 4),
  };
}
const V4 = addressesOf('203.0.113.', '10.0.0.', 24);
const V6 = addressesOf('2001:db8::', 'fd00::', 64);
const BOTH = [V4, V6];

/** Like kube-proxy. No port has a server, so a reset shows that a packet has arrived. */
const PROXY = BOTH.map(({ vip, otherVip, clusterIp, pod }) => {
  const family = vip === V4.vip ? 'ip' : 'ip6';
  return `table ${family} proxy { chain nat { type nat hook prerouting priority dstnat;
    ${family} daddr { ${vip}, ${otherVip}, ${clusterIp} } tcp dport 80 dnat to ${pod};
    fib daddr type local tcp dport 30080 dnat to ${pod}; }; }`;
}).join('\n');

/** Connects to all at once. Waits for those that are to answer, and then a little for the others. */
const CONNECT = `
import select, socket, sys
sockets = {}
for target in sys.argv[1:]:
    family, _, _, _, address = socket.getaddrinfo(*target.lstrip('!').split(' '))[0]
    sockets[target] = each = socket.socket(family)
    each.setblocking(False); each.connect_ex(address)
for target, each in sockets.items():
    if target[0] != '!': select.select([], [each], [], 20)
select.select([], [each for target, each in sockets.items() if target[0] == '!'], [], 0.2)
for target, each in sockets.items():
    if select.select([], [each], [], 0)[1]: print(target.lstrip('!'))
`;

function assertAnswers(client: OtherHost, open: readonly string[], dropped: readonly string[]): void {
  const answered = client.run('python3', '-c', CONNECT, ...open, ...dropped.map((target) => `!${target}`));
  assert.deepEqual(answered.split('\n').slice(0, -1), open);
}

function connect(name: string, other: OtherHost, key: 'client' | 'vm' | 'pod'): void {
  ipBatch([`link add ${name} type veth peer name eth0 netns ${other.pid}`, `link set ${name} up`]);
  other.run('sysctl', '-qw', 'net.ipv6.conf.eth0.accept_dad=0');
  other.ip(`link set eth0 ${key === 'vm' ? `address ${VM_MAC} ` : ''}up`);
  for (const each of BOTH) other.ip(`address add ${each[key]}/${each.length} dev eth0`);
}

/** A host with a pod, and VIPs on `dmz`. The client sends everything to the host's MAC, as it needs no ARP to do that. */
async function buildHost(isBridge: boolean) {
  const [client, pod, vm] = [await startOtherHost(), await startOtherHost(), await startOtherHost()];
  const sysctls = ['ipv4.ip_forward=1', 'ipv6.conf.all.forwarding=1', 'ipv6.conf.default.accept_dad=0'];
  const strictArp = ['ipv4.conf.all.arp_ignore=1', 'ipv4.conf.all.arp_announce=2'];
  run('sysctl', '-qw', ...[...sysctls, ...strictArp].map((each) => `net.${each}`));
  connect('pod', pod, 'pod');
  connect(isBridge ? 'port' : 'dmz', client, 'client');
  if (isBridge) {
    connect('vm', vm, 'vm');
    ipBatch(['link add dmz type bridge', 'link set port master dmz', 'link set vm master dmz']);
  }
  ipBatch([
    'link set lo up',
    `link set dmz address ${MAC} up`,
    'address add fe80::2/64 dev dmz',
    `address add ${ANCHOR_IP}/32 dev dmz scope host`,
    ...BOTH.flatMap(({ node, otherVip, vip, fixed, lagging, client, length }) => [
      ...[node, otherVip].map((each) => `address add ${each}/${length} dev pod`),
      ...[vip, fixed, lagging].map((each) => `address add ${each} dev dmz scope host`),
      `route add ${prefixOf(client, length).network}/${length} dev dmz`,
    ]),
  ]);
  for (const { node, vip } of BOTH) {
    pod.ip(`route add default via ${node}`);
    client.ip(`route add default via ${vip}`);
    client.ip(`neighbour replace ${vip} dev eth0 lladdr ${MAC}`);
  }
  run('nft', PROXY);
  const ifIndex = indexOf('dmz');
  const wanted = new Map<Ip, VipFilter>(
    BOTH.flatMap(({ vip, fixed }): [Ip, VipFilter][] => [
      [vip, { ports: [{ protocol: 6, port: 80 }], closedNic: ifIndex }],
      [fixed, { ports: 'all', closedNic: ifIndex }],
    ]),
  );
  const networks = {
    ...NO_NETWORK_FILTERS,
    closedNics: [{ ifIndex, name: 'dmz', isBridge }],
    closedRanges: BOTH.map(({ vip, lagging }) => ({ first: vip, last: lagging })),
  };
  return { client, wanted, networks };
}

function removeHost(): void {
  run('nft', 'flush ruleset');
  for (const name of ['pod', 'dmz', 'port', 'vm'])
    if (ip('-o link').includes(` ${name}`)) ip(`link delete ${name}`);
}

for (const isBridge of [false, true])
  test(`a closed ${isBridge ? 'bridge' : 'NIC'} accepts only its VIPs`, { skip: SKIP }, async (context) => {
    const driver = new FilterDriver(NO_STORE);
    context.after(() => driver.remove().then(removeHost));
    const { client, wanted, networks } = await buildHost(isBridge);
    const open = BOTH.flatMap(({ vip, fixed, vm }) => [
      `${vip} 80`,
      `${fixed} 22`,
      ...(isBridge ? [`${vm} 22`] : []),
    ]);
    const hidden = [
      ...BOTH.flatMap(({ vip, lagging, node, pod, otherVip, clusterIp }) => [
        ...[vip, lagging, node, pod].map((each) => `${each} 22`),
        ...[vip, node].map((each) => `${each} 30080`),
        ...[otherVip, clusterIp].map((each) => `${each} 80`),
      ]),
      `${ANCHOR_IP} 22`,
      'fe80::2%eth0 22',
    ];
    assertAnswers(client, [...open, ...hidden], []);

    assert.equal(await driver.update(wanted, false, networks), undefined);
    run('nft', `flush ruleset\n${PROXY}`);
    for (const neighbours of [ip, client.ip]) neighbours('neighbour flush all');
    assertAnswers(client, open, hidden);
    for (const { vip } of BOTH) client.run('ping', '-c1', '-W20', vip);

    // br_netfilter applies DNAT to frames for other machines, too.
    if (isBridge && existsSync('/proc/sys/net/bridge')) {
      for (const { clusterIp, vm } of BOTH) client.ip(`route add ${clusterIp} via ${vm}`);
      assertAnswers(
        client,
        open,
        BOTH.map(({ clusterIp }) => `${clusterIp} 80`),
      );
    }

    // Nobody tells the driver.
    for (const { leased, length } of BOTH) ip(`address add ${leased}/${length} dev dmz`);
    assertAnswers(
      client,
      BOTH.map(({ leased }) => `${leased} 22`),
      [],
    );

    assert.equal(await driver.update(new Map()), undefined);
    assert.doesNotMatch(run('nft', 'list tables'), /lbd/);
  });

test("the kernel's ARP names none of the host's addresses, so a strict router answers", {
  skip: SKIP,
}, async (context) => {
  const driver = new FilterDriver(NO_STORE);
  context.after(() => driver.remove().then(removeHost));
  const { client, wanted, networks } = await buildHost(false);
  client.ip('route delete default');
  client.run('sysctl', '-qw', 'net.ipv4.conf.all.rp_filter=1');
  client.run(
    'nft',
    `table arp seen { chain in { type filter hook input priority 0; arp saddr ip { ${ANCHOR_IP}, ${V4.node} } counter; }; }`,
  );
  const foreignSubnets = [{ ifIndex: indexOf('dmz'), subnet: prefixOf(V4.vip, V4.length) }];
  client.ip(`route add ${ANCHOR_IP} dev eth0`);
  assert.equal(await driver.update(wanted, false, networks), undefined);
  assertAnswers(client, [`${V4.vip} 80`], [`${ANCHOR_IP} 22`]);

  client.ip('neighbour flush all');
  ip('neighbour flush all');
  assert.equal(await driver.update(new Map(), false, { ...NO_NETWORK_FILTERS, foreignSubnets }), undefined);
  assertAnswers(client, [`${V4.vip} 80`], []);
  assert.match(client.run('nft', 'list table arp seen'), /counter packets 0 /);
});

test('a host without a global IPv6 address does not connect from a VIP to other networks', {
  skip: SKIP,
}, async (context) => {
  const driver = new FilterDriver(NO_STORE);
  context.after(() => driver.remove().then(removeHost));
  const { client } = await buildHost(false);
  ipBatch([V6.node, V6.otherVip].map((each) => `address delete ${each}/64 dev pod`));
  client.ip('address add 2001:db8:9::1 dev eth0');
  ip(`route add default via ${V6.client}`);
  const host = { ...client, run };
  assertAnswers(host, ['2001:db8:9::1 22'], []);
  const subnet = prefixOf(V6.vip, V6.length);
  const sourceRanges = [{ range: prefixRange(prefixOf(V6.vip, 120)), subnet }];
  assert.equal(await driver.update(new Map(), false, { ...NO_NETWORK_FILTERS, sourceRanges }), undefined);
  assertAnswers(host, [`${V6.client} 22`, `${V6.vip} 22`], ['2001:db8:9::1 22']);
  assertAnswers(client, [`${V6.vip} 22`], []);
});
