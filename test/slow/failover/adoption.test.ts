import assert from 'node:assert/strict';
import { test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { AdoptionLab } from '../../support/adoption-lab.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import { lbdCommand } from '../../support/lab/lab-lbd.ts';
import { findProblem } from '../../support/outcomes.ts';
import { BINARY, SKIP } from '../../support/scenario.ts';
import { storedService } from '../../support/stored-service.ts';
import { waitFor } from '../../support/wait.ts';

const ARP_PROXY = fileURLToPath(new URL('../../support/stand-ins/arp-proxy.ts', import.meta.url));
const VIPS = ['10.77.0.201', '10.77.0.202', '10.77.0.203', 'fd77::201'];

test("a host adds kube-vip's VIPs when kube-vip removes them from its NIC", { skip: SKIP }, async () => {
  await using lab = await AdoptionLab.start('kube-vip', VIPS);
  const h2 = lab.cluster.lab.host('h2');
  const prefixes = VIPS.map((ip) => (ip.includes(':') ? `${ip}/128 nodad` : `${ip}/32`));
  await h2.ipBatch(prefixes.map((prefix) => `address add ${prefix} dev eth0`));
  const assertConnected = await lab.connect();
  await lab.cluster.startAll();
  await lab.expectOnAllHosts(
    ({ problems, migration, services }) => [
      problems,
      migration,
      services.every(({ reason }) => reason?.includes('already on h2, possibly from kube-vip')),
    ],
    [[], { from: 'kube-vip', hosts: ['h2'], isReady: true, missing: [] }, true],
  );

  await h2.ipBatch(prefixes.map((prefix) => `address del ${prefix} dev eth0`));
  await lab.expectHealthy();
  assert.deepEqual(new Set(await lab.owners()), new Set(['h2']));
  await assertConnected();
  await lab.assertNoWarningEvents();
});

test('a VIP follows kube-vip to the NIC of its next leader', { skip: SKIP }, async () => {
  const vips = VIPS.slice(0, 3);
  await using lab = await AdoptionLab.start('kube-vip', vips);
  for (const host of lab.cluster.hosts.slice(1)) {
    await host.ipBatch(vips.map((ip) => `address add ${ip}/32 dev eth0`));
    if (host.name === 'h2') await lab.cluster.startAll();
    await lab.expectOnAllHosts(({ problems, migration }) => [problems, migration?.hosts], [[], [host.name]]);
    await host.ipBatch(vips.map((ip) => `address del ${ip}/32 dev eth0`));
    await lab.expectHealthy();
    assert.deepEqual(new Set(await lab.owners()), new Set([host.name]));
  }
});

test('a drain says that kube-vip still has VIPs on this host', { skip: SKIP }, async () => {
  const vips = VIPS.slice(0, 3);
  await using lab = await AdoptionLab.start('kube-vip', vips);
  const { cluster } = lab;
  const [h1, h2] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
  await h2.ipBatch(vips.map((ip) => `address add ${ip}/32 dev eth0`));
  await cluster.startAll();
  await lab.expectOnAllHosts(({ migration }) => migration?.hosts, ['h2']);
  assert.match((await cluster.lbd(h2).lbctl(['drain', '--wait'])).stdout, /kube-vip may still serve/);
  assert.match((await cluster.lbd(h1).lbctl(['drain', '--wait'])).stdout, /this host is drained/);
});

test('connections survive a second attempt, after MetalLB has moved the VIPs', { skip: SKIP }, async () => {
  await using lab = await AdoptionLab.start('metallb', VIPS);
  const { cluster } = lab;
  await lab.speak('h1', VIPS);
  await cluster.startAll();
  await lab.expectHealthy(VIPS.map(() => 'adopted'));
  await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).stop()));
  for (const host of cluster.hosts) await host.run([...lbdCommand('lbd', BINARY), 'cleanup']);
  await lab.speak('h1', []);
  await lab.speak('h2', VIPS);
  const assertConnected = await lab.connect();

  await cluster.startAll();
  await lab.expectHealthy(VIPS.map(() => 'adopted'));
  assert.deepEqual(new Set(await lab.owners()), new Set(['h2']));
  await lab.speak('h2', []);
  await assertConnected();
});

