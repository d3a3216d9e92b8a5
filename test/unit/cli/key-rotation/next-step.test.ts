import assert from 'node:assert/strict';
import { test } from 'node:test';
import { type Change, nextStep } from '../../../../src/cli/key-rotation/next-step.ts';
import { MAX_KEYS } from '../../../../src/election/io/crypto/key-ring.ts';

/** A key's ID is one letter, so a string is a list of keys. `loaded` is what the daemon has read. */
type Model = { readonly file: string; readonly loaded: string };
type Cluster = readonly Model[];

const settled = (...files: string[]): Cluster => files.map((file) => ({ file, loaded: file }));

/** The key file after each command of a change, as `lbctl keys` writes or refuses it. */
function edits(file: string, change: Change): readonly string[] {
  if (change.kind === 'reload') return [];
  if (change.kind === 'remove') {
    assert.equal(file[0], change.keep);
    return [...file.slice(1)].map((_, index) => change.keep + file.slice(index + 2));
  }
  assert.equal(file.includes(change.key), change.kind === 'use');
  const edited = change.kind === 'add' ? file + change.key : change.key + file.replace(change.key, '');
  assert.ok(edited.length <= MAX_KEYS);
  return [edited];
}

/** Each state of a host during a change, ending with the final one. lbd may restart, and so load the file, after any command. */
function progress(host: Model, change: Change): readonly Model[] {
  const files = [host.file, ...edits(host.file, change)];
  return files.flatMap((file, index) =>
    [host.loaded, ...files.slice(0, index + 1)].map((loaded) => ({ file, loaded })),
  );
}

function assertAllUnderstood(cluster: Cluster): void {
  const lists = cluster.flatMap(({ file, loaded }) => [file, loaded]);
  if (!lists.every(([sent = '']) => lists.every((list) => list.includes(sent))))
    assert.fail(JSON.stringify(cluster));
}

/** Runs a rotation to its end. Returns the kinds of its steps, and every state in which it can be interrupted. */
function rotate(start: Cluster, key: string) {
  const states = new Map<string, Cluster>();
  const kinds: string[] = [];
  const reloaded = new Set<string>();
  for (let cluster = start; ;) {
    const step = nextStep(
      cluster.map(({ file }, index) => ({
        name: `${index}`,
        keys: [...file],
        isLoaded: reloaded.has(`${index}`),
      })),
      key,
    );
    if (step.kind === 'done') {
      assert.deepEqual(cluster, settled(...start.map(() => key)));
      return { kinds, states };
    }
    assert.ok(step.kind !== 'mismatch' && kinds.push(step.kind) <= 6);
    const paths = cluster.map((host, index) =>
      step.hosts.includes(`${index}`) ? progress(host, step) : [host],
    );
    const combinations = paths.reduce<Cluster[]>(
      (partial, path) =>
        partial.flatMap((hosts) =>
          [...new Map(path.map((host) => [JSON.stringify(host), host])).values()].map((host) => [
            ...hosts,
            host,
          ]),
        ),
      [[]],
    );
    for (const state of combinations) {
      assertAllUnderstood(state);
      states.set(JSON.stringify(state), state);
    }
    cluster = paths.map((path) => path.at(-1) ?? assert.fail());
    for (const name of step.hosts) reloaded.add(name);
  }
}

/** Interrupts one run for each key at every point, and continues from each with the next key. */
function interruptEverywhere(start: Cluster, keys: string): void {
  let starts = [start];
  for (const key of keys)
    starts = [...new Map(starts.flatMap((cluster) => [...rotate(cluster, key).states])).values()];
}

test('a rotation reloads, adds the new key, uses it, and removes the old one', () => {
  assert.deepEqual(rotate(settled('a', 'a', 'a'), 'n').kinds, ['reload', 'add', 'use', 'remove']);
});

test('all hosts understand each other wherever a rotation stops, and the next run leaves only its own key', () => {
  interruptEverywhere(settled('a', 'a', 'a'), 'no');
  interruptEverywhere(settled('a', 'a'), 'nop');
  interruptEverywhere(settled('a'), 'nop');
});

test('a rotation that was begun by hand is finished', () => {
  for (const files of [
    ['ab', 'a'],
    ['ab', 'ab'],
    ['ba', 'ab'],
    ['b', 'ba'],
  ])
    interruptEverywhere(settled(...files), 'no');
});

test('a full key file is emptied first', () => {
  const full = 'abcdefgh';
  assert.equal(full.length, MAX_KEYS);
  assert.deepEqual(rotate(settled(full, 'ba'), 'n').kinds, [
    'reload',
    'use',
    'remove',
    'add',
    'use',
    'remove',
  ]);
  interruptEverywhere(settled(full, 'ba'), 'no');
  assert.deepEqual(rotate(settled(full.slice(0, -1), 'a'), 'n').kinds, ['reload', 'add', 'use', 'remove']);
});

test('hosts whose key files do not match are not even reloaded', () => {
  const hosts = [
    { name: 'h1', keys: ['b', 'a'], isLoaded: false },
    { name: 'h2', keys: ['a'], isLoaded: false },
  ];
  assert.deepEqual(nextStep(hosts, 'n'), { kind: 'mismatch', host: 'h2', sender: 'h1' });
});
