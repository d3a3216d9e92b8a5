import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Prober } from '../support/clients/prober.ts';
import { Cluster, SLOW_TIMERS } from '../support/cluster.ts';
import { setEndpoints } from '../support/endpoints.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { onNic, SKIP } from '../support/scenario.ts';
import { HealthServer } from '../support/stand-ins/health-server.ts';
import { waitFor } from '../support/wait.ts';

const LOCAL = { externalTrafficPolicy: 'Local' } as const;

describe('healthCheckNodePort', { skip: SKIP }, () => {
  let cluster: Cluster;
  const checked = '[kubernetes]\nhealth_check_node_ports = true';

  before(async () => {
    cluster = await Cluster.start({ hosts: 2, toml: checked, gossip: SLOW_TIMERS });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  test('a host is not eligible when its kube-proxy answers no or not at all, and a restart of lbd moves nothing', async () => {
    const { api } = cluster.lab;
    const [h1, h2] = cluster.hosts as [LabHost, LabHost];
    await api.createService({ name: 'web', spec: LOCAL });
    const { addresses } = await api.waitForAddresses('web');
    const [ip = ''] = addresses;
    const service = await api.getService('web');
    await setEndpoints(api, 'web', [h1, h2]);
    const notReady = /kube-proxy of its node h1 is not ready for the Service \(healthCheckNodePort\)/;
    await waitFor(async () => notReady.test((await cluster.lbd(h2).lbctl(['explain', ip])).stdout), {
      describe: 'h2 to know that kube-proxy on h1 does not answer',
    });
    assert.deepEqual(await cluster.holders(ip), [], 'nobody answers on either host');

    const first = await HealthServer.start(h1, service);
    assert.equal(await cluster.ownerOf(ip), h1);
    const second = await HealthServer.start(h2, service);
    await waitFor(async () => !/not ready/.test((await cluster.lbd(h1).lbctl(['explain', ip])).stdout), {
      describe: 'h2 to be ready',
    });
    assert.deepEqual(await cluster.holders(ip), [h1]);

    await using prober = await Prober.start(cluster.client, { addresses: [ip] });
    const before = await prober.firstAnswer(ip);
    await first.answer(503);
    assert.equal(await cluster.ownerOf(ip, { but: [h1] }), h2);
    const port = service.spec['healthCheckNodePort'];
    const problem = `kube-proxy is not ready here for default/web: its healthCheckNodePort 127.0.0.1:${port} answers 503`;
    const { problems } = await cluster.lbd(h1).status();
    assert.ok(
      problems.some(({ text }) => text === problem),
      JSON.stringify(problems),
    );
    assert.match((await cluster.lbd(h1).lbctl(['status'])).stdout, /healthCheckNodePort .* answers 503/);
    const gap = prober.longestGap(ip, { fromMs: before.atMs });
    assert.ok((gap?.ms ?? 0) < 500, `${gap?.ms} ms without an answer`);
    await first.answer(200);
    await second.stop();
    assert.equal(await cluster.ownerOf(ip, { but: [h2] }), h1);
    await onNic(h2, ip, false);
    assert.deepEqual([...new Set(prober.macs(ip).map(({ mac }) => mac))].length, 2);

    // After a restart, lbd finds the address on the same host.
    const answers = prober.answers(ip).length;
    await cluster.lbd(h1).stop('SIGTERM');
    await cluster.startLbd(h1);
    await cluster.joined();
    assert.deepEqual(await cluster.holders(ip), [h1]);
    assert.ok(prober.answers(ip).length > answers);

    await first.stop();
    await onNic(h1, ip, false);
    const status = await cluster.lbd(h1).status();
    assert.match(status.services[0]?.reason ?? '', /its endpoints are on h1, h2, where no host is eligible/);
    await waitFor(async () => (await api.eventsOf('web')).some((text) => /^NoEligibleHost/.test(text)), {
      describe: 'an Event',
    });
  });
});
