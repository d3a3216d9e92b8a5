import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { eventually } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { RING_VIPS, type RingLab, startRingLab, untilRing } from '../../support/ring-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { ServiceManager } from '../../support/stand-ins/service-manager.ts';
import { sleep } from '../../support/wait.ts';

describe('detoured connections to routed VIPs', { skip: SKIP }, () => {
  let lab: RingLab;
  let h1: LabHost;
  let h2: LabHost;
  let h3: LabHost;
  let systemdOfH2: ServiceManager;
  const segment = () => lab.cluster.lab.segment();
  const podsOn = (host: LabHost) => lab.setPods([host]).then(() => lab.routedTo([host]));
  const delayOn = (host: LabHost) => listed(host, 'set ip lbd-ring delayed');
  /** Connections of h1, whose packets enter at h2. */
  async function openDetoured(): Promise<LongConnections> {
    await podsOn(h1);
    const connections = await LongConnections.open(lab.cluster.client, RING_VIPS, 20, 'idle');
    await podsOn(h2);
    await connections.roundTrip();
    return connections;
  }
  /** The clients send only after `ring` has skipped h1, so that none of their packets is merely lost. */
  async function assertSurvival(ring: readonly LabHost[]): Promise<void> {
    const connections = await openDetoured();
    await segment().carrierDown(h1);
    await untilRing(ring);
    await Promise.all([connections.closeAndAssert(), sleep(500).then(() => segment().carrierUp(h1))]);
  }

  before(async () => {
    ServiceManager.build();
    lab = await startRingLab();
    const { cluster } = lab;
    [h1, h2, h3] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('h3')];
    [systemdOfH2] = await Promise.all([
      ServiceManager.start(cluster.lab, h2, cluster.toml(h2)),
      cluster.startLbd(h1),
      cluster.startLbd(h3),
    ]);
    await untilRing(cluster.hosts);
  });
  after(() => lab?.cluster.close());

  test('are not delayed by a restart', async () => {
    await systemdOfH2.restartUntilRules('ip lbd-ring', 'restart');
    await untilRing([h1, h2, h3]);
    for (const host of [h1, h2, h3]) assert.doesNotMatch(await delayOn(host), /elements/);
  });

  test('survive a short outage of their host', () => assertSurvival([h2, h3]));

  test('survive it in a ring of two hosts', async () => {
    await untilRing([h1, h2, h3]);
    await lab.cluster.lbd(h3).stop();
    await untilRing([h1, h2]);
    await eventually('the end of the last delay', async () =>
      assert.doesNotMatch(await delayOn(h2), /elements/),
    );
    await assertSurvival([h2]);
  });

  test('wait for a host that vanishes during a restart, and are reset after the delay, also without lbd', async () => {
    await untilRing([h1, h2]);
    const connections = await openDetoured();
    await segment().disconnect(h1);
    await systemdOfH2.restartUntilRules('ip lbd-ring', 'kill');
    await systemdOfH2.crash();
    assert.match(await delayOn(h2), /elements/);
    await eventually('the end of the delay', async () => assert.doesNotMatch(await delayOn(h2), /elements/));
    await connections.closeAndAssert({ ended: 40 });
  });
});
