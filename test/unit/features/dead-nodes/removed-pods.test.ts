import assert from 'node:assert/strict';
import { test } from 'node:test';
import { RemovedPods } from '../../../../src/features/dead-nodes/removed-pods.ts';
import type { AffectedService } from '../../../../src/features/dead-nodes/types.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { service, slice } from './cluster-view.ts';

const LINGER_MS = 100;

type Pods = Record<string, string>;

/** Returns a function that takes the pods of each slice of one Service, and returns the addresses of the remembered pods. */
function watch() {
  const removed = new RemovedPods();
  return (pods: readonly Pods[], nowMs: number, dead = ['a', 'b']) => {
    const slices = pods.map((each, at) => ({ ...slice('web', each), name: `web-${at}` }));
    const candidates: AffectedService[] = [{ service: service('web'), vips: [], slices }];
    const isApplied = (atMs: number) => nowMs >= atMs + LINGER_MS;
    const remembered = runAllSteps(
      removed.update(candidates, ({ node = '' }) => dead.includes(node), isApplied, nowMs),
    );
    return remembered.flatMap(({ ready = [] }) => ready.map(({ ip }) => ip));
  };
}

const [live, onA, onB] = [{ '10.1.0.1': 'live' }, { '10.1.0.2': 'a' }, { '10.1.0.3': 'b' }];

test('the pods of each dead node are remembered from their own removal, until kube-proxy has applied it', () => {
  const remembered = watch();
  assert.deepEqual(remembered([{ ...live, ...onA, ...onB }], 0), []);
  assert.deepEqual(remembered([{ ...live, ...onB }], 10), ['10.1.0.2']);
  assert.deepEqual(remembered([live], 60), ['10.1.0.2', '10.1.0.3']);
  assert.deepEqual(remembered([live], 110), ['10.1.0.3']);
  assert.deepEqual(remembered([live], 120, ['a']), [], 'b has returned');
});

test('a pod is remembered while the Service still lists another pod on its node', () => {
  const remembered = watch();
  const second = { '10.1.0.4': 'a' };
  assert.deepEqual(remembered([{ ...live, ...onA, ...second }], 0), []);
  assert.deepEqual(remembered([{ ...live, ...second }], 10), ['10.1.0.2']);
  assert.deepEqual(remembered([live], 20), ['10.1.0.2', '10.1.0.4']);
});

test('the two slices of a dual-stack Service may change one after the other', () => {
  const remembered = watch();
  const [live6, onA6] = [{ 'fd00::1': 'live' }, { 'fd00::2': 'a' }];
  const before6 = { ...live6, ...onA6 };
  assert.deepEqual(remembered([{ ...live, ...onA }, before6], 0), []);
  assert.deepEqual(remembered([live, before6], 10), ['10.1.0.2']);
  assert.deepEqual(remembered([live, live6], 20), ['10.1.0.2', 'fd00::2']);
});
