import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Candidate } from '../../../../../src/daemon/features/dead-nodes/redirects.ts';
import { RemovedPods } from '../../../../../src/daemon/features/dead-nodes/removed-pods.ts';
import type { NodeName } from '../../../../../src/kube/types.ts';
import { resultOf } from '../../../../../src/lib/steps.ts';
import { service, slice } from './cluster-view.ts';

const LINGER_MS = 100;

test('the pods of each dead node are remembered from their own removal, until kube-proxy has applied it', () => {
  const removed = new RemovedPods();
  const remembered = (pods: Record<string, string>, nowMs: number, dead = ['a', 'b']) => {
    const candidates = [{ service: service('web'), slices: [slice('web', pods)] }] as unknown as Candidate[];
    const isApplied = (atMs: number) => nowMs >= atMs + LINGER_MS;
    const slices = resultOf(removed.update(candidates, new Set(dead as NodeName[]), isApplied, nowMs));
    return slices.flatMap(({ ready = [] }) => ready.map(({ ip }) => ip));
  };
  const [live, onA, onB] = [{ '10.1.0.1': 'live' }, { '10.1.0.2': 'a' }, { '10.1.0.3': 'b' }];
  assert.deepEqual(remembered({ ...live, ...onA, ...onB }, 0), []);
  assert.deepEqual(remembered({ ...live, ...onB }, 10), ['10.1.0.2']);
  assert.deepEqual(remembered(live, 60), ['10.1.0.2', '10.1.0.3']);
  assert.deepEqual(remembered(live, 110), ['10.1.0.3']);
  assert.deepEqual(remembered(live, 120, ['a']), [], 'b has returned');
});
