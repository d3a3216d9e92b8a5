import assert from 'node:assert/strict';
import { test } from 'node:test';
import { followOwner } from '../../support/clients/follow-owner.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import { Cluster } from '../../support/cluster.ts';
import { untilOthersPrepared } from '../../support/former-owners.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { findProblem, loggedProblem, waitForProblem } from '../../support/outcomes.ts';
import { serve, startNodes } from '../../support/probe-lab.ts';
import { RING_VIPS, startRingLab, untilRing } from '../../support/ring-lab.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { reportSync, startProxyProcess } from '../../support/stand-ins/kube-proxy-process.ts';

const COUNT = 10;

/** A network namespace cannot have a small table of its own. So a rule right after conntrack drops what a full one would. */
function fillConntrack(host: LabHost): Promise<unknown> {
  const chains = ['prerouting', 'output'].map(
    (hook) => `chain ${hook} { type filter hook ${hook} priority -199; ct state new drop; };`,
  );
  return host.run(['nft', `table inet full { ${chains.join(' ')} }`]);
}

test('a VIP leaves a host with a full conntrack table, with its connections, but not the next such host', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 3, pool: [...POOL, 'fd77::200-fd77::220'] });
  context.after(() => cluster.close());
  const nodes = await startNodes(cluster);
  await cluster.startAll();
  const [ip = ''] = await serve(cluster, { name: 'web' });
  await nodes.serve({ [ip]: 'Cluster' });
  const first = await cluster.ownerOf(ip);
  await untilOthersPrepared(cluster, ip, first);
  const open = await LongConnections.open(cluster.client, ip, COUNT);

  await fillConntrack(first);
  await waitForProblem(cluster.lbd(first), 'conntrack-full');
  const second = await followOwner(cluster, ip, first);
  await waitForProblem(cluster.lbd(second), 'member-not-forwarding', {
    host: first.name,
    detail: /conntrack/,
  });
  await (await LongConnections.open(cluster.client, ip, COUNT)).closeAndAssert();
  await open.closeAndAssert();

  await fillConntrack(second);
  await loggedProblem(cluster.lbd(second), 'conntrack-full');
  await waitForProblem(cluster.lbd(second), 'address-not-forwarded', { address: ip, detail: /conntrack/ });
  assert.deepEqual(await cluster.holders(ip), [second]);
  for (const host of cluster.hosts) {
    const status = await cluster.lbd(host).status();
    for (const code of ['kube-proxy-down', 'member-kube-proxy-down', 'forwarding-test-blocked'] as const)
      assert.equal(findProblem(status, code), undefined);
  }
});

test("a host with a full conntrack table withdraws its routes, and still passes on other hosts' connections", {
  skip: SKIP,
}, async (context) => {
  const { cluster, setPods, routedTo } = await startRingLab();
  context.after(() => cluster.close());
  const [h1, h2, h3] = [cluster.lab.host('h1'), cluster.lab.host('h2'), cluster.lab.host('h3')];
  for (const host of cluster.hosts) {
    await startProxyProcess(host);
    await reportSync(host, Date.now(), Date.now());
  }
  await cluster.startAll();
  await untilRing(cluster.hosts);
  const serveOn = (...hosts: readonly LabHost[]) => setPods(hosts).then(() => routedTo(hosts));
  const openOn = (host: LabHost) =>
    serveOn(host).then(() => LongConnections.open(cluster.client, RING_VIPS, COUNT, 'idle'));
  const open = [await openOn(h1), await openOn(h2)];
  await serveOn(h1, h3);

  await fillConntrack(h1);
  await waitForProblem(cluster.lbd(h1), 'conntrack-full');
  // From h3, the ring leads through h1 to h2.
  await routedTo([h3]);
  for (const connections of open) await connections.roundTrip();
  for (const connections of open) await connections.closeAndAssert();
});
