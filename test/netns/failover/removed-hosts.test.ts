import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { eventually, reloaded } from '../../support/cluster-waits.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';

test('lbctl forget on one host removes a dead host and frees its IP on all, and the last host does not wait for a drain', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({
    hosts: 3,
    toml: '[metrics]\nlisten = "127.0.0.1:7472"',
    pool: ['10.77.0.200/32'],
    gossip: () => 'seeds = ["10.77.0.11"]\ninsecure = true\ndrain_on_stop = true',
  });
  context.after(() => cluster.close());
  const [h1, h2, h3] = cluster.hosts;
  assert.ok(h1 && h2 && h3?.ip === '10.77.0.13');
  await cluster.createNodes();
  // h1 becomes the allocator, so that nothing waits for the Lease to expire.
  await (await cluster.startLbd(h1)).waitForStatus(({ kubernetes }) => kubernetes.allocator.self, {
    describe: 'h1 to allocate',
  });
  await Promise.all([h2, h3].map((host) => cluster.startLbd(host)));
  await cluster.joined();
  await cluster.lab.segment().carrierDown(h3);
  await cluster.deleteNodes([h3]);
  const membersOf = async (host: typeof h1) =>
    (await cluster.lbd(host).status()).election?.members.map(({ name, state }) => `${name} ${state}`).sort();
  await eventually('h3 to be dead', async () => assert.ok((await membersOf(h1))?.includes('h3 dead')));
  // Only now: lbd would remember for a minute that the IP answered its probes.
  for (const host of [h1, h2])
    await reloaded(cluster.lbd(host), cluster.toml(host).replace('10.77.0.200', h3.ip));
  await cluster.lab.api.createService({ name: 'web' });
  await waitForProblem(cluster.lbd(h1), 'service-refused', {
    service: 'default/web',
    detail: /address of .*host h3/,
  });

  const { stdout } = await cluster.lbd(h1).lbctl(['forget', 'h3']);
  assert.match(stdout, /^h3 .*removed\n.*may use .*10\.77\.0\.13.*\n$/);
  for (const host of [h1, h2])
    await eventually(`${host.name} to forget h3`, async () => {
      assert.deepEqual(await membersOf(host), ['h1 alive', 'h2 alive']);
      const { pools, problems } = await cluster.lbd(host).status();
      assert.doesNotMatch(JSON.stringify([pools, problems]), /h3/);
      assert.match(
        (await host.run(['curl', '-s', '127.0.0.1:7472/metrics'])).stdout,
        /^lbd_member_removed\{member="h3"\} 1$/m,
      );
      // Two hosts keep their VIPs when they lose each other.
      assert.equal(JSON.parse(await host.readFile('/var/lib/lbd/gossip.json')).memberCount, 2);
    });
  await cluster.ownerOf(h3.ip, { but: [h3] });

  await cluster.lbd(h2).stop();
  await eventually('h2 to have left', async () => assert.ok((await membersOf(h1))?.includes('h2 left')));
  await cluster.ownerOf(h3.ip, { but: [h2, h3] });
  const drain = await cluster.lbd(h1).lbctl(['drain', '--wait'], { mayFail: true });
  assert.equal(drain.code, 1);
  assert.match(drain.stderr, /^lbctl: no other host exists[^\n]*\n$/);
});
