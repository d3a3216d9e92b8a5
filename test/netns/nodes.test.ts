import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { CONFIRM_MS } from '../../src/daemon/facts/yielding-nodes.ts';
import { Cluster, macOf, SLOW_TIMERS } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { onNic, SKIP } from '../support/scenario.ts';
import { sleep } from '../support/wait.ts';

const PROBE_MS = 2;
/** The longest time between two answers when there is no gap, as in the tests of hand-overs. */
const NO_GAP_MS = 20;
/** By this time a host has handed over all addresses that it must give up because of its Node. */
const DECIDED_MS = CONFIRM_MS + 2_000;

type Served = { readonly ip: string; readonly owner: LabHost };

/** The suites run in parallel, because both wait until lbd accepts what the API server reports. */
describe('changes to Nodes', { skip: SKIP, concurrency: true }, () => {
  describe('deleted Nodes', () => {
    let cluster: Cluster;

    before(async () => {
      cluster = await Cluster.start({ hosts: 3, gossip: SLOW_TIMERS });
      await cluster.createNodes();
      await cluster.startAll();
    });
    after(() => cluster?.close());

    test('no address moves when all Nodes are deleted, and a host hands over without a gap when only its Node is', async (context) => {
      const { ip, owner } = await cluster.serve({ name: 'web' });
      const others = cluster.others(owner);
      const clients = await cluster.watch(ip, { probeMs: PROBE_MS });
      const fromMs = labTimeMs();
      await cluster.deleteNodes(cluster.hosts);
      await sleep(DECIDED_MS);
      assert.deepEqual(await cluster.holders(ip), [owner]);
      const { problems } = await cluster.lbd(owner).status();
      const told = new RegExp(
        `the Node ${owner.name} was deleted.* leaves its addresses to hosts whose Node is well$`,
      );
      assert.ok(
        problems.some(({ text }) => told.test(text)),
        JSON.stringify(problems),
      );

      const remembered = JSON.parse(await owner.readFile('/var/lib/lbd/nodes.json')).nodes;
      assert.deepEqual(remembered, { h1: 'deleted', h2: 'deleted', h3: 'deleted' });

      await cluster.createNodes(others);
      const { mac } = await clients.firstOther(macOf(owner), fromMs);
      await onNic(owner, ip, false);
      const { gap, excuseMs, losses } = await clients.stop(fromMs);
      context.diagnostic(`gap ${Math.round(gap.ms)} ms (busy machine: ${Math.round(excuseMs)} ms)`);
      assert.ok(gap.ms <= NO_GAP_MS + excuseMs, `${gap.ms} ms without an answer, ${excuseMs} ms excused`);
      assert.deepEqual(losses, []);
      assert.ok(others.includes(cluster.hostOf(mac)));
    });
  });

  describe('Nodes that are not ready, or missing in one list', () => {
    let cluster: Cluster;

    before(async () => {
      cluster = await Cluster.start({ hosts: 3, gossip: `${SLOW_TIMERS}\nexclude_not_ready = true` });
      await cluster.createNodes();
      await cluster.setReady(cluster.hosts, true);
      await cluster.startAll();
    });
    after(() => cluster?.close());

    /** Creates Services until each host has an address. */
    async function servedByAll(): Promise<readonly Served[]> {
      const served: Served[] = [];
      while (new Set(served.map(({ owner }) => owner)).size < cluster.hosts.length)
        served.push(await cluster.serve({ name: `web-${served.length}` }));
      return served;
    }

    test('no address moves', async () => {
      const served = await servedByAll();
      const [missing, ...unready] = cluster.hosts as [LabHost, LabHost, LabHost];
      const { api } = cluster.lab;
      await cluster.setReady(unready, false);
      await cluster.lab.apiServer.fault('omit', 'nodes', missing.name);
      await cluster.lab.apiServer.fault('failWatches');
      await Promise.all(
        cluster.hosts.map((host) =>
          cluster
            .lbd(host)
            .waitForStatus(
              ({ kubernetes }) =>
                kubernetes.reflectors.some(
                  ({ resource, doubt }) => resource === 'nodes' && doubt?.missing === 1,
                ),
              { describe: `${host.name} to doubt the list` },
            ),
        ),
      );
      await cluster.lab.apiServer.fault('clear');
      await sleep(DECIDED_MS);
      for (const { ip, owner } of served) assert.deepEqual(await cluster.holders(ip), [owner]);
      for (let index = 0; index < served.length; index++) {
        const events = await api.eventsOf(`web-${index}`);
        assert.ok(!events.some((text) => text.startsWith('OwnershipChanged')), events.join('\n'));
      }
    });
  });
});
