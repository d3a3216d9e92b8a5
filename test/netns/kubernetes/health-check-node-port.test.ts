import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { AddressRemovals } from '../../support/address-removals.ts';
import { Cluster } from '../../support/cluster.ts';
import { agreedClaims, eventually, onlyOn } from '../../support/cluster-waits.ts';
import { setEndpoints } from '../../support/endpoints.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { explainedMember, explanationOf, waitForProblem } from '../../support/outcomes.ts';
import { onNic, POOL, SKIP, shown } from '../../support/scenario.ts';
import { HealthServer } from '../../support/stand-ins/health-server.ts';
import { sleep } from '../../support/wait.ts';

const LOCAL = { externalTrafficPolicy: 'Local' } as const;
const CHECKED = '[kubernetes]\nhealth_check_node_ports = true';

describe('healthCheckNodePort', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, toml: CHECKED });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('a host ranks last when its kube-proxy fails the check or does not respond, and a restart of lbd moves nothing', async () => {
    const { api } = cluster.lab;
    const [h1, h2] = cluster.hosts as [LabHost, LabHost];
    await api.createService({ name: 'web', spec: LOCAL });
    const { addresses } = await api.waitForAddresses('web');
    const [ip = ''] = addresses;
    const service = await api.getService('web');
    await setEndpoints(api, 'web', [h1, h2]);
    const untilKnown = (observer: LabHost, { name }: LabHost, state: 'ready' | 'unready') =>
      eventually(`${observer.name} to know that kube-proxy on ${name} is ${state}`, async () => {
        const { reason } = await explainedMember(cluster.lbd(observer), ip, name);
        assert.equal(/kube-proxy .*healthCheckNodePort/.test(reason) ? 'unready' : 'ready', state, reason);
      });
    await untilKnown(h2, h1, 'unready');
    await untilKnown(h1, h2, 'unready');
    await cluster.ownerOf(ip);

    const first = await HealthServer.start(h1, service);
    // h1 may already have the VIP as a last resort. It would rightly lose the VIP if h2 passed its check first.
    await untilKnown(h2, h1, 'ready');
    await onlyOn(cluster, ip, h1);
    const second = await HealthServer.start(h2, service);
    await untilKnown(h1, h2, 'ready');
    assert.deepEqual(await cluster.holders(ip), [h1]);

    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    await first.answer(503);
    await onlyOn(cluster, ip, h2);
    const port = service.spec['healthCheckNodePort'];
    await waitForProblem(cluster.lbd(h1), 'kube-proxy', {
      service: 'default/web',
      detail: new RegExp(`127\\.0\\.0\\.1:${port} .*503`),
    });
    const { dampers } = (await explanationOf(cluster.lbd(h1), ip)).addresses[0] ?? {};
    assert.ok(dampers?.some(({ kind }) => kind === 'kube-proxy'));
    assert.match((await cluster.lbd(h1).lbctl(['status'])).stdout, /healthCheckNodePort .* returned 503/);
    assert.deepEqual((await clients.stop(fromMs)).losses, []);
    await first.answer(200);
    await second.stop();
    await onlyOn(cluster, ip, h1);

    // After a restart, lbd finds the address on the same host.
    const claims = await agreedClaims(cluster);
    await cluster.lbd(h1).stop('SIGTERM');
    await cluster.startLbd(h1);
    await cluster.joined();
    assert.deepEqual(await agreedClaims(cluster), claims);
    assert.deepEqual(await cluster.holders(ip), [h1]);

    await first.stop();
    await eventually('h1 to be the last resort', async () =>
      assert.match((await explainedMember(cluster.lbd(h2), ip, 'h1')).reason, /kube-proxy .*no better host/),
    );
    assert.deepEqual(await cluster.holders(ip), [h1]);
  });
});

