import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { assertAlive, closeAll, EbpfLab, PER_VIP, THREE_NODES } from '../../support/ebpf-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { needsRealRoot } from '../../support/real-root.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';
import { waitForEqual } from '../../support/wait-equal.ts';

const TOML = `[virtual]
external_routing = true
[[pool]]
name = "routed"
addresses = ["198.51.100.1-198.51.100.9", "2001:db8:7::1-2001:db8:7::9"]`;

describe('the ring beside Cilium', { skip: SKIP || needsRealRoot('to load eBPF programs') }, () => {
  let lab: EbpfLab;

  const routeThrough = ({ ip, ip6 }: LabHost) =>
    lab.cluster.client.ipBatch([
      `route replace 198.51.100.0/24 via ${ip}`,
      `route replace 2001:db8:7::/64 via ${ip6}`,
    ]);
  const untilRing = async (hosts: readonly LabHost[], expected: RegExp) => {
    for (const host of hosts)
      for (const vip of lab.vips)
        await waitFor(async () => expected.test((await lab.lbctl(host, ['explain', vip])).stdout), {
          describe: `${expected} for ${vip} on ${host.name}`,
        });
  };
  const untilWhole = () => untilRing(lab.cluster.hosts, /keeps TCP connections among h1, h2, h3/);

  before(async () => {
    lab = await EbpfLab.start({ cluster: await Cluster.start({ ...THREE_NODES, toml: TOML }) });
    await lab.serve('cluster', 'Cluster', { pool: 'routed' });
    await lab.serve('local', 'Local', { pool: 'routed' });
    await untilWhole();
  });
  after(() => lab?.close());

  test('connections survive a drain, new routes, and restarts of the lbd and the agent that pass them on', async () => {
    await routeThrough(lab.h1);
    const groups = await lab.connect();
    await lab.cluster.drain(lab.h1);
    await routeThrough(lab.h2);
    await assertAlive(groups, 'the drain');
    for (const how of ['restart', 'kill'] as const) {
      await lab.manager(lab.h2).restartUntilRules('ip lbd-ring', how);
      await lab.untilState(lab.h2, 'attached');
      await assertAlive(groups, `a ${how}`);
    }
    await lab.nodes.cilium(lab.h2).restartAgent();
    await routeThrough(lab.h3);
    await assertAlive(groups, 'the second change');
    await lab.undrain(lab.h1);
    await closeAll(groups);
  });

  test('connections wait for a host that is away for a moment', async () => {
    const segment = lab.cluster.lab.segment();
    await untilWhole();
    await routeThrough(lab.h1);
    const groups = await lab.connect();
    await routeThrough(lab.h2);
    await segment.disconnect(lab.h1);
    await untilRing([lab.h2], /among h2, h3|lacks h1/);
    await segment.connect(lab.h1);
    await closeAll(groups);
  });

  test("connections are reset, and do not hang, once their host's lbd has stopped", async () => {
    await untilWhole();
    await routeThrough(lab.h1);
    const groups = await lab.connect();
    await lab.manager(lab.h1).stop();
    await routeThrough(lab.h2);
    await closeAll(groups, PER_VIP * lab.vips.length);
  });

  test('connections that are older than the gate survive its start', async () => {
    await routeThrough(lab.h1);
    const groups = await lab.connect();
    await lab.startLbd(lab.h1);
    await untilWhole();
    await closeAll(groups);
  });

  test('a host whose gate is turned off leaves the ring', async () => {
    await lab.setEnabled(false, [lab.h1]);
    await lab.untilState(lab.h1, undefined);
    await untilRing([lab.h1], /ring .*eBPF program/);
    await waitForEqual(() => listed(lab.h1, 'table ip lbd-ring'), '', "the ring's table");
  });
});
