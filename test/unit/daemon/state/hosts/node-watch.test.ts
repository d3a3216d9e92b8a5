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
function start(t: TestContext, own: Partial<ClusterIdentity>, node = 'n1') {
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
  const running = new Set<string>();
  const logs: string[] = [];
  const log = (fields: Record<string, unknown>, event: string) =>
    void logs.push(`${event} ${fields['node']}`);
  const watch = new NodeWatch({
    node,
    stateDirectory: directory,
    cluster: () => cluster,
    hasRunningHost: (name) => running.has(name),
    logger: { ...SILENT_LOGGER, info: log, warn: log },
    onChange: () => {},
  });
  const yields = (uid?: string) => {
    cluster = { ...facts, uid };
    const isYielding = watch.update(VIEW).has('n1');
    watch.apply();
    return isYielding;
  };
  const read = () => JSON.parse(readFileSync(file, 'utf8'));
  return { yields, read, running, logs, close: () => watch.close() };
}

test('a deleted Node causes a warning only once its host runs lbd, and only one', async (t) => {
  const { yields, running, logs, close } = start(t, {}, 'n2');
  assert.equal(yields(), true);
  assert.deepEqual(logs, []);
  running.add('n1');
  yields();
  running.clear();
  yields();
  running.add('n1');
  yields();
  assert.deepEqual(logs, ['node.yielding n1']);
  yields('two');
  assert.deepEqual(logs, ['node.yielding n1', 'node.well n1']);
  await close();
});

test("this host's deleted Node causes a warning even without gossip", async (t) => {
  const { yields, logs, close } = start(t, {});
  yields();
  assert.deepEqual(logs, ['node.yielding n1']);
  await close();
});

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
