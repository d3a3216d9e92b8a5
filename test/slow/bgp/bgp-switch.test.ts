import assert from 'node:assert/strict';
import { test } from 'node:test';
import { OUTAGE_AFTER_MS } from '../../../src/daemon/state/hosts/outage-watch.ts';
import { switchLab, VIP } from '../../support/bgp/switch-lab.ts';
import { LongConnections } from '../../support/clients/long-connections.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { SKIP } from '../../support/scenario.ts';
import { Nodes } from '../../support/stand-ins/kube-proxy.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const ruleset = async (host: LabHost) => (await host.run(['nft', 'list', 'ruleset'])).stdout;
const hasDelay = async (host: LabHost) => (await ruleset(host)).includes('lbd-migration');

test('lbd waits beside an old speaker without a problem, and takes its session over once', {
  skip: SKIP,
}, async () => {
  await using lab = await switchLab(1);
  const { cluster, router } = lab;
  const host = cluster.lab.host('h1');
  // BIRD gives a session with graceful restart to whichever program connects.
  const old = await lab.startOld(host, 'graceful');
  await router.routes.until(VIP, [host]);
  const lbd = await lab.startLbd(host, 'bfd = "3s"');
  await lab.untilWaiting(host);
  await sleep(OUTAGE_AFTER_MS + 2_000);
  const { problems, bgp } = await lab.untilWaiting(host);
  assert.deepEqual(
    problems.filter(({ code }) => code !== 'config-warning'),
    [],
  );
  assert.equal(bgp?.peers[0]?.heldBy, 'MetalLB');
  assert.match((await lbd.lbctl(['bgp'])).stdout, /waiting .*MetalLB has the session/);
  const explanation = (await lbd.lbctl(['explain', 'web'])).stdout;
  assert.doesNotMatch(explanation, /served by MetalLB/);
  assert.match(explanation, /MetalLB has the session/);
  const runsBfd = async () => (await host.run(['ss', '-Huan', 'sport = :3784'])).stdout !== '';
  assert.equal(await runsBfd(), false);
  assert.equal((await router.heard(host)).sessions, 1);

  await old.stop('SIGKILL');
  assert.equal((await lab.untilEstablished(host)).bgp?.peers[0]?.heldBy, undefined);
  assert.equal(await runsBfd(), true);
  assert.deepEqual(router.routes.lossesSince(VIP, 0), []);

  await lbd.stop('SIGTERM');
  await router.routes.until(VIP, []);
  await lab.startOld(host);
  await router.routes.until(VIP, [host]);
  const next = await lab.startLbd(host);
  await next.waitForStatus(({ bgp }) => /already has a session/.test(bgp?.peers[0]?.reason ?? ''), {
    describe: 'a conflict, because the migration is over',
  });
  assert.equal(await hasDelay(host), false);
});

test('lbd leaves the session to an old speaker that has taken it back', { skip: SKIP }, async () => {
  await using lab = await switchLab(1);
  const host = lab.cluster.lab.host('h1');
  const lbd = await lab.startLbd(host);
  await lab.untilEstablished(host);
  assert.equal(await hasDelay(host), false);
  const old = await lab.startOld(host, 'graceful');
  await lbd.waitForStatus(({ bgp }) => /has taken the session/.test(bgp?.peers[0]?.reason ?? ''), {
    describe: 'lbd to yield',
  });
  await waitFor(() => hasDelay(host), { describe: 'the rules for stray packets' });
  await sleep(3_000);
  assert.equal((await lab.router.heard(host)).sessions, 2);
  await old.stop('SIGKILL');
  await lab.untilEstablished(host);
});

test('a waiting host drops stray packets at first, and resets their connections if that lasts', {
  skip: SKIP,
}, async () => {
  await using lab = await switchLab(2);
  const { cluster, router } = lab;
  const [h1, h2] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
  await (await Nodes.start(cluster.hosts)).serve({ [VIP]: 'Local' });
  await Promise.all(cluster.hosts.map((host) => lab.startOld(host)));
  await router.routes.until(VIP, cluster.hosts);
  // The ring would pass the stray packets on to their host.
  await Promise.all(cluster.hosts.map((host) => lab.startLbd(host, '[virtual]\nkeep_connections = false')));
  await Promise.all(cluster.hosts.map(lab.untilWaiting));
  await waitFor(() => hasDelay(h2), { describe: 'the rules on h2' });
  const via = ({ ip }: LabHost) => `ip route replace ${VIP} via ${ip}`;
  await cluster.client.run(['sh', '-c', via(h1)]);
  const connections = await LongConnections.open(cluster.client, VIP, 5);
  await cluster.client.run(['sh', '-c', `${via(h2)}; sleep 0.5; ${via(h1)}`]);
  assert.equal((await connections.roundTrip()).alive, 5);

  await cluster.client.run(['sh', '-c', via(h2)]);
  await connections.closeAndAssert({ ended: 5 });
  await cluster.lbd(h2).stop('SIGKILL');
  await waitFor(async () => !(await hasDelay(h2)), { describe: 'the rules to vanish with lbd' });
});

test('a host is ready for the switch only while all hosts are', { skip: SKIP }, async () => {
  await using lab = await switchLab(2);
  const { cluster, router } = lab;
  const [h1, h2] = [cluster.lab.host('h1'), cluster.lab.host('h2')];
  await Promise.all(cluster.hosts.map((host) => lab.startOld(host)));
  await router.routes.until(VIP, cluster.hosts);
  const lbd = await lab.startLbd(h1);
  const untilMissing = (text: RegExp) =>
    lbd.waitForStatus(({ migration }) => text.test(migration?.missing.join() ?? ''), { describe: `${text}` });
  await untilMissing(/no gossip from h2/);
  const waiting = lbd.lbctl(['status', '--wait-for-switch']);
  const second = await lab.startLbd(h2);
  assert.match((await waiting).stdout, /ready for the switch/);
  assert.equal((await lab.untilWaiting(h1)).services[0]?.state, 'allocated');

  await second.reload('no_such_key = 1');
  await untilMissing(/^lbd is not ready on h2/);
});