test('status says that lbd is missing on the node that serves a VIP', { skip: SKIP }, async () => {
  await using lab = await AdoptionLab.start('metallb', VIPS);
  const { cluster } = lab;
  const h3 = cluster.lab.host('h3');
  await cluster.setEndpoints('web0', [h3]);
  await lab.speak('h3', VIPS);
  for (const lbd of await Promise.all(cluster.others(h3).map((host) => cluster.startLbd(host)))) {
    const { problems, migration } = await lbd.waitForStatus(
      ({ election }) =>
        election?.owners.filter(({ predecessor }) => predecessor?.state === 'unknown-machine').length ===
        VIPS.length,
      { describe: 'VIPs on a machine without lbd' },
    );
    assert.deepEqual(
      [problems, migration?.isReady, migration?.missing[0]],
      [[], false, 'no gossip from h3: if MetalLB runs there, start lbd or open port 7948'],
    );
  }
  await cluster.startLbd(h3);
  await lab.expectHealthy(VIPS.map(() => 'adopted'));
  await lab.assertNoWarningEvents();
  await cluster.setEndpoints('web0', cluster.hosts);
  assert.match((await cluster.lbd(h3).lbctl(['drain', '--wait'])).stdout, /MetalLB may still serve/);
});

test('a VIP that MetalLB moves after its adoption is reported, and its connections survive the switch', {
  skip: SKIP,
}, async () => {
  await using lab = await AdoptionLab.start('metallb', VIPS);
  await lab.speak('h1', VIPS);
  await lab.cluster.startAll();
  await lab.expectHealthy(VIPS.map(() => 'adopted'));
  await lab.speak('h1', []);
  await lab.speak('h2', VIPS);
  await lab.expectOnAllHosts(
    ({ problems }) => [...new Set(problems.map(({ code }) => code))],
    ['address-served-twice'],
  );
  const { mac } = lab.cluster.lab.host('h2').nic('eth0');
  await lab.cluster.client.ipBatch(
    VIPS.map((ip) => `neighbour replace ${ip} lladdr ${mac} dev eth0 nud reachable`),
  );
  const assertConnected = await lab.connect();

  await lab.speak('h2', []);
  await lab.expectHealthy();
  assert.deepEqual(new Set(await lab.owners()), new Set(['h1']));
  await assertConnected();
});

test('going back, no host takes a VIP from a speaker whose lbd has stopped', { skip: SKIP }, async () => {
  await using lab = await AdoptionLab.start('metallb', VIPS);
  const { cluster } = lab;
  const h1 = cluster.lab.host('h1');
  await lab.speak('h1', VIPS);
  await cluster.startAll();
  await lab.expectHealthy(VIPS.map(() => 'adopted'));
  await cluster.lbd(h1).stop();
  await h1.run([...lbdCommand('lbd', BINARY), 'cleanup']);
  for (const host of cluster.others(h1))
    await cluster
      .lbd(host)
      .waitForStatus(
        ({ election }) =>
          election?.members.some(({ state }) => state === 'dead') === true &&
          election.owners.every(({ predecessor }) => predecessor?.state === 'lbd-stopped'),
        { describe: 'VIPs that wait for the speaker' },
      );
  for (const ip of VIPS) assert.deepEqual(await cluster.holders(ip), []);
});

test('a machine that is not a node is a conflict, also with compat', { skip: SKIP }, async () => {
  await using lab = await AdoptionLab.start('metallb', VIPS.slice(0, 1));
  await lab.cluster.client.ipBatch([`address add ${VIPS[0]}/24 dev eth0`]);
  await lab.cluster.startAll();
  await lab.expectOnAllHosts(
    ({ problems, migration }) => [problems.some(({ code }) => code === 'address-conflict'), migration],
    [true, undefined],
  );
});

test('without compat, the owner reports a conflict, and takes over when the speaker exits', {
  skip: SKIP,
}, async (context) => {
  const cluster = await Cluster.start({ hosts: 2, pool: ['10.77.0.200-10.77.0.220'] });
  context.after(() => cluster.close());
  const [ip = ''] = VIPS;
  await cluster.lab.apiServer.load([storedService('web', [ip])], { checked: false });
  // The owner cannot hear its own host, so both answer.
  const speakers = await Promise.all(
    cluster.hosts.map((host) => host.spawn([process.execPath, ARP_PROXY, ip, macOf(host)])),
  );
  for (const speaker of speakers) await speaker.waitForLine(/answering/);
  await cluster.startAll();
  await waitFor(
    async () => {
      const statuses = await Promise.all(cluster.hosts.map((host) => cluster.lbd(host).status()));
      return statuses.some((status) =>
        findProblem(status, 'address-conflict', { detail: /another load balancer/ }),
      );
    },
    { describe: 'the conflict' },
  );
  assert.deepEqual(await cluster.holders(ip), []);
  for (const speaker of speakers) speaker.kill('SIGKILL');
  await cluster.ownerOf(ip);
});
