import assert from 'node:assert/strict';
import { test } from 'node:test';
import { PlainNodeStates } from '../../../../src/features/spread/plain-node-states.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { ipOf, macOf, ProbedSegment } from '../../iface/probing/probed-segment.ts';

const [N1, N2, N3] = [11, 12, 13].map(ipOf) as [Ip, Ip, Ip];
const POLL_MS = 250;

type Port = 'accepted' | 'refused' | 'dropped';

/** Nodes on a segment without lbd hosts or a gateway, so they are each other's only witnesses. */
function started(...ips: readonly Ip[]) {
  const segment = Object.assign(new ProbedSegment(), { witnesses: [] });
  const states = new PlainNodeStates();
  states.update(new Set(ips), segment.now);
  const review = () => states.applyProbes((ip) => segment.reachability.of(ip), segment.now);
  const run = (up: readonly Ip[], ms: number, port: Port = 'accepted') => {
    for (const ip of ips) if (!up.includes(ip)) segment.macs.delete(ip);
    for (const ip of up) if (!segment.macs.has(ip)) segment.macs.set(ip, macOf(Number(ip.slice(-2))));
    for (let left = ms; left > 0; left -= POLL_MS) {
      for (const ip of states.ipsToPoll)
        states.recordConnect(ip, up.includes(ip) && port !== 'dropped' ? port : undefined);
      segment.watch(states.targets());
      segment.run(POLL_MS, review);
    }
    return [N1, N2, N3].filter((ip) => states.macOf(ip) !== undefined);
  };
  return { segment, states, run };
}

test('a dead node is detected within a second, or two behind a firewall, and is up again when it replies', () => {
  for (const [port, withinMs] of [
    ['accepted', 500],
    ['dropped', 2_000],
  ] as const) {
    const { run } = started(N1, N2, N3);
    assert.deepEqual(run([N1, N2, N3], 5_000, port), [N1, N2, N3]);
    assert.deepEqual(run([N1, N3], withinMs, port), [N1, N3]);
    assert.deepEqual(run([N1, N2, N3], 2_000, port), [N1, N2, N3]);
  }
});

test('while no node replies, all stay up, because this host may be isolated', () => {
  const { run } = started(N1, N2, N3);
  run([N1, N2], 5_000);
  assert.deepEqual(run([], 15_000), [N1, N2]);
});

test('a new node counts as up until its probes have gone unanswered', () => {
  const { states, run } = started(N1, N2, N3);
  const there = () => [N1, N2, N3].filter((ip) => states.isUp(ip));
  assert.deepEqual([there(), states.isProbingComplete], [[N1, N2, N3], false]);
  run([N1, N2], 1_000);
  assert.deepEqual([there(), states.isProbingComplete], [[N1, N2], true]);
});

test('a node whose port responds needs few ARP probes, and these find its new MAC', () => {
  const { segment, states, run } = started(N1, N2);
  run([N1, N2], 5_000);
  const before = segment.frames.length;
  segment.macs.set(N2, macOf(77));
  run([N1, N2], 10_000);
  assert.equal(states.macOf(N2), macOf(77));
  assert.ok(segment.frames.length - before <= 4);
});

test('a node whose port responds stays up, although a switch drops the ARP probes for it', () => {
  const { segment, run } = started(N1, N2);
  run([N1, N2], 5_000);
  segment.isLost = ({ ip }) => ip === N2;
  assert.deepEqual(run([N1, N2], 30_000), [N1, N2]);
});

test('a node that has booted gets connections when its kube-proxy accepts one, or after two minutes', () => {
  for (const [port, withinMs] of [
    ['accepted', POLL_MS],
    ['refused', 120_000],
    ['dropped', 120_000],
  ] as const) {
    const { run } = started(N1, N2);
    run([N1, N2], 5_000);
    run([N1], 3_000);
    assert.deepEqual(run([N1, N2], 12_000, 'refused'), [N1]);
    assert.deepEqual(run([N1, N2], withinMs, port), [N1, N2]);
  }
});

test('a node that joins, or was off when lbd started, gets connections when its kube-proxy accepts one', () => {
  for (const { segment, states, run } of [started(N1), started(N1, N2)]) {
    run([N1], 5_000);
    states.update(new Set([N1, N2]), segment.now);
    assert.deepEqual(run([N1, N2], 30_000, 'refused'), [N1]);
    assert.equal(states.isUp(N2), false);
    assert.deepEqual(run([N1, N2], 1_000), [N1, N2]);
  }
});

test('where no kube-proxy has ever accepted a connection, a node is back when it replies', () => {
  const { run } = started(N1, N2);
  run([N1, N2], 5_000, 'refused');
  assert.deepEqual(run([N1], 1_000, 'refused'), [N1]);
  assert.deepEqual(run([N1, N2], 1_000, 'refused'), [N1, N2]);
});
