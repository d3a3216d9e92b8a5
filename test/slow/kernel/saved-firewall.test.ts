import assert from 'node:assert/strict';
import { test } from 'node:test';
import { eventually } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';
import { CONNECTIONS, SpreadLab } from '../../support/spread-lab.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';

async function assertHasTables(host: LabHost): Promise<void> {
  const names: readonly string[] = (await host.run(['nft', 'list', 'tables'])).stdout.match(/ lbd.*/g) ?? [];
  assert.ok(names.includes(' lbd-spread ') && names.every((name) => name.endsWith(' ')), names.join());
}

test('tables and connections outlast an upgrade from the latest release, and reloads of a saved firewall', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  ServiceManager.build();
  const released = releasedBinary();
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  const managers: ServiceManager[] = [];
  for (const host of cluster.hosts)
    managers.push(await ServiceManager.start(cluster.lab, host, cluster.toml(host), released));
  const { ip } = await cluster.serve({ name: 'web' });
  await lab.nodes.serve({ [ip]: 'Local' });
  await lab.untilSharedBy(ip, cluster.hosts.length);
  for (const host of cluster.hosts) await eventually('the tables', () => assertHasTables(host));
  const connections = await lab.connect(ip, CONNECTIONS);

  for (const manager of managers) {
    await manager.upgrade(cluster.toml(manager.host));
    await assertHasTables(manager.host);
    await connections.roundTrip();
  }
  // The stand-in for kube-proxy has rules too, which only a flush keeps from being doubled.
  const saveAndLoad = `(echo 'flush ruleset'; nft list ruleset) >/etc/saved.nft; nft -f /etc/saved.nft`;
  for (const host of cluster.hosts) {
    await host.run(['sh', '-ec', saveAndLoad]);
    await eventually('no saved copy', () => assertHasTables(host));
    await connections.roundTrip();
  }
  await connections.closeAndAssert();
});
