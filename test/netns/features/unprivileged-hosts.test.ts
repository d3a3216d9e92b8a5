import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { moveByDrain, untilOthersPrepared } from '../../support/former-owners.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

/** Moves the host's NIC and all its later processes into a user namespace, as in an unprivileged container. */
async function dropPrivileges(host: LabHost): Promise<void> {
  const script = 'ip link set lo up; echo "holder $$"; exec sleep infinity';
  const holder = await host.spawn(['unshare', '-Urnm', 'sh', '-ec', script]);
  const pid = (await holder.waitForLine(/^holder /)).replace('holder ', '');
  await host.ipBatch([`link set eth0 netns ${pid}`]);
  const enter = [
    'nsenter',
    `--target=${pid}`,
    '--user',
    '--net',
    '--mount',
    '--wd',
    '--preserve-credentials',
  ];
  const [run, spawn] = [host.run.bind(host), host.spawn.bind(host)];
  host.run = (argv, options) => run([...enter, ...argv], options);
  host.spawn = (argv, options) => spawn([...enter, ...argv], options);
  await host.configure();
}

const FLOOD_PACKETS = 5_000;
/** Sends TCP segments with ACK and the highest TTL, of a connection that does not exist. */
const FLOOD = `
import socket, struct, sys
raw = socket.socket(socket.AF_INET, socket.SOCK_RAW, socket.IPPROTO_TCP)
raw.setsockopt(socket.IPPROTO_IP, socket.IP_TTL, 255)
for _ in range(${FLOOD_PACKETS}):
    raw.sendto(struct.pack('!HHIIBBHHH', 33333, 80, 1, 1, 0x50, 0x10, 1000, 0, 0), (sys.argv[1], 0))
`;

for (const containers of [
  ['h1', 'h2', 'h3'],
  ['h1', 'h2'],
]) {
  describe(`${containers.length} of 3 hosts are unprivileged containers`, { skip: SKIP }, () => {
    let cluster: Cluster;
    let nodes: Nodes;

    before(async () => {
      cluster = await Cluster.start({
        hosts: 3,
        pool: [...POOL, 'fd77::200-fd77::220'],
        prepareHost: async (host) => {
          if (containers.includes(host.name)) await dropPrivileges(host);
        },
      });
      nodes = await Nodes.start(cluster.hosts);
      await cluster.startAll();
    });
    after(() => cluster?.close());

    async function counted(verb: string): Promise<number> {
      const chains = await Promise.all(
        cluster.hosts.map((host) => listed(host, 'chain ip lbd unknown-connection')),
      );
      const matches = chains.join('\n').matchAll(new RegExp(`counter packets (\\d+).* ${verb} `, 'g'));
      return matches.reduce((sum, [, packets]) => sum + Number(packets), 0);
    }

    for (const family of ['IPv6', 'IPv4']) {
      test(`${family} connections survive two drains`, async () => {
        for (const host of cluster.hosts) await cluster.undrain(host);
        for (const host of cluster.hosts)
          await cluster
            .lbd(host)
            .waitForStatus(({ election }) => election?.members.every(({ drained }) => !drained), {
              describe: `${host.name} to know that no host is drained`,
            });
        const { ip, owner } = await cluster.serve({
          name: family.toLowerCase(),
          spec: { ipFamilies: [family] },
        });
        await nodes.serve({ [ip]: 'Local' });
        await untilOthersPrepared(cluster, ip, owner);
        const oldest = await LongConnections.open(cluster.client, ip, 15);
        const second = await moveByDrain(cluster, ip, owner);
        const older = await LongConnections.open(cluster.client, ip, 15);
        await moveByDrain(cluster, ip, second);
        for (const connections of [oldest, older]) await connections.closeAndAssert();
      });
    }

    test('a flood of packets that no host knows ends in resets, and does not circle for its whole TTL', async () => {
      const [forwarded, reset] = [await counted('dup'), await counted('reject')];
      await cluster.client.run(['python3', '-c', FLOOD, '10.77.0.200']);
      await waitFor(async () => (await counted('reject')) > reset, { describe: 'resets' });
      const hops = ((await counted('dup')) - forwarded) / FLOOD_PACKETS;
      assert.ok(hops < 100, `${hops} hops for each packet`);
    });
  });
}
