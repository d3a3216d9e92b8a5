import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { RebalanceResult } from '../../../src/daemon/messages/rebalance-document.ts';
import type { ReassignDocument } from '../../../src/daemon/types.ts';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

const KEYS = '/etc/lbd/gossip.keys';

test('reassign and rebalance work from any host, also with a released one', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const binary = releasedBinary();
  const cluster: Cluster = await Cluster.start({
    hosts: 4,
    gossip: (host) => `${cluster.seeds(host)}\nkey_file = "${KEYS}"`,
  });
  context.after(() => cluster.close());
  const [allocator, h2, h3, released] = cluster.hosts;
  assert.ok(allocator && h2 && h3 && released);
  const run = async (host: LabHost, ...args: readonly string[]) =>
    JSON.parse((await cluster.lbd(host).lbctl([...args, '--json'])).stdout);
  await cluster.createNodes();
  const keys = await cluster.writeKeys(allocator, KEYS);
  for (const host of cluster.others(allocator)) await host.writeFile(KEYS, keys);
  // The first host becomes the allocator, and gets all VIPs.
  await cluster.startLbd(allocator);
  for (let index = 0; index < 12; index++) await cluster.lab.api.createService({ name: `web-${index}` });
  await cluster
    .lbd(allocator)
    .waitForStatus(({ election }) => election?.owners.filter(({ state }) => state === 'mine').length === 12, {
      describe: 'all VIPs on the first host',
    });
  await Promise.all(
    [h2, h3, released].map((host) => cluster.startLbd(host, host === released ? { binary } : {})),
  );
  await cluster.joined();
  await cluster.settled();

  const { moved, kept, skipped }: RebalanceResult = await run(h2, 'rebalance');
  assert.deepEqual({ kept, skipped }, { kept: [], skipped: [] });
  assert.deepEqual(new Set(moved.map(({ to }) => to)), new Set([h2.name, h3.name, released.name]));
  await cluster.settled();
  for (const { ip, to } of moved) assert.equal((await cluster.ownerOf(ip)).name, to);
  assert.deepEqual((await run(released, 'rebalance')).moved, []);

  const planned: ReassignDocument = await run(h2, 'reassign', 'web-0', '--dry-run');
  const { before = [], after = [] } = planned.services[0] ?? {};
  assert.partialDeepStrictEqual(planned, {
    host: allocator.name,
    isDryRun: true,
    services: [{ state: 'planned' }],
  });
  assert.deepEqual((await run(released, 'reassign', 'web-0', '--keep-old')).services[0].after, [
    ...after,
    ...before,
  ]);
  assert.deepEqual((await run(h2, 'reassign', '--pool', 'default', '--finish')).services[0].after, after);

  const { election } = await cluster.lbd(released).status();
  const reasons = Object.keys(election?.traffic.refused ?? assert.fail());
  // Healthy gossip has these too.
  assert.deepEqual(new Set(reasons).difference(new Set(['replayed', 'own', 'unasked'])), new Set());
  assert.deepEqual(
    cluster.lbd(released).logs.filter(({ event }) => /refused|crashed/.test(event ?? '')),
    [],
  );

  await cluster.lab.segment().carrierDown(h3);
  assert.partialDeepStrictEqual((await run(h2, 'rebalance')).skipped, [{ host: h3.name }]);
});
