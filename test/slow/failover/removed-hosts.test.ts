import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { eventually } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { NO_RELEASED, releasedBinary } from '../../support/released.ts';
import { SKIP } from '../../support/scenario.ts';

test('a dead host whose Node was deleted stops counting, also on a released host, keeps its IP, and rejoins when it returns', {
  skip: SKIP || NO_RELEASED,
}, async (context) => {
  const binary = releasedBinary();
  const cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.13/32', '10.77.0.200/32'] });
  context.after(() => cluster.close());
  const [h1, released, h3] = cluster.hosts;
  assert.ok(h1 && released && h3?.ip === '10.77.0.13');
  await cluster.createNodes();
  await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, host === released ? { binary } : {})));
  await cluster.joined();
  const { ip } = await cluster.serve({ name: 'web' });
  const shows = (host: LabHost, state: string | undefined) =>
    eventually(`${host.name} to show h3 as ${state}`, async () => {
      const { election } = await cluster.lbd(host).status();
      assert.equal(election?.members.find(({ name }) => name === 'h3')?.state, state);
    });

  await cluster.lab.segment().carrierDown(h3);
  await shows(released, 'dead');
  await cluster.deleteNodes([h3]);
  await shows(h1, undefined);
  await shows(released, undefined);
  assert.match(
    JSON.stringify((await cluster.lbd(h1).status()).pools),
    /10\.77\.0\.13 is an address of the host h3/,
  );

  await cluster.lab.segment().carrierUp(h3);
  await cluster.joined();
  await cluster.settled();
  await cluster.ownerOf(ip);
});
