import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { Cluster, macOf } from '../../support/cluster.ts';
import { answersPing, movedFrom, onlyOn } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const EXCLUDE = 'node.kubernetes.io/exclude-from-external-load-balancers';

/** Planned moves of addresses: the new owner serves before the old one removes the address. */
describe('hand-over among three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, gossip: 'drain_on_stop = true' });
    await cluster.createNodes();
    await cluster.startAll();
  });
  after(() => cluster?.close());

  /** Makes a VIP move, and checks that a client loses no ping; resolves with the new owner. */
  async function moves(ip: string, owner: LabHost, act: () => Promise<unknown>): Promise<LabHost> {
    await cluster.settled();
    const clients = await cluster.watch(ip, { probeMs: 50, pingMs: 5 });
    const fromMs = labTimeMs();
    await act();
    const now = await movedFrom(cluster, ip, owner);
    // A lost ping shows only when a later one is answered.
    await clients.prober.firstAnswer(ip, { mac: macOf(now), sinceMs: labTimeMs() + 100 });
    assert.deepEqual((await clients.stop(fromMs)).losses, []);
    return now;
  }

  /** Checks that the former owner forwards packets that a client still sends to its hardware address. */
  async function reachesItOver(former: LabHost, ip: string): Promise<void> {
    await cluster.client.ipBatch([`neigh replace ${ip} dev eth0 lladdr ${macOf(former)} nud permanent`]);
    await answersPing(cluster.client, ip);
    await cluster.client.ipBatch([`neigh del ${ip} dev eth0`]);
  }

  /** Waits until the other hosts know that this host is drained. */
  async function seenDrained(host: LabHost): Promise<void> {
    for (const other of cluster.others(host)) {
      await cluster
        .lbd(other)
        .waitForStatus(
          ({ election }) => election?.members.some(({ name, drained }) => name === host.name && drained),
          { describe: `${host.name} drained, as ${other.name} sees it` },
        );
    }
  }

  async function restart(host: LabHost): Promise<void> {
    assert.equal((await cluster.lbd(host).stop('SIGTERM')).code, 0);
    await cluster.startLbd(host);
    await cluster.joined();
  }

  test('a host without VIPs leaves when it stops, although it has nothing to hand over', async () => {
    const host = cluster.lab.host('h3');
    await cluster.lbd(host).stop('SIGTERM');
    await hasLeft(host);
    await cluster.startLbd(host);
    await cluster.joined();
  });

  test('a drained host hands over its VIPs, and takes none until it is undrained, even after a restart', async () => {
    const { ip, owner } = await cluster.serve({ name: 'drain' });
    const now = await moves(ip, owner, () => cluster.drain(owner));
    await reachesItOver(owner, ip);
    await seenDrained(owner);
    await takesNothing('drained');
    await restart(owner);
    const { problems } = await cluster
      .lbd(owner)
      .waitForStatus(({ election }) => election?.drained && election.drainDone, { describe: 'a done drain' });
    assert.ok(problems.some(({ text }) => text.startsWith('this host is drained: ')));
    await takesNothing('restarted');
    await cluster.undrain(owner);
    await restart(owner);
    assert.equal((await cluster.lbd(owner).status()).election?.drained, false);
    assert.deepEqual(await cluster.holders(ip), [now]);

    async function takesNothing(when: string): Promise<void> {
      const names = Array.from({ length: 4 }, (_, index) => `${when}-${index}`);
      for (const name of names) {
        const another = await cluster.serve({ name });
        assert.notEqual(another.owner, owner);
      }
    }
  });

  /** Checks that the other hosts know that this host has left, and do not wait for it. */
  async function hasLeft(host: LabHost): Promise<void> {
    for (const other of cluster.others(host)) {
      const lbd = cluster.lbd(other);
      const { problems } = await lbd.waitForStatus(
        ({ election }) => election?.members.some(({ name, state }) => name === host.name && state === 'left'),
        { describe: `${host.name} has left, as ${other.name} sees it` },
      );
      assert.deepEqual(
        problems.filter(({ text }) => text.startsWith(host.name)),
        [],
      );
      const remembered = async (): Promise<boolean> =>
        JSON.parse(await other.readFile('/var/lib/lbd/gossip.json')).memberCount === 2;
      await waitFor(remembered, { describe: `${other.name} counts two hosts` });
    }
  }

  test('a host that stops with drain_on_stop hands over its VIPs first, and then leaves', async () => {
    const { ip, owner } = await cluster.serve({ name: 'stop' });
    const lbd = cluster.lbd(owner);
    let logged: readonly number[] = [];
    const now = await moves(ip, owner, async () => {
      logged = cluster.hosts.map((host) => cluster.lbd(host).logs.length);
      const { code } = await lbd.stop('SIGTERM');
      assert.equal(code, 0);
    });
    await hasLeft(owner);
    for (const [index, host] of cluster.hosts.entries()) {
      const logs = () => (host === owner ? lbd : cluster.lbd(host)).logs.slice(logged[index]);
      const move = await waitFor(
        () => logs().find(({ event, from }) => event === 'gossip.moved' && from === owner.name),
        { describe: `the move in the log of ${host.name}` },
      );
      assert.equal(move['why'], 'left');
      assert.deepEqual(
        logs().filter(({ services: _, ...line }) => /drained/.test(JSON.stringify(line))),
        [],
      );
    }
    await cluster.startLbd(owner);
    await cluster.joined();
    assert.deepEqual(await cluster.holders(ip), [now]);
    // The drain at the stop was not permanent.
    assert.equal((await cluster.lbd(owner).status()).election?.drained, false);
  });

  test('a host hands over its VIPs when its Node is excluded from load balancing', async () => {
    const { ip, owner } = await cluster.serve({ name: 'exclude' });
    const now = await moves(ip, owner, () => cluster.labelNode(owner, { [EXCLUDE]: '' }));
    await cluster.labelNode(owner, { [EXCLUDE]: null });
    await sleep(500);
    assert.deepEqual(await cluster.holders(ip), [now]);
  });

  test('the last host stops without a drain, because no other host can take its VIPs', async () => {
    const { ip } = await cluster.serve({ name: 'last' });
    const [last, ...others] = cluster.hosts as [LabHost, ...LabHost[]];
    for (const host of others) await cluster.lbd(host).stop('SIGTERM');
    await onlyOn(cluster, ip, last);
    await cluster
      .lbd(last)
      .waitForStatus(({ election }) => election?.members.every((one) => one.isSelf || one.state === 'left'), {
        describe: 'the other hosts to have left',
      });
    const { code } = await cluster.lbd(last).stop('SIGTERM');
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
    await seenDrained(drained);
    const { owner } = await cluster.serve({ name: 'early' });
    assert.equal(owner, last);
    await cluster.lbd(last).stop('SIGTERM');
    const events = cluster.lbd(last).logs.map(({ event }) => event);
    assert.ok(events.includes('daemon.stopped'));
    assert.ok(!events.includes('gossip.drain-unfinished') && !events.includes('gossip.handed-over'));
  });
});
