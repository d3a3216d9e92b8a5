import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { LabHost } from '../support/lab/lab-host.ts';
import { lbdCommand } from '../support/lab/lab-lbd.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../support/released.ts';
import { BINARY, SKIP } from '../support/scenario.ts';
import { CONNECTIONS, SpreadLab } from '../support/spread-lab.ts';
import { ServiceManager } from '../support/stand-ins/service-manager.ts';
import { waitFor } from '../support/wait.ts';

async function untilTables(host: LabHost, suffix: '' | ' '): Promise<void> {
  const isDone = async () => {
    const names: readonly string[] =
      (await host.run(['nft', 'list', 'tables'])).stdout.match(/ lbd.*/g) ?? [];
    return (
      names.includes(` lbd-spread${suffix}`) && names.every((name) => name === ` ${name.trim()}${suffix}`)
    );
  };
  await waitFor(isDone, { describe: `only tables named "lbd…${suffix}" on ${host.name}`, everyMs: 200 });
}

test('connections outlast an upgrade from 4329bb10 and reloads of a saved firewall, and a downgrade leaves no newer table', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  ServiceManager.build();
  const released = releasedBinary(OLDER_RELEASES['4329bb10']);
  const lab = await SpreadLab.start();
  context.after(() => lab.close());
  const { cluster } = lab;
  const managers: ServiceManager[] = [];
  for (const host of cluster.hosts)
    managers.push(await ServiceManager.start(cluster.lab, host, cluster.toml(host), released));
  const { ip } = await cluster.serve({ name: 'web' });
  await lab.nodes.serve({ [ip]: 'Local' });
  await lab.untilSharedBy(ip, cluster.hosts.length);
  for (const host of cluster.hosts) await untilTables(host, '');
  const [first = assert.fail()] = managers;
  // The lab's file is a link to a read-only one.
  await first.host.run(['sh', '-ec', 'rm -f /etc/nftables.conf; nft list ruleset >/etc/nftables.conf']);
  const { stdout } = await first.host.run([...lbdCommand('lbd', BINARY), 'check'], { mayFail: true });
  assert.match(stdout, /WARNING: \/etc\/nftables.conf has nftables rules that an older version of lbd wrote/);
  const connections = await lab.connect(ip, CONNECTIONS);

  for (const manager of managers) {
    await manager.upgrade(cluster.toml(manager.host));
    await untilTables(manager.host, ' ');
    await connections.roundTrip();
  }
  // The stand-in for kube-proxy has rules too, which only a flush keeps from being doubled.
  const saveAndLoad = `(echo 'flush ruleset'; nft list ruleset) >/etc/saved.nft; nft -f /etc/saved.nft`;
  for (const host of cluster.hosts) {
    await host.run(['sh', '-ec', saveAndLoad]);
    await untilTables(host, ' ');
    await connections.roundTrip();
  }
  await connections.closeAndAssert();

  await first.upgrade(cluster.toml(first.host), released);
  await untilTables(first.host, '');
});
