import assert from 'node:assert/strict';
import { once } from 'node:events';
import { createServer, type Socket } from 'node:net';
import { type TestContext, test } from 'node:test';
import { runTestConnection } from '../../../src/features/common/io/test-connection.ts';
import { MAX_FORWARDED_TTL } from '../../../src/features/common/passing-rules.ts';
import { EGRESS_TABLE } from '../../../src/features/egress/egress-table.ts';
import { SPREAD_TABLE } from '../../../src/features/spread/nft/spread-table.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { NetfilterSocket } from '../../../src/nft/io/netfilter-socket.ts';
import { enterOwnNamespace, indexOf, ip, run, SKIP, startOtherHost } from '../own-namespace.ts';

enterOwnNamespace(import.meta.filename);

const OWN = '10.0.0.2';
const THIRD = '10.0.0.3' as Ip;
const OWNERS = '10.0.0.200' as Ip;

test('two concurrent test connections do not disturb each other', { skip: SKIP }, async () => {
  ip('link set lo up');
  for (const address of [OWN, THIRD, OWNERS]) ip(`address add ${address}/32 dev lo`);
  // Neither test finishes before both have connected.
  const open: Socket[] = [];
  const seen: string[] = [];
  const server = createServer({ allowHalfOpen: true }, (socket) => {
    open.push(socket.resume());
    seen.push(`${socket.remoteAddress} ${socket.remotePort}`);
    if (open.length === 2) for (const each of open) each.end();
  });
  await once(server.listen(7946, THIRD), 'listening');
  try {
    const ports = [40_000, 61_000];
    const trials = ports.map((port) =>
      runTestConnection({ vip: OWNERS, port, target: THIRD, targetPort: 7946 }, OWN),
    );
    assert.deepEqual(await Promise.all(trials), [undefined, undefined]);
    assert.deepEqual(
      seen.sort(),
      ports.map((port) => `${OWNERS} ${port}`),
    );
    assert.equal(run('nft', 'list', 'tables'), '');
  } finally {
    for (const each of open) each.destroy();
    server.close();
  }
});

for (const { family, network, suffix, ttlOption } of [
  { family: 'v4', network: '10.1.0.', suffix: '/24', ttlOption: 'IPPROTO_IP, IP_TTL' },
  { family: 'v6', network: 'fd01::', suffix: '/64 nodad', ttlOption: 'IPPROTO_IPV6, IPV6_UNICAST_HOPS' },
] as const) {
  const [own, target, host, vip] = [1, 2, 3, 200].map((last) => network + last) as [Ip, Ip, Ip, Ip];
  const [port, block] = [61_000, 60_416];

  /** Connects this host to `target`. `host` does not exist, so packets that are forwarded to it are lost. */
  const startPeer = async (t: TestContext) => {
    const netfilter = NetfilterSocket.open();
    t.after(() => netfilter.close().then(() => ip('link delete eth0')));
    const peer = await startOtherHost();
    for (const runOn of [run, peer.run]) runOn('sysctl', 'net.ipv6.conf.default.accept_dad=0');
    ip(`link add eth0 type veth peer name eth0 netns ${peer.pid}`);
    for (const line of [`address add ${own}${suffix} dev eth0`, 'link set eth0 up']) ip(line);
    for (const line of [`address add ${target}${suffix} dev eth0`, 'link set eth0 up']) peer.ip(line);
    return { peer, netfilter, ifIndex: indexOf('eth0') };
  };

  test(`${family}: a test gets its reply when its port lies in another host's egress block`, {
    skip: SKIP,
  }, async (t) => {
    const { peer, netfilter, ifIndex } = await startPeer(t);
    // Stands in for the VIP's owner, which forwards the reply here.
    peer.ip(`route add ${vip} via ${own}`);
    const rules = {
      ownBlocks: [],
      activeBlocks: [],
      inside: [],
      excludedBlocks: [],
      addresses: [{ ip: vip, ifIndex }],
      replyHops: [{ block, ifIndex, host }],
    };
    assert.equal(
      await netfilter.change(EGRESS_TABLE.only(family).replace({ ...rules, pods: [], timeoutMs: 30_000 })),
      undefined,
    );
    assert.equal(await runTestConnection({ vip, port, target, targetPort: 53 }, own), 'ECONNREFUSED');
  });

  test(`${family}: a VIP's owner keeps a packet that the host of a test port has returned`, {
    skip: SKIP,
  }, async (t) => {
    const { peer, netfilter, ifIndex } = await startPeer(t);
    ip(`address add ${vip}${suffix} dev eth0`);
    const rules = {
      seed: 1,
      macs: [],
      bucketMappings: [],
      ports: [],
      nics: [{ ifIndex, name: 'eth0' }],
      testPorts: [{ ip: vip, ifIndex, port, host }],
    };
    assert.equal(await netfilter.change(SPREAD_TABLE.replace({ ...rules, addresses: [] })), undefined);
    const program = `from socket import *
s = socket(getaddrinfo('${vip}', 0)[0][0])
s.setsockopt(${ttlOption}, ${MAX_FORWARDED_TTL})
s.settimeout(10)
s.connect(('${vip}', ${port}))`;
    assert.throws(() => peer.run('python3', '-c', program), /ConnectionRefusedError/);
  });
}
