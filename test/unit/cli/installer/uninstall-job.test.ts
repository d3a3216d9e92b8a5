import assert from 'node:assert/strict';
import { test } from 'node:test';
import { updateRecord } from '../../../../src/cli/installer/node-records.ts';
import { type UninstallJob, uninstallRelease } from '../../../../src/cli/installer/uninstall-job.ts';
import { errorText, LbdError } from '../../../../src/lib/errors.ts';
import { FakePodApi } from './fake-pod-api.ts';

const DAEMON_SET = 'DaemonSet lbd/lbd-installer';
const RECORDS = 'ConfigMap kube-system/lbd-installer';
const STATUS = 'ConfigMap kube-system/lbd-status';
const SHARED = ['ConfigMap kube-system/lbd', 'Secret kube-system/lbd-gossip'];

const jobBy = (manager: string) => ({ metadata: { managedFields: [{ manager }] } });
const statusWith = (hosts: readonly object[]) => ({ data: { 'status.json': JSON.stringify({ hosts }) } });

/** A release on the nodes a and b. `answers` are the records that their pods write once they run `installer remove`. */
function release(answers: Record<string, 'removed' | 'kept' | 'failed'> = { a: 'removed', b: 'removed' }) {
  const api = new FakePodApi({
    ...Object.fromEntries([...SHARED, DAEMON_SET, 'Node a', 'Node b'].map((title) => [title, {}])),
    [RECORDS]: { data: { a: 'installed', b: 'installed' } },
    'Job lbd/hook': jobBy('helm'),
  });
  api.onPatch = (title) => {
    if (title !== DAEMON_SET) return;
    for (const [node, state] of Object.entries(answers))
      void updateRecord(api, node, { state, reason: state === 'failed' ? 'disk full' : undefined });
  };
  const run = async (options: Partial<UninstallJob> = {}) => {
    const lines: string[] = [];
    const print = (text: string) => void lines.push(text);
    const cleanCluster = async () => print('lbctl uninstall');
    const job = { api, namespace: 'lbd', hookName: 'hook', cleanCluster, print, ...options };
    await uninstallRelease(job, { timeoutMs: 20, everyMs: 0 }).catch((error) =>
      print(`ERROR ${errorText(error)}`),
    );
    return lines.join('\n');
  };
  return { api, run, left: () => [...SHARED, RECORDS].filter((title) => api.objects.has(title)) };
}

test('Helm uninstalls the hosts first, then the cluster', async () => {
  const { api, run, left } = release();
  api.objects.set(
    STATUS,
    statusWith([
      { node: 'a', state: 'alive', version: '0.3.0' },
      { node: 'gone', state: 'left', version: '0.3.0' },
      { node: 'unselected', state: 'unknown' },
    ]),
  );
  assert.match(await run(), /^a: removed\nb: removed\nlbctl uninstall\nremoved /);
  assert.deepEqual(left(), []);
});

test('a hook that was applied as an ordinary object changes nothing', async () => {
  for (const [title, object] of [
    ['Job lbd/hook', jobBy('kubectl-client-side-apply')],
    ['Job lbd/hook', {}],
    ['ConfigMap lbd/lbd-uninstall-guard', {}],
  ] as const) {
    const { api, run } = release();
    api.objects.set(title, object);
    const before = new Map(api.objects);
    assert.match(await run(), /^nothing was changed: [^\n]*$/);
    assert.deepEqual(api.objects, before);
    assert.match(await run({ hookName: undefined }), /lbctl uninstall/, 'the explicit uninstall');
  }
});

test('a node that is not cleaned is named, all objects stay, and a second run finishes', async () => {
  for (const [answers, line] of [
    [{ a: 'removed' }, 'b: not cleaned: its installer pod did not answer'],
    [{ a: 'removed', b: 'failed' }, 'b: not cleaned: disk full'],
  ] as const) {
    const { api, run, left } = release(answers);
    assert.match(await run(), new RegExp(`^a: removed\n${line}\nERROR lbd may still be on b,`));
    assert.deepEqual(left(), [...SHARED, RECORDS]);
    api.objects.delete('Node b');
    assert.match(await run(), /^b: not cleaned, because its Node was deleted\na: removed\nlbctl uninstall/);
    assert.deepEqual(left(), []);
  }
});

test('without the DaemonSet, no host counts as clean', async () => {
  const { api, run } = release();
  api.objects.delete(DAEMON_SET);
  assert.match(await run(), /a: not cleaned: DaemonSet lbd\/lbd-installer is gone[\s\S]*ERROR .* on a, b,/);
});

test("a host that is not the chart's keeps the objects, whether it runs or not", async () => {
  const packaged = release({ a: 'removed', b: 'kept' });
  assert.match(await packaged.run(), /b: kept\nkept .* because lbd remains on b\./);
  const dead = release();
  dead.api.objects.set(STATUS, statusWith([{ name: 'edge', state: 'dead', version: '0.2.0' }]));
  assert.match(await dead.run(), /b: removed\nkept .* because lbd remains on edge\./);
  const released = release();
  const refusal = new LbdError('cli.still-running', '', { fields: { holder: 'old' } });
  assert.match(await released.run({ cleanCluster: () => Promise.reject(refusal) }), /still runs on old\./);
  for (const { left } of [packaged, dead, released]) assert.deepEqual(left(), SHARED);
});

test('a failure of lbctl uninstall fails the Job, and keeps what the next run needs', async () => {
  const { run, left } = release();
  const cleanCluster = () => Promise.reject(new LbdError('cli.uninstall-failed', 'forbidden'));
  assert.match(await run({ cleanCluster }), /ERROR forbidden$/);
  assert.deepEqual(left(), [...SHARED, RECORDS]);
});

test('a refused host that is off keeps the objects if it is a gossip member', async () => {
  for (const [hosts, expected] of [
    [[{ node: 'b', state: 'dead', version: '0.3.0' }], /lbd remains on b\./],
    [[], /lbctl uninstall\nremoved/],
  ] as const) {
    const { api, run } = release({ a: 'removed' });
    await updateRecord(api, 'b', { state: 'refused' });
    api.objects.set(STATUS, statusWith(hosts));
    assert.match(await run(), expected);
  }
});

test('a node that records itself during the uninstall is not forgotten', async () => {
  const { api, run } = release();
  api.objects.set(RECORDS, {});
  const patches: string[] = [];
  api.onPatch = (title, patch) => {
    if (title !== DAEMON_SET) return;
    patches.push(JSON.stringify(patch));
    void updateRecord(api, 'b', { state: patches.length === 1 ? 'installed' : 'removed' });
  };
  assert.match(await run(), /^b: removed\nlbctl uninstall/);
  assert.match(patches[1] ?? '', /"values":\["b"\]/);
});
