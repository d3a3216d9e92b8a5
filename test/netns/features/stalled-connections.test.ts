import assert from 'node:assert/strict';
import { test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { eventually } from '../../support/cluster-waits.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import { listed } from '../../support/nft-listing.ts';
import { knock, serve, startNodes, untilAnswered } from '../../support/probe-lab.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { listPods, Nodes, podOf } from '../../support/stand-ins/kube-proxy.ts';

const COUNT = 30;
const POOLS = [...POOL, 'fd77::200-fd77::220'];

/** The client never gives up. From Linux 6.15 on, it also retransmits every second. */
function retransmitSteadily({ client }: Cluster): Promise<unknown> {
  const steady = 'cd /proc/sys/net/ipv4; echo 255 >tcp_retries2; echo 1000 >tcp_rto_max_ms';
  return client.run(['sh', '-c', steady], { mayFail: true });
}

for (const [family, table] of [
  ['IPv4', 'ip'],
  ['IPv6', 'ip6'],
] as const)
  test(`a previous owner without pod routes resets only the ${family} connections that hang`, {
    skip: SKIP,
  }, async (context) => {
    const cluster = await Cluster.start({ hosts: 3, pool: POOLS });
    context.after(() => cluster.close());
    const { hosts, client } = cluster;
    await cluster.createNodes();
    await cluster.setReady(hosts, true);
    const nodes = await Nodes.start(hosts);
    await cluster.startAll();
    const { ip, owner } = await cluster.serve({ name: 'web', spec: { ipFamilies: [family] } });
    await nodes.serve({ [ip]: 'Cluster' });
    await listPods(cluster.lab, 'web', ip, hosts);
    await untilOthersPrepared(cluster, ip, owner);
    const key = family === 'IPv4' ? 'v4' : 'v6';
    for (const host of hosts)
      await cluster.lbd(host).waitForStatus((status) => status.host.forwarding?.[key] === 'proven', {
        describe: `${host.name} to pass its forwarding test`,
      });
    await retransmitSteadily(cluster);
    const busy = await LongConnections.open(client, ip, COUNT);
    const { stdout } = await owner.run(['ip', 'netns', 'exec', `pod-${owner.name}`, 'ss', '-Htn']);
    const local = stdout.match(/^ESTAB/gm)?.length ?? 0;
    const idle = await LongConnections.open(client, ip, COUNT, 'idle');

    const pods = hosts.flatMap((host, index) => (host === owner ? [] : podOf(ip, index + 1)));
    await owner.ipBatch(pods.map((pod) => `route add blackhole ${pod}`));
    await followOwner(cluster, ip, owner);
    assert.partialDeepStrictEqual(await busy.close(), { alive: local, hanging: 0, endedBy: ['ECONNRESET'] });

    await owner.ipBatch(pods.map((pod) => `route delete blackhole ${pod}`));
    await idle.closeAndAssert();
    await eventually('no table', async () =>
      assert.equal(await listed(owner, `table ${table} lbd-stalled`), ''),
    );
  });

test('a previous owner whose firewall drops forwarded packets resets the connections that hang', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, pool: POOLS });
  context.after(() => cluster.close());
  const nodes = await startNodes(cluster);
  await cluster.startAll();
  const [ip = ''] = await serve(cluster, { name: 'web' });
  await nodes.serve({ [ip]: 'Cluster' });
  const owner = await cluster.ownerOf(ip);
  await untilOthersPrepared(cluster, ip, owner);
  await untilAnswered(cluster, [ip]);
  await retransmitSteadily(cluster);
  const busy = await LongConnections.open(cluster.client, ip, COUNT);
  const idle = await LongConnections.open(cluster.client, ip, COUNT, 'idle');

  // The forwarding test bypasses this chain, so only the Service probe finds the fault.
  await owner.run(['nft', 'table ip docker { chain c { type filter hook forward priority 0; drop; }; }']);
  {
    // It needs a new client that gets no answer.
    await using _client = await knock(cluster.client, [ip]);
    await followOwner(cluster, ip, owner);
  }
  await busy.closeAndAssert({ ended: COUNT });

  await owner.run(['nft', 'delete table ip docker']);
  await idle.closeAndAssert();
  await eventually('no table', async () => assert.equal(await listed(owner, 'table ip lbd-stalled'), ''));
});
