import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PATIENT_HOLD } from '../../support/bgp/bgp-witness.ts';
import { routedLab, VIP } from '../../support/bgp/routed-lab.ts';
import { NO_ROUTING } from '../../support/routing.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

/** test/slow/routed/routed-standbys.test.ts has the variants, and those that take long. */

const skip = SKIP || NO_ROUTING;
/** lbd acts on a change within milliseconds. No event shows that it does nothing. */
const REACTION_MS = 1_500;

test('the only node that may advertise keeps the route when Nodes are deleted, and when it is drained', {
  skip,
}, async (context) => {
  const rule = '[[bgp.advertise]]\nnode_selector = "!edge"\nwithhold = true';
  const lab = await routedLab(context, { hosts: 2, via: ['h1'], peer: () => `${PATIENT_HOLD}\n${rule}` });
  await lab.staysDuring(() => lab.cluster.deleteNodes(lab.cluster.hosts), REACTION_MS);
  await lab.staysDuring(async () => {
    const { code, stdout, stderr } = await lab.lbctl('h1', 'drain', '--wait', '--json');
    assert.deepEqual([code, JSON.parse(stdout).unplaced], [1, [VIP]]);
    assert.ok(stderr.includes('reboot') && stderr.includes(VIP), stderr);
    assert.deepEqual(JSON.parse(stdout).stayingRouted, { ips: [VIP], count: 1 });
  }, REACTION_MS);
});

test('a standby advertises when lbd stops on the preferred node, and not when it crashes', {
  skip,
}, async (context) => {
  const lab = await routedLab(context, { hosts: 2, via: ['h1'], pool: 'prefer_nodes = ["edge"]' });
  // Both hosts may have advertised at first. Until h2 has removed the VIP, it would keep it for a preferred host that disappears.
  const onStandby = () => lab.cluster.lab.host('h2').run(['ip', '-oneline', 'address', 'show', 'to', VIP]);
  await waitFor(async () => (await onStandby()).stdout === '', { describe: 'h2 to remove the VIP' });
  await lab.staysDuring(() => lab.lbd('h1').restart('kill'), REACTION_MS);
  await lab.lbd('h1').stop();
  await lab.until('h2');
});
