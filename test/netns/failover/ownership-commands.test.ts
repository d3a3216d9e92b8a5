import assert from 'node:assert/strict';
import { after, before, describe, test } from 'node:test';
import type { RebalanceResult } from '../../../src/daemon/messages/rebalance-document.ts';
import type { Explanation, MembersDocument, StatusDocument } from '../../../src/daemon/types.ts';
import { Cluster } from '../../support/cluster.ts';
import { eventually, hasEvent, movedFrom, onlyOn } from '../../support/cluster-waits.ts';
import type { LabHost } from '../../support/lab/lab-host.ts';
import type { RunResult } from '../../support/lab/lab-process.ts';
import { findProblem, waitForNoProblem, waitForProblem } from '../../support/outcomes.ts';
import { held, SKIP } from '../../support/scenario.ts';
import { waitFor } from '../../support/wait.ts';

const METRICS = '[metrics]\nlisten = "127.0.0.1:7472"';

/** Commands that an operator runs on hosts with gossip, and their output. */
describe('commands among three hosts', { skip: SKIP }, () => {
  let cluster: Cluster;
  let first: LabHost;

  before(async () => {
    cluster = await Cluster.start({ hosts: 3, toml: METRICS });
    await cluster.createNodes();
    await cluster.startAll();
    first = cluster.hosts[0] ?? assert.fail();
  });
  after(() => cluster?.close());

  function lbctl(host: LabHost, ...args: readonly string[]): Promise<RunResult> {
    return cluster.lbd(host).lbctl(args, { mayFail: true });
  }

  async function shows(host: LabHost, ...args: readonly string[]): Promise<string> {
    const { code, stdout, stderr } = await lbctl(host, ...args);
    assert.equal(code, 0, `lbctl ${args.join(' ')}: ${stderr}`);
    return stdout;
  }

  async function explained(host: LabHost, subject: string): Promise<Explanation> {
    return JSON.parse(await shows(host, 'explain', subject, '--json'));
  }

  test('without a gossip key, lbctl reassign names the host that allocates VIPs', async () => {
    for (const host of cluster.hosts) {
      const { kubernetes } = await cluster
        .lbd(host)
        .waitForStatus((status) => status.kubernetes.allocator.holder !== undefined, {
          describe: 'the host that allocates',
        });
      const { holder } = kubernetes.allocator;
      if (holder === host.name) continue;
      const { code, stderr } = await lbctl(host, 'reassign', '--poolless');
      assert.equal(code, 1);
      assert.match(stderr, new RegExp(`${holder} .*allocator`));
    }
  });

  test('lbctl members lists the hosts with their neighbours, and marks the local host', async () => {
    // The round-trip time is known only after a neighbour was probed.
    await cluster
      .lbd(first)
      .waitForStatus(
        ({ election }) => election?.members.every(({ isSelf, rttMs }) => isSelf || rttMs !== undefined),
        { describe: 'all round trips' },
      );
    const text = await shows(first, 'members');
    assert.match(text, /^NAME +STATE +SINCE +RTT +VERSION +SHARED CONFIG +DRAINED +VIPS/);
    assert.match(text, /^h1 \(this host\) +alive +\d+\w+ +- /m);
    for (const name of ['h2', 'h3']) {
      assert.match(
        text,
        new RegExp(`^${name} +alive +\\d+\\w+ +[\\d.]+ms +\\S+ +[0-9a-f]{8} +- +\\d+$`, 'm'),
      );
    }
    assert.match(text, /^10\.77\.0\.0\/24 +10\.77\.0\.\d+ +connected +h[23], h[23]$/m);
    const { election }: MembersDocument = JSON.parse(await shows(first, 'members', '--json'));
    assert.deepEqual([election.name, election.members.length, 'owners' in election], ['h1', 3, false]);
  });

  /** Waits until the host knows the owner of the Service's address. */
  function announced(host: LabHost, service: string): Promise<unknown> {
    const isAnnounced = ({ services }: StatusDocument): boolean =>
      services.some(({ name, state }) => name === `default/${service}` && state === 'announced');
    return cluster
      .lbd(host)
      .waitForStatus(isAnnounced, { describe: `default/${service} announced, as ${host.name} sees it` });
  }

  test('every host shows a Service as announced by its owner', async () => {
    const { ip, owner } = await cluster.serve({ name: 'web' });
    await held(cluster.lbd(owner), ip);
    for (const host of cluster.hosts) {
      await announced(host, 'web');
      const nic = host === owner ? 'eth0' : '-';
      assert.match(
        await shows(host, 'status'),
        new RegExp(`^default/web +${ip} +announced +${nic} +${owner.name} +h\\d`, 'm'),
      );
      const state = host === owner ? 'announced +eth0' : 'elsewhere +-';
      assert.match(
        await shows(host, 'addresses'),
        new RegExp(`^${ip}(?:/32)? +IPv4 +layer 2 +${state} +${owner.name} .* default/web`, 'm'),
      );
    }
  });

  test('lbctl explain says why a Service has its VIP, and the role of each host', async () => {
    const { ip, owner } = await cluster.serve({ name: 'why' });
    await announced(first, 'why');
    for (const subject of ['default/why', 'why', ip]) {
      const { services, addresses, gossips } = await explained(first, subject);
      assert.equal(gossips, true);
      assert.deepEqual(
        services.map(({ name, state, addresses: ips }) => [name, state, ips]),
        [['default/why', 'announced', [ip]]],
      );
      const [address] = addresses;
      assert.deepEqual([address?.pool, address?.owner?.owner], ['default', owner.name]);
      assert.deepEqual(
        address?.members.map(({ role }) => role),
        ['owner', 'heir', 'candidate'],
      );
      assert.equal(address?.members[0]?.name, owner.name);
    }
    const free = await shows(first, 'explain', '10.77.0.220');
    assert.match(free, /^10\.77\.0\.220, .*"default"\n +owner +none +no Service /);
    const unknown = await lbctl(first, 'explain', 'default/nope');
    assert.equal(unknown.code, 1);
    assert.match(unknown.stderr, /^lbctl: no Service "default\/nope".*\n$/);
  });

  test('lbctl drains, undrains and rebalances a host, and Events say where the VIP went', async () => {
    const { ip, owner } = await cluster.serve({ name: 'move' });
    const isToldOn = (host: LabHost) =>
      cluster.lab.api.waitForService(
        'move',
        ({ status }) => status?.conditions?.some(({ message }) => message === `${ip} on ${host.name}`),
        { describe: `the condition lbd.io/Announced to name ${host.name}` },
      );
    await isToldOn(owner);
    // A host that has not heard of the first owner sees no move.
    await cluster.settled();
    const drain = JSON.parse(await shows(owner, 'drain', '--wait=60s', '--json'));
    assert.deepEqual([drain.drained, drain.done, drain.connections], [true, true, 0]);
    await cluster.lbd(owner).waitForStatus(({ addresses }) => addresses.length === 0, {
      describe: `no address on ${owner.name}`,
    });
    const other = await movedFrom(cluster, ip, owner);
    await cluster.settled();
    await isToldOn(other);
    await eventually(`${other.name} to know of the drain`, async () =>
      assert.match(await shows(other, 'members'), new RegExp(`^${owner.name} +alive .* yes +0$`, 'm')),
    );
    assert.match(
      await shows(other, 'explain', ip),
      new RegExp(`^ +${owner.name} +not eligible +it is drained$`, 'm'),
    );
    // Repeating the command changes nothing.
    assert.equal(JSON.parse(await shows(owner, 'drain', '--wait=60s', '--json')).done, true);
    await shows(owner, 'undrain');
    await cluster
      .lbd(other)
      .waitForStatus(({ election }) => election?.members.every(({ drained }) => !drained), {
        describe: `${other.name} to know of the undrain`,
      });
    const bystander = cluster.others(owner).find((host) => host !== other) ?? assert.fail();
    const { moved, skipped }: RebalanceResult = JSON.parse(await shows(bystander, 'rebalance', '--json'));
    assert.partialDeepStrictEqual(moved, [{ ip, from: other.name, to: owner.name }]);
    assert.deepEqual(skipped, []);
    await onlyOn(cluster, ip, owner);
    const events = await waitFor(
      async () => {
        const found = await cluster.lab.api.eventsOf('move');
        return found.filter((text) => text.startsWith('OwnershipChanged')).length >= 2 ? found : undefined;
      },
      { describe: 'two moves among the Events' },
    );
    assert.match(
      events.join('\n'),
      new RegExp(
        `^OwnershipChanged: .*${ip} .*eth0 .*${other.name}, handed over .*${owner.name}: ${owner.name} .*drained$`,
        'm',
      ),
    );
    assert.deepEqual(
      events.filter((text) => text.startsWith('AddressConflict')),
      [],
    );
    // Every host knows of both moves, also the one that neither had nor got the address.
    const moves = [
      new RegExp(`^[\\d:.]+ .* from ${owner.name} to ${other.name}\\b.*: ${owner.name} .*drained$`, 'm'),
      new RegExp(`^[\\d:.]+ .* moved from ${other.name} to ${owner.name}\\b`, 'm'),
    ];
    for (const host of cluster.hosts) {
      await eventually(`the moves among the events of ${host.name}`, async () => {
        const story = await shows(host, 'events', 'default/move');
        for (const move of moves) assert.match(story, move);
      });
    }
  });

  test('a VIP that no host may have is shown as an error with its reason, until a host may have it', async () => {
    await cluster.lab.api.createService({ name: 'local', spec: { externalTrafficPolicy: 'Local' } });
    const { addresses } = await cluster.lab.api.waitForAddresses('local');
    const ip = addresses[0] ?? '';
    const unowned = await waitForProblem(cluster.lbd(first), 'address-unowned', {
      address: ip,
      detail: /Local.* no node .*endpoint/,
    });
    assert.equal(unowned.severity, 'error');
    await hasEvent(cluster.lab.api, 'local', `NoEligibleHost: no host announces ${ip}:`);
    const { addresses: explanations } = await explained(first, 'default/local');
    assert.deepEqual(
      explanations[0]?.members.map(({ role }) => role),
      ['ineligible', 'ineligible', 'ineligible'],
    );
    await cluster.setEndpoints('local', [first]);
    await waitForNoProblem(cluster.lbd(first), 'address-unowned', 'address-moving');
    assert.equal((await cluster.ownerOf(ip)).name, first.name);
    // The only eligible host is drained: it continues to serve the address, and lbctl says so.
    await eventually('the drain to move all other VIPs', async () => {
      const { code, stdout } = await lbctl(first, 'drain', '--wait=1s', '--json');
      const { drained, done, left } = JSON.parse(stdout);
      assert.deepEqual([code, drained, done, left], [1, true, false, 1]);
    });
    assert.equal((await cluster.ownerOf(ip)).name, first.name);
    await shows(first, 'undrain');
    assert.equal((await cluster.ownerOf(ip)).name, first.name);
  });

  test('status names a pool that differs between hosts, until the pools are equal again', async () => {
    const other = cluster.hosts[1] ?? assert.fail();
    const toml = cluster.toml(other);
    await cluster.lbd(other).reload(toml.replace('10.77.0.220', '10.77.0.219'));
    const detail = /pool "default" differs/;
    const differs = await waitForProblem(cluster.lbd(first), 'config-differs', { host: 'h2', detail });
    assert.equal(differs.severity, 'warning');
    assert.match(await shows(first, 'members'), /^h2 .* configuration differs: pool "default" differs$/m);
    await waitForProblem(cluster.lbd(other), 'config-differs', { host: 'h1', detail });
    await cluster.lbd(other).reload(toml);
    await waitForNoProblem(cluster.lbd(first), 'config-differs');
  });

  test('the Prometheus metrics match status', async () => {
    // The metrics may be a second older than the status.
    await eventually('metrics that match', async () => {
      const { stdout } = await first.run(['curl', '-sf', 'http://127.0.0.1:7472/metrics']);
      const status = await cluster.lbd(first).status();
      const owned = status.election?.members.find(({ isSelf }) => isSelf)?.addresses;
      const figure = (name: string) => Number(new RegExp(`^${name} (.+)$`, 'm').exec(stdout)?.[1]);
      assert.equal(figure('lbd_members\\{state="alive"\\}'), 3);
      assert.equal(figure('lbd_owned_addresses'), owned);
      assert.equal(figure('lbd_addresses\\{state="held"\\}'), status.addresses.length);
      const listed = [
        ...stdout.matchAll(/^lbd_address_info\{ip="(.+)",kind="local",interface="eth0"\} 1$/gm),
      ];
      assert.deepEqual(listed.map(([, ip]) => ip).sort(), status.addresses.map(({ ip }) => ip).sort());
      assert.ok(figure('lbd_problems\\{severity="error"\\}') >= 0);
      assert.ok(figure('lbd_address_announcements_total') > 0);
      assert.ok(figure('lbd_gossip_received_packets_total') > 0);
      assert.ok(figure('process_resident_memory_bytes') > 1e7);
    });
  });
});

