import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { fileURLToPath } from 'node:url';
import { ANNOUNCE_AT_MS } from '../../src/iface/local/announcing.ts';
import { Cluster, macOf } from '../support/cluster.ts';
import { favoured } from '../support/lab/lab-process.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { addressOf, SKIP } from '../support/scenario.ts';
import { sleep, waitFor } from '../support/wait.ts';

const LIFETIME_MS = 4_000;
/** Allowance for the delay of a packet or a process on this machine. */
const SLACK_MS = 500;
const GOSSIP = 'udp dport 7946';
const ARP_PROXY = fileURLToPath(new URL('../support/stand-ins/arp-proxy.ts', import.meta.url));

/** Networks that lose or block packets, or forge answers: no address moves without need. */
describe('three hosts on a bad network', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      toml: `[local]\nlifetime = "${LIFETIME_MS / 1_000}s"`,
      others: ['stranger'],
    });
    await cluster.startAll();
  });
  after(() => cluster?.close());

  /** The epochs of all addresses as each host knows them. An epoch changes when an address moves or is claimed anew. */
  async function epochs(): Promise<Readonly<Record<string, string>>> {
    const known: Record<string, string> = {};
    for (const host of cluster.hosts) {
      const { election } = await cluster.lbd(host).status();
      for (const { ip, owner, epoch } of election?.owners ?? [])
        known[`${host.name} ${ip}`] = `${owner} ${epoch}`;
    }
    return known;
  }

  test('no address moves when UDP between the owner and the others is blocked, and status reports it', async () => {
    const { ip, owner } = await cluster.serve({ name: 'udp' });
    const clients = await cluster.watch(ip);
    await cluster.settled();
    const before = await epochs();
    const fromMs = labTimeMs();
    const segment = cluster.lab.segment();
    const faults = [
      await segment.drop({ from: owner, match: GOSSIP }),
      await segment.drop({ to: owner, match: GOSSIP }),
    ];
    for (const host of cluster.others(owner)) {
      const status = await cluster
        .lbd(host)
        .waitForStatus(({ election }) => election?.members.find(({ name }) => name === owner.name)?.udpLost, {
          describe: `UDP lost to ${owner.name} as ${host.name} sees it`,
        });
      assert.ok(
        status.problems.some(({ text }) => text.includes(owner.name) && text.includes('UDP')),
        JSON.stringify(status.problems),
      );
    }
    await sleep(6_000);
    assert.deepEqual(await epochs(), before);
    for (const fault of faults) await fault.remove();
    for (const host of cluster.others(owner)) {
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ election }) => election?.members.every(({ state, udpLost }) => state === 'alive' && !udpLost),
          { describe: `all well as ${host.name} sees it`, timeoutMs: 10_000 },
        );
    }
    const { gap, excuseMs, doubleMs, losses } = await clients.stop(fromMs);
    assert.ok(gap.ms <= 50 + excuseMs, `${gap.ms} ms without an answer, ${excuseMs} ms of them excused`);
    assert.equal(doubleMs, 0);
    assert.deepEqual(losses, []);
    assert.deepEqual(await epochs(), before);
  });

  test('no address moves, and no host is declared dead, when three of ten gossip packets are lost', async () => {
    const { ip } = await cluster.serve({ name: 'loss' });
    for (let index = 0; index < 4; index++) await cluster.serve({ name: `loss-${index}` });
    const clients = await cluster.watch(ip);
    await cluster.settled();
    const before = await epochs();
    const fromMs = labTimeMs();
    const fault = await cluster.lab.segment().drop({ match: GOSSIP, percent: 30 });
    await sleep(15_000);
    await fault.remove();
    const { gap, excuseMs, doubleMs, losses } = await clients.stop(fromMs);
    assert.deepEqual(await epochs(), before);
    for (const host of cluster.hosts) {
      const died = cluster.lbd(host).logs.filter(({ event }) => event === 'gossip.died');
      assert.deepEqual(died, []);
    }
    assert.ok(gap.ms <= 50 + excuseMs, `${gap.ms} ms without an answer, ${excuseMs} ms of them excused`);
    assert.equal(doubleMs, 0);
    assert.deepEqual(losses, []);
  });

  test('the owner defends its address once in ten seconds, and reports it, when a host outside the cluster takes it', async () => {
    const { ip, owner } = await cluster.serve({ name: 'foreign' });
    const stranger = cluster.lab.host('stranger');
    await cluster.settled();
    const before = await epochs();
    const clients = await cluster.watch(ip);
    await cluster
      .lbd(owner)
      .waitForStatus((status) => addressOf(status, ip)?.announcements === ANNOUNCE_AT_MS.v4.length, {
        describe: 'the last of the first announcements',
      });
    const fromMs = labTimeMs();
    await stranger.ipBatch([`addr add ${ip}/32 dev eth0`]);
    const defended = () =>
      clients.prober
        .seen(ip, 'arp-announcement')
        .filter(({ mac, atMs }) => mac === macOf(owner) && atMs >= fromMs);
    // Slightly longer than until a second defence, and far shorter than until a third.
    while (labTimeMs() < (defended()[0]?.atMs ?? labTimeMs()) + 11_500) {
      assert.ok(labTimeMs() < fromMs + 20_000, 'the address was never defended');
      await stranger.run(['arping', '-q', '-c', '1', '-i', 'eth0', '-S', ip, '-U', ip], { mayFail: true });
      await sleep(300);
    }
    const defences = defended();
    assert.equal(defences.length, 2, JSON.stringify(defences));
    assert.ok((defences[1]?.atMs ?? 0) - (defences[0]?.atMs ?? 0) >= 9_900, JSON.stringify(defences));
    const status = await cluster.lbd(owner).status();
    assert.equal(addressOf(status, ip)?.state, 'conflict');
    assert.match(addressOf(status, ip)?.reason ?? '', new RegExp(macOf(stranger)));
    const service = status.services.find(({ name }) => name === 'default/foreign');
    assert.equal(service?.state, 'announced', 'as other hosts and the condition say');
    for (const host of cluster.others(owner)) {
      const { problems } = await cluster.lbd(host).status();
      const conflict = `${ip}: conflict: another machine claims it too; ${owner.name} keeps it`;
      assert.ok(
        problems.some(({ text }) => text.startsWith(conflict)),
        JSON.stringify(problems),
      );
    }
    const events = await waitFor(
      async () => (await cluster.lab.api.eventsOf('foreign')).filter((text) => /^AddressConflict/.test(text)),
      { describe: 'an Event' },
    );
    assert.equal(events.length, 1, JSON.stringify(events));
    assert.deepEqual(await epochs(), before);
    assert.deepEqual(await cluster.holders(ip), [owner]);
    await stranger.ipBatch([`addr del ${ip}/32 dev eth0`]);
    await clients.stop(fromMs);
  });

  test('a host takes over after at most the lifetime and a second when a switch answers ARP for the dead owner', async (context) => {
    const { ip, owner } = await cluster.serve({ name: 'fabric' });
    const proxy = await cluster.lab
      .host('stranger')
      .spawn(favoured([process.execPath, ARP_PROXY, ip, macOf(owner)]));
    await proxy.waitForLine(/answering/);
    const clients = await cluster.watch(ip);
    const cutMs = labTimeMs();
    await cluster.lab.segment().disconnect(owner);
    const heir = await waitFor(
      async () =>
        (
          await Promise.all(
            cluster.others(owner).map(async (host) => addressOf(await cluster.lbd(host).status(), ip)),
          )
        ).find((address) => address?.reason?.includes('is silent, but something')),
      { describe: 'the heir to say what answers' },
    );
    assert.match(
      heir.reason ?? '',
      new RegExp(
        `^${owner.name} is silent, .* answered with the MAC address ${macOf(owner)} of ${owner.name} for `,
      ),
    );
    const taken = await clients.firstOther(macOf(owner), cutMs);
    const tookMs = taken.atMs - cutMs;
    await proxy.stop('SIGKILL');
    await sleep(300);
    context.diagnostic(
      `taken over ${Math.round(tookMs)} ms after the cut, with a lifetime of ${LIFETIME_MS} ms`,
    );
    // The last renewal before the cut was at some time in the second half of the lifetime.
    assert.ok(tookMs >= LIFETIME_MS / 2, `${tookMs} ms`);
    assert.ok(tookMs <= LIFETIME_MS + 1_000 + SLACK_MS, `${tookMs} ms`);
    await cluster.lab.segment().connect(owner);
    await cluster.joined();
    await clients.stop(cutMs);
    assert.deepEqual(await cluster.holders(ip), [cluster.hostOf(taken.mac)]);
  });
});
