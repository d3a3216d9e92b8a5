import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { MemberName } from '../../../../src/election/types.ts';
import { DATA, type Host, isLeaseEnd, Network, STORAGE } from '../watch-network.ts';

const QUIET_MS = 9_000;

function settled(options: ConstructorParameters<typeof Network>[0]): Network {
  const network = new Network({ pulses: 'all', ...options });
  network.run(2_000);
  assert.deepEqual(network.events, []);
  assert.ok(network.hosts.every(({ watch }) => watch.isIdle));
  return network;
}

/** How many heartbeats the hosts send in that time. */
function sentIn(network: Network, ms: number): number {
  const before = network.sent;
  network.run(ms);
  return network.sent - before;
}

test('the failure detector sends almost no heartbeats while pulse packets arrive and nothing changes', () => {
  for (const hosts of [1, 2, 3, 10]) {
    const network = settled({ hosts, segments: [DATA, STORAGE], seed: hosts });
    // One of a heartbeat and its answer each way, every 10 s.
    assert.ok(sentIn(network, 60_000) <= hosts * 2 * 2 * 2 * 7, `${network.sent}`);
    assert.deepEqual(network.events, []);
  }
});

test('the failure detector opens a connection that has ended within 1.5 s, also while heartbeats pause', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const network = settled({ hosts: 3, seed });
    const host = network.host(1);
    network.cutConnection(host, network.host(2), 'timeout');
    network.run(10);
    assert.ok(host.watch.peers().some(({ connected }) => !connected));
    network.run(1_500);
    assert.ok(host.watch.peers().every(({ connected }) => connected));
    assert.deepEqual(network.events, []);
  }
});

test('the failure detector sends heartbeats at the normal rate when there are no pulses', () => {
  const network = new Network({ hosts: 3, seed: 3 });
  network.run(2_000);
  assert.ok(network.hosts.every(({ watch }) => !watch.isIdle));
  assert.ok(sentIn(network, 1_000) >= 3 * 2 * 19);
});

test('the failure detector uses heartbeats as usual when only some hosts send pulses', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const network = new Network({ hosts: 5, pulses: 'even', seed });
    network.run(20_000);
    assert.deepEqual(network.events, []);
    assert.ok(network.hosts.every(({ watch }) => watch.isConfirmed(DATA)));
    const victim = network.host(seed % 5);
    const from = network.now;
    network.kill(victim);
    network.run(1_000);
    const verdicts = network.of('verdict');
    assert.deepEqual(
      verdicts.map(({ name }) => name),
      [victim.name, victim.name],
    );
    for (const { at } of verdicts) assert.ok(at - from <= 212, `${at - from} ms`);
  }
});

test('the failure detector reports a dead host as soon after its last pulse as after its last heartbeat', () => {
  for (let seed = 1; seed <= 25; seed++) {
    const network = settled({ hosts: 5, seed, jitterMs: 2 });
    network.run(50 * network.random());
    const victim = network.host(seed % 5);
    const from = network.now;
    network.kill(victim);
    network.run(1_000);
    const verdicts = network.of('verdict');
    assert.equal(verdicts.length, 2);
    for (const { at, name, failure } of verdicts) {
      assert.equal(name, victim.name);
      const lastMs = from - failure.lastSeenAt;
      assert.ok(lastMs >= -1 && lastMs <= 52, `last heard ${lastMs} ms before it died`);
      // No host reports a renewal, yet all know of it.
      assert.ok(isLeaseEnd(failure.lifetimeEndsAt, failure.lastSeenAt), `${failure.lifetimeEndsAt}`);
      assert.ok(
        at - failure.lastSeenAt >= 200 && at - failure.lastSeenAt <= 212,
        `${at - failure.lastSeenAt}`,
      );
    }
  }
});

test('the failure detector sends changes to its neighbours until each has acknowledged them, then relies on pulse packets', () => {
  const network = settled({ hosts: 3, seed: 4 });
  const [host, other] = [network.host(0), network.host(1)];
  for (let round = 0; round < 20; round++) {
    host.incarnation += 1;
    assert.equal(host.watch.isIdle, false);
    network.loss = 0.3;
    // Any event makes it send heartbeats again.
    network.tell(other, 'alive', [host]);
    assert.ok(sentIn(network, 120) >= 4);
    network.loss = 0;
    // A host that lost some of them may have asked for more over TCP, which continues for 5 s.
    network.run(5_500);
    assert.equal(host.watch.isIdle, true, `round ${round}`);
  }
  assert.deepEqual(network.of('verdict'), []);
});

test('the failure detector learns from its neighbours of a stall that its clock hides, once its pulse packets arrive again', () => {
  for (const pausedMs of [160, 400, 3_000]) {
    const network = settled({ hosts: 4, seed: pausedMs });
    const host = network.host(1);
    network.pause(host);
    network.run(pausedMs);
    network.resume(host, pausedMs, true);
    const wokenAt = network.now;
    network.run(500);
    const [found] = network.of('unconfirmed').filter(({ host: name }) => name === host.name);
    assert.ok(found !== undefined && found.at - wokenAt <= 110, `${found && found.at - wokenAt} ms`);
    network.run(QUIET_MS);
    assert.ok(network.hosts.every(({ watch }) => watch.isIdle));
  }
});

