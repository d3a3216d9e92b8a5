import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { SKIP } from '../support/scenario.ts';
import { expectOnLink, textsOnLink } from '../support/virtual-lab.ts';
import { waitFor } from '../support/wait.ts';

const METRICS_FILE = '/run/kube-proxy-metrics';
/** kube-proxy's metrics, as its default address shows them on that host. */
const KUBE_PROXY = `require('node:http')
  .createServer((_, response) => response.end(require('node:fs').readFileSync('${METRICS_FILE}')))
  .listen(10249, '127.0.0.1', () => console.log('up'))`;
const UPTIME_S = 10;

/** h1 has been up for long. The others boot, and their kube-proxy, if they have one, starts later than lbd. */
describe('a host that boots', { skip: SKIP }, () => {
  let cluster: Cluster;
  let [running, withProxy, without]: LabHost[] = [];
  let route = '';

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, pool: ['10.77.0.200-10.77.0.220', '203.0.113.0/28'] });
    [running, withProxy, without] = cluster.hosts;
    assert.ok(running && withProxy && without);
    await cluster.createNodes();
    await cluster.startLbd(running);
    const annotations = { 'lbd.io/addresses': '203.0.113.1' };
    await cluster.lab.api.createService({ name: 'routed', annotations });
    const { addresses } = await cluster.lab.api.waitForAddresses('routed');
    route = `${addresses[0]}/32`;
    await expectOnLink(running, [route]);
  });
  after(() => cluster?.close());

  const rulesWritten = (host: LabHost, at: number) =>
    host.writeFile(METRICS_FILE, `kubeproxy_sync_proxy_rules_last_timestamp_seconds ${at}\n`);

  /** Waits until lbd has planned for the address, and says why it is not here. */
  const waits = async (host: LabHost) => {
    await cluster
      .lbd(host)
      .waitForStatus(
        ({ addresses }) =>
          addresses.some(({ reason }) => /has booted and cannot forward traffic yet/.test(reason ?? '')),
        { describe: `the reason on ${host.name}` },
      );
    assert.deepEqual(await textsOnLink(host), []);
  };

  test('serves a routed address when kube-proxy has written its rules, and after a restart of lbd at once', async () => {
    const host = withProxy as LabHost;
    await rulesWritten(host, 0);
    const proxy = await host.spawn([process.execPath, '-e', KUBE_PROXY]);
    await proxy.waitForLine(/up/);
    await cluster.startLbd(host, { uptimeS: UPTIME_S });
    await waits(host);
    const other = cluster.lbd(running as LabHost);
    const drain = other.lbctl(['drain', '--wait']);
    const stays = /is drained, but no other host can serve it now/;
    await other.waitForStatus(({ addresses }) => addresses.some(({ reason }) => stays.test(reason ?? '')), {
      describe: 'the drained host to keep the address',
    });
    await rulesWritten(host, 1_782_000_000);
    await expectOnLink(host, [route]);
    await cluster.lbd(host).waitForLog('host.forwards');
    const { stdout, stderr } = await drain;
    assert.match(stdout, /^this host is drained/);
    assert.equal(stderr, '', 'the drain waited for the host that boots');
    await other.lbctl(['undrain']);
    await expectOnLink(running as LabHost, [route]);

    await rulesWritten(host, 0);
    await waitFor(async () => /"boot":/.test(await host.readFile('/var/lib/lbd/subnets.json')), {
      describe: 'the boot in the state directory',
    });
    await cluster.lbd(host).stop('SIGTERM');
    const lbd = await cluster.startLbd(host, { uptimeS: 2 * UPTIME_S });
    await lbd.waitForStatus(({ kubernetes }) => !kubernetes.fromCache && kubernetes.reachable, {
      describe: 'the Services',
    });
    await expectOnLink(host, [route]);
    assert.ok(!lbd.logs.some(({ event, removed }) => event === 'virtual.programmed' && Number(removed) > 0));
  });

  test('serves it without a kube-proxy when its Node is ready in this boot', async () => {
    const host = without as LabHost;
    await cluster.setReady([host], true);
    await cluster.startLbd(host, { uptimeS: UPTIME_S });
    await waits(host);
    const bootID = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
    await cluster.lab.api.expect(
      'PATCH',
      `/api/v1/nodes/${host.name}/status`,
      { status: { nodeInfo: { bootID } } },
      'application/merge-patch+json',
    );
    await expectOnLink(host, [route]);
  });
});
