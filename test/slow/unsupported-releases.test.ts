import assert from 'node:assert/strict';
import { test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { Prober } from '../support/clients/prober.ts';
import { Cluster } from '../support/cluster.ts';
import { eventually, movedFrom } from '../support/cluster-waits.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { NO_RELEASED, OLDER_RELEASES, releasedBinary } from '../support/released.ts';
import { SKIP } from '../support/scenario.ts';
import { VipNetworkLab } from '../support/vip-network-lab.ts';

/** The VIPs of the first four Services. */
const VIPS = [200, 201, 202, 203].map((last) => `10.77.0.${last}`);
/** Longer than a new member waits before it acquires VIPs. */
const QUIET_MS = 10_000;
const SERVER = "require('node:net').createServer((socket) => socket.destroy()).listen(5353)";

/** Releases outside the support window that can still read this version's gossip. */
const RELEASES = {
  '0.2.0': OLDER_RELEASES['402ed018'],
  '0.3.0': OLDER_RELEASES.f5d1820a,
  '0.4.0': OLDER_RELEASES.db2e50f3,
};

for (const [name, commit] of Object.entries(RELEASES)) {
  const options = { skip: SKIP || NO_RELEASED };

  test(`a host that joins lbd ${name} reports that, and no VIP has two owners`, options, async (context) => {
    const binary = releasedBinary(commit);
    // The older host has no seeds, so it never makes the first contact.
    const gossip = ({ name: host }: LabHost) =>
      `insecure = true\nseeds = [${host === 'h1' ? '' : '"10.77.0.11"'}]`;
    const cluster = await Cluster.start({ hosts: 3, gossip });
    context.after(() => cluster.close());
    const older = cluster.lab.host('h1');
    await cluster.startLbd(older, { binary });
    await assertOneOwner(cluster, async () => {
      await cluster.serve({ name: 'a' });
      await Promise.all(cluster.others(older).map((host) => cluster.startLbd(host)));
      await Promise.all(['b', 'c', 'd'].map((each) => cluster.serve({ name: each })));
      await cluster.joined();
      for (const host of cluster.others(older)) await reportsOlder(cluster, host, ['h1']);
      await cluster.lab.segment().disconnect(older);
      for (const ip of VIPS) await movedFrom(cluster, ip, older);
      await cluster.lab.segment().connect(older);
      await cluster.joined();
      await cluster.settled();
      await cluster.lbd(older).stop();
      await cluster.startLbd(older);
      for (const host of cluster.hosts) await reportsOlder(cluster, host, []);
    });
  });

  test(
    `lbd ${name} takes no VIP when it starts beside a running and a stopped host of this version`,
    options,
    async (context) => {
      const binary = releasedBinary(commit);
      const cluster = await Cluster.start({ hosts: 3, gossip: 'drain_on_stop = true' });
      context.after(() => cluster.close());
      const [older, running, stopped] = cluster.hosts;
      assert.ok(older && running && stopped);
      await Promise.all([running, stopped].map((host) => cluster.startLbd(host)));
      await cluster.joined([running, stopped]);
      await cluster.lbd(stopped).stop();
      await assertOneOwner(cluster, async () => {
        for (const each of ['a', 'b']) await cluster.serve({ name: each });
        await cluster.startLbd(older, { binary });
        await Promise.all(['c', 'd'].map((each) => cluster.serve({ name: each })));
        await reportsOlder(cluster, running, ['h1']);
        // Only a state exchange tells the older host about the stopped one.
        await cluster
          .lbd(older)
          .waitForStatus(({ election }) => election?.members.length === 3, { describe: 'all members' });
      });
      for (const ip of VIPS.slice(0, 2)) assert.equal(await cluster.ownerOf(ip), running);
    },
  );
}

for (const first of ['h1', 'h2']) {
  const options = { skip: SKIP || NO_RELEASED };
  const firstVersion = first === 'h1' ? '0.3.0' : 'this version';
  const second = first === 'h1' ? 'h2' : 'h1';
  const start = (cluster: Cluster, name: string) =>
    cluster.startLbd(
      cluster.lab.host(name),
      name === 'h1' ? { binary: releasedBinary(RELEASES['0.3.0']) } : {},
    );

  test(
    `beside lbd 0.3.0, VIPs on a VIP network stay with ${firstVersion} until it fails`,
    options,
    async () => {
      await using lab = await VipNetworkLab.start({
        hosts: 2,
        wire: 'separate',
      });
      const { cluster } = lab;
      const owner = cluster.lab.host(first);
      await start(cluster, first);
      const vips = await lab.serve({ name: 'web' });
      const claims = await claimsOf(cluster, first);
      await assertOneOwner(
        cluster,
        async () => {
          await start(cluster, second);
          await reportsOlder(cluster, cluster.lab.host('h2'), ['h1']);
          await sleep(QUIET_MS);
          assert.deepEqual(await claimsOf(cluster, second), claims);
          for (const wire of [lab.segment, cluster.lab.segment('lan')]) await wire.disconnect(owner);
          for (const ip of vips) await cluster.ownerOf(ip, { but: [owner] });
        },
        vips,
      );
    },
  );

  test(
    `beside lbd 0.3.0, a VIP with a health check that ${firstVersion} owns does not bounce`,
    options,
    async (context) => {
      const ip = '10.77.0.100';
      const toml = `[[address]]\nname = "dns"\nv4 = "${ip}"\ncheck = "tcp://:5353"\ntimeout = "10s"`;
      const cluster = await Cluster.start({ hosts: 2, toml });
      context.after(() => cluster.close());
      for (const host of cluster.hosts) await host.spawn([process.execPath, '-e', SERVER]);
      await start(cluster, first);
      await cluster.ownerOf(ip);
      const claims = await claimsOf(cluster, first);
      await assertOneOwner(cluster, async () => {
        await start(cluster, second);
        await cluster.joined();
        await sleep(QUIET_MS);
        assert.deepEqual(await claimsOf(cluster, second), claims);
      }, [ip]);
    },
  );
}

async function claimsOf(cluster: Cluster, name: string): Promise<readonly string[] | undefined> {
  const { election } = await cluster.lbd(cluster.lab.host(name)).status();
  return election?.owners.map(({ ip, owner, epoch }) => `${ip} ${owner} ${epoch}`).sort();
}

async function assertOneOwner(
  cluster: Cluster,
  act: () => Promise<void>,
  vips: readonly string[] = VIPS,
): Promise<void> {
  await using prober = await Prober.start(cluster.lab.host('judge'), { addresses: vips, intervalMs: 50 });
  await act();
  const sinceMs = labTimeMs();
  for (const ip of vips) {
    await prober.firstAnswer(ip, { sinceMs });
    assert.equal(prober.duplicates(ip).overlapMs, 0, ip);
  }
}

async function reportsOlder(cluster: Cluster, host: LabHost, names: readonly string[]): Promise<void> {
  await eventually(`${host.name} to report the older hosts [${names}]`, async () => {
    const { problems } = await cluster.lbd(host).status();
    const reported = problems.filter(({ code }) => code === 'member-unsupported');
    assert.deepEqual(
      reported.map(({ subjects }) => subjects?.host),
      names,
    );
  });
  if (names.length > 0) await cluster.lbd(host).waitForLog('gossip.unsupported');
}
