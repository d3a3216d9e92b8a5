import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { SKIP } from '../../support/scenario.ts';
import { listPods, Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { expectOnLink } from '../../support/virtual-lab.ts';
import { waitFor } from '../../support/wait.ts';

const VIPS = { web: '10.77.0.200', pinned: '10.77.0.201', routed: '203.0.113.1', routed6: '2001:db8:7::1' };
const [ROUTE, ROUTE6] = [`${VIPS.routed}/32`, `${VIPS.routed6}/128`];

/** h1 and h2 are nodes with a pod each, and h1 is preferred. h3 is not a node. */
describe('a host that cannot forward', { skip: SKIP }, () => {
  let cluster: Cluster;
  let nodes: Nodes;
  let [h1, h2, h3] = [] as unknown as [LabHost, LabHost, LabHost];
  const rules = Object.fromEntries(Object.values(VIPS).map((ip) => [ip, 'Cluster' as const]));

  const stateIs = (host: LabHost, v4: string, v6 = v4) =>
    cluster
      .lbd(host)
      .waitForStatus(({ host: { forwarding } }) => forwarding?.v4 === v4 && forwarding.v6 === v6, {
        describe: `${host.name} to be ${v4} and ${v6}`,
      });
  const isOn = (host: LabHost) =>
    waitFor(async () => (await cluster.ownerOf(VIPS.web)) === host, { describe: `the VIP on ${host.name}` });
  const announcedIs = (reason: string) =>
    waitFor(
      async () => JSON.stringify(await cluster.lab.api.getService('pinned')).includes(`"reason":"${reason}"`),
      {
        describe: `the reason ${reason}`,
      },
    );

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      pool: ['10.77.0.200-10.77.0.220', '203.0.113.0/28', '2001:db8:7::/120'],
    });
    [h1, h2, h3] = cluster.hosts as [LabHost, LabHost, LabHost];
    nodes = await Nodes.start([h1, h2]);
    await nodes.serveByIptables(rules);
    await cluster.createNodes([h1, h2]);
    await cluster.labelNode(h1, { edge: 'yes' });
    await cluster.startAll();
    const selectors = {
      web: { 'lbd.io/prefer-nodes': 'edge=yes' },
      pinned: { 'lbd.io/node-selector': 'edge=yes' },
    };
    for (const [name, ip] of Object.entries(VIPS)) {
      const addressType = ip.includes(':') ? 'IPv6' : 'IPv4';
      const annotations = { 'lbd.io/addresses': ip, ...selectors[name as keyof typeof selectors] };
      await cluster.lab.api.createService({ name, annotations, spec: { ipFamilies: [addressType] } });
      await listPods(cluster.lab, name, ip, [h1, h2]);
    }
    for (const host of [h1, h2]) await stateIs(host, 'proven');
    await isOn(h1);
  });
  after(() => cluster?.close());

  test('because it is not a node gets no VIP, and raises no problem', async () => {
    await expectOnLink(h1, [ROUTE, ROUTE6]);
    await expectOnLink(h3, []);
    assert.match((await cluster.lbd(h1).lbctl(['explain', VIPS.web])).stdout, /h3 .*not a Kubernetes node/);
    await stateIs(h3, 'unknown');
  });

  test('is not confused with one whose firewall blocks only the test', async () => {
    await h1.run([
      'nft',
      'table inet own { chain output { type filter hook output priority 0; tcp dport 8080 drop; }; }',
    ]);
    await cluster.setReady([h1], true);
    await stateIs(h1, 'unknown');
    assert.doesNotMatch((await cluster.lbd(h1).lbctl(['members', '--json'])).stdout, /unreachedPods/);
    await h1.run(['nft', 'delete table inet own']);
    await cluster.setReady([h1], false);
    await stateIs(h1, 'proven');
  });

  test('for lack of routes gives up the VIPs of that IP family, and reports the one that must stay', async () => {
    const route = `10.244.2.0/24 via ${h2.ip}`;
    await h1.ipBatch([`route del ${route}`]);
    await stateIs(h1, 'failing', 'proven');
    await expectOnLink(h1, [ROUTE6]);
    await isOn(h2);
    const { why, forwardingFault } = await cluster.lbd(h2).waitForLog('gossip.moved');
    assert.deepEqual([why, forwardingFault], ['not-forwarding', 'no-pods']);
    await announcedIs('HostFailing');
    const codesOn = async (host: LabHost) =>
      (await cluster.lbd(host).status()).problems.map(({ code }) => code);
    assert.ok((await codesOn(h1)).includes('host-not-forwarding'));
    assert.ok((await codesOn(h2)).includes('address-not-forwarded'));
    const published = () => cluster.lab.api.expect('GET', '/api/v1/namespaces/kube-system/configmaps');
    await waitFor(async () => JSON.stringify(await published()).includes('host-not-forwarding'), {
      describe: 'lbd-status',
    });
    await h1.ipBatch([`route add ${route}`]);
    await expectOnLink(h1, [ROUTE, ROUTE6]);
    await announcedIs('Announced');
  });

  test("for lack of kube-proxy's rules gives its VIPs up, and the other hosts name it", async () => {
    await h2.run(['sh', '-ec', 'nft flush table ip kube-proxy; iptables -t nat -F']);
    await stateIs(h2, 'failing', 'proven');
    await expectOnLink(h2, [ROUTE6]);
    await isOn(h1);
    const lbd = cluster.lbd(h1);
    await waitForProblem(lbd, 'member-not-forwarding', { host: 'h2' });
    assert.match((await lbd.lbctl(['status'])).stdout, /^h1: .*; h2 cannot forward traffic\n/);
    const systemdLine = () =>
      lbd.notifications.received.findLast(({ text }) => text.startsWith('STATUS='))?.text;
    await waitFor(() => systemdLine()?.startsWith('STATUS=h2 cannot forward traffic; '), {
      describe: 'the line for systemd',
    });
  });
});
