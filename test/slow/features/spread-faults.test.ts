import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import type { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { isSpreading, listed, SpreadLab } from '../../support/spread-lab.ts';
import { waitFor } from '../../support/wait.ts';

/** Two tests wait for the end of the lifetime. */
const TOML = '[local]\nlifetime = "8s"\nspread = true\n';

/** Names each client that has ended its connection. */
const DNS_SERVER = `require('node:net')
  .createServer((socket) => {
    const { remoteAddress } = socket;
    socket.on('error', () => {}).on('end', () => console.log('a whole connection from', remoteAddress)).resume();
  })
  .listen(53, '0.0.0.0', () => console.log('listening'));`;

describe('faults of hosts that share the connections to a VIP', { skip: SKIP }, () => {
  let lab: SpreadLab;
  let cluster: Cluster;

  before(async () => {
    lab = await SpreadLab.start({ toml: TOML });
    cluster = lab.cluster;
    await cluster.startAll();
  });
  after(() => lab?.close());

  // First, because a drain counts the connections to all VIPs.
  test('a host that is shut down counts its connections before, and leaves no client waiting', async () => {
    const { ip, owner } = await lab.serve({ name: 'shut-down' });
    const connections = await lab.connect(ip);
    const other = cluster.others(owner)[0] ?? assert.fail();
    const { served } = await lab.nodes.connectionsOn(other);
    const { stdout } = await cluster.lbd(other).lbctl(['drain', '--wait', '--json']);
    assert.ok(served > 0);
    assert.equal(JSON.parse(stdout).connections, served);
    await cluster.lbd(other).stop('SIGTERM');
    await cluster.lab.segment().disconnect(other);
    await connections.closeAndAssert({ ended: served });
    await cluster.lab.segment().connect(other);
    await cluster.startLbd(other);
    await cluster.joined();
    await cluster.undrain(other);
  });

  test('connections survive the exit of lbd on a host, whose kernel then forwards nothing', async () => {
    const { ip, owner } = await lab.serve({ name: 'lbd-ends' });
    const [back, ended] = cluster.others(owner) as [LabHost, LabHost];
    await cluster.drain(back);
    await lab.untilSharedBy(ip, 2);
    const connections = await lab.connect(ip);
    // Now it gets packets of connections that are on the others.
    await cluster.undrain(back);
    await lab.untilSharedBy(ip, 3);
    await cluster.lbd(ended).stop('SIGTERM');
    await lab.untilSharedBy(ip, 2);
    await connections.closeAndAssert();
    await cluster.startLbd(ended);
    await cluster.joined();
  });

  test('a host whose lbd was killed and does not come back loses its share', async () => {
    const { ip, owner } = await lab.serve({ name: 'killed' });
    const killed = cluster.others(owner)[0] ?? assert.fail();
    await cluster.lbd(killed).stop('SIGKILL');
    await lab.untilSharedBy(ip, 2);
    await cluster.startLbd(killed);
    await cluster.joined();
  });

  test('a dead host that is not the owner ends only the connections that it served', async () => {
    const { ip, owner } = await lab.serve({ name: 'other-dies' });
    await lab.assertLosesOnlyItsOwn(ip, cluster.others(owner)[0] ?? assert.fail());
  });

  for (const mode of ['nftables', 'iptables'] as const)
    test(`with externalTrafficPolicy Cluster and kube-proxy's mode ${mode}, a drain ends no connection, and a dead owner those that it or its pod served`, async () => {
      const { ip, owner } = await lab.serve({ name: `cluster-${mode}` }, 'Cluster');
      if (mode === 'iptables') await lab.nodes.serveByIptables({ [ip]: 'Cluster' });
      const connections = await lab.connect(ip);
      const next = await drainOwner(cluster, ip, owner);
      await lab.untilSharedBy(ip, 2);
      await connections.closeAndAssert();
      await cluster.undrain(owner);
      await lab.untilSharedBy(ip, 3);
      await lab.assertLosesOnlyItsOwn(ip, next);
    });

  test('when lbd hangs, the kernel ends sharing soon after the lifetime of the address', async () => {
    const { ip, owner } = await lab.serve({ name: 'hangs' });
    cluster.lbd(owner).kill('SIGSTOP');
    // Clients may learn late of the new owner, so the rules outlive the lifetime by 5 s.
    assert.match(await listed(owner, 'set netdev lbd addresses-v4'), new RegExp(`${ip} .*?timeout 13s`));
    await cluster.ownerOf(ip, { but: [owner] });
    await waitFor(async () => !(await isSpreading(owner, ip)), { describe: 'the end of sharing' });
    cluster.lbd(owner).kill('SIGCONT');
    await cluster.joined();
  });

  test('with two hosts, their gateway is the client of a whole connection', async () => {
    const { owner } = await lab.serve({ name: 'two-hosts' });
    const [away, tries] = cluster.others(owner) as [LabHost, LabHost];
    const gateway = await cluster.lab.host('api').spawn([process.execPath, '-e', DNS_SERVER]);
    await gateway.waitForLine(/listening/);
    await cluster.lbd(away).stop('SIGTERM');
    await cluster.lbd(tries).stop('SIGTERM');
    await cluster.startLbd(tries);
    await gateway.waitForLine(/a whole connection from 10\.77\.0\.2\d\d$/);
  });
});

test('two hosts whose gateway drops the network test pass it with a reference', { skip: SKIP }, async (t) => {
  const lab = await SpreadLab.start({ hosts: 2, gossip: 'reference = ["10.77.0.1", "10.77.0.101"]' });
  t.after(() => lab.close());
  const { cluster } = lab;
  await cluster.lab
    .host('api')
    .run(['nft', 'table ip wall { chain input { type filter hook input priority 0; tcp dport 53 drop; }; }']);
  await lab.addClients();
  await cluster.startAll();
  const { ip } = await lab.serve({ name: 'web' });
  await (await lab.connect(ip)).closeAndAssert();
});
