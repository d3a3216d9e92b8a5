import assert from 'node:assert/strict';
import { createSocket } from 'node:dgram';
import { once } from 'node:events';
import { test } from 'node:test';
import { MAX_FORWARDED_TTL } from '../../../src/features/common/passing-rules.ts';
import type { EgressRules } from '../../../src/features/egress/egress-table.ts';
import {
  countEgressFlows,
  MAX_FILTERED_DUMPS,
  resetVipFlows,
  resetWrongSourceFlows,
} from '../../../src/features/egress/io/egress-conntrack.ts';
import { EgressDriver } from '../../../src/features/egress/io/egress-driver.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import { formatPrefix, type Ip, type Prefix, parsePrefix } from '../../../src/lib/ip.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import type { SocketStore } from '../../../src/nft/io/table-socket.ts';
import { cutOut } from '../../support/nft-listing.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const NO_STORE: SocketStore = { descriptor: undefined, keep: () => {}, drop: () => {} };
const LO = 1 as IfIndex;
const ADDRESS = '10.0.0.200' as Ip;
const SIX = 'fd00::200' as Ip;

function list(what: string): string {
  return cutOut(run('nft', 'list', 'ruleset'), what);
}

function prefix(text: string): Prefix {
  const parsed = parsePrefix(text);
  return parsed.ok ? parsed.value : assert.fail(parsed.error);
}

const RULES: EgressRules = {
  ownBlocks: [40_960, 50_176],
  activeBlocks: [40_960, 50_176],
  inside: ['10.0.0.1/32', '10.244.0.0/24', '10.244.1.0/25', '224.0.0.0/3', 'fd24::/16', 'ff00::/8'].map(
    prefix,
  ),
  addresses: [ADDRESS, SIX].map((ip) => ({ ip, ifIndex: LO })),
  replyHops: [
    { block: 1_024, ifIndex: LO, host: '10.0.0.2' as Ip },
    { block: 1_024, ifIndex: LO, host: 'fd00::2' as Ip },
  ],
  excludedBlocks: [{ ip: ADDRESS, block: 39_936 }],
};
const PODS = [
  { pod: '10.244.1.2' as Ip, address: ADDRESS, ifIndex: LO },
  { pod: 'fd24::2' as Ip, address: SIX, ifIndex: LO },
];

test('the tables match the desired state, are readable by nft, and vanish with their socket', {
  skip: SKIP,
}, async () => {
  const driver = new EgressDriver(NO_STORE);
  assert.equal(await driver.update(RULES, PODS, 30_000), undefined);
  const listed = list('table ip lbd-egress');
  for (const expected of [
    /10\.244\.0\.0-10\.244\.1\.127/,
    /224\.0\.0\.0\/3/,
    /1000000001 \. 10\.244\.1\.2 timeout 30s expires \S+ : 10\.0\.0\.200/,
    /snat to oif \^ 1000000000 \. ip saddr map @pods:40960-41983/,
    /snat to oif \^ 1000000000 \. ip saddr map @pods:50176-51199/,
    /iif \^ 1000000000 \. ip daddr @addresses goto answers/,
    /1000000001 \. 0x00000007 : 10\.0\.0\.2/,
    /10\.0\.0\.200 \. 39936/,
  ])
    assert.match(listed, expected);
  assert.match(list('table ip6 lbd-egress'), /1000000001 \. fd24::2 timeout 30s expires \S+ : fd00::200/);
  const earlier = await driver.readInherited();
  assert.deepEqual(earlier.pods, PODS);
  assert.deepEqual(earlier.replyHops, RULES.replyHops);
  assert.deepEqual(earlier.inside.map(formatPrefix), RULES.inside.map(formatPrefix));

  assert.equal(await driver.update({ ...RULES, inside: [] }, PODS.slice(1), 30_000), undefined);
  assert.deepEqual((await driver.readInherited()).pods, PODS.slice(1));
  assert.doesNotMatch(list('table ip lbd-egress'), /10\.244/);
  assert.equal(await driver.update({ ...RULES, ownBlocks: [], activeBlocks: [] }, [], 30_000), undefined);
  assert.doesNotMatch(list('table ip lbd-egress'), /snat/);
  await driver.close();
  assert.equal(run('nft', 'list', 'tables'), '');
});

