import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Move } from '../../../src/election/effects.ts';
import { REASON_TIMEOUT_MS } from '../../../src/election/ownership/move-reports.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { address, Cluster, Host, nameOf, SETTINGS, wantedOf } from './ownership-cluster.ts';

const IPS = Array.from({ length: 20 }, (_, index) => address(index));

function settled(): Cluster {
  const cluster = new Cluster({ hosts: 3 });
  cluster.want(wantedOf(IPS));
  cluster.run(SETTINGS.settleMs + 1_000);
  return cluster;
}

function movesOf(host: Host): readonly Move[] {
  return host.reports.flatMap((report) => (report.kind === 'moved' ? report.moves : []));
}

test('every host reports each VIP that moves from a dead host, with its new owner and why', () => {
  const cluster = settled();
  const [dead, ...others] = cluster.hosts;
  assert.ok(dead !== undefined);
  const lost = [...dead.held].sort();
  assert.ok(lost.length > 0);
  cluster.kill(dead);
  cluster.run(1_000);
  for (const host of others) {
    const moves = movesOf(host);
    assert.deepEqual(moves.map(({ ip }) => ip).sort(), lost);
    for (const { ip, from, to, epoch, why } of moves) {
      assert.deepEqual([from, [to], why], [dead.name, cluster.serving(ip), 'silent']);
      assert.equal(epoch, host.ownership.claims().get(ip)?.epoch);
    }
  }
});

test('a drained host and the others report its VIPs as moved because of the drain', () => {
  const cluster = settled();
  const drained = cluster.host(1);
  const lost = [...drained.held].sort();
  cluster.do(drained, () => drained.ownership.command('drain', cluster.now));
  cluster.setMeta(drained, { drained: true });
  cluster.run(2_000);
  for (const host of cluster.hosts) {
    const moves = movesOf(host);
    assert.deepEqual(moves.map(({ ip }) => ip).sort(), lost);
    assert.deepEqual(new Set(moves.map(({ why }) => why)), new Set(['drained']));
  }
});

test("a first owner is not a move, nor is a claim that predates a host's start", () => {
  const cluster = settled();
  assert.deepEqual(cluster.hosts.flatMap(movesOf), []);
  const host = cluster.host(0);
  // Its file is of a time when host-1 owned everything.
  const restored = IPS.map((ip) => ({ ip, owner: cluster.host(1).name, epoch: 1 }));
  const claims = cluster
    .host(2)
    .ownership.claims()
    .list()
    .map((claim) => ({ ...claim, epoch: 5 }));
  host.ownership = Host.machine(cluster, host, restored);
  cluster.do(host, () => host.ownership.claimsExchanged(claims, cluster.now));
  assert.deepEqual(movesOf(host), []);
});

test('a VIP has moved when another host claims it soon after its release', () => {
  for (const [afterMs, count] of [
    [5_000, 1],
    [15_000, 0],
  ] as const) {
    const cluster = settled();
    const host = cluster.host(2);
    const ip = address(500);
    const hear = (owner: MemberName | undefined, epoch: number): void =>
      cluster.do(host, () => host.ownership.claimsReceived([{ ip, owner, epoch }], undefined, cluster.now));
    hear(nameOf(0), 1);
    hear(undefined, 2);
    cluster.run(afterMs);
    hear(nameOf(1), 3);
    cluster.run(REASON_TIMEOUT_MS);
    assert.equal(movesOf(host).length, count, `after ${afterMs} ms`);
  }
});
