import assert from 'node:assert/strict';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { NodeWatch, nodeRecord } from '../../../../../src/daemon/state/hosts/node-watch.ts';
import { type ClusterIdentity, NO_CLUSTER } from '../../../../../src/kube/cluster-identity.ts';
import { SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';

const VIEW = {
  nodes: new Map(),
  hostNodeNames: new Set(['n1']),
  syncedSince: undefined,
  excludeNotReady: false,
};

/** Starts with a record in which the Node n1 was deleted. `own` is the cluster that the kubeconfig names. */
function start(t: TestContext, own: Partial<ClusterIdentity>) {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-nodes-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const file = join(directory, 'nodes.json');
  const saved = {
    format: 1,
    server: 'https://a',
    authorities: ['ca'],
    cluster: 'one',
    nodes: { n1: 'deleted' },
  };
  writeFileSync(file, JSON.stringify(saved));
  const facts = { server: 'https://a', authorities: ['ca'], uid: undefined, ...own } as ClusterIdentity;
  let cluster = facts;
  const watch = new NodeWatch({
    node: 'n1',
    stateDirectory: directory,
    cluster: () => cluster,
    logger: SILENT_LOGGER,
    onChange: () => {},
  });
  const yields = (uid?: string) => {
    cluster = { ...facts, uid };
    const isYielding = watch.update(VIEW).has('n1');
    watch.apply();
    return isYielding;
  };
  return { yields, read: () => JSON.parse(readFileSync(file, 'utf8')), close: () => watch.close() };
}

test('the saved Nodes count under another URL with the same CA, until the API server shows another ID', async (t) => {
  const { yields, read, close } = start(t, { server: 'https://b' });
  assert.equal(yields(), true);
  assert.equal(yields('two'), false);
  await close();
  assert.equal(read().cluster, 'two');
});

test('the saved Nodes count as soon as the API server shows their ID, whatever the kubeconfig names', async (t) => {
  const { yields, read, close } = start(t, { server: 'https://b', authorities: [] });
  assert.equal(yields(), false);
  assert.equal(yields('one'), true);
  await close();
  assert.equal(read().server, 'https://b', 'for the next start');
});

test('nodes.json keeps why a Node is not ready', async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-nodes-'));
  t.after(() => rmSync(directory, { recursive: true, force: true }));
  const nodes = [
    { name: 'n1', isDeleted: false, whyUnready: 'is not ready' },
    { name: 'n2', isDeleted: false },
  ];
  const record = nodeRecord({
    directory,
    cluster: () => NO_CLUSTER,
    nodes: () => nodes,
    logger: SILENT_LOGGER,
  });
  record.changed();
  await record.close();
  assert.deepEqual(record.load()?.nodes, nodes);
});