describe('two hosts that do not gossip', { skip: SKIP }, () => {
  let cluster: Cluster;

  before(async () => {
    cluster = await Cluster.start({ hosts: 2 });
    for (const host of cluster.hosts) await cluster.startLbd(host, { toml: '' });
  });
  after(() => cluster?.close());

  test('one of them reports that the other would take the same VIPs', async () => {
    const [one, two] = cluster.hosts;
    assert.ok(one !== undefined && two !== undefined);
    const reportOf = async (host: LabHost, about: LabHost) =>
      findProblem(await cluster.lbd(host).status(), 'gossip-missing', { host: about.name });
    const { severity } = await waitFor(async () => (await reportOf(one, two)) ?? reportOf(two, one), {
      describe: 'the problem',
    });
    assert.equal(severity, 'error');
  });

  test('commands that need gossip say that it is missing', async () => {
    const host = cluster.hosts[0] ?? assert.fail();
    for (const command of ['members', 'rebalance']) {
      const { code, stderr } = await cluster.lbd(host).lbctl([command], { mayFail: true });
      assert.equal(code, 1);
      assert.match(stderr, /^lbctl: gossip .*not configured.*\n$/);
    }
    const { stdout } = await cluster.lbd(host).lbctl(['explain', '192.0.2.1']);
    assert.match(stdout, /use +unavailable .*only .*pool/);
  });

  test('a drain affects only routed VIPs, and status shows a reminder', async () => {
    const lbd = cluster.lbd(cluster.hosts[0] ?? assert.fail());
    assert.match((await lbd.lbctl(['drain', '--wait=60s'])).stdout, /^this host is drained: /);
    assert.equal(findProblem(await lbd.status(), 'drained')?.remedy, 'lbctl undrain');
    await lbd.lbctl(['undrain']);
    assert.equal(findProblem(await lbd.status(), 'drained'), undefined);
  });
});
