import assert from 'node:assert/strict';
import { test } from 'node:test';
import { AFFINITY_DELAY_MS, LastingFaults } from '../../../../src/features/dead-nodes/lasting-faults.ts';
import type { NodeName } from '../../../../src/kube/types.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';

test('a fault lasts once it has outlived the delay without a break', () => {
  const faults = new LastingFaults();
  const at = (ms: number, nodes: readonly string[], pods: readonly string[]) => {
    const current = {
      deadNodes: new Set(nodes as NodeName[]),
      silent: new Map(pods.map((pod) => [pod, new Map([[80, 'lost' as const]])])),
    };
    const { deadNodes, silent } = faults.update(current, instant(ms));
    return [[...deadNodes, ...silent.keys()], faults.hasGrown, faults.deadline];
  };
  assert.deepEqual(at(0, ['h3'], ['web a']), [[], false, AFFINITY_DELAY_MS]);
  assert.deepEqual(at(500, ['h3'], []), [[], false, AFFINITY_DELAY_MS]);
  assert.deepEqual(at(AFFINITY_DELAY_MS, ['h3'], ['web a']), [['h3'], true, 2 * AFFINITY_DELAY_MS]);
  assert.deepEqual(at(2 * AFFINITY_DELAY_MS, ['h3'], ['web a']), [['h3', 'web a'], true, NEVER]);
  assert.deepEqual(at(3 * AFFINITY_DELAY_MS, [], ['web a']), [['web a'], false, NEVER]);
});
