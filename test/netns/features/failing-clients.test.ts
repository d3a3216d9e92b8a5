import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { PATIENCE_MS } from '../../../src/features/service-probe/checks.ts';
import { NewConnections } from '../../support/clients/new-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import { undo } from '../../support/doctor-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { listed } from '../../support/nft-listing.ts';
import { addFaultRule, blockForwardChain } from '../../support/node-faults.ts';
import { loggedProblem, waitForNoProblem, waitForProblem } from '../../support/outcomes.ts';
import { ProbeCounter } from '../../support/probe-counter.ts';
import { inPod, knock, serve, startNodes, warnedVips } from '../../support/probe-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import type { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const METRICS = 'http://127.0.0.1:7472';
const OCCUPY_TABLE = join(import.meta.dirname, '../../support/occupy-table.ts');

describe('clients as the evidence, on two hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  let h1: LabHost;
  let h2: LabHost;
  /** h1 owns all. `single` has its only pod there. */
  let vips: Record<'web' | 'local' | 'single', string>;

  const probeCount = async () => {
    const counter = new ProbeCounter();
    await counter.read(cluster.hosts);
    return counter.sent;
  };
  const ownersOf = (...ips: readonly string[]) =>
    Promise.all(ips.map(async (ip) => (await cluster.ownerOf(ip)).name));

  before(async () => {
    const pool = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
    cluster = await Cluster.start({
      hosts: 2,
      others: ['stranger'],
      pool,
      toml: '[metrics]\nlisten = "127.0.0.1:7472"\n',
    });
    [h1, h2] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
    nodes = await startNodes(cluster);
    await cluster.startAll();
    await cluster.drain(h2);
    const [, web = ''] = await serve(cluster, { name: 'web' });
    const [local = ''] = await serve(cluster, { name: 'local', spec: { externalTrafficPolicy: 'Local' } });
    const [single = '', singleV6 = ''] = await serve(cluster, { name: 'single' }, [{ host: h1 }]);
    vips = { web, local, single };
    await nodes.serve({ [web]: 'Cluster', [local]: 'Local' });
    const toPod = `ip daddr ${single} tcp dport 80 meta mark set 0x4000 dnat to 10.244.1.2:8080`;
    for (const host of cluster.hosts)
      for (const hook of ['prerouting', 'output'])
        await host.run([
          'nft',
          `table ip single { chain ${hook} { type nat hook ${hook} priority -100; ${toPod}; }; }`,
        ]);
    assert.deepEqual(await ownersOf(web, local, single, singleV6), ['h1', 'h1', 'h1', 'h1']);
    await cluster.undrain(h2);
    await waitFor(async () => (await listed(h1, 'set ip lbd-observer ports')).includes(single), {
      describe: 'the observer',
    });
  });
  after(() => cluster.close());

  test('no probe is sent without clients, and one for each port that has answered them', async () => {
    await sleep(6_000);
    assert.equal(await probeCount(), 0);
    await using _clients = await knock(cluster.client, Object.values(vips));
    await waitFor(async () => (await probeCount()) >= 3, { describe: 'the probes', everyMs: 500 });
    await sleep(3_000);
    assert.equal(await probeCount(), 3);
  });

  test('a Local Service whose pod is overloaded stays', async () => {
    await using _stall = undo(await addFaultRule(h1, 'input', 'tcp flags syn drop', inPod(h1)));
    const before = await probeCount();
    await using _clients = await knock(cluster.client, [vips.local]);
    await sleep(PATIENCE_MS / 2);
    assert.ok((await probeCount()) > before);
    assert.deepEqual(await ownersOf(vips.local), ['h1']);
  });

  test('if no host answers, all report an outage, stay ready, and move nothing', async () => {
    const { api } = cluster.lab;
    await using _clients = await knock(cluster.client, [vips.web]);
    const repairs = await Promise.all(
      cluster.hosts.map((host) =>
        addFaultRule(host, 'input', 'meta nfproto ipv6 tcp dport 8080 drop', inPod(host)),
      ),
    );
    for (const host of cluster.hosts) {
      const { severity } = await waitForProblem(cluster.lbd(host), 'service-unanswered', {
        service: 'default/web',
      });
      assert.equal(severity, 'error');
      assert.match(
        (await host.run(['curl', '-sf', `${METRICS}/metrics`])).stdout,
        /^lbd_service_unanswered\{name="default\/web"\} 1$/m,
      );
      await host.run(['curl', '-sf', `${METRICS}/readyz`]);
    }
    await waitFor(
      async () =>
        (await api.getService('web')).status?.conditions?.some(({ reason }) => reason === 'Unanswered'),
      { describe: 'the condition' },
    );
    await waitFor(async () => (await api.eventsOf('web')).some((text) => text.startsWith('Unanswered')), {
      describe: 'the Event',
    });
    assert.deepEqual(await ownersOf(vips.web), ['h1']);
    await Promise.all(repairs.map((repair) => repair()));
    for (const host of cluster.hosts) await waitForNoProblem(cluster.lbd(host), 'service-unanswered');
  });

  // `single` has been idle for a while. If its steady clients had just lost their answers, that would be a fault.
  test('a policy that refuses a stranger and the nodes moves nothing, while other clients are served', async () => {
    const policy = `oifname pod0 ct state new ct original ip daddr ${vips.single} ip saddr != ${cluster.client.ip} drop`;
    await using _policy = undo(await addFaultRule(h1, 'forward', policy));
    await using _clients = await knock(cluster.client, [vips.local]);
    await using _stranger = await knock(cluster.lab.host('stranger'), [vips.single]);
    await sleep(PATIENCE_MS + 3_000);
    assert.deepEqual([await ownersOf(vips.single), warnedVips(cluster)], [['h1'], []]);
  });

  test('the VIPs with failing clients leave a host that stops forwarding, before any warning', async () => {
    await using _clients = await knock(cluster.client, [vips.web, vips.local]);
    await using _fault = undo(await blockForwardChain(h1));
    for (const vip of [vips.web, vips.local]) await movedFrom(cluster, vip, h1);
    const warning = await loggedProblem(cluster.lbd(h1), 'probe-failed', { address: vips.web });
    const dropped = cluster
      .lbd(h1)
      .logs.findLast(({ event, ip }) => event === 'address.dropped' && ip === vips.web);
    assert.ok(
      dropped && String(dropped['time']) < String(warning['time']),
      JSON.stringify([dropped, warning]),
    );
  });

  test('the observer notes the datagrams that leave for a pod, and not those that are dropped', async () => {
    const [vip = ''] = await serve(cluster, {
      name: 'syslog',
      spec: { ports: [{ port: 80, protocol: 'UDP' }] },
    });
    await nodes.serve({ [vip]: 'Cluster' });
    const owner = await cluster.ownerOf(vip);
    await using _clients = await NewConnections.start(cluster.client, {
      targets: [{ ip: vip, port: 80, protocol: 'UDP' }],
    });
    const untilNoted = (is: boolean) =>
      waitFor(async () => (await listed(owner, 'set ip lbd-observer forwarded')).includes(vip) === is, {
        describe: `noted: ${is}`,
      });
    await untilNoted(true);
    await using _fault = undo(await blockForwardChain(owner));
    await untilNoted(false);
  });

  test("status says so if the kernel rejects the observer's table", async () => {
    await cluster.lbd(h2).stop();
    await (await h2.spawn([process.execPath, OCCUPY_TABLE, 'lbd-observer'])).waitForLine(/occupied/);
    await waitForProblem(await cluster.startLbd(h2), 'clients-not-observed');
  });
});
