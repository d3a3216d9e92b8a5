import assert from 'node:assert/strict';
import { test } from 'node:test';
import { Cluster } from '../../support/cluster.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const POOL = ['10.77.0.200-10.77.0.210', 'fd77::200-fd77::210'];
const DUAL_STACK = { ipFamilies: ['IPv4', 'IPv6'], ipFamilyPolicy: 'RequireDualStack' };
const FIREWALL =
  'table inet wall { chain input { type filter hook input priority 0; th dport 7946 drop; }; }';

/** Creates some Services, and returns their VIPs once each has one owner. */
async function serveAll(cluster: Cluster): Promise<readonly string[]> {
  const { api } = cluster.lab;
  const names = ['a', 'b', 'c', 'd'];
  for (const name of names) await api.createService({ name, spec: DUAL_STACK });
  const vips = (await Promise.all(names.map((name) => api.waitForAddresses(name)))).flatMap(
    ({ addresses }) => addresses,
  );
  await assertOneOwnerEach(cluster, vips);
  return vips;
}

async function assertOneOwnerEach(cluster: Cluster, vips: readonly string[]): Promise<void> {
  const holders = () =>
    Promise.all(vips.map(async (ip) => (await cluster.holders(ip)).map(({ name }) => name)));
  await waitFor(
    async () => {
      const before = await holders();
      assert.deepEqual(
        before.map(({ length }) => length),
        vips.map(() => 1),
      );
      await sleep(3_000);
      assert.deepEqual(await holders(), before);
      return true;
    },
    { describe: 'one lasting owner of each VIP' },
  );
}

function allocatorOf(cluster: Cluster): Promise<LabHost> {
  return waitFor(
    async () => {
      const statuses = await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).status()));
      const [holder, ...others] = new Set(statuses.map(({ kubernetes }) => kubernetes.allocator.holder));
      return others.length === 0 ? cluster.hosts.find(({ name }) => name === holder) : undefined;
    },
    { describe: 'an allocator that all hosts know' },
  );
}

test('hosts without [gossip] have one owner per VIP, also after their switch ports did not forward', {
  skip: SKIP,
}, async (t) => {
  const cluster = await Cluster.start({ hosts: 3 });
  t.after(() => cluster.close());
  const toml = `[[pool]]\nname = "default"\naddresses = ${JSON.stringify(POOL)}\n`;
  for (const host of cluster.hosts) await cluster.startLbd(host, { toml });
  await allocatorOf(cluster);
  const vips = await serveAll(cluster);

  // As with spanning tree, the carrier returns before the port forwards. So no probe is answered.
  const lan = cluster.lab.segment();
  const blocking = await lan.drop({});
  for (const host of cluster.hosts) await lan.carrierDown(host);
  for (const host of cluster.hosts)
    await cluster
      .lbd(host)
      .waitForStatus(({ addresses }) => addresses.every(({ state }) => state !== 'conflict'), {
        describe: 'the loss of the carrier',
      });
  for (const host of cluster.hosts) await lan.carrierUp(host);
  for (const ip of vips)
    await waitFor(async () => (await cluster.holders(ip)).length === 3, { describe: `${ip} on all hosts` });
  await blocking.remove();
  await assertOneOwnerEach(cluster, vips);
});

test('members whose firewall begins to drop gossip have one owner per new VIP', { skip: SKIP }, async (t) => {
  const cluster = await Cluster.start({ hosts: 3, pool: POOL });
  t.after(() => cluster.close());
  await cluster.startAll();
  await allocatorOf(cluster);
  for (const host of cluster.hosts) await host.run(['nft', FIREWALL]);
  for (const host of cluster.hosts) await cluster.joined([host]);
  await serveAll(cluster);
});
