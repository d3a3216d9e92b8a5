import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import { movedFrom } from '../../support/cluster-waits.ts';
import { doctor, undo } from '../../support/doctor-lab.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForNoProblem } from '../../support/outcomes.ts';
import {
  breakVip,
  inPod,
  podIps,
  probe,
  serve,
  startNodes,
  untilAnswered,
  waitForWarning,
  warnedVips,
} from '../../support/probe-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const METRICS = '[metrics]\nlisten = "127.0.0.1:7472"\n';

describe('the Service probe, on two hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let vips: readonly string[];
  let vip: string;
  let owner: LabHost;
  let other: LabHost;

  before(async () => {
    const pool = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
    cluster = await Cluster.start({ hosts: 2, pool, toml: METRICS });
    const nodes = await startNodes(cluster);
    await cluster.startAll();
    vips = await serve(cluster, { name: 'web' });
    await nodes.serve(Object.fromEntries(vips.map((ip) => [ip, 'Cluster'])));
    vip = vips[0] ?? '';
    owner = await cluster.ownerOf(vip);
    other = cluster.others(owner)[0] ?? assert.fail();
    await untilAnswered(cluster, vips);
  });
  after(() => cluster.close());

  const onAll = (argv: (host: LabHost) => readonly string[]) =>
    Promise.all(cluster.hosts.map(async (host) => (await host.run(argv(host))).stdout));
  const counter = (name: string) => ['nstat', '--ignore', '--noupdate', '--zeros', name];

  test('a probe opens no connection, causes no stray reset or ARP request, and leaves no socket', async () => {
    for (const host of cluster.hosts)
      await cluster.lbd(host).waitForStatus(({ host: { forwarding } }) => forwarding?.v6 === 'proven', {
        describe: 'the end of the forwarding test, whose connections the pods do accept',
      });
    const counts = async () => [
      await onAll((host) => [...inPod(host), ...counter('TcpPassiveOpens')]),
      await onAll(() => counter('TcpOutRsts')),
    ];
    const before = await counts();
    await untilAnswered(cluster, vips);
    assert.deepEqual(await counts(), before);
    for (const ip of vips)
      assert.deepEqual(await onAll(() => ['ip', 'neighbour', 'show', 'to', ip]), ['', '']);
    const sockets = async () => (await onAll(() => ['ss', '--packet', '--all', '--numeric'])).join();
    await waitFor(async () => !/\[2048\]/.test(await sockets()), { describe: 'the packet sockets to close' });
  });

  test('doctor on either host finds an owner whose firewall drops forwarded packets', async () => {
    await owner.run([
      'nft',
      'table ip docker { chain forward { type filter hook forward priority 0; policy drop; }; }',
    ]);
    await using _end = undo(() => owner.run(['nft', 'delete table ip docker']));
    // The owner's pod is lost to both hosts. If chance sent most probes there, the other host would not do clearly better.
    const toOwnPod = `ip daddr ${vip} tcp dport 80 dnat to ${podIps({ host: other })[0]}:8080`;
    await other.run([
      'nft',
      `table ip own-pod { chain services { type nat hook prerouting priority -101; ${toOwnPod}; }; }`,
    ]);
    await using _rule = undo(() => other.run(['nft', 'delete table ip own-pod']));
    const expected = new RegExp(`^ERROR +Traffic .* fails through ${owner.name}, .*forward chain`, 'm');
    for (const host of cluster.hosts) {
      const text = await doctor(host, ['default/web']);
      assert.match(text, expected);
      assert.match(text, new RegExp(`through ${owner.name} \\(owner\\) +0 of 32 probes answered`));
    }
  });

  test('a host that this one cannot reach is not blamed', async () => {
    const fault = await cluster.lab.segment('lan').drop({ from: other, to: owner, match: 'tcp flags syn' });
    await using _end = undo(() => fault.remove());
    const reason = (await probe(other, vip))[owner.name] ?? '';
    assert.ok(reason.includes(owner.ip), reason);
  });

  test('a VIP that fails through its owner moves, and its former owner is reported everywhere until it recovers', async () => {
    const { api } = cluster.lab;
    const untilAnnounced = (reason: string) =>
      waitFor(
        async () =>
          (await api.getService('web')).status?.conditions?.some(
            (each) => each.type === 'lbd.io/Announced' && each.reason === reason,
          ),
        { describe: `the reason ${reason}` },
      );
    const repair = await breakVip(owner, vip);
    await waitForWarning(cluster, { address: vip, host: owner.name });
    await movedFrom(cluster, vip, owner);
    await untilAnnounced('Announced');
    await waitFor(async () => (await api.eventsOf('web')).some((text) => text.startsWith('ProbeFailed')), {
      describe: 'the Event',
    });
    for (const metrics of await onAll(() => ['curl', '-sf', 'http://127.0.0.1:7472/metrics']))
      assert.ok(metrics.includes(`\nlbd_service_probe_failures{owner="${owner.name}"} 1\n`));
    assert.match((await cluster.lbd(other).lbctl(['explain', vip])).stdout, /not answer probes/);
    assert.deepEqual(warnedVips(cluster), [vip]);

    await repair();
    for (const host of cluster.hosts) await waitForNoProblem(cluster.lbd(host), 'probe-failed');
    assert.equal(await cluster.ownerOf(vip), other);
  });

  test('a failback waits for a host that drops the packets of the VIP, and explain says why', async () => {
    await using _end = undo(await breakVip(owner, vip));
    await cluster.labelNode(owner, { edge: 'yes' });
    await cluster.lab.api.patchService('web', {
      metadata: { annotations: { 'lbd.io/prefer-nodes': 'edge=yes' } },
    });
    await waitFor(
      async () => /probe for this/.test((await cluster.lbd(other).lbctl(['explain', vip])).stdout),
      { describe: 'the failed proof' },
    );
    assert.equal(await cluster.ownerOf(vip), other);
  });
});
