import assert from 'node:assert/strict';
import { test } from 'node:test';
import {
  BOOT_WITHIN_MS,
  NodeProbes,
  type Station,
} from '../../../../../src/daemon/features/dead-nodes/node-probes.ts';
import type { NodeName } from '../../../../../src/kube/types.ts';
import { instant } from '../../../../../src/lib/time.ts';

const station = (number: number) => ({ ip: `10.0.0.${number}`, mac: `02:00:00:00:00:${number}` }) as Station;

function probing(count: number): NodeProbes {
  const probes = new NodeProbes();
  const numbers = Array.from({ length: count }, (_, index) => 10 + index);
  probes.update(new Map(numbers.map((each) => [`n${each}` as NodeName, [station(each)]])), instant(0));
  return probes;
}

/** Returns the times of the probes. `isAnswered`: each gets a reply at once. */
function runUntil(probes: NodeProbes, endMs: number, isAnswered = false): readonly number[] {
  const times: number[] = [];
  for (let now = probes.deadline(); now <= endMs; now = probes.deadline())
    for (const asked of probes.advance(now).probe) {
      times.push(now);
      if (isAnswered) probes.heard(asked, now);
    }
  return times;
}

test('two nodes are silent after three probes each, in 90 ms', () => {
  const probes = probing(2);
  assert.deepEqual(runUntil(probes, 89), [0, 0, 30, 30, 60, 60]);
  assert.equal(probes.silent.size, 0);
  runUntil(probes, 90);
  assert.deepEqual([...probes.silent], ['n10', 'n11']);
});

test('a node whose kernel answers is not silent until it stops answering', () => {
  const probes = probing(1);
  assert.deepEqual(runUntil(probes, 2_500, true), [0, 1_000, 2_000]);
  assert.equal(probes.silent.size, 0);
  runUntil(probes, 3_090);
  assert.equal(probes.silent.size, 1);
});

test('a silent node returns at once with gossip', () => {
  const probes = probing(1);
  runUntil(probes, 90);
  probes.update(new Map(), instant(100));
  assert.deepEqual([probes.silent.size, probes.deadline()], [0, Number.POSITIVE_INFINITY]);
});

test('without gossip, it returns when it has answered for as long as a boot takes', () => {
  const probes = probing(1);
  runUntil(probes, 90);
  runUntil(probes, 10_000, true);
  // It dies again, and the time starts anew at 20,090 ms.
  runUntil(probes, 20_000);
  runUntil(probes, 20_000 + BOOT_WITHIN_MS, true);
  assert.equal(probes.silent.size, 1);
  runUntil(probes, 21_000 + BOOT_WITHIN_MS, true);
  assert.equal(probes.silent.size, 0);
});

test('a reply from another MAC does not count', () => {
  const probes = probing(1);
  runUntil(probes, 60);
  probes.heard({ ...station(10), mac: station(99).mac }, instant(61));
  runUntil(probes, 90);
  assert.equal(probes.silent.size, 1);
});

test('a whole rack gets its verdicts one after the other, within the frame budget', () => {
  const probes = probing(40);
  assert.ok(runUntil(probes, 1_000).length <= 9);
  runUntil(probes, 10_000);
  assert.ok(probes.silent.size >= 8);
  runUntil(probes, 60_000);
  assert.equal(probes.silent.size, 40);
});
