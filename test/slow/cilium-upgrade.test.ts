import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addCiliumLink, assertMovesWithoutGap } from '../support/cilium-lab.ts';
import { Cluster } from '../support/cluster.ts';
import { agreedClaims } from '../support/cluster-waits.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../support/released.ts';
import { SKIP, shown } from '../support/scenario.ts';
import { waitFor } from '../support/wait.ts';

test('beside Cilium, an upgrade from 4329bb10 moves VIPs behind the own address without a gap, and a drain says what Cilium does', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const binary = releasedBinary(OLDER_RELEASES['4329bb10']);
  const cluster = await Cluster.start({ hosts: 2 });
  context.after(() => cluster.close());
  await Promise.all(cluster.hosts.map(addCiliumLink));
  await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { binary })));
  await cluster.joined();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
  await cluster.settled();
  const claims = await agreedClaims(cluster);
  await assertMovesWithoutGap(owner, [ip], async () => {
    for (const host of [owner, other]) {
      await cluster.lbd(host).stop('SIGTERM');
      await cluster.startLbd(host);
      await cluster.joined();
    }
  });
  assert.deepEqual(await agreedClaims(cluster), claims);

  const { stderr } = await cluster.lbd(owner).lbctl(['drain', '--wait']);
  assert.match(stderr, /when a layer 2 VIP moves: Cilium .* \[ebpf\]/);
  const { stdout } = await cluster.lbd(other).lbctl(['explain', ip]);
  assert.match(stdout, /failover +resets connections +Cilium /);
  assert.doesNotMatch(stdout, /still serves/);

  // A downgrade puts the VIP back where that version has it.
  await cluster.lbd(other).stop('SIGTERM');
  await cluster.startLbd(other, { binary });
  await waitFor(async () => (await shown(other, ip))?.prefixlen === 32, { describe: `${ip}/32` });
});
