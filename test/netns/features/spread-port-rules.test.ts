import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { SpreadDriver } from '../../../src/features/spread/io/spread-driver.ts';
import { BUCKETS } from '../../../src/features/spread/nft/bucket-chains.ts';
import type { SpreadRules } from '../../../src/features/spread/nft/spread-table.ts';
import { BOTH_FAMILIES, type Family, type Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { NO_STORE } from '../../../src/nft/io/table-socket.ts';
import { IPPROTO_TCP, IPPROTO_UDP } from '../../../src/sys/constants.ts';
import { waitFor } from '../../support/wait.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

/** The kernel's rules for a VIP whose port N goes to host N. This namespace is host 1, the owner. Host 4 is the client and the switch. */

const HOSTS = [1, 2, 3];
const CLIENT = 4;
const KINDS = ['syn', 'datagram', 'fragments', 'tcp-error', 'udp-error'] as const;
const LONG_MS = 600_000;

const SEND = `
from socket import *
import struct, sys
vip, client, kind, port = *sys.argv[1:4], int(sys.argv[4])
v6 = ':' in vip
family = AF_INET6 if v6 else AF_INET
if kind == 'syn':
    socket(family, SOCK_RAW, IPPROTO_TCP).sendto(struct.pack('!HHIIBBHHH', 40000, port, 1, 0, 0x50, 2, 1000, 0, 0), (vip, 0))
elif kind.endswith('error'):
    header = bytearray(8 if v6 else 12)
    header[6 if v6 else 9] = IPPROTO_TCP if kind == 'tcp-error' else IPPROTO_UDP
    quoted = header + inet_pton(family, vip) + inet_pton(family, client) + struct.pack('!HHI', port, 40000, 1)
    socket(family, SOCK_RAW, 58 if v6 else 1).sendto(bytes([2, 0] if v6 else [3, 4]) + bytes(6) + quoted, (vip, 0))
else:
    socket(family, SOCK_DGRAM).sendto(bytes(4000 if kind == 'fragments' else 10), (vip, port))
`;

const macOf = (host: number) => `02:00:00:00:00:0${host}` as Mac;

async function startNetwork(t: TestContext, family: Family, isBridged: boolean) {
  const ipOf = (host: number) => (family === 'v4' ? `10.1.0.${host}` : `fd01::${host}`) as Ip;
  const cidrOf = (host: number) => ipOf(host) + (family === 'v4' ? '/24' : '/64 nodad');
  const vip = ipOf(200);
  const driver = new SpreadDriver(NO_STORE);
  t.after(async () => {
    await driver.close();
    run('nft', 'delete table inet seen');
    for (const link of isBridged ? ['eth0', 'port'] : ['eth0']) ip(`link delete ${link}`);
  });
  const client = await startOtherHost();
  const hosts = [{ pid: process.pid, ip, run }, await startOtherHost(), await startOtherHost()];
  const bridgeNetfilter = (value: number) =>
    ['ip', 'ip6'].map((each) => `net.bridge.bridge-nf-call-${each}tables=${value}`);
  client.run('sysctl', '-e', ...bridgeNetfilter(0));
  run('sysctl', '-e', 'net.ipv6.conf.default.accept_dad=0', ...bridgeNetfilter(1));
  client.ip(`link add eth0 address ${macOf(CLIENT)} up type bridge mcast_snooping 0`);
  client.ip(`address add ${cidrOf(CLIENT)} dev eth0`);
  for (const [index, host] of hosts.entries()) {
    const link = index === 0 && isBridged ? 'port' : 'eth0';
    client.ip(`link add to${index} master eth0 up type veth peer name ${link} netns ${host.pid}`);
    if (link === 'port') {
      ip('link add eth0 type bridge mcast_snooping 0');
      ip('link set port master eth0 up');
    }
    host.ip(`link set eth0 address ${macOf(index + 1)} up`);
    host.ip(`address add ${cidrOf(index + 1)} dev eth0`);
    // The match on conntrack makes the other hosts reassemble, as kube-proxy's rules do.
    const match = `${family === 'v4' ? 'ip' : 'ip6'} daddr ${vip} ${index === 0 ? '' : 'ct state invalid,new'}`;
    host.run(
      'nft',
      `table inet seen { chain in { type filter hook prerouting priority -100; ${match} counter drop; }; }`,
    );
  }
  for (const host of HOSTS)
    await waitFor(() => client.run('sh', '-c', `ping -c1 -W1 ${ipOf(host)} || true`).includes('1 received'), {
      describe: `the link to host ${host}`,
    });
  const sendVia = (host: number) => client.ip(`neighbour replace ${vip} lladdr ${macOf(host)} dev eth0`);
  sendVia(1);

  const ifIndex = indexOf('eth0');
  const rules: SpreadRules = {
    seed: 1,
    nics: [{ ifIndex, name: 'eth0', ...(isBridged && { bridge: { mac: macOf(1), ports: ['port'] } }) }],
    macs: [macOf(2), macOf(3)],
    bucketMappings: HOSTS.map((host) => ({
      family,
      ifIndex,
      buckets: Array.from({ length: BUCKETS }, () => (host === 1 ? undefined : ipOf(host))),
    })),
    ports: HOSTS.flatMap((port, mappingIndex) => [
      { ip: vip, protocol: IPPROTO_TCP, port, hashBy: 'connection', mappingIndex, isByPort: true },
      { ip: vip, protocol: IPPROTO_UDP, port, hashBy: 'client', mappingIndex, isByPort: true },
    ]),
    testPorts: [],
  };
  const update = async (changes: Partial<SpreadRules> = {}, addresses = [{ ip: vip, timeoutMs: LONG_MS }]) =>
    assert.equal(
      await driver.update({ ...rules, ...changes }, { orders: [], addresses: [] }, addresses),
      undefined,
    );
  await update();

  const counters = () => hosts.map((host) => host.run('nft', 'list table inet seen'));
  /** Sends one packet, and resolves with the hosts at which it ends. */
  const receiversOf = (kind: (typeof KINDS)[number], port: number) => {
    const before = counters();
    client.run('python3', '-c', SEND, vip, ipOf(CLIENT), kind, String(port));
    return waitFor(
      () => {
        const receivers = counters().flatMap((text, index) => (text === before[index] ? [] : index + 1));
        return receivers.length > 0 && receivers;
      },
      { describe: `${kind} to port ${port} at any host` },
    );
  };
  return { vip, driver, rules, update, sendVia, receiversOf };
}

for (const family of BOTH_FAMILIES) {
  for (const isBridged of [false, true])
    test(`${family}, ${isBridged ? 'bridge' : 'NIC'}: each kind of packet goes to the host of its port, and is forwarded only once`, {
      skip: SKIP,
    }, async (t) => {
      const { update, receiversOf } = await startNetwork(t, family, isBridged);
      for (const kind of KINDS)
        for (const port of HOSTS) assert.deepEqual(await receiversOf(kind, port), [port], kind);
      assert.deepEqual(await receiversOf('fragments', 9), [1], 'a port of no Service');
      await update({ macs: [macOf(CLIENT)] });
      for (const kind of KINDS) assert.deepEqual(await receiversOf(kind, 2), [1], `${kind} from a host`);
    });

  test(`${family}: a datagram that is flooded to a bridge is not forwarded`, { skip: SKIP }, async (t) => {
    const { sendVia, receiversOf } = await startNetwork(t, family, true);
    sendVia(9);
    assert.deepEqual(await receiversOf('datagram', 2), [1]);
  });

  test(`${family}: fragments are forwarded only while lbd renews the VIP`, { skip: SKIP }, async (t) => {
    const { vip, driver, rules, update, receiversOf } = await startNetwork(t, family, false);
    await update({}, []);
    assert.deepEqual(await receiversOf('fragments', 2), [1]);
    await driver.renew([{ ip: vip, timeoutMs: LONG_MS }]);
    assert.deepEqual(await receiversOf('fragments', 2), [2]);
    await update({}, [{ ip: vip, timeoutMs: 50 }]);
    await waitFor(async () => (await receiversOf('fragments', 2)).includes(1), { describe: 'the expiry' });
    await update({ ports: rules.ports.map(({ isByPort: _, ...port }) => ({ ...port, mappingIndex: 1 })) });
    assert.doesNotMatch(run('nft', 'list ruleset'), /lbd-datagrams|port-errors|reassembly/);
  });
}
