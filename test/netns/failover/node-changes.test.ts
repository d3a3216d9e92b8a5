import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const NODES = '/var/lib/lbd/nodes.json';

/** lbd takes 30 s to confirm a deletion. test/slow/failover/deleted-nodes.test.ts waits for that; here the state file says so already. */
test('a host whose Node was deleted hands over without a gap, and reports why', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2 });
  context.after(() => cluster.close());
  await cluster.createNodes();
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const stored = await waitFor(
    async () => {
      const state = JSON.parse(await owner.readFile(NODES));
      return owner.name in state.nodes && state;
    },
    { describe: `${owner.name} to remember its Node` },
  );
  const clients = await cluster.watch(ip, { probeMs: 50, pingMs: 5 });
  const fromMs = labTimeMs();
  await cluster.lbd(owner).stop();
  await cluster.deleteNodes([owner]);
  const nodes = { ...stored.nodes, [owner.name]: 'deleted' };
  await owner.writeFile(NODES, JSON.stringify({ ...stored, nodes }));
  await waitForProblem(await cluster.startLbd(owner), 'node-problem', {
    detail: new RegExp(`${owner.name} .*deleted`),
  });
  await movedFrom(cluster, ip, owner);
  await clients.prober.firstAnswer(ip, { sinceMs: labTimeMs() + 100 });
  assert.deepEqual((await clients.stop(fromMs)).losses, []);
});
