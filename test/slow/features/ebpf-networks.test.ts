import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { assertAlive, closeAll, countPackets, EbpfLab, THREE_NODES } from '../../support/ebpf-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { VipNetworkLab } from '../../support/vip-network-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** Opens connections. After a line of input, it asks on each for an echo that needs full-sized packets. */
const LARGE_ECHO = `
import socket, sys
held = [socket.create_connection((sys.argv[1], 80)) for _ in range(20)]
print('connected', flush=True); input()
for tcp in held: tcp.sendall(bytes(4000)); assert len(tcp.recv(4000, socket.MSG_WAITALL)) == 4000
print('echoed')
`;

const tooBig = (vip: string) =>
  vip.includes(':')
    ? 'icmpv6 type packet-too-big'
    : 'icmp type destination-unreachable icmp code frag-needed';

async function surviveMoves(lab: EbpfLab, clients: readonly LabHost[]): Promise<void> {
  await lab.moveTo(lab.h1);
  const groups = [];
  for (const next of [lab.h2, lab.h3]) {
    for (const client of clients) groups.push(...(await lab.connect(lab.vips, client)));
    await lab.moveTo(next);
    await assertAlive(groups, `the move to ${next.name}`);
  }
  await closeAll(groups);
}

test('under Cilium, VIPs on two NICs keep their connections and avoid a dead node', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({
    ...THREE_NODES,
    segments: { lan: {}, public: {} },
    nics: { eth0: { segment: 'lan' }, eth1: { segment: 'public' } },
    toml: '[local]\ninterfaces = ["eth0", "eth1"]\n[[pool]]\nname = "public"\naddresses = ["10.77.1.200/32", "fd77:1::200/128"]',
  });
  const lab = await EbpfLab.start({ cluster });
  context.after(() => lab.close());
  for (const pool of ['default', 'public']) await lab.serve(pool, 'Cluster', { pool });
  await surviveMoves(lab, [cluster.client]);
  assert.deepEqual((await lab.untilState(lab.h3, 'attached')).ebpf?.nics, ['eth0', 'eth1']);
  for (const segment of cluster.lab.segments) await segment.disconnect(lab.h1);
  await lab.untilAnswering(lab.vips, 'h2 h3');
});

for (const wire of ['separate', 'shared'] as const)
  describe(`a VIP network on a ${wire} wire under Cilium`, { skip: SKIP }, () => {
    let network: VipNetworkLab;
    let lab: EbpfLab;
    let vips: readonly string[];

    before(async () => {
      network = await VipNetworkLab.start({ ...THREE_NODES, wire });
      const { cluster, router, remote } = network;
      await router.ipBatch([remote.ip, remote.ip6].map((ip) => `route add ${ip} dev eth1 mtu lock 1280`));
      lab = await EbpfLab.start({ cluster, neighbour: router });
      // With legacy host routing, a NIC without an address is closed to local pods (docs/firewall.md#with-cilium).
      if (wire === 'separate')
        for (const host of cluster.hosts) await lab.nodes.cilium(host).useBpfHostRouting();
      vips = await lab.serve('cluster', 'Cluster', { pool: 'dmz' });
      await lab.serve('local', 'Local', { pool: 'dmz' });
    });
    after(() => lab?.close());

    async function prepareEcho(vip: string) {
      const client = await network.remote.spawn(['python3', '-c', LARGE_ECHO, vip]);
      await client.waitForLine(/connected/);
      return client;
    }

    test('connections from behind the router and from the link survive two moves', () =>
      surviveMoves(lab, [network.remote, network.onLink]));

    // Cilium does not pass such an error on to a pod, with or without lbd.
    test('"fragmentation needed" for a forwarded connection reaches the host that serves it', async () => {
      for (const vip of vips) {
        await lab.moveTo(lab.h2);
        const client = await prepareEcho(vip);
        await lab.moveTo(lab.h1);
        const errors = await countPackets(lab.h2, tooBig(vip));
        client.write('\n');
        await waitFor(async () => (await errors()) > 0, { describe: `an error about ${vip} on h2` });
        await client.stop('SIGKILL');
      }
    });

    test('new connections avoid a dead node, and "fragmentation needed" reaches their pods', async () => {
      await lab.moveTo(lab.h1);
      await lab.nodes.resetConnections();
      for (const segment of new Set([lab.cluster.lab.segment(), network.segment]))
        await segment.disconnect(lab.h3);
      await lab.untilAnswering(vips, wire === 'separate' ? 'h2' : 'h1 h2');
      for (const vip of vips) {
        const errors = await countPackets(lab.h1, tooBig(vip));
        const client = await prepareEcho(vip);
        client.write('\n');
        await client.waitForLine(/echoed/);
        assert.notEqual(await errors(), 0);
      }
    });
  });
