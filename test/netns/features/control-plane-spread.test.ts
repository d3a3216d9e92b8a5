import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { Explanation } from '../../../src/daemon/types.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { favoured, type LabProcess } from '../../support/lab/lab-process.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { SKIP } from '../../support/scenario.ts';
import { unixRequest } from '../../support/unix-http.ts';
import { waitFor } from '../../support/wait.ts';

const VIP = '10.77.0.100';
const VIP6 = 'fd77::100';
const TOML = `
[[address]]
name = "control-plane"
v4 = "${VIP}"
v6 = "${VIP6}"
check = "http://:80/"
timeout = "10s"
spread = true
`;
const COUNT = 48;
/** How often each host is drained. */
const ROUNDS = IS_TEST_ALL ? 2 : 1;

/** Answers HTTP requests at ports 80 and 81 with the name of the host, and sends everything else back. SIGUSR2 switches between the status 200 and 503. */
const SERVER = `const name = require('node:os').hostname();
  let isHealthy = true;
  process.on('SIGUSR2', () => { isHealthy = !isHealthy; });
  const answer = () => 'HTTP/1.1 ' + (isHealthy ? '200 OK' : '503 Service Unavailable')
    + '\\r\\nconnection: close\\r\\ncontent-length: ' + name.length + '\\r\\n\\r\\n' + name;
  for (const port of [81, 80]) require('node:net')
  .createServer({ noDelay: true }, (socket) => socket.on('error', () => {})
    .on('data', (data) => (data[0] === 71 ? socket.end(answer()) : socket.write(data))))
  .listen({ port, host: '::', backlog: 1024 }, () => port === 80 && console.log('listening'))`;

/** Three hosts without a cluster, each with a server of its own. */
describe('an active-active [[address]]', { skip: SKIP }, () => {
  let cluster: Cluster;
  const servers = new Map<LabHost, LabProcess>();

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: TOML });
    await Promise.all([
      ...cluster.hosts.map(startServer),
      ...cluster.hosts.map((host) => cluster.startLbd(host, { kubeconfig: null })),
    ]);
    await cluster.joined();
    await shared(3);
  });
  after(() => cluster?.close());

  async function startServer(host: LabHost): Promise<void> {
    const server = await host.spawn(favoured([process.execPath, '-e', SERVER]));
    await server.waitForLine(/listening/);
    servers.set(host, server);
  }

  /** Waits until every host sees so many hosts share each of both addresses. */
  async function shared(count: number): Promise<void> {
    const isSoFor = async (host: LabHost) => {
      const { text } = await unixRequest(
        host.outside('/run/lbd/lbd.sock'),
        'GET',
        '/v1/explain?subject=control-plane',
      );
      const { addresses } = JSON.parse(text) as Explanation;
      const counts = addresses.map(({ sharing }) => sharing?.hosts.filter(({ share }) => share > 0).length);
      return counts.length === 2 && counts.every((each) => each === count);
    };
    await waitFor(async () => (await Promise.all(cluster.hosts.map(isSoFor))).every(Boolean), {
      describe: `shares for ${count} hosts`,
    });
  }

  /** Waits until a series of new connections all succeed, and the names of the hosts that answered satisfy `isExpected`. */
  async function untilAnswered(
    client: LabHost,
    ip: string,
    isExpected: (names: string) => boolean,
    port = 80,
  ): Promise<void> {
    const urls = Array.from({ length: COUNT }, () => `http://${ip.includes(':') ? `[${ip}]` : ip}:${port}/`);
    const isSo = async () => {
      const { stdout } = await client.run(['curl', '-sSf', '--fail-early', '-w', '\n', ...urls]);
      const names = [...new Set(stdout.trim().split('\n'))].sort().join();
      assert.ok(isExpected(names), `answered by ${names}`);
      return true;
    };
    await waitFor(isSo, { describe: `the right hosts to answer ${client.name} at ${ip}` });
  }

  const untilAnsweredBy = (ip: string, hosts: readonly LabHost[]) =>
    untilAnswered(cluster.client, ip, (names) => names === hosts.map(({ name }) => name).join());

  for (const ip of [VIP, VIP6])
    test(`clients of ${ip} reach the servers of all hosts`, () => untilAnsweredBy(ip, cluster.hosts));

  test('a server that fails gets nothing, other ports fail over with the VIP, and programs on its host reach another', async () => {
    for (const signal of ['SIGUSR2', 'SIGKILL'] as const) {
      const owner = await cluster.ownerOf(VIP);
      const connections = await LongConnections.open(cluster.client, VIP, COUNT);
      servers.get(owner)?.kill(signal);
      await shared(2);
      for (const ip of [VIP, VIP6]) {
        await untilAnsweredBy(ip, cluster.others(owner));
        await untilAnswered(owner, ip, (names) => !names.includes(owner.name));
        await untilAnswered(cluster.client, ip, (names) => !names.includes(owner.name), 81);
      }
      if (signal === 'SIGUSR2') servers.get(owner)?.kill(signal);
      else await startServer(owner);
      await shared(3);
      await untilAnsweredBy(VIP, cluster.hosts);
      const { alive, hanging } = await connections.close();
      // A server that only failed its check keeps its connections.
      if (signal === 'SIGUSR2') assert.equal(alive, COUNT);
      else assert.ok(alive > 0 && alive < COUNT && hanging === 0, `${alive} alive, ${hanging} hanging`);
    }
  });

  test('the owner serves all connections while another host has no spread, and says so', async () => {
    const owner = await cluster.ownerOf(VIP);
    const other = cluster.others(owner)[0] ?? assert.fail();
    await cluster.lbd(other).reload(cluster.toml(other).replace('spread = true', ''));
    const problem = `${other.name} prevents active-active for `;
    await cluster
      .lbd(owner)
      .waitForStatus(({ problems }) => problems.some(({ text }) => text.includes(problem)), {
        describe: 'a problem that names the host',
      });
    await untilAnsweredBy(VIP, [owner]);
    await cluster.lbd(other).reload(cluster.toml(other));
    await shared(3);
  });

  test('connections outlive drains and returns of all hosts, also from ports that the client had used before', async () => {
    // As few ports as that are used again in each round, while conntrack remembers on some host how they were used before.
    const settings = `echo 40000 ${40_000 + 4 * COUNT} >ip_local_port_range; echo 0 >tcp_max_tw_buckets`;
    await cluster.client.run(['sh', '-c', `cd /proc/sys/net/ipv4; ${settings}`]);
    for (let round = 0; round < ROUNDS; round += 1)
      for (const host of cluster.hosts) {
        const groups: LongConnections[] = [];
        const open = async () => {
          groups.push(
            ...(await Promise.all([VIP, VIP6].map((ip) => LongConnections.open(cluster.client, ip, COUNT)))),
          );
        };
        await open();
        await cluster.drain(host);
        await shared(2);
        await open();
        await cluster.undrain(host);
        await shared(3);
        await Promise.all(groups.map((group) => group.closeAndAssert()));
      }
  });
});
