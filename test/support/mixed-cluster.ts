import assert from 'node:assert/strict';
import { after, before, test } from 'node:test';
import { isDeepStrictEqual } from 'node:util';
import type { SeenByClients } from './clients/clients.ts';
import { Cluster } from './cluster.ts';
import { agreedClaims, eventually, movedFrom, onlyOn } from './cluster-waits.ts';
import type { LabHost } from './lab/lab-host.ts';
import type { LbdOptions } from './lab/lab-lbd.ts';
import { labTimeMs } from './lab/lab-time.ts';

const METRICS = '[metrics]\nlisten = "127.0.0.1:7472"';
/**
 * After a stall or a restart, hosts of the same version also reject a few packets: a late anti-replay challenge or echo, or a heartbeat
 * whose new key has not arrived yet. These reasons show an incompatibility only if they persist.
 */
const TRANSIENT_REASONS = ['unasked', 'replayed', 'pulse'];
/** A few seconds of traffic. If two versions cannot complete a challenge, about one packet in five is rejected. */
const PACKETS_IN_A_ROW = 40;

export type MixedClusterOptions = {
  /** Builds the released version; returns its executable. */
  readonly binary: () => string;
  /** Also tests failovers between the versions, which take several seconds each. */
  readonly withFailovers: boolean;
};

