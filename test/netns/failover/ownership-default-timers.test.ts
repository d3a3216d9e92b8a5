import { test } from 'node:test';
import { Cluster, macOf } from '../../support/cluster.ts';
import { answersPing, movedFrom } from '../../support/cluster-waits.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import { DEFAULT_TIMERS } from '../../support/timers.ts';

/** On a busy machine these timers may move a VIP at any time, so the test checks only the states that the cluster reaches. */
test('with the default timers, a VIP fails over from an isolated owner, and has one owner when that host returns', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, timers: DEFAULT_TIMERS });
  context.after(() => cluster.close());
  await cluster.startAll();
  const { ip } = await cluster.serve({ name: 'web' });
  const clients = await cluster.watch(ip, { probeMs: 20 });
  await cluster.settled();
  const owner = await cluster.ownerOf(ip);
  const fromMs = labTimeMs();
  await cluster.lab.segment().disconnect(owner);
  await clients.firstOther(macOf(owner), fromMs);
  await movedFrom(cluster, ip, owner);
  await clients.stop(fromMs);
  await answersPing(cluster.client, ip);
  await cluster.lab.segment().connect(owner);
  await cluster.joined();
  await cluster.settled();
  await cluster.ownerOf(ip);
  await answersPing(cluster.client, ip);
});
