import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { movedFrom } from '../../support/cluster-waits.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { DMZ, VipNetworkLab } from '../../support/vip-network-lab.ts';

/** test/sim/vip-networks.test.ts has the variations and the time bounds, and test/slow/failover/vip-networks.test.ts the slower faults. */
describe('hosts without an address on the network of their VIPs', { skip: SKIP }, () => {
  let lab: VipNetworkLab;
  let vips: readonly string[];

  before(async () => {
    lab = await VipNetworkLab.start({ hosts: 3, wire: 'separate', nicNames: { h2: 'ens5' } });
    await lab.cluster.startWebServers();
    await lab.startAll();
    vips = await lab.serve({ name: 'web' });
  });
  after(() => lab?.close());

  const assertOwnersAnswer = async () => {
    for (const vip of vips) assert.equal(await lab.answer(vip), (await lab.cluster.ownerOf(vip)).name);
  };

  test('elect one owner for each VIP, and say what they reach', async () => {
    await assertOwnersAnswer();
    for (const host of lab.hosts) {
      const { stdout } = await lab.cluster.lbd(host).lbctl(['status']);
      for (const { subnet, gateway } of [DMZ.v4, DMZ.v6])
        assert.ok(stdout.includes(`${subnet} on ${lab.nicOf(host)}: the gateway ${gateway} answers`), stdout);
    }
  });

  test('hand the VIPs over in a drain', async () => {
    const owner = await lab.cluster.ownerOf(DMZ.v4.vip);
    await lab.cluster.drain(owner);
    for (const vip of vips) await movedFrom(lab.cluster, vip, owner);
    await assertOwnersAnswer();
    await lab.cluster.undrain(owner);
  });

  test('move the VIPs of a host that loses its carrier there, and name the cause', async () => {
    const { cluster, segment } = lab;
    const owner = await cluster.ownerOf(DMZ.v6.vip);
    await segment.carrierDown(owner);
    for (const vip of vips) await movedFrom(cluster, vip, owner);
    await assertOwnersAnswer();
    await waitForProblem(cluster.lbd(owner), 'network-unreachable', {
      host: owner.name,
      network: DMZ.v6.subnet,
      detail: new RegExp(`${lab.nicOf(owner)} .*down`),
    });
    for (const other of cluster.others(owner))
      await waitForProblem(cluster.lbd(other), 'network-unreachable', {
        host: owner.name,
        network: DMZ.v4.subnet,
        detail: /down/,
      });
    await segment.carrierUp(owner);
    await cluster
      .lbd(owner)
      .waitForStatus(
        ({ election }) => election?.networks?.every(({ state }) => state === 'gateway') === true,
        {
          describe: 'the gateways to answer again',
        },
      );
  });

  test('fail over when the owner loses power', async () => {
    const owner = await lab.cluster.ownerOf(DMZ.v4.vip);
    await owner.powerOff();
    for (const vip of vips) assert.notEqual(await lab.answer(vip), owner.name);
  });
});
