import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { ANNOUNCE_AT_MS } from '../../../src/iface/layer2/announcing.ts';
import { Prober } from '../../support/clients/prober.ts';
import { Cluster, macOf } from '../../support/cluster.ts';
import { agreedClaims, eventually, hasEvent } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { waitForProblem } from '../../support/outcomes.ts';
import { addressOf, inState, SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

/** Renewed after half of this time, so a VIP outlives its owner by much longer than a failover takes. */
const LIFETIME_MS = 12_000;
const GOSSIP = 'udp dport 7946';

/** Networks that lose or block packets, or forge answers: no address moves without need. */
describe('three hosts on a bad network', { skip: SKIP }, () => {
  let cluster: Cluster;
  let ip: string;
  let owner: LabHost;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 3,
      toml: `[local]\nlifetime = "${LIFETIME_MS / 1_000}s"\n[metrics]\nlisten = "127.0.0.1:7472"`,
      others: ['stranger'],
    });
    await cluster.startAll();
    ({ ip, owner } = await cluster.serve({ name: 'web' }));
  });
  after(() => cluster?.close());

  test('no VIP moves when UDP between the owner and the others is blocked, and status reports it', async () => {
    const claims = await agreedClaims(cluster);
    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    const segment = cluster.lab.segment();
    const faults = [
      await segment.drop({ from: owner, match: GOSSIP }),
      await segment.drop({ to: owner, match: GOSSIP }),
    ];
    for (const host of cluster.others(owner)) {
      await waitForProblem(cluster.lbd(host), 'udp-blocked', { host: owner.name, detail: /7946/ });
      await eventually(`the metric of ${host.name}`, async () => {
        const { stdout } = await host.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
        assert.match(stdout, /^lbd_udp_losses_total [1-9]/m);
      });
    }
    // By then a silent owner would have been replaced.
    await sleep(2_000);
    for (const fault of faults) await fault.remove();
    for (const host of cluster.hosts) {
      await cluster
        .lbd(host)
        .waitForStatus(
          ({ election }) => election?.members.every(({ state, udpLost }) => state === 'alive' && !udpLost),
          { describe: `all members healthy as ${host.name} sees it` },
        );
    }
    const { doubleMs, losses } = await clients.stop(fromMs);
    assert.equal(doubleMs, 0);
    assert.deepEqual(losses, []);
    assert.deepEqual(await agreedClaims(cluster), claims);
  });

  test('the owner defends its VIP, and reports it, when a host outside the cluster takes it', async () => {
    const stranger = cluster.lab.host('stranger');
    const claims = await agreedClaims(cluster);
    const lbd = cluster.lbd(owner);
    await lbd.waitForStatus(
      (status) => (addressOf(status, ip)?.announcements ?? 0) >= ANNOUNCE_AT_MS.v4.length,
      { describe: 'the last of the first announcements' },
    );
    await using prober = await Prober.start(cluster.client, { addresses: [] });
    await stranger.ipBatch([`addr add ${ip}/32 dev eth0`]);
    await stranger.spawn(['arping', '-q', '-c', '1', '-i', 'eth0', '-S', ip, '-U', ip]);
    await waitFor(() => prober.seen(ip, 'arp-announcement').some(({ mac }) => mac === macOf(owner)), {
      describe: 'an announcement of the owner',
    });
    assert.match((await inState(lbd, ip, 'conflict')).reason ?? '', new RegExp(macOf(stranger)));
    const service = (await lbd.status()).services.find(({ name }) => name === 'default/web');
    assert.equal(service?.state, 'announced', 'as other hosts and the condition say');
    const detail = new RegExp(`${owner.name} keeps`);
    for (const host of cluster.others(owner))
      await waitForProblem(cluster.lbd(host), 'address-conflict', { address: ip, detail });
    await hasEvent(cluster.lab.api, 'web', 'AddressConflict');
    const events = await cluster.lab.api.eventsOf('web');
    assert.equal(events.filter((text) => text.startsWith('AddressConflict')).length, 1, events.join('\n'));
    assert.deepEqual(await agreedClaims(cluster), claims);
    assert.deepEqual(await cluster.holders(ip), [owner]);
    await stranger.ipBatch([`addr del ${ip}/32 dev eth0`]);
  });

  test('a VIP fails over when its lifetime has expired, although a switch answers ARP for the dead owner', async () => {
    const reasonOn = async (host: LabHost) => addressOf(await cluster.lbd(host).status(), ip)?.reason;
    // A kernel plays the switch with ARP suppression (RFC 9161), because it answers in time on a busy machine too.
    await cluster.lab
      .host('stranger')
      .ipBatch([`link set eth0 address ${macOf(owner)}`, `addr add ${ip}/32 dev eth0`]);
    const cutMs = labTimeMs();
    await cluster.lab.segment().disconnect(owner);
    const reason = await waitFor(
      async () =>
        (await Promise.all(cluster.others(owner).map(reasonOn))).find((text) =>
          /no heartbeats.* something/.test(text ?? ''),
        ),
      { describe: 'the standby to say what answers' },
    );
    assert.match(reason, new RegExp(`^${owner.name} .* ${macOf(owner)} of ${owner.name} `));
    await cluster.ownerOf(ip, { but: [owner] });
    const tookMs = labTimeMs() - cutMs;
    // Half of the lifetime was left at the cut, or a little less if a renewal was late.
    assert.ok(tookMs >= LIFETIME_MS / 2 - 1_500, `${tookMs} ms`);
  });
});