for (const isChecked of [false, true])
  test(`VIPs stay with a terminating pod until the new node forwards (health_check_node_ports = ${isChecked})`, {
    skip: SKIP,
  }, async (context) => {
    const toml = `[kubernetes]\nhealth_check_node_ports = ${isChecked}`;
    const cluster = await Cluster.start({ hosts: 2, toml, pool: [...POOL, '198.51.100.0/28'] });
    context.after(() => cluster.close());
    await cluster.createNodes();
    await cluster.startAll();
    const { api } = cluster.lab;
    const [old, next] = cluster.hosts as [LabHost, LabHost];
    for (const [name, nic, wanted] of [
      ['layer2', 'eth0', {}],
      ['routed', 'kube-lb0', { loadBalancerIP: '198.51.100.1' }],
    ] as const) {
      await api.createService({ name, spec: { ...LOCAL, ...wanted } });
      const [ip = ''] = (await api.waitForAddresses(name)).addresses;
      const service = await api.getService(name);
      const [oldProxy, nextProxy] = await Promise.all([
        HealthServer.start(old, service),
        HealthServer.start(next, service),
      ]);
      await nextProxy.answer(503);
      await setEndpoints(api, name, [old]);
      await onNic(old, ip, true, undefined, nic);
      await eventually(`${next.name} to know the endpoint`, async () =>
        assert.equal((await explainedMember(cluster.lbd(next), ip, old.name)).role, 'owner'),
      );
      const clients = name === 'layer2' ? await cluster.watch(ip, { probeMs: 20 }) : undefined;
      const fromMs = labTimeMs();
      await setEndpoints(api, name, [{ host: old, state: 'terminating' }, next]);
      await oldProxy.answer(503);
      await sleep(1_500);
      const has = async (host: LabHost) => (await shown(host, ip, nic)) !== undefined;
      assert.deepEqual([await has(old), await has(next)], [true, false], name);
      await nextProxy.answer(200);
      await onNic(next, ip, true, undefined, nic);
      await onNic(old, ip, false, undefined, nic);
      if (clients !== undefined) assert.deepEqual((await clients.stop(fromMs)).losses, []);
    }
  });

test('while the check fails on all hosts, restarts of lbd move no VIP, also without the API server', {
  skip: SKIP,
}, async (context) => {
  const [layer2, routed] = ['10.77.0.200', '198.51.100.1'];
  const cluster = await Cluster.start({ hosts: 2, toml: CHECKED, pool: [`${layer2}/32`, `${routed}/32`] });
  context.after(() => cluster.close());
  const { lab, hosts } = cluster;
  const start = async (host: LabHost) => {
    await host.run(['mkdir', '-p', '/run/lbd']);
    return cluster.startLbd(host, { env: { RUNTIME_DIRECTORY: '/run/lbd' } });
  };
  const untilFailing = async (host: LabHost) => {
    for (const service of ['default/layer2', 'default/routed'])
      await waitForProblem(cluster.lbd(host), 'kube-proxy', { service });
  };
  await cluster.createNodes();
  await Promise.all(hosts.map(start));
  await cluster.joined();
  for (const [name, loadBalancerIP] of Object.entries({ layer2, routed })) {
    await setEndpoints(lab.api, name, hosts);
    await lab.api.createService({ name, spec: { ...LOCAL, loadBalancerIP } });
  }
  for (const host of hosts) await untilFailing(host);
  for (const host of hosts) await onNic(host, routed, true, undefined, 'kube-lb0');
  const owner = await cluster.ownerOf(layer2);
  const claims = await agreedClaims(cluster);
  const removals = await Promise.all(hosts.map((host) => AddressRemovals.watch(host)));

  for (const hasApiServer of [true, false]) {
    if (!hasApiServer) await lab.apiServer.fault('refuseConnections');
    for (const host of hosts) {
      await cluster.lbd(host).stop('SIGKILL');
      await start(host);
      await untilFailing(host);
      await cluster.joined();
    }
  }
  for (const each of removals) await each.assertKept(layer2, routed);
  assert.deepEqual(await agreedClaims(cluster), claims);
  assert.deepEqual(await cluster.holders(layer2), [owner]);
});