test('the failure detector keeps sending heartbeats while it probes a neighbour or confirms its own claims', () => {
  const network = settled({ hosts: 4, segments: [DATA, STORAGE], seed: 3 });
  const cut = network.host(0).name;
  network.passes = ({ from, to, segment }) => segment !== STORAGE || (from !== cut && to !== cut);
  network.run(160);
  const watchers = [cut, ...network.host(0).watch.neighbours(STORAGE)];
  for (const { name, watch } of network.hosts) assert.equal(watch.isIdle, !watchers.includes(name), name);
  network.passes = () => true;
  // A neighbour that asked over TCP gets heartbeats for 5 s more.
  network.run(5_200);
  assert.ok(network.hosts.every(({ watch }) => watch.isIdle));
  const host = network.host(1);
  host.watch.startConfirmations(network.clock(host));
  assert.equal(host.watch.isIdle, false);
});

test('the failure detector does not mistake lost pulse packets for a stall of the sender', () => {
  for (const hosts of [3, 10]) {
    const network = settled({ hosts, seed: hosts });
    network.loss = 0.05;
    network.run(10 * 60_000);
    const kinds = new Set(network.events.map(({ kind }) => kind));
    assert.deepEqual([...kinds], []);
  }
});

test('the failure detector is isolated and releases its VIPs in time when all pulses end', () => {
  const network = settled({ hosts: 4, seed: 8 });
  const host = network.host(2);
  const from = network.now;
  network.passes = ({ from: sender, to }) => sender !== host.name && to !== host.name;
  network.run(1_000);
  const [isolated] = network.of('isolated');
  assert.ok(
    isolated?.host === host.name && isolated.at - from <= 155,
    `${isolated && isolated.at - from} ms`,
  );
});

test('the failure detector detects in time the death of a neighbour that has just restarted and never sent a pulse', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const network = settled({ hosts: 2, seed });
    const [host, other] = [network.host(0), network.host(1)];
    network.restart(other, 2);
    // Its first heartbeats announce its key.
    network.run(3 * network.random());
    const from = network.now;
    network.kill(other);
    network.run(1_000);
    const [isolated] = network.of('isolated');
    assert.ok(isolated?.host === host.name, `seed ${seed}: it is not missed`);
    assert.ok(isolated.at - from <= 155, `seed ${seed}: missed after ${isolated.at - from} ms`);
  }
});

test('the failure detector stops sending heartbeats over TCP some seconds after UDP works again', () => {
  const network = new Network({ hosts: 3, seed: 7 });
  let overTcp = 0;
  network.run(2_000);
  network.passes = ({ tcp }) => tcp;
  network.run(1_000);
  assert.deepEqual(network.of('verdict'), []);
  network.passes = ({ tcp }) => {
    if (tcp) overTcp += 1;
    return true;
  };
  network.run(500);
  assert.ok(overTcp > 0, 'while UDP was blocked, heartbeats went over TCP');
  network.run(6_000);
  overTcp = 0;
  network.run(7_000);
  assert.equal(overTcp, 0);
});

/** An attacker delays the packets of that host as long as possible without causing silence, and so stores them up. */
function stretch(network: Network, victim: MemberName, everyMs: number): void {
  const nextAt = new Map<MemberName, number>();
  network.keepsBack = ({ from, to }) => {
    if (from !== victim) return 0;
    const at = Math.max(network.now, (nextAt.get(to) ?? 0) + everyMs);
    nextAt.set(to, at);
    return at - network.now;
  };
}

/** Time from the death of the host to its detection, ms. */
function missedAfterMs(network: Network, victim: Host): number {
  const from = network.now;
  network.kill(victim);
  network.run(10_000);
  const found = network.events.find(({ kind }) => kind === 'verdict' || kind === 'isolated');
  return found === undefined ? Number.POSITIVE_INFINITY : found.at - from;
}

test('the failure detector reports a dead host in time although an attacker on the path delays its pulses', () => {
  for (const keptMs of ['more and more', 100, 149]) {
    for (let seed = 1; seed <= 10; seed++) {
      const network = settled({ hosts: 2 + (seed % 3), seed });
      const victim = network.host(1);
      if (typeof keptMs === 'string') stretch(network, victim.name, 95);
      else network.keepsBack = ({ from }) => (from === victim.name ? keptMs : 0);
      network.run(10_000 + 50 * network.random());
      assert.equal(network.events.length, 0, 'while it lives, nobody is judged or doubted');
      const ms = missedAfterMs(network, victim);
      assert.ok(ms <= 212 + 200, `${ms} ms`);
    }
  }
});

test('the failure detector reports a dead host in time although an attacker on the path drops its UDP and delays its TCP', () => {
  for (let seed = 1; seed <= 10; seed++) {
    const network = settled({ hosts: 3, seed });
    const victim = network.host(1);
    network.passes = ({ from, to, tcp }) => tcp || (from !== victim.name && to !== victim.name);
    network.run(2_000);
    assert.deepEqual(network.of('verdict'), []);
    stretch(network, victim.name, 95);
    network.run(10_000);
    const ms = missedAfterMs(network, victim);
    assert.ok(ms <= 212 + 400, `${ms} ms`);
  }
});
