import assert from 'node:assert/strict';
import { readdirSync, readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { Cluster } from '../../support/cluster.ts';
import { addressOf, SKIP } from '../../support/scenario.ts';
import { expectOnLink } from '../../support/virtual-lab.ts';

/**
 * The state directory that commit 04aa40e left on the host h1 of a cluster of two, which it ran in such a lab: h1 owned a layer 2
 * VIP, and both had a routed one.
 */
const STATE = fileURLToPath(new URL('../../fixtures/state-04aa40e', import.meta.url));
const [LOCAL, ROUTED] = ['10.77.0.200', '203.0.113.1'];

describe('the state of the first release', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, pool: ['10.77.0.200-10.77.0.220', '203.0.113.0/28'] });
  });
  after(() => cluster?.close());

  test('after an upgrade and a boot without the API server, lbd serves what it served before', async () => {
    await cluster.lab.apiServer.fault('drop', { users: ['lbd'] });
    for (const host of cluster.hosts)
      for (const name of readdirSync(STATE))
        await host.writeFile(`/var/lib/lbd/${name}`, readFileSync(`${STATE}/${name}`));
    await cluster.startAll();
    assert.equal((await cluster.ownerOf(LOCAL)).name, 'h1');
    for (const host of cluster.hosts) {
      await expectOnLink(host, [`${ROUTED}/32`]);
      const ignored = cluster.lbd(host).logs.filter(({ event }) => /ignored|refused/.test(event ?? ''));
      assert.deepEqual(ignored, []);
    }
  });

  test('lbd does not use a known host IP as a VIP, whatever the saved state says', async () => {
    const [first, second] = cluster.hosts;
    assert.ok(first !== undefined && second !== undefined);
    for (const host of cluster.hosts) await cluster.lbd(host).stop('SIGKILL');
    for (const host of cluster.hosts) {
      await host.run(['sh', '-c', 'ip addr flush dev eth0; ip link delete kube-lb0; rm -rf /var/lib/lbd/*']);
      await host.linkUp();
      for (const name of readdirSync(STATE))
        await host.writeFile(`/var/lib/lbd/${name}`, readFileSync(`${STATE}/${name}`));
    }
    await second.ipBatch([`addr add ${LOCAL}/24 dev eth0`]);
    await cluster.startAll();
    for (const host of cluster.hosts) await expectOnLink(host, [`${ROUTED}/32`]);
    await cluster
      .lbd(first)
      .waitForStatus((status) => /address .*host h2/.test(addressOf(status, LOCAL)?.reason ?? ''), {
        describe: `the reason for not taking ${LOCAL}`,
      });
    assert.deepEqual(await cluster.holders(LOCAL), [second]);
  });
});
