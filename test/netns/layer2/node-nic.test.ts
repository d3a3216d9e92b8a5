import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { SKIP } from '../../support/scenario.ts';
import { PATIENT_TIMERS } from '../../support/timers.ts';
import { waitFor } from '../../support/wait.ts';

const VIP = '10.77.0.200';
const TOML = `[gossip]\ndiscover = "kubernetes"\ninsecure = true\n${PATIENT_TIMERS}\n[[pool]]\naddresses = ["${VIP}"]\n`;

test("a pool beside the Node's InternalIP is served off the default route, also without the API server", {
  skip: SKIP,
}, async (t) => {
  const nics = { eth0: { segment: 'nat', addresses: ['10.0.2.15/24'] }, eth1: {} };
  const cluster = await Cluster.start({
    hosts: 1,
    segments: { lan: {}, nat: {} },
    hostOptions: { h1: { gateways: ['10.0.2.2'], nics } },
  });
  t.after(() => cluster.close());
  const { lab } = cluster;
  const host = lab.host('h1');
  const isServed = () =>
    waitFor(async () => (await cluster.holders(VIP)).length === 1, {
      describe: 'the VIP',
      timeoutMs: 60_000,
    });
  await cluster.startLbd(host, { toml: TOML });
  await lab.api.createService({ name: 'web' });
  await waitFor(async () => /only eth0 is selected/.test(JSON.stringify(await cluster.lbd(host).status())), {
    describe: 'the cause in the status',
  });

  await lab.api.createReadyNode({ name: host.name, ips: ['10.77.0.11'] });
  await isServed();

  await cluster.lbd(host).stop();
  await host.ipBatch([`address flush dev eth1 to ${VIP}/32`]);
  assert.deepEqual(await cluster.holders(VIP), []);
  await lab.segment('lan').drop({ from: host, match: 'tcp dport 6443' });
  await cluster.startLbd(host, { toml: TOML });
  await isServed();
});
