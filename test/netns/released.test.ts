import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import { doubleWithin, gapWithin } from '../support/clients/clients.ts';
import { Cluster, macOf } from '../support/cluster.ts';
import type { LabHost } from '../support/lab/lab-host.ts';
import type { LbdOptions } from '../support/lab/lab-lbd.ts';
import { labTimeMs } from '../support/lab/lab-time.ts';
import { NO_RELEASED, releasedBinary } from '../support/released.ts';
import { SKIP } from '../support/scenario.ts';
import { sleep } from '../support/wait.ts';

/** `returnSettleMs` of the election, and some more. */
const RETURN_SETTLE_MS = 3_500;
const METRICS = '[metrics]\nlisten = "127.0.0.1:7472"';

/** A cluster that is upgraded, host by host, from the released version, and downgraded again. */
describe('hosts of the released version and of this one', { skip: SKIP || NO_RELEASED }, () => {
  let cluster: Cluster;
  /** The host that has this version until it is downgraded. */
  let upgraded: LabHost;
  const owners = new Map<string, LabHost>();

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: METRICS });
    const binary = releasedBinary();
    await Promise.all(cluster.hosts.map((host) => cluster.startLbd(host, { binary })));
    await cluster.joined();
    for (const name of ['a', 'b', 'c', 'd']) {
      const { ip, owner } = await cluster.serve({ name });
      owners.set(ip, owner);
      upgraded ??= owner;
    }
  });
  after(() => cluster?.close());

  async function restart(host: LabHost, options?: Partial<LbdOptions>): Promise<void> {
    await cluster.lbd(host).stop('SIGTERM');
    await cluster.startLbd(host, options);
    await cluster.joined();
  }

  async function assertNothingMoved(): Promise<void> {
    await cluster.settled();
    for (const [ip, owner] of owners) assert.deepEqual(await cluster.holders(ip), [owner], `who has ${ip}`);
    for (const host of cluster.hosts) {
      const { election } = await cluster.lbd(host).status();
      assert.deepEqual([...new Set(election?.owners.map(({ epoch }) => epoch))], [1]);
    }
  }

  test('no address moves when one host is upgraded, and it reads all stored state and still reports all former fields', async () => {
    const host = upgraded;
    const [ip = ''] = owners.keys();
    // An address has a reason only until this host knows its owner.
    await cluster
      .lbd(host)
      .waitForStatus(({ election }) => election?.owners.every(({ owner, reason }) => owner && !reason), {
        describe: 'an owner for each address',
      });
    const before = await documentsOf(host);
    const clients = await cluster.watch(ip);
    const fromMs = labTimeMs();
    await restart(host);
    const seen = await clients.stop(fromMs);
    gapWithin(seen, 50);
    assert.equal(seen.doubleMs, 0);
    await assertNothingMoved();
    const { stdout } = await host.run(['ip', '-4', '-o', 'addr', 'show', 'dev', 'eth0']);
    assert.ok(stdout.indexOf(` ${host.ip}/`) < stdout.indexOf(` ${ip} `), `${ip} is not behind:\n${stdout}`);
    assert.doesNotMatch(stdout, new RegExp(` ${ip}/32 `), 'its former place');
    assertReadsAll(host);
    const after = await documentsOf(host);
    for (const [name, paths] of before)
      assert.deepEqual([...paths.difference(after.get(name) ?? new Set())], [], `missing in ${name}`);
  });

  test("they accept each other's configuration as equal", async () => {
    for (const host of cluster.hosts) {
      const { election } = await cluster.lbd(host).status();
      assert.deepEqual(
        election?.members.map(({ drift }) => drift),
        [undefined, undefined, undefined],
      );
    }
  });

  test('each hands over to the other version when it is drained', async () => {
    for (const [ip, owner] of [...owners].slice(0, 2)) {
      const clients = await cluster.watch(ip);
      const fromMs = labTimeMs();
      await cluster.drain(owner);
      const seen = await clients.stop(fromMs);
      gapWithin(seen, 50);
      doubleWithin(seen, 50);
      await cluster.undrain(owner);
    }
    await learnOwners();
  });

  test('one host answers for each address also when all are drained', async () => {
    const [ip = ''] = owners.keys();
    const clients = await cluster.watch(ip);
    const fromMs = labTimeMs();
    const [last, ...others] = cluster.hosts as [LabHost, ...LabHost[]];
    for (const host of others) await cluster.drain(host);
    // It has addresses that no other host may have, so its drain is never done.
    await cluster.lbd(last).lbctl(['drain']);
    await cluster.settled();
    await learnOwners();
    const seen = await clients.stop(fromMs);
    gapWithin(seen, 50);
    doubleWithin(seen, 50);
    for (const host of cluster.hosts) await cluster.undrain(host);
  });

  test('another host takes over from one of each version that is cut off', async () => {
    for (const owner of [upgraded, ...cluster.others(upgraded).slice(0, 1)]) {
      const ip = [...owners].find(([, each]) => each === owner)?.[0] ?? (await moveAllTo(owner));
      const clients = await cluster.watch(ip);
      const fromMs = labTimeMs();
      await cluster.lab.segment().disconnect(owner);
      await clients.firstOther(macOf(owner), fromMs);
      await cluster.ownerOf(ip, { but: [owner] });
      await cluster.lab.segment().connect(owner);
      await cluster.joined();
      const seen = await clients.stop(fromMs);
      gapWithin(seen, 400);
      doubleWithin(seen, 50);
      // A host that is back takes nothing of others for that long.
      await sleep(RETURN_SETTLE_MS);
      await learnOwners();
    }
  });

  test('the others, one of each version, take the addresses of a host that is killed', async () => {
    const [killed] = cluster.others(upgraded);
    assert.ok(killed);
    // The kernel of a killed host answers until the lifetime of its addresses ends.
    await restart(killed, { toml: `[local]\nlifetime = "4s"\n${cluster.toml(killed)}` });
    const ip = await moveAllTo(killed);
    const clients = await cluster.watch(ip);
    const fromMs = labTimeMs();
    await cluster.lbd(killed).stop('SIGKILL');
    await clients.firstOther(macOf(killed), fromMs);
    for (const each of owners.keys()) {
      const owner = await cluster.ownerOf(each, { but: [killed] });
      assert.deepEqual(await cluster.holders(each), [owner], `who has ${each}`);
    }
    const seen = await clients.stop(fromMs);
    gapWithin(seen, 50);
    assert.equal(seen.doubleMs, 0);
    await cluster.startLbd(killed);
    await cluster.joined();
  });

  test('no address moves on a downgrade, and the released version reads all stored state', async () => {
    await cluster.settled();
    const before = await learnOwners();
    // docs/operations.md: without it the addresses are gone for a moment when the released version removes the anchor.
    await upgraded.run(['sysctl', '-qw', 'net.ipv4.conf.eth0.promote_secondaries=1']);
    await restart(upgraded, { binary: releasedBinary() });
    await cluster.settled();
    assert.deepEqual(await learnOwners(), before);
    assertReadsAll(upgraded);
  });

  async function learnOwners(): Promise<ReadonlyMap<string, LabHost>> {
    for (const ip of [...owners.keys()]) owners.set(ip, await cluster.ownerOf(ip));
    return new Map(owners);
  }

  /** Drains the other hosts, so that `host` has all addresses; resolves with one of them. */
  async function moveAllTo(host: LabHost): Promise<string> {
    for (const other of cluster.others(host)) await cluster.drain(other);
    for (const other of cluster.others(host)) await cluster.undrain(other);
    await learnOwners();
    const [ip = ''] = [...owners].find(([, owner]) => owner === host) ?? [];
    assert.ok(ip, `no address is on ${host.name}`);
    return ip;
  }

  function assertReadsAll(host: LabHost): void {
    const ignored = cluster.lbd(host).logs.filter(({ event }) => /ignored|refused/.test(event ?? ''));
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
});

/** Both count packets by reason, and have only the reasons that occurred. */
const REFUSED = '.traffic.refused';
const REFUSED_METRIC = 'lbd_gossip_refused_packets_total';

function fieldsOf(value: unknown, path = ''): Set<string> {
  if (typeof value !== 'object' || value === null || path.endsWith(REFUSED)) return new Set([path]);
  const entries = Array.isArray(value) ? value.map((each) => ['[]', each] as const) : Object.entries(value);
  return new Set([path, ...entries.flatMap(([key, each]) => [...fieldsOf(each, `${path}.${key}`)])]);
}
