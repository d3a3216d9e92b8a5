import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addCiliumLink } from '../../support/cilium-lab.ts';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';

test('beside Cilium, drain and explain say that a move resets connections', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2 });
  context.after(() => cluster.close());
  await Promise.all(cluster.hosts.map(addCiliumLink));
  await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host)));
  await cluster.joined();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const other = cluster.hosts.find((host) => host !== owner) ?? assert.fail();
  await cluster.settled();

  const { stderr } = await cluster.lbd(owner).lbctl(['drain', '--wait']);
  assert.match(stderr, /when a layer 2 VIP moves: Cilium .* \[ebpf\]/);
  const { stdout } = await cluster.lbd(other).lbctl(['explain', ip]);
  assert.match(stdout, /failover +resets connections +Cilium /);
  assert.doesNotMatch(stdout, /still serve/);
});
