import assert from 'node:assert/strict';
import { test } from 'node:test';
import { MAX_DELETED_NODES, NO_NODES, NodeMemory, RELABEL_MS } from '../../../src/kube/node-memory.ts';
import { EXCLUDE_LABEL, nodeItem } from '../../../src/kube/objects.ts';
import type { Labels } from '../../../src/lib/label-selector.ts';
import { instant, NEVER } from '../../../src/lib/time.ts';

/** Lists these Nodes at that time, and returns the labels that lbd goes by. */
function list(memory: NodeMemory, nodes: Record<string, Labels>, atMs = 0, isCurrent = true) {
  const entries = Object.entries(nodes).map(
    ([name, labels]) => [name, nodeItem({ metadata: { name, labels } })?.value ?? assert.fail()] as const,
  );
  memory.update(new Map(entries), isCurrent, instant(atMs));
  return Object.fromEntries(memory.labels ?? []);
}

const EDGE = { edge: 'yes', rack: '7' };

function withDeleted(labels: Labels = EDGE): NodeMemory {
  const memory = new NodeMemory(NO_NODES);
  list(memory, { n1: labels });
  list(memory, {});
  return memory;
}

test('deleting Nodes changes no labels, until no host names them', () => {
  const memory = new NodeMemory(NO_NODES);
  list(memory, { n1: EDGE, n2: {}, n3: {} });
  const before = memory.labels;
  list(memory, { n3: {} }, 10 * RELABEL_MS);
  assert.equal(memory.labels, before);
  memory.keepDeleted(new Set(['n1']));
  assert.deepEqual(list(memory, { n3: {} }), { n1: EDGE, n3: {} });
});

test('a deleted Node keeps the exclusion label', () => {
  assert.deepEqual(withDeleted({ [EXCLUDE_LABEL]: '' }).remembered(), [
    { name: 'n1', state: 'deleted', isExcluded: true, networkUnavailable: false },
  ]);
});

test('the exclusion label excludes a listed or remembered Node unless its value is false', () => {
  const values = { '': true, true: true, no: true, fAlse: true, false: false, False: false, 0: false };
  for (const [value, isExcluded] of Object.entries(values)) {
    const labels = { [EXCLUDE_LABEL]: value };
    assert.equal(nodeItem({ metadata: { name: 'n1', labels } })?.value?.isExcluded, isExcluded, value);
    assert.equal(withDeleted(labels).remembered()[0]?.isExcluded, isExcluded, value);
  }
});

test('a recreated Node keeps the labels that it lacks for a while, and its own ones count at once', () => {
  const memory = withDeleted();
  const recreated = { n1: { rack: '8' } };
  assert.deepEqual(list(memory, recreated), { n1: { edge: 'yes', rack: '8' } });
  assert.equal(memory.remembered()[0]?.state, 'recreated');
  assert.equal(memory.deadline(), RELABEL_MS);
  assert.deepEqual(list(memory, recreated, RELABEL_MS), recreated);
  assert.deepEqual([memory.remembered(), memory.deadline()], [[], NEVER]);
});

test('a label that a recreated Node got again can be removed at once', () => {
  const memory = withDeleted();
  list(memory, { n1: { edge: 'yes' } });
  assert.deepEqual(list(memory, { n1: {} }), { n1: { rack: '7' } });
});

test('the wait for labels outlasts an outage of the API server, and a restart', () => {
  const memory = withDeleted();
  list(memory, { n1: {} });
  assert.deepEqual(list(memory, { n1: {} }, RELABEL_MS, false), { n1: EDGE });
  assert.equal(memory.deadline(), 2 * RELABEL_MS);
  assert.deepEqual(list(new NodeMemory(memory.saved()), { n1: {} }), { n1: EDGE });
});

test('the number of deleted Nodes is limited', () => {
  const memory = withDeleted();
  list(memory, Object.fromEntries(Array.from({ length: MAX_DELETED_NODES }, (_, at) => [`m${at}`, {}])));
  const labels = list(memory, {});
  assert.deepEqual([Object.keys(labels).length, labels['n1']], [MAX_DELETED_NODES, EDGE]);
});
