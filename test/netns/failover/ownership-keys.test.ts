import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, before, describe, test } from 'node:test';
import { inspect } from 'node:util';
import type { StatusDocument } from '../../../src/daemon/types.ts';
import { aliveMembers, Cluster } from '../../support/cluster.ts';
import { reloaded } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import { labTimeMs } from '../../support/lab/lab-time.ts';
import { findProblem, loggedProblem, waitForProblem } from '../../support/outcomes.ts';
import { POOL, SKIP } from '../../support/scenario.ts';
import { sleep, waitFor } from '../../support/wait.ts';

const KEYS = '/etc/lbd/gossip.keys';

const BIND = '10.77.0.0/24';

/**
 * Hosts that find each other by the Nodes of the cluster, listen in one subnet, and accept only packets sealed with
 * their keys.
 */
describe('hosts with keys', { skip: SKIP }, () => {
  let cluster: Cluster;
  let members: readonly LabHost[];
  let outsider: LabHost;

  before(async () => {
    cluster = await Cluster.start({
      hosts: 4,
      pool: [...POOL, 'fd77::200-fd77::220'],
      gossip: () => `bind = ["${BIND}"]\nkey_file = "${KEYS}"\nallow = ${allowed()}`,
      others: ['stranger'],
    });
    members = cluster.hosts.slice(0, 3);
    outsider = cluster.hosts[3] as LabHost;
    await cluster.createNodes();
    // lbd itself writes the key file before it runs on any host.
    await cluster.writeKeys(outsider, KEYS);
    const text = await cluster.writeKeys(members[0] as LabHost, KEYS);
    for (const host of members) await host.writeFile(KEYS, text);
    await Promise.all(members.map((host) => cluster.startLbd(host)));
    await cluster.joined(members);
  });
  after(() => cluster?.close());

  function allowed(): string {
    return JSON.stringify(cluster.hosts.map(({ ip }) => `${ip}/32`));
  }

  function lbctl(...args: readonly string[]) {
    return cluster.lbd(members[0] as LabHost).lbctl(args);
  }

  /** How many packets the host refused because of their key. A busy machine causes refusals for other reasons. */
  async function wrongKeysAt(host: LabHost): Promise<number> {
    const { election } = await cluster.lbd(host).status();
    assert.ok(election);
    return election.traffic.refused['key'] ?? 0;
  }

  /** Copies the first host's key file to all hosts, which reload it one after the other. */
  async function copyKeys(): Promise<void> {
    const text = await (members[0] as LabHost).readFile(KEYS);
    for (const host of members) {
      await host.writeFile(KEYS, text);
      await reloaded(cluster.lbd(host));
    }
  }

  test('find each other by the InternalIPs of the Nodes and encrypt their gossip', async () => {
    const { owner } = await cluster.serve({ name: 'web' });
    assert.ok(members.includes(owner));
    for (const host of members) {
      const { election } = await cluster.lbd(host).status();
      assert.equal(election?.encrypted, true);
    }
  });

  test('listen on UDP and TCP only in the subnet of gossip.bind, and acquire no VIP in others', async () => {
    for (const host of members) {
      const { stdout } = await host.run(['ss', '-Hlntu', 'sport = :7946']);
      const sockets = stdout.trim().split('\n');
      const found = sockets
        .map((line) => line.split(/\s+/))
        .map(([protocol, , , , at]) => `${protocol} ${at}`);
      // Routine heartbeats arrive on a second socket with the same address.
      assert.deepEqual([...new Set(found)].sort(), [`tcp ${host.ip}:7946`, `udp ${host.ip}:7946`]);
      const { election, problems } = await cluster.lbd(host).status();
      assert.deepEqual(
        election?.segments.map(({ subnet }) => subnet),
        [BIND],
      );
      const absent = election?.absent ?? [];
      assert.ok(absent.length > 0, 'it has subnets that bind does not name');
      assert.ok(
        absent.every(({ subnet, why }) => subnet !== BIND && why === 'bind'),
        inspect(absent),
      );
      for (const { subnet } of absent)
        assert.ok(
          problems.some(({ code, subjects }) => code === 'subnet-not-served' && subjects?.subnet === subnet),
        );
    }
  });

  test('change their key in three steps, and no VIP moves', async () => {
    const { ip, owner } = await cluster.serve({ name: 'rotation' });
    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    const [before] = JSON.parse((await lbctl('keys', 'list', KEYS, '--json')).stdout) as { id: string }[];
    await lbctl('keys', 'add', KEYS);
    await copyKeys();
    const [, added] = JSON.parse((await lbctl('keys', 'list', KEYS, '--json')).stdout) as { id: string }[];
    await lbctl('keys', 'use', added?.id ?? '', KEYS);
    await copyKeys();
    await lbctl('keys', 'remove', before?.id ?? '', KEYS);
    await copyKeys();
    // Several heartbeats with the new key alone.
    await sleep(600);
    const { losses, doubleMs } = await clients.stop(fromMs);
    assert.equal(doubleMs, 0);
    assert.deepEqual(losses, []);
    assert.deepEqual(await cluster.holders(ip), [owner]);
    for (const host of members) {
      const { election } = await cluster.lbd(host).status();
      assert.equal(election?.owners.find((one) => one.ip === ip)?.epoch, 1);
      assert.equal(await wrongKeysAt(host), 0);
    }
  });

  test('say at a reload whether the keys have changed', async () => {
    const first = members[0] as LabHost;
    const text = await first.readFile(KEYS);
    const areKeysChanged = async () => JSON.parse((await lbctl('reload', '--json')).stdout).areKeysChanged;
    assert.equal(await areKeysChanged(), false);
    for (const keys of [`${text}${randomBytes(32).toString('base64')}\n`, text]) {
      await first.writeFile(KEYS, keys);
      assert.equal(await areKeysChanged(), true);
    }
  });

  test('keep the old keys when a reload refuses the new ones, and report it', async () => {
    const [first, ...rest] = members as [LabHost, ...LabHost[]];
    const lbd = cluster.lbd(first);
    const text = await first.readFile(KEYS);
    const refused = ({ problems }: StatusDocument) => problems.filter(({ text }) => text.includes(KEYS));
    await cluster.writeKeys(first, KEYS);
    await first.run(['chmod', '0644', KEYS]);
    await lbd.reload();
    const { text: problem } = await loggedProblem(lbd, 'keys-refused');
    assert.match(String(problem), /gossip\.keys: .* mode 0644/);
    const status = await lbd.status();
    assert.deepEqual(
      refused(status).map(({ severity, code, text }) => [severity, code, text.includes(String(problem))]),
      [['error', 'keys-refused', true]],
    );
    assert.deepEqual(status.config.reloadProblems, []);
    await first.run(['rm', KEYS]);
    await lbd.reload();
    await lbd.waitForStatus((now) => refused(now).some(({ text }) => text.includes('got none')), {
      describe: 'the missing file to be told',
    });
    // If lbd used the new key, the other hosts would have refused packets by now.
    await sleep(600);
    for (const host of rest) assert.equal(await wrongKeysAt(host), 0);
    await first.writeFile(KEYS, text);
    await lbd.reload();
    await lbd.waitForStatus((now) => refused(now).length === 0, { describe: 'the keys to be taken' });
  });

  test('ignore a host that gossip.allow does not name, and report it', async (context) => {
    const stranger = cluster.lab.host('stranger');
    await stranger.writeFile(KEYS, await (members[0] as LabHost).readFile(KEYS));
    const lbd = await cluster.startLbd(stranger);
    context.after(() => lbd.stop());
    for (const host of members) {
      const { election } = await cluster
        .lbd(host)
        .waitForStatus((status) => (status.election?.traffic.refused['source'] ?? 0) > 0, {
          describe: `a packet that ${host.name} refuses`,
        });
      assert.deepEqual(
        election?.members.map(({ name }) => name),
        members.map(({ name }) => name),
      );
      await waitForProblem(cluster.lbd(host), 'sender-refused', {
        host: stranger.ip,
        detail: /\[gossip\] allow/,
      });
    }
    assert.deepEqual(aliveMembers(await lbd.status()), [stranger.name]);
  });

  test('reject a host with another key, which acquires no VIP, and report it', async () => {
    const { ip, owner } = await cluster.serve({ name: 'wrong' });
    const clients = await cluster.watch(ip, { probeMs: 20 });
    const fromMs = labTimeMs();
    const lbd = await cluster.startLbd(outsider);
    const isTold = (status: StatusDocument, host: LabHost) =>
      findProblem(status, 'sender-refused', { host: host.ip, detail: /different .*key/ });
    await lbd.waitForStatus((status) => members.some((host) => isTold(status, host)), {
      describe: `${outsider.name} to be told`,
    });
    await loggedProblem(lbd, 'sender-refused', { detail: /different .*key/ });
    const statuses = () => Promise.all(members.map((host) => cluster.lbd(host).status()));
    await waitFor(async () => (await statuses()).some((status) => isTold(status, outsider)), {
      describe: `a member to report ${outsider.name}`,
    });
    // Longer than `settle`, after which a host that is alone tries to take all VIPs.
    await sleep(3_000);
    assert.deepEqual(aliveMembers(await lbd.status()), [outsider.name]);
    for (const host of members) {
      assert.deepEqual(
        aliveMembers(await cluster.lbd(host).status()),
        members.map(({ name }) => name),
      );
    }
    const { doubleMs } = await clients.stop(fromMs);
    assert.equal(doubleMs, 0);
    assert.deepEqual(await cluster.holders(ip), [owner]);
    // With the right key, the host can join.
    await outsider.writeFile(KEYS, await (members[0] as LabHost).readFile(KEYS));
    await lbd.reload();
    await cluster.joined();
    await cluster.settled();
    assert.deepEqual(await cluster.holders(ip), [owner]);
  });
});
