import assert from 'node:assert/strict';
import { readFileSync } from 'node:fs';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { explanationOf } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { expectOnLink, textsOnLink } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const METRICS_FILE = '/run/kube-proxy-metrics';
/** kube-proxy's metrics, as its default address shows them on that host. */
const KUBE_PROXY = `require('node:http')
  .createServer((_, response) => response.end(require('node:fs').readFileSync('${METRICS_FILE}')))
  .listen(10249, '127.0.0.1', () => console.log('up'))`;
const UPTIME_S = 10;

const isRemoval = ({ event, removed }: Readonly<Record<string, unknown>>) =>
  event === 'virtual.programmed' && Number(removed) > 0;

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
        ({ addresses }) => addresses.some(({ reason }) => /booted .*cannot forward/.test(reason ?? '')),
        { describe: `the reason on ${host.name}` },
      );
    assert.deepEqual(await textsOnLink(host), []);
  };

  test('serves a routed VIP once kube-proxy has written its rules, and at once after a restart of lbd', async () => {
    const host = withProxy as LabHost;
    await rulesWritten(host, 0);
    const proxy = await host.spawn([process.execPath, '-e', KUBE_PROXY]);
    await proxy.waitForLine(/up/);
    await cluster.startLbd(host, { uptimeS: UPTIME_S });
    await waits(host);
    const other = cluster.lbd(running as LabHost);
    const drain = other.lbctl(['drain', '--wait']);
    const stays = /drained.* no better host/;
    await other.waitForStatus(({ addresses }) => addresses.some(({ reason }) => stays.test(reason ?? '')), {
      describe: 'the drained host to keep the address',
    });
    await rulesWritten(host, 1_782_000_000);
    await expectOnLink(host, [route]);
    await cluster.lbd(host).waitForLog('host.forwards');
    const { stdout, stderr } = await drain;
    assert.match(stdout, /^this host is drained/);
    assert.doesNotMatch(stderr, /no other host|not moved/, 'the drain waited for the host that boots');
    await other.lbctl(['undrain']);
    await expectOnLink(running as LabHost, [route]);
    assert.equal(other.logs.filter(isRemoval).length, 1, 'the drained host removed the VIP twice');

    await rulesWritten(host, 0);
    await waitFor(
      async () => /"forwarding":\{"boot":/.test(await host.readFile('/var/lib/lbd/subnets.json')),
      {
        describe: 'the boot in the state directory',
      },
    );
    await cluster.lbd(host).stop('SIGTERM');
    const lbd = await cluster.startLbd(host, { uptimeS: 2 * UPTIME_S });
    await lbd.waitForStatus(({ kubernetes }) => !kubernetes.fromCache && kubernetes.reachable, {
      describe: 'the Services',
    });
    await expectOnLink(host, [route]);
    assert.ok(!lbd.logs.some(isRemoval));
  });

  test('serves a routed VIP without kube-proxy once its Node is ready in this boot', async () => {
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

/** Accepts every connection, as a transparent proxy on the gateway does. */
const ACCEPTS_ALL = `require('node:net').createServer((socket) => socket.on('error', () => {}))
  .listen(8080, '::', () => console.log('up'))`;
const NODE_PORT = 30_080;
const MERGE = 'application/merge-patch+json';

test('a slow server without kube-proxy gets VIPs when connections pass its CNI and its Service proxy', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['10.77.0.200-10.77.0.220'] });
  t.after(() => cluster.close());
  const [running, booting] = cluster.hosts as [LabHost, LabHost];
  const { api } = cluster.lab;
  await Nodes.start(cluster.hosts);
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  const bootID = readFileSync('/proc/sys/kernel/random/boot_id', 'utf8').trim();
  await api.expect(
    'PATCH',
    `/api/v1/nodes/${booting.name}/status`,
    { status: { nodeInfo: { bootID } } },
    MERGE,
  );
  await cluster.startLbd(running);

  const families = [
    { addressType: 'IPv4', pod: '10.244.1.2', route: `10.244.1.0/24 via ${running.ip}` },
    { addressType: 'IPv6', pod: 'fd24:1::2', route: `fd24:1::/64 via ${running.ip6}` },
  ];
  await api.createService({ name: 'web', spec: { ports: [{ port: 80, nodePort: NODE_PORT }] } });
  for (const { addressType, pod } of families)
    await api.expect('POST', '/apis/discovery.k8s.io/v1/namespaces/default/endpointslices', {
      apiVersion: 'discovery.k8s.io/v1',
      kind: 'EndpointSlice',
      metadata: { name: addressType.toLowerCase(), labels: { 'kubernetes.io/service-name': 'web' } },
      addressType,
      endpoints: [{ addresses: [pod], nodeName: running.name }],
      ports: [{ port: 8080 }],
    });
  const [vip = ''] = (await api.waitForAddresses('web')).addresses;

  await booting.ipBatch(families.map(({ route }) => `route del ${route}`));
  const gateway = cluster.lab.host('api');
  await gateway.ipBatch(['addr add 10.244.1.2/32 dev lo', 'addr add fd24:1::2/128 dev lo nodad']);
  await (await gateway.spawn([process.execPath, '-e', ACCEPTS_ALL])).waitForLine(/up/);
  const state = { format: 1, forwarding: { boot: 'earlier', hasProxy: false } };
  await booting.writeFile('/var/lib/lbd/subnets.json', JSON.stringify(state));
  const lbd = await cluster.startLbd(booting, { uptimeS: 600 });
  await cluster.joined();
  const drain = cluster.lbd(running).lbctl(['drain', '--wait']);

  const waitsFor = async (target: RegExp) => {
    await lbd.waitForStatus(({ host }) => target.test(host.waitsFor ?? ''), {
      describe: `a boot test like ${target}`,
    });
    assert.deepEqual(await cluster.holders(vip), [running]);
  };
  for (const { addressType, route } of families) {
    await waitsFor(new RegExp(`${addressType} .*pod .*another node`));
    await booting.ipBatch([`route add ${route}`]);
  }
  await waitsFor(/IPv4 .*NodePort/);
  assert.ok((await lbd.status()).problems.some(({ code }) => code === 'host-booting'));
  assert.match((await lbd.lbctl(['status'], { mayFail: true })).stdout, /booting +waiting for an IPv4/);
  assert.match((await explanationOf(lbd, vip)).waitsFor ?? '', /IPv4 .*NodePort/);

  const rule = `fib daddr type local tcp dport ${NODE_PORT} dnat to 10.244.1.2:8080`;
  await booting.run([
    'nft',
    `table ip proxy { chain output { type nat hook output priority -100; ${rule}; }; }`,
  ]);
  assert.equal((await lbd.waitForLog('host.forwards'))['note'], undefined);
  await drain;
  assert.deepEqual(await cluster.holders(vip), [booting]);
});
