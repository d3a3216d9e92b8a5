import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { NO_CLUSTER } from '../../../../src/kube/cluster-identity.ts';
import { MAX_LABEL_FILE_BYTES, NodeLabels } from '../../../../src/kube/io/node-labels.ts';
import { nodeItem } from '../../../../src/kube/objects.ts';
import type { Node } from '../../../../src/kube/types.ts';
import type { Labels } from '../../../../src/lib/label-selector.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';

function node(name: string, labels?: Labels): Node {
  return nodeItem({ metadata: { name, labels } })?.value ?? assert.fail();
}

function listOf(...nodes: readonly Node[]): ReadonlyMap<string, Node> {
  return new Map(nodes.map((each) => [each.name, each]));
}

function setUp(t: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-labels-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const warnings: string[] = [];
  const logger = { ...SILENT_LOGGER, warn: (_: unknown, event: string) => void warnings.push(event) };
  const open = (server = 'https://a') =>
    new NodeLabels({ directory, logger, cluster: () => ({ ...NO_CLUSTER, server }) });
  const save = (nodes: readonly Node[]) => {
    const labels = open();
    labels.update(listOf(...nodes));
    return labels.close();
  };
  return { file: join(directory, 'node-labels.json'), open, save, warnings };
}

test('the labels of Nodes survive a restart, but not a change of the cluster', async (t) => {
  const { open, save } = setUp(t);
  assert.equal(open().labels, undefined);
  await save([node('n1', { zone: 'dmz' }), node('n2')]);
  assert.deepEqual(Object.fromEntries(open().labels ?? []), { n1: { zone: 'dmz' }, n2: {} });
  assert.equal(open('https://b').labels, undefined);
});

test('a deleted Node keeps its labels and its network condition over restarts, until no host names it', async (t) => {
  const { file, open, save } = setUp(t);
  await save([{ ...node('n1', { zone: 'dmz' }), networkUnavailable: true }]);
  await save([]);
  const labels = open();
  assert.deepEqual(labels.remembered(), [
    { name: 'n1', state: 'deleted', isExcluded: false, networkUnavailable: true },
  ]);
  // Released versions read these two fields, and ignore the others.
  const { format, nodes } = JSON.parse(readFileSync(file, 'utf8'));
  assert.deepEqual({ format, nodes }, { format: 1, nodes: { n1: { zone: 'dmz' } } });
  labels.keepDeleted(new Set());
  await labels.close();
  assert.deepEqual(open().labels, new Map());
});

test('equal labels stay the same objects, and are not written again', async (t) => {
  const { file, open, save } = setUp(t);
  await save([node('n1', { zone: 'dmz' }), node('n2')]);
  const { ino } = statSync(file);
  const labels = open();
  const before = labels.labels;
  labels.update(listOf(node('n2'), node('n1', { zone: 'dmz' })));
  assert.equal(labels.labels, before);
  await labels.close();
  assert.equal(statSync(file).ino, ino);
  labels.update(listOf(node('n1', { zone: 'dmz' }), node('n2', { zone: 'lan' })));
  assert.notEqual(labels.labels, before);
  assert.equal(labels.labels?.get('n1'), before?.get('n1'));
});

test('labels count as unknown if the file is damaged, or if they do not all fit', async (t) => {
  const { file, open, save, warnings } = setUp(t);
  const value = 'v'.repeat(63);
  const many = Object.fromEntries(Array.from({ length: 1_000 }, (_, index) => [`l${index}`, value]));
  const count = Math.ceil(MAX_LABEL_FILE_BYTES / JSON.stringify(many).length);
  await save([node('n1', { zone: 'dmz' })]);
  await save(Array.from({ length: count }, (_, index) => node(`n${index}`, many)));
  assert.deepEqual([open().labels, warnings], [undefined, []]);
  writeFileSync(file, '{"format":1,"nodes":{"n1":');
  assert.deepEqual([open().labels, warnings], [undefined, ['state.ignored']]);
});
