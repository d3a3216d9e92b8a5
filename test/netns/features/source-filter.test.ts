import assert from 'node:assert/strict';
import { test } from 'node:test';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { RING_VIPS, startRingLab, untilRing } from '../../support/ring-lab.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { waitFor } from '../../support/wait.ts';

const COUNT = 20;
const FILTER_TEXT = /^lbctl: connections .* reset .*source address filter/;

/** Makes the switch drop the hosts' packets from the client's addresses, as port security does. */
function filterSources({ lab, hosts, client }: Cluster) {
  const matches = [`ip saddr ${client.ip}`, `ip6 saddr ${client.ip6}`];
  return Promise.all(hosts.flatMap((from) => matches.map((match) => lab.segment().drop({ from, match }))));
}

function cordon({ lab }: Cluster, { name }: LabHost, unschedulable: boolean) {
  return lab.api.expect(
    'PATCH',
    `/api/v1/nodes/${name}`,
    { spec: { unschedulable } },
    'application/merge-patch+json',
  );
}

test('behind a source filter, a cordon moves no layer 2 VIP and a drain resets, until the filter is gone', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2 });
  context.after(() => cluster.close());
  await cluster.createNodes();
  await cluster.setReady(cluster.hosts, true);
  const nodes = await Nodes.start(cluster.hosts);
  await cluster.startAll();
  const { ip, owner } = await cluster.serve({ name: 'web' });
  const [other = assert.fail()] = cluster.others(owner);
  await nodes.serve({ [ip]: 'Local' });
  await untilOthersPrepared(cluster, ip, owner);
  const faults = await filterSources(cluster);
  const open = await LongConnections.open(cluster.client, ip, COUNT);

  await cordon(cluster, owner, true);
  const explain = async () => (await cluster.lbd(other).lbctl(['explain', ip])).stdout;
  await waitFor(async () => (await explain()).includes('source address filter'), {
    describe: 'the result of the test',
  });
  assert.equal((await open.roundTrip()).alive, COUNT);
  assert.equal(await cluster.ownerOf(ip), owner);

  const { stdout, stderr } = await cluster.lbd(owner).lbctl(['drain', '--wait', '--connections']);
  assert.match(stderr, FILTER_TEXT);
  assert.doesNotMatch(stdout, /connections/);
  await open.closeAndAssert({ ended: COUNT });

  await Promise.all(faults.map((fault) => fault.remove()));
  await cordon(cluster, owner, false);
  await cluster.undrain(owner);
  const later = await LongConnections.open(cluster.client, ip, COUNT);
  assert.equal((await cluster.lbd(other).lbctl(['drain', '--wait'])).stderr, '');
  await later.closeAndAssert();
});

test('behind a source filter, no routed connection hangs when a route goes without a drain', {
  skip: SKIP,
}, async (context) => {
  const { cluster, setPods, routedTo } = await startRingLab();
  context.after(() => cluster.close());
  const { hosts, client } = cluster;
  await filterSources(cluster);
  await cluster.startAll();
  await Promise.all([routedTo(hosts), untilRing(hosts)]);
  const open = await LongConnections.open(client, RING_VIPS, COUNT);
  await setPods(hosts.slice(1));
  await routedTo(hosts.slice(1));
  const { ended, hanging } = await open.close();
  assert.deepEqual([ended > 0, hanging], [true, 0]);
  const { stderr } = await cluster.lbd(hosts[1] ?? assert.fail()).lbctl(['drain']);
  assert.match(stderr, FILTER_TEXT);
});