test('late replies are dropped on the node that had the connection, and do not loop through a host without lbd', {
  skip: SKIP,
}, async () => {
  const [host, client] = [await startOtherHost(), await startOtherHost()];
  ip(`link add eth0 type veth peer name eth0 netns ${host.pid}`);
  host.ip(`link add eth1 type veth peer name eth0 netns ${client.pid}`);
  host.run('sh', '-c', 'cd /proc/sys/net/ipv4; echo 1 >ip_forward; echo 0 | tee conf/*/rp_filter');
  for (const line of ['address add 10.0.0.2/24 dev eth0', 'address add 10.1.0.1/24 dev eth1']) host.ip(line);
  for (const nic of ['eth0', 'eth1']) host.ip(`link set ${nic} up`);
  client.ip('address add 10.1.0.2/24 dev eth0');
  client.ip('link set eth0 up');
  client.ip('route add default via 10.1.0.1');
  ip('address add 10.0.0.1/24 dev eth0');
  ip(`address add ${ADDRESS}/32 dev eth0`);
  ip('link set eth0 up');
  ip('route add default via 10.0.0.2');

  const ifIndex = indexOf('eth0');
  const driver = new EgressDriver(NO_STORE);
  const rules = {
    ...RULES,
    addresses: [{ ip: ADDRESS, ifIndex }],
    replyHops: [{ block: 1_024, ifIndex, host: '10.0.0.2' as Ip }],
  };
  assert.equal(await driver.update(rules, [], 30_000), undefined);
  const socket = createSocket('udp4').bind(1_030, ADDRESS);
  await once(socket, 'listening');
  const ended = once(socket, 'message');
  const send = (port: number) => {
    const program = `import socket; socket.socket(socket.AF_INET, socket.SOCK_DGRAM).sendto(b'x', ('${ADDRESS}', ${port}))`;
    client.run('python3', '-c', program);
  };
  const packetsOf = (chain: string) => {
    const counters = list(`chain ip lbd-egress ${chain}`).matchAll(/packets (\d+)/g);
    return [...counters].reduce((sum, [, packets]) => sum + Number(packets), 0);
  };
  send(1_030);
  // It ends here, when its TTL is too low to pass it on.
  await ended;
  socket.close();
  assert.equal(packetsOf('answers'), Math.floor(MAX_FORWARDED_TTL / 2));
  assert.equal(packetsOf('strays'), 0);
  // A port of this host, and no connection has it.
  send(RULES.ownBlocks[1] ?? 0);
  await waitFor(() => packetsOf('strays') === 1, { describe: 'a dropped answer' });
  await driver.close();
});

test('a port of a Service reaches the Service, in a block of another host and in one of this host', {
  skip: SKIP,
}, async (t) => {
  const client = await startOtherHost();
  ip(`link add eth2 type veth peer name eth0 netns ${client.pid}`);
  for (const line of ['address add 10.2.0.2/24 dev eth0', 'address add fd02::2/64 dev eth0 nodad'])
    client.ip(line);
  for (const line of ['address add 10.2.0.200/24 dev eth2', 'address add fd02::200/64 dev eth2 nodad'])
    ip(line);
  client.ip('link set eth0 up');
  ip('link set eth2 up');

  const ifIndex = indexOf('eth2');
  const addresses = ['10.2.0.200', 'fd02::200'] as Ip[];
  const [other, own] = [1_024, 40_960];
  const driver = new EgressDriver(NO_STORE);
  t.after(() => driver.close());
  const rules = {
    ...RULES,
    addresses: addresses.map((ip) => ({ ip, ifIndex })),
    replyHops: (['10.2.0.2', 'fd02::2'] as Ip[]).map((host) => ({ block: other, ifIndex, host })),
    excludedBlocks: addresses.flatMap((ip) => [other, own].map((block) => ({ ip, block }))),
  };
  assert.equal(await driver.update(rules, [], 30_000), undefined);
  for (const address of addresses)
    for (const port of [other + 6, own + 6]) {
      const socket = createSocket(address.includes(':') ? 'udp6' : 'udp4').bind(port, address);
      t.after(() => socket.close());
      await once(socket, 'listening');
      let hasArrived = false;
      socket.once('message', () => {
        hasArrived = true;
      });
      client.run('bash', '-c', `echo >/dev/udp/${address}/${port}`);
      await waitFor(() => hasArrived, { describe: `a datagram to port ${port} of ${address}` });
    }
});

