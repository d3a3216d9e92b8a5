import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { onlyOn } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { findProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { expectOnLink } from '../../support/virtual-lab.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const [LAYER2, ROUTED] = ['10.77.0.200', '192.0.2.1'];

test('without the API server, restarted hosts place `Local` VIPs by saved endpoints and by what peers know', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, pool: [`${LAYER2}/32`, `${ROUTED}/32`] });
  t.after(() => cluster.close());
  const { lab, hosts } = cluster;
  const [h1, h2, h3] = hosts as [LabHost, LabHost, LabHost];
  const vips = { lan: LAYER2, routed: ROUTED };
  const placePods = async (nodes: readonly LabHost[], running: readonly LabHost[]) => {
    for (const name of Object.keys(vips)) await cluster.setEndpoints(name, nodes);
    const entry = `"nodes":${JSON.stringify(nodes.map(({ name }) => name))}`;
    for (const host of running)
      await waitFor(
        async () => (await host.readFile('/var/lib/lbd/endpoints.json')).split(entry).length === 3,
        { describe: `the endpoints in the state directory of ${host.name}` },
      );
  };
  const servedOnlyBy = async (server: LabHost) => {
    await onlyOn(cluster, LAYER2, server);
    for (const host of hosts) await expectOnLink(host, host === server ? [`${ROUTED}/32`] : []);
  };
  await cluster.startAll();
  for (const [name, loadBalancerIP] of Object.entries(vips))
    await lab.api.createService({ name, spec: { externalTrafficPolicy: 'Local', loadBalancerIP } });
  await placePods([h1], hosts);
  await servedOnlyBy(h1);

  // h2 gets a pod while its lbd is down, so only h3 can tell it.
  await cluster.lbd(h2).stop();
  await placePods([h1, h2], [h1, h3]);
  await cluster.lbd(h1).stop();
  await lab.apiServer.fault('refuseConnections');
  for (const host of [h1, h2]) await cluster.startLbd(host);
  await cluster.joined();
  await expectOnLink(h2, [`${ROUTED}/32`]);

  await cluster.lbd(h3).stop();
  await cluster.startLbd(h3);
  await cluster.joined();
  await cluster.drain(h1);
  await servedOnlyBy(h2);
});

test('a `Local` Service that is scaled to zero stays a warning after a restart without the API server', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 1, pool: [`${LAYER2}/32`] });
  t.after(() => cluster.close());
  const host = cluster.lab.host('h1');
  const untilWarning = () =>
    cluster
      .lbd(host)
      .waitForStatus(
        (status) => findProblem(status, 'address-without-pods', { address: LAYER2 }) !== undefined,
        { describe: 'the warning about the missing pods' },
      );
  await cluster.startAll();
  await cluster.setEndpoints('web', []);
  await cluster.lab.api.createService({ name: 'web', spec: { externalTrafficPolicy: 'Local' } });
  await untilWarning();
  // Status shows a plan before its last controller has saved it, and a stop does not wait for that.
  await waitFor(async () => (await host.readFile('/var/lib/lbd/endpoints.json')).includes('scaledToZero'), {
    describe: 'the Service without pods in the state directory',
  });
  await cluster.lbd(host).stop();
  await cluster.lab.apiServer.fault('refuseConnections');
  await cluster.startLbd(host);
  await untilWarning();
});

test('without a gateway, the first host to finish a common restart keeps its VIP and remembers the others', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({
    hosts: 3,
    gateway: false,
    prepareHost: async (host) => void (await host.run(['ip', 'route', 'flush', 'exact', '0/0'])),
    toml: '[local]\ninterfaces = ["eth0"]',
  });
  t.after(() => cluster.close());
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).stop()));
  const lbd = await cluster.startLbd(owner);
  await lbd.waitForStatus(({ election }) => election?.members.length === 3, {
    describe: 'the saved members',
  });
  await sleep(4_000);
  assert.deepEqual(await cluster.holders(ip), [owner]);
});
