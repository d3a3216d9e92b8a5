import assert from 'node:assert/strict';
import { after, before, describe, type TestContext, test } from 'node:test';
import { overlapOf } from '../support/clients/clients.ts';
import { failuresOf, HttpLoad } from '../support/clients/http-requests.ts';
import { Cluster, macOf } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { onNic, SKIP } from '../support/scenario.ts';
import { sleep, waitFor } from '../support/wait.ts';

const PROBE_MS = 2;
/** The longest time between two answers without a gap, with a probe every PROBE_MS, on a shared machine. */
const NO_GAP_MS = 20;
const OVERLAP_MS = 50;
const EXCLUDE = 'node.kubernetes.io/exclude-from-external-load-balancers';

/** Planned moves of addresses: the new owner serves before the old one removes the address. */
describe('hand-over among three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, gossip: 'drain_on_stop = true' });
    await cluster.createNodes();
    await Promise.all([cluster.startAll(), cluster.startWebServers()]);
  });
  after(() => cluster?.close());

  /** Makes an address move while clients probe for it and send requests to it; resolves with its new owner. */
  async function moves(
    context: TestContext,
    ip: string,
    owner: LabHost,
    act: () => Promise<unknown>,
  ): Promise<LabHost> {
    const clients = await cluster.watch(ip, { probeMs: PROBE_MS });
    const load = await HttpLoad.start(cluster.client, ip);
    await sleep(300);
    const fromMs = labTimeMs();
    await act();
    const taken = await clients.firstOther(macOf(owner), fromMs);
    await onNic(owner, ip, false);
    await sleep(300);
    const requests = await load.stop();
    const { gap, excuseMs, losses } = await clients.stop(fromMs);
    const overlap = overlapOf(clients.prober, ip, macOf(owner), taken);
    const overlapMs = overlap.toMs - overlap.fromMs;
    const overlapExcuseMs = clients.excuseMs(overlap);
    const failures = failuresOf(requests, overlap);
    context.diagnostic(
      `gap ${Math.round(gap.ms)} ms (busy machine: ${Math.round(excuseMs)} ms), ` +
        `both had it for ${Math.round(overlapMs)} ms (${Math.round(overlapExcuseMs)} ms); ` +
        `of ${requests.length} requests ${failures.atSwitch.length} failed then, ${failures.others.length} otherwise`,
    );
    assert.ok(
      gap.ms <= NO_GAP_MS + excuseMs,
      `${gap.ms} ms without an answer, ${excuseMs} ms of them excused`,
    );
    assert.ok(overlapMs <= OVERLAP_MS + overlapExcuseMs, `both had it for ${overlapMs} ms`);
    assert.deepEqual(failures.others, []);
    assert.deepEqual(losses, []);
    const now = cluster.hostOf(taken.mac);
    assert.deepEqual(await cluster.holders(ip), [now]);
    return now;
  }

  /** Checks that the former owner forwards packets that a client still sends to its hardware address. */
  async function reachesItOver(former: LabHost, ip: string): Promise<void> {
    await cluster.client.ipBatch([`neigh replace ${ip} dev eth0 lladdr ${macOf(former)} nud permanent`]);
    await cluster.client.run(['ping', '-n', '-c', '1', '-W', '2', ip]);
    await cluster.client.ipBatch([`neigh del ${ip} dev eth0`]);
  }

  /**
   * Removes Services whose addresses other tests would move, too: a host hands over all of its addresses at once, which takes
   * longer the more there are.
   */
  async function remove(...names: readonly string[]): Promise<void> {
    for (const name of names) {
      const { addresses } = await cluster.lab.api.waitForAddresses(name);
      await cluster.lab.api.deleteService(name);
      for (const ip of addresses) for (const host of cluster.hosts) await onNic(host, ip, false);
    }
  }

  async function restart(host: LabHost): Promise<void> {
    assert.equal((await cluster.lbd(host).stop('SIGTERM', 10_000)).code, 0);
    await cluster.startLbd(host);
    await cluster.joined();
  }

  test('a drained host hands over its addresses, and takes none until it is undrained, even after a restart', async (context) => {
    const { ip, owner } = await cluster.serve({ name: 'drain' });
    const now = await moves(context, ip, owner, () => cluster.drain(owner));
    await reachesItOver(owner, ip);
    const status = await cluster.lbd(now).status();
    assert.equal(status.election?.members.find(({ name }) => name === owner.name)?.drained, true);
    await takesNothing('drained');
    await restart(owner);
    const { election, problems } = await cluster.lbd(owner).status();
    assert.deepEqual([election?.drained, election?.drainDone], [true, true]);
    assert.ok(problems.some(({ text }) => text.startsWith('this host is drained: ')));
    await takesNothing('restarted');
    await cluster.undrain(owner);
    await restart(owner);
    assert.equal((await cluster.lbd(owner).status()).election?.drained, false);
    assert.deepEqual(await cluster.holders(ip), [now]);
    await remove('drain');

    async function takesNothing(when: string): Promise<void> {
      const names = Array.from({ length: 4 }, (_, index) => `${when}-${index}`);
      for (const name of names) {
        const another = await cluster.serve({ name });
        assert.notEqual(another.owner, owner);
      }
      await remove(...names);
    }
  });

  /** Checks that the other hosts know that this host has left, and do not wait for it. */
  async function hasLeft(host: LabHost): Promise<void> {
    for (const other of cluster.others(host)) {
      const lbd = cluster.lbd(other);
      const { problems } = await lbd.waitForStatus(
        ({ election }) => election?.members.some(({ name, state }) => name === host.name && state === 'left'),
        { describe: `${host.name} has left, as ${other.name} sees it`, timeoutMs: 3_000 },
      );
      assert.deepEqual(
        problems.filter(({ text }) => text.startsWith(host.name)),
        [],
      );
      const remembered = async (): Promise<boolean> =>
        JSON.parse(await other.readFile('/var/lib/lbd/gossip.json')).memberCount === 2;
      await waitFor(remembered, { describe: `${other.name} counts two hosts`, timeoutMs: 3_000 });
    }
  }

  test('a host that stops with drain_on_stop hands over its addresses first, and then leaves', async (context) => {
    const { ip, owner } = await cluster.serve({ name: 'stop' });
    const lbd = cluster.lbd(owner);
    const now = await moves(context, ip, owner, async () => {
      const { code } = await lbd.stop('SIGTERM', 10_000);
      assert.equal(code, 0);
    });
    await hasLeft(owner);
    await cluster.startLbd(owner);
    await cluster.joined();
    assert.deepEqual(await cluster.holders(ip), [now]);
    // The drain at the stop was not permanent.
    assert.equal((await cluster.lbd(owner).status()).election?.drained, false);
    await remove('stop');
  });

  test("an address follows its Service's endpoints with externalTrafficPolicy Local", async (context) => {
    const [first, second, third] = cluster.hosts as [LabHost, LabHost, LabHost];
    await cluster.setEndpoints('local', [second]);
    const { ip, owner } = await cluster.serve({ name: 'local', spec: { externalTrafficPolicy: 'Local' } });
    assert.equal(owner, second);
    assert.equal(await moves(context, ip, second, () => cluster.setEndpoints('local', [third])), third);
    await cluster.setEndpoints('local', [first, third]);
    await sleep(500);
    assert.deepEqual(await cluster.holders(ip), [third]);
    await cluster.setEndpoints('local', []);
    await onNic(third, ip, false);
    assert.deepEqual(await cluster.holders(ip), []);
    await cluster.setEndpoints('local', [first]);
    assert.equal(await cluster.ownerOf(ip), first);
  });

  test('a host hands over its addresses when its Node is excluded from load balancing', async (context) => {
    const { ip, owner } = await cluster.serve({ name: 'exclude' });
    const now = await moves(context, ip, owner, () => cluster.labelNode(owner, { [EXCLUDE]: '' }));
    await cluster.labelNode(owner, { [EXCLUDE]: null });
    await sleep(500);
    assert.deepEqual(await cluster.holders(ip), [now]);
  });

  test('the last host stops without a drain, because no other host can take its addresses', async () => {
    const { ip } = await cluster.serve({ name: 'last' });
    const [last, ...others] = cluster.hosts as [LabHost, ...LabHost[]];
    for (const host of others) await cluster.lbd(host).stop('SIGTERM', 10_000);
    await onNic(last, ip);
    // A drain that nobody takes part in lasts 10 s.
    const { code } = await cluster.lbd(last).stop('SIGTERM', 8_000);
    assert.equal(code, 0);
    assert.ok(!cluster.lbd(last).logs.some(({ event }) => event === 'gossip.drain-unfinished'));
  });

  test('a host stops without a drain while all others are drained or boot', async () => {
    const [last, booting, drained] = cluster.hosts as [LabHost, LabHost, LabHost];
    // Otherwise it would know that it could forward traffic in this boot already.
    await booting.run(['rm', '/var/lib/lbd/subnets.json']);
    await Promise.all([
      cluster.startLbd(last),
      cluster.startLbd(booting, { uptimeS: 10 }),
      cluster.startLbd(drained),
    ]);
    await cluster.joined();
    await cluster.drain(drained);
    const { owner } = await cluster.serve({ name: 'early' });
    assert.equal(owner, last);
    await cluster.lbd(last).stop('SIGTERM', 8_000);
    assert.ok(!cluster.lbd(last).logs.some(({ event }) => event === 'gossip.drain-unfinished'));
  });
});
