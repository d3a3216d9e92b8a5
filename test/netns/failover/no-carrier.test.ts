import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { held, onNic, POOL, SKIP } from '../../support/scenario.ts';
import { sleep } from '../../support/wait.ts';

const VIP = '10.77.0.150';
const ADDRESS = `[[address]]\nname = "api"\nv4 = "${VIP}"\n`;

for (const hasGossip of [true, false])
  test(`a single host ${hasGossip ? 'with' : 'without'} gossip keeps its VIPs without a carrier, also through a restart`, {
    skip: SKIP,
  }, async (t) => {
    const cluster = await Cluster.start({ hosts: 1, toml: ADDRESS });
    t.after(() => cluster.close());
    const [host] = cluster.hosts as [LabHost];
    const toml = hasGossip
      ? cluster.toml(host)
      : `${ADDRESS}[[pool]]\nname = "lan"\naddresses = ${JSON.stringify(POOL)}`;
    const first = await cluster.startLbd(host, { toml });
    const { ip } = await cluster.serve({ name: 'web' });
    await held(first, VIP);

    await cluster.lab.segment().carrierDown(host);
    await waitForProblem(first, 'nic-without-carrier');
    await first.stop('SIGTERM');
    await first.waitForLog('daemon.stopped', { remaining: 2 });
    const second = await cluster.startLbd(host, { toml });
    await waitForProblem(second, 'nic-without-carrier');
    // A VIP that was removed at any time could not be added again without a carrier.
    await sleep(4_000);
    for (const each of [VIP, ip]) {
      await held(second, each);
      assert.deepEqual(await cluster.holders(each), [host]);
    }

    await cluster.lab.segment().carrierUp(host);
    for (const each of [VIP, ip]) assert.equal(await cluster.ownerOf(each), host);
  });

test('a host that starts without a carrier removes its VIP if it remembers another member', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, toml: ADDRESS });
  t.after(() => cluster.close());
  await cluster.startAll();
  const owner = await cluster.ownerOf(VIP);
  await cluster.lbd(owner).stop('SIGTERM');
  await cluster.lab.segment().carrierDown(owner);
  const lbd = await cluster.startLbd(owner);
  await lbd.waitForLog('address.waiting', { ip: VIP, why: 'no-interface' });
  await onNic(owner, VIP, false);
});
