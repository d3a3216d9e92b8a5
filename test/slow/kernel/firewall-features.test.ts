import assert from 'node:assert/strict';
import { test } from 'node:test';
import { drainOwner } from '../../support/clients/follow-owner.ts';
import { Cluster } from '../../support/cluster.ts';
import { EgressLab } from '../../support/egress-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { SpreadLab } from '../../support/spread-lab.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';

/** `spread` and egress beside packet filters: lbd's own, and an output chain that drops what lbd forwards. */

const NO_UNTRACKED =
  'table inet filter { chain output { type filter hook output priority filter; meta l4proto tcp ct state untracked drop; }; }';

test('behind the port filter, the connectivity tests for active-active pass and a drain keeps all connections', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ toml: '[local]\nspread = true\n' });
  context.after(() => lab.close());
  await lab.cluster.startAll();
  const { ip, owner } = await lab.serve({ name: 'web' });
  const connections = await lab.connect(ip);
  await drainOwner(lab.cluster, ip, owner);
  await lab.untilSharedBy(ip, 2);
  await connections.roundTrip();
  await connections.closeAndAssert();
});

test('behind the port filter, replies reach the pods that use an egress IP', {
  skip: SKIP,
}, async (context) => {
  const lab = await EgressLab.start({ hosts: 3, mode: 'nftables', toml: '[egress]\nenabled = true\n' });
  context.after(() => lab.close());
  await lab.cluster.startAll();
  const { ip, owner } = await lab.serve('web');
  await lab.untilSeenAs(ip);
  const groups = await Promise.all(lab.cluster.hosts.map((host) => lab.connections(host, 5)));
  await drainOwner(lab.cluster, ip, owner);
  await lab.untilSeenAs(ip);
  for (const group of groups) await group.closeAndAssert();
});

test('with spread, a blocked output chain has the connections of a drained host reset', {
  skip: SKIP,
}, async (context) => {
  const lab = await SpreadLab.start({ toml: '[local]\nspread = true\nkeep_connections = false\n' });
  context.after(() => lab.close());
  const { cluster } = lab;
  for (const host of cluster.hosts) await host.run(['nft', NO_UNTRACKED]);
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await lab.nodes.serve({ [ip]: 'Local' });
  await lab.untilSharedBy(ip, 3);
  for (const host of cluster.hosts)
    await cluster
      .lbd(host)
      .waitForStatus(({ problems }) => problems.some(({ code }) => code === 'connections-blocked'), {
        describe: `${host.name} to report its firewall`,
      });
  const connections = await lab.connect(ip);
  const { served } = await lab.nodes.connectionsOn(owner);
  await drainOwner(cluster, ip, owner);
  await lab.untilSharedBy(ip, 2);
  // Without the search, other hosts' connections are reset too if a packet reaches the wrong host during the change.
  const { ended, hanging } = await connections.close({ ended: served });
  assert.ok(ended >= served, `${ended} of ${served} were reset`);
  assert.equal(hanging, 0);
});

test('the next lbd replaces the filter after a restart or a kill, and a stop removes it', {
  skip: SKIP,
}, async (context) => {
  ServiceManager.build();
  const cluster = await Cluster.start({ hosts: 1 });
  context.after(() => cluster.close());
  const [manager = assert.fail()] = await ServiceManager.startAll(cluster);
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const ruleset = async () => (await owner.run(['nft', 'list', 'ruleset'])).stdout;
  for (const how of ['restart', 'kill'] as const) {
    await manager.restartUntilRules('ip lbd-ports', how);
    assert.ok((await ruleset()).includes(`${ip} . tcp . 80`), how);
  }
  await manager.stop();
  assert.doesNotMatch(await ruleset(), /lbd-ports/);
});
