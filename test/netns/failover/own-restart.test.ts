import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { POOL, SKIP } from '../../support/scenario.ts';

test('a restarted lbd names its own restart as the cause when it hears a known member', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, pool: POOL });
  t.after(() => cluster.close());
  await cluster.startAll();
  const [h1, h2] = cluster.hosts as [LabHost, LabHost];
  await cluster.lbd(h2).stop('SIGKILL');
  await cluster.lbd(h1).waitForLog('gossip.died');
  await cluster.lbd(h1).stop();
  await cluster.startLbd(h2);
  const restarted = await cluster.startLbd(h1);
  assert.partialDeepStrictEqual(await restarted.waitForLog('gossip.returned'), {
    member: h2.name,
    cause: 'own-restart',
  });
});
