import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom, onlyOn } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';

describe('a cluster of two hosts', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2 });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('the VIP that moved keeps its owner and its epoch when both stop and start again', async () => {
    const { ip, owner } = await cluster.serve({ name: 'moved' });
    await cluster.drain(owner);
    const now = await movedFrom(cluster, ip, owner);
    await cluster.undrain(owner);
    await cluster.settled();
    const claim = async (host: LabHost) => {
      const { election } = await cluster.lbd(host).status();
      const { owner: name, epoch } = election?.owners.find((one) => one.ip === ip) ?? {};
      return { name, epoch };
    };
    const before = await claim(now);
    assert.deepEqual(before, { name: now.name, epoch: 2 });
    await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).stop()));
    await cluster.startAll();
    await cluster.settled();
    for (const host of cluster.hosts) assert.deepEqual(await claim(host), before);
    assert.equal(await cluster.ownerOf(ip), now);
  });

  test('the VIP fails over when the owner is isolated, and stays when the previous owner returns', async () => {
    const { ip, owner } = await cluster.serve({ name: 'cut' });
    await cluster.settled();
    await cluster.lab.segment().disconnect(owner);
    const other = await cluster.ownerOf(ip, { but: [owner] });
    // One of two hosts cannot tell who is isolated, so it keeps its VIPs.
    assert.deepEqual(await cluster.holders(ip), cluster.hosts);
    await cluster.lab.segment().connect(owner);
    await cluster.joined();
    await cluster.settled();
    await onlyOn(cluster, ip, other);
  });
});
