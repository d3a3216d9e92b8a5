import assert from 'node:assert/strict';
import { test } from 'node:test';
import { updateRecord } from '../../../../src/cli/installer/node-records.ts';
import { type UninstallJob, uninstallRelease } from '../../../../src/cli/installer/uninstall-job.ts';
import { errorText, LbdError } from '../../../../src/lib/errors.ts';
import { waitFor } from '../../../support/wait.ts';
import { FakePodApi } from './fake-pod-api.ts';

const DAEMON_SET = 'DaemonSet lbd/lbd-installer';
const RECORDS = 'ConfigMap kube-system/lbd-installer';
const STATUS = 'ConfigMap kube-system/lbd-status';
const SHARED = ['ConfigMap kube-system/lbd', 'Secret kube-system/lbd-generated-key'];

const atSecond = (second: number) => `2030-01-01T00:00:0${second}Z`;
const jobBy = (manager: string) => ({
  metadata: { creationTimestamp: atSecond(5), managedFields: [{ manager }] },
});
const daemonSet = (second: number, command = 'install') => ({
  metadata: { uid: `uid-${second}`, creationTimestamp: atSecond(second) },
  spec: { template: { spec: { containers: [{ args: ['installer', command] }] } } },
});
const statusWith = (hosts: readonly object[]) => ({ data: { 'status.json': JSON.stringify({ hosts }) } });

/** A release on the nodes a and b. `answers` are the records that their pods write once they run `installer remove`. */
function release(answers: Record<string, 'removed' | 'kept' | 'failed'> = { a: 'removed', b: 'removed' }) {
  const api = new FakePodApi({
    ...Object.fromEntries([...SHARED, 'Node a', 'Node b'].map((title) => [title, {}])),
    [RECORDS]: { data: { a: 'installed', b: 'installed' } },
    [DAEMON_SET]: daemonSet(1),
    'Job lbd/hook': jobBy('helm'),
  });
  api.onPatch = (title) => {
    if (title !== DAEMON_SET) return;
    for (const [node, state] of Object.entries(answers))
      void updateRecord(api, node, { state, reason: state === 'failed' ? 'disk full' : undefined });
  };
  const progress: string[] = [];
  const run = async (options: Partial<UninstallJob> = {}, timeoutMs = 20) => {
    const lines: string[] = [];
    const print = (text: string) => void (text.startsWith('waiting') ? progress : lines).push(text);
    const cleanCluster = async () => print('lbctl uninstall');
    const job = {
      api,
      namespace: 'lbd',
      hookName: 'hook',
      existingSecret: undefined,
      cleanCluster,
      print,
      ...options,
    };
    await uninstallRelease(job, { timeoutMs, everyMs: 0 }).catch((error) =>
      print(`ERROR ${errorText(error)}`),
    );
    return lines.join('\n');
  };
  return { api, run, progress, left: () => [...SHARED, RECORDS].filter((title) => api.objects.has(title)) };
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
    api.objects.set(DAEMON_SET, daemonSet(5, 'remove'));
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

test('without its DaemonSet, a Job changes nothing, and fails only if hosts have lbd', async () => {
  const { api, run, left } = release();
  api.objects.delete(DAEMON_SET);
  assert.match(await run(), /^ERROR nothing was changed: hosts have lbd/);
  api.objects.set(RECORDS, { data: { a: 'pending' } });
  assert.match(await run(), /^nothing was changed: DaemonSet lbd\/lbd-installer does not exist$/);
  assert.deepEqual(left(), [...SHARED, RECORDS]);
});

test('a Job that starts late leaves the next installation alone', async () => {
  for (const [hookName, second] of [
    ['hook', 9],
    ['hook', 5],
    [undefined, 9],
    [undefined, 1],
  ] as const) {
    const { api, run } = release();
    api.objects.set(DAEMON_SET, daemonSet(second));
    const before = new Map(api.objects);
    assert.match(await run({ hookName }), /^nothing was changed: .* a later installation/);
    assert.deepEqual(api.objects, before);
  }
});

for (const [how, next] of [
  ['installed again', daemonSet(9)],
  ['rolled back', daemonSet(1)],
] as const) {
  test(`a Job that waits for a node stops when lbd is ${how}`, async () => {
    const { api, run, left } = release();
    api.onPatch = () => {
      api.objects.set(DAEMON_SET, next);
      api.objects.set(RECORDS, { data: { a: 'removed', b: 'removed', c: 'pending' } });
    };
    assert.match(await run(), /^ERROR the uninstall was stopped/);
    assert.deepEqual(left(), [...SHARED, RECORDS]);
  });

  test(`a Job that cleans the cluster stops when lbd is ${how}`, async () => {
    const { api, run, left } = release();
    const cleanCluster = async (beforeRemoval: () => Promise<void>) => {
      await beforeRemoval();
      api.objects.set(DAEMON_SET, next);
      await assert.rejects(beforeRemoval());
    };
    assert.match(await run({ cleanCluster }), /ERROR the uninstall was stopped/);
    assert.deepEqual(left(), [...SHARED, RECORDS]);
  });
}

test('the log names the nodes that the Job still waits for', async () => {
  const { api, run, progress } = release({ a: 'removed' });
  const finished = run({}, 3_600_000);
  await waitFor(() => progress.length > 1, { describe: 'a second line' });
  await updateRecord(api, 'b', { state: 'removed' });
  await finished;
  assert.match(progress.join('\n'), /^waiting up to \d+ s .* from a, b\nwaiting .* from b$/m);
});

test('an existingSecret stays, even with the name of a generated one', async () => {
  const { run, left } = release();
  await run({ existingSecret: { namespace: 'kube-system', name: 'lbd-generated-key' } });
  assert.deepEqual(left(), ['Secret kube-system/lbd-generated-key']);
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