/** Adds tests to the current suite: a cluster is upgraded host by host from a released version, and downgraded again. */
export function testMixedCluster(options: MixedClusterOptions): void {
  let cluster: Cluster;
  let binary: string;
  /** The first host with this version. */
  let upgraded: LabHost;
  /** The VIP that clients watch. */
  let watched: string;
  const owners = new Map<string, LabHost>();

  before(async () => {
    binary = options.binary();
    cluster = await Cluster.start({ hosts: 3, toml: METRICS });
    // A DNS server in the pool: hosts gossip that they need its address.
    for (const host of cluster.hosts)
      await host.writeFile('/etc/resolv.conf', 'nameserver 10.77.0.220\n', 0o644);
    await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { binary })));
    await cluster.joined();
    for (const name of ['a', 'b', 'c', 'd']) {
      const { ip, owner } = await cluster.serve({ name });
      owners.set(ip, owner);
      upgraded ??= owner;
      watched ??= ip;
    }
  });
  after(() => cluster?.close());

  async function restart(host: LabHost, lbd?: Partial<LbdOptions>): Promise<void> {
    await cluster.lbd(host).stop('SIGTERM');
    await cluster.startLbd(host, lbd);
    await cluster.joined();
  }

  async function seenDuring(act: () => Promise<unknown>): Promise<SeenByClients> {
    await cluster.settled();
    const clients = await cluster.watch(watched, { probeMs: 20 });
    const fromMs = labTimeMs();
    await act();
    await clients.prober.firstAnswer(watched, { sinceMs: labTimeMs() + 100 });
    return clients.stop(fromMs);
  }

  /** Checks that `act` changes no owner and no epoch, and that clients notice nothing. */
  async function movesNothing(act: () => Promise<unknown>): Promise<void> {
    const before = await learnOwners();
    const claims = await agreedClaims(cluster);
    const { losses, doubleMs } = await seenDuring(act);
    assert.deepEqual({ losses, doubleMs }, { losses: [], doubleMs: 0 });
    assert.deepEqual(await agreedClaims(cluster), claims);
    assert.deepEqual(await learnOwners(), before);
  }

  test('no address moves when one host is upgraded, and it reads all stored state and still reports all former fields', async () => {
    const host = upgraded;
    // An address has a reason only until this host knows its owner.
    await cluster
      .lbd(host)
      .waitForStatus(({ election }) => election?.owners.every(({ owner, reason }) => owner && !reason), {
        describe: 'an owner for each address',
      });
    await cluster.settled();
    const before = await documentsOf(host);
    await movesNothing(() => restart(host));
    assertReadsAll(host);
    await eventually('all former fields', async () => {
      const after = await documentsOf(host);
      for (const [name, paths] of before)
        assert.deepEqual([...paths.difference(after.get(name) ?? new Set())], [], `missing in ${name}`);
    });
  });

  test("they accept each other's packets, and each other's configuration as equal", async () => {
    for (const host of cluster.hosts) {
      const { election } = await cluster.lbd(host).status();
      assert.deepEqual(
        election?.members.map(({ drift }) => drift),
        [undefined, undefined, undefined],
      );
    }
    await Promise.all(cluster.hosts.map(assertAcceptsPackets));
  });

  test('each hands over to the other version when it is drained', async () => {
    const { losses } = await seenDuring(async () => {
      await cluster.drain(upgraded);
      await movedFrom(cluster, watched, upgraded);
      await cluster.undrain(upgraded);
      await moveAllTo(upgraded);
    });
    assert.deepEqual(losses, []);
  });

  test('one host answers for each address also when all are drained', async () => {
    const { losses } = await seenDuring(async () => {
      for (const host of cluster.others(upgraded)) await cluster.drain(host);
      // It has addresses that no other host may have, so its drain is never done.
      await cluster.lbd(upgraded).lbctl(['drain']);
      await learnOwners();
    });
    assert.deepEqual(losses, []);
    // The owner goes first. Otherwise it would begin a hand-over, which may last into the next test.
    for (const host of [upgraded, ...cluster.others(upgraded)]) await cluster.undrain(host);
  });

  if (options.withFailovers) {
    test('another host takes over from one of each version that is isolated', async () => {
      await moveAllTo(upgraded);
      // The second owner has the released version.
      for (let round = 0; round < 2; round++) {
        const owner = await cluster.ownerOf(watched);
        const { doubleMs } = await seenDuring(async () => {
          await cluster.lab.segment().disconnect(owner);
          for (const ip of owners.keys()) await movedFrom(cluster, ip, owner);
          await cluster.lab.segment().connect(owner);
          await cluster.joined();
          await cluster.settled();
        });
        assert.equal(doubleMs, 0);
      }
    });

    test('the others, one of each version, take the addresses of a host that is killed', async () => {
      const [killed] = cluster.others(upgraded);
      assert.ok(killed);
      // The kernel of a killed host answers until the lifetime of its addresses ends.
      await restart(killed, { toml: `[local]\nlifetime = "6s"\n${cluster.toml(killed)}` });
      await moveAllTo(killed);
      const { doubleMs } = await seenDuring(async () => {
        await cluster.lbd(killed).stop('SIGKILL');
        for (const ip of owners.keys()) await movedFrom(cluster, ip, killed);
      });
      assert.equal(doubleMs, 0);
      await cluster.startLbd(killed, { binary });
      await cluster.joined();
    });
  }

  test('no address moves when the other hosts are upgraded', async () => {
    await movesNothing(async () => {
      for (const host of cluster.others(upgraded)) await restart(host);
    });
    for (const host of cluster.others(upgraded)) assertReadsAll(host);
  });

  test('no address moves on a downgrade, and the released version reads all stored state', async () => {
    await movesNothing(async () => {
      await restart(upgraded, { binary });
      // The second half of the digest shows that the others send a form that the release can read.
      await cluster
        .lbd(upgraded)
        .waitForStatus(
          ({ election }) => election?.members.every(({ configDigest }) => configDigest.length === 16),
          { describe: 'whole digests' },
        );
      for (const host of cluster.others(upgraded)) await restart(host, { binary });
    });
    for (const host of cluster.hosts) assertReadsAll(host);
  });

  async function learnOwners(): Promise<ReadonlyMap<string, LabHost>> {
    await cluster.settled();
    for (const ip of [...owners.keys()]) owners.set(ip, await cluster.ownerOf(ip));
    return new Map(owners);
  }

  /** Drains the other hosts, so that `host` has all VIPs. */
  async function moveAllTo(host: LabHost): Promise<void> {
    for (const other of cluster.others(host)) await cluster.drain(other);
    for (const ip of owners.keys()) await onlyOn(cluster, ip, host);
    for (const other of cluster.others(host)) await cluster.undrain(other);
  }

  async function assertAcceptsPackets(host: LabHost): Promise<void> {
    let atLastRejection = await trafficOf(host);
    await eventually(`${PACKETS_IN_A_ROW} accepted packets in a row on ${host.name}`, async () => {
      const traffic = await trafficOf(host);
      if (!isDeepStrictEqual(traffic.refused, atLastRejection.refused)) atLastRejection = traffic;
      assert.ok(traffic.received - atLastRejection.received >= PACKETS_IN_A_ROW, JSON.stringify(traffic));
    });
    const reasons = Object.keys(atLastRejection.refused);
    assert.deepEqual(
      reasons.filter((reason) => !TRANSIENT_REASONS.includes(reason)),
      [],
    );
  }

  async function trafficOf(host: LabHost) {
    const { election } = await cluster.lbd(host).status();
    assert.ok(election);
    return election.traffic;
  }

  function assertReadsAll(host: LabHost): void {
    const { logs } = cluster.lbd(host);
    const ignored = logs.filter(({ event }) => /ignored|refused/.test(event ?? ''));
    assert.deepEqual(ignored, []);
  }

  /** The JSON documents and metrics of a host, each as its set of fields. */
  async function documentsOf(host: LabHost): Promise<ReadonlyMap<string, ReadonlySet<string>>> {
    const lbd = cluster.lbd(host);
    await lbd.waitForStatus(({ kubernetes }) => kubernetes.allocator.holder !== undefined, {
      describe: 'the holder of the Lease is known',
    });
    const found = new Map<string, ReadonlySet<string>>();
    for (const command of ['status', 'members', 'addresses', 'version', 'config show', 'explain default/a']) {
      const { stdout } = await lbd.lbctl([...command.split(' '), '--json']);
      found.set(command, fieldsOf(JSON.parse(stdout)));
    }
    const { stdout } = await host.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
    const metrics = new Set(stdout.match(/^lbd_\w+(?=[ {])/gm));
    metrics.delete(REFUSED_METRIC);
    found.set('metrics', metrics);
    return found;
  }
}

/** Both count packets by reason, and have only the reasons that occurred. */
const REFUSED = '.traffic.refused';
const REFUSED_METRIC = 'lbd_gossip_refused_packets_total';
/** A busy machine causes entries that come and go. */
const PROBLEMS = '.problems';

function fieldsOf(value: unknown, path = ''): Set<string> {
  if (typeof value !== 'object' || value === null || path.endsWith(REFUSED) || path.endsWith(PROBLEMS))
    return new Set([path]);
  const entries = Array.isArray(value) ? value.map((each) => ['[]', each] as const) : Object.entries(value);
  return new Set([path, ...entries.flatMap(([key, each]) => [...fieldsOf(each, `${path}.${key}`)])]);
}