test('a pod with a detour skips that block, and other pods still use it', { skip: SKIP }, async (t) => {
  const server = await startOtherHost();
  ip(`link add eth3 type veth peer name eth0 netns ${server.pid}`);
  server.ip('address add 10.3.0.2/24 dev eth0');
  server.ip('link set eth0 up');
  // Addresses of the host stand in for pods.
  const [first, second, address] = ['10.3.0.11', '10.3.0.12', '10.3.0.200'] as [Ip, Ip, Ip];
  for (const each of [first, second]) ip(`address add ${each}/24 dev eth3`);
  ip('link set eth3 up');
  const pods = [first, second].map((pod) => ({ pod, address, ifIndex: indexOf('eth3') }));
  const [low = 0, high = 0] = RULES.ownBlocks;
  const driver = new EgressDriver(NO_STORE);
  t.after(() => driver.close());
  let port = 20_000;
  /** Successive source ports take successive slots, and so both blocks. */
  const blocksOf = async (pod: Ip) => {
    for (const sourcePort of [port++, port++]) {
      const socket = createSocket('udp4').bind(sourcePort, pod);
      await new Promise((resolve) => socket.send('x', 9, '10.3.0.2', resolve));
      socket.close();
    }
    const use = await countEgressFlows([address], new Set(RULES.ownBlocks));
    assert.equal(await resetVipFlows([address], new Set(RULES.ownBlocks)), 2);
    return [...(use?.addresses.get(address)?.blocks.keys() ?? [])].sort();
  };
  const detours = [
    { pod: first, block: low, toBlock: high },
    { pod: second, block: high, toBlock: low },
  ];
  assert.equal(await driver.update({ ...RULES, detours }, pods, 30_000), undefined);
  assert.deepEqual([await blocksOf(first), await blocksOf(second)], [[high], [low]]);
  assert.equal(await driver.update({ ...RULES, detours: detours.slice(0, 1) }, pods, 30_000), undefined);
  assert.deepEqual([await blocksOf(first), await blocksOf(second)], [[high], [low, high]]);
});

test('connections of many IPs are counted and reset with one dump, and others are left alone', {
  skip: SKIP,
}, async (t) => {
  ip('link add eth4 up type bridge');
  const pods = [1, 2, 3].map((host) => ({
    pod: `10.4.0.${host}` as Ip,
    address: `10.4.0.20${host}` as Ip,
    ifIndex: indexOf('eth4'),
  }));
  for (const { pod } of pods) ip(`address add ${pod}/24 dev eth4`);
  const driver = new EgressDriver(NO_STORE);
  t.after(() => driver.close());
  assert.equal(await driver.update(RULES, pods, 600_000), undefined);
  const blocks = new Set(RULES.ownBlocks);
  const queries = t.mock.method(NetfilterSocket.prototype, 'query').mock;
  for (const [ipCount, dumps] of [
    [MAX_FILTERED_DUMPS, MAX_FILTERED_DUMPS],
    [MAX_FILTERED_DUMPS + 1, 1],
  ] as const) {
    for (const { pod } of pods) {
      await using socket = createSocket('udp4').bind(20_000, pod);
      await new Promise((resolve) => socket.send('x', 9, '10.4.0.9', resolve));
    }
    const among = (used: string) =>
      Array.from({ length: ipCount }, (_, index) => (index === 0 ? used : `fd04::${index}`) as Ip);
    queries.resetCalls();
    assert.equal((await countEgressFlows(among('10.4.0.201'), blocks))?.total, 1);
    assert.equal(await resetVipFlows(among('10.4.0.201'), blocks), 1);
    const moved = new Map(among('10.4.0.2').map((pod) => [pod, ADDRESS]));
    assert.equal(await resetWrongSourceFlows(moved, () => false), 1);
    assert.equal(queries.callCount(), 3 * dumps + 2);
    const left = await countEgressFlows(
      pods.map(({ address }) => address),
      blocks,
    );
    assert.deepEqual([...(left?.addresses.keys() ?? [])], ['10.4.0.203']);
  }
});
