import assert from 'node:assert/strict';
import { after, before, beforeEach, describe, test } from 'node:test';
import { CHECK_TIMEOUT_MS, CheckedVip, VIP, VIP6 } from '../../support/checked-vip.ts';
import type { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { onNic, SKIP } from '../../support/scenario.ts';
import { sleep } from '../../support/wait.ts';

/** The order matters: each move because of late answers doubles the timeout. */
describe('the address of a control plane', { skip: SKIP }, () => {
  let plane: CheckedVip;
  let cluster: Cluster;

  before(async () => {
    plane = await CheckedVip.start();
    cluster = plane.cluster;
  });
  after(() => cluster?.close());
  beforeEach(() => plane.heal());

  test('it stays on a host whose API server answers late, but in time', async () => {
    const owner = await cluster.ownerOf(VIP);
    await plane.server(owner).answer('late 1200');
    await sleep(1.5 * CHECK_TIMEOUT_MS);
    assert.deepEqual(await cluster.holders(VIP), [owner]);
  });

  test('it moves after the timeout when the API server hangs', async () => {
    const owner = await cluster.ownerOf(VIP);
    const logged = cluster.lbd(owner).logs.length;
    plane.server(owner).process.kill('SIGSTOP');
    await movedFrom(cluster, VIP, owner);
    assert.equal(await plane.whyMoved(owner, logged), 'check-late');
    plane.server(owner).process.kill('SIGCONT');
  });

  test('it moves after twice that time when another API server then answers only errors', async () => {
    const owner = await cluster.ownerOf(VIP);
    const fromMs = labTimeMs();
    await plane.server(owner).answer('error');
    await movedFrom(cluster, VIP, owner);
    const tookMs = labTimeMs() - fromMs;
    // The time counts from the last good answer, which may be 2 s old on a busy machine.
    assert.ok(tookMs > 2 * CHECK_TIMEOUT_MS - 2_500, `after only ${tookMs} ms`);
  });

  test('clients notice nothing while each API server in turn is replaced by a newer one', async () => {
    const losses = await plane.lossesDuring(async () => {
      for (const host of cluster.hosts) {
        await plane.server(host).answer('ending');
        await plane.checkIs(host, 'failing');
        await movedFrom(cluster, VIP, host);
        await plane.server(host).process.stop('SIGTERM');
        await plane.heal([host]);
      }
    });
    assert.deepEqual(losses, []);
  });

  test('an address that left its table while lbd did not run is gone after the start', async () => {
    await cluster.ownerOf(VIP6);
    await plane.routed(true);
    for (const host of cluster.hosts) {
      await cluster.lbd(host).stop('SIGTERM');
      await cluster.startLbd(host, { kubeconfig: null, toml: plane.withoutSome(host) });
    }
    for (const host of cluster.hosts) await onNic(host, VIP6, false);
    await plane.routed(false);
  });
});
