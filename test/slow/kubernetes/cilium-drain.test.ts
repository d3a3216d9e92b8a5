import assert from 'node:assert/strict';
import { test } from 'node:test';
import { addCiliumLink } from '../../support/cilium-lab.ts';
import { Cluster } from '../../support/cluster.ts';
import { findProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

test('beside Cilium and without the helper, drain and explain say why a move resets connections, and status does not warn', {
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

  const status = await cluster
    .lbd(owner)
    .waitForStatus(({ ebpf }) => ebpf?.state === 'off', { describe: 'the program to be off' });
  assert.equal(findProblem(status, 'ebpf-unavailable'), undefined);
  const { stderr } = await cluster.lbd(owner).lbctl(['drain', '--wait']);
  assert.match(stderr, /when a layer 2 VIP moves: lbd's eBPF program is unavailable: .* helper/);
  const { stdout } = await cluster.lbd(other).lbctl(['explain', ip]);
  assert.match(stdout, /failover +resets connections +lbd's eBPF program /);
  assert.doesNotMatch(stdout, /still serve/);
});
