import assert from 'node:assert/strict';
import { test } from 'node:test';
import type { Change } from '../../../../src/cli/key-rotation/next-step.ts';
import { rotate } from '../../../../src/cli/key-rotation/steps.ts';
import { newKey } from '../../../../src/election/io/crypto/key-ring.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import { member } from './members.ts';

const KEY = newKey();

/** Records its calls. `before` runs before each. */
class RecordingHost {
  readonly self;
  readonly calls: string[] = [];
  members = [member(1), member(2)];
  keys = ['old'];
  before = (_call: string): void => {};

  constructor(number: number) {
    this.self = member(number);
  }

  claim = async () => this.#record('claim');
  release = async () => this.#record('release');
  observe = async () => ({
    name: this.self.name,
    keys: this.keys,
    isLoaded: this.calls.includes('reload'),
    members: this.members,
  });

  async apply({ kind }: Change): Promise<void> {
    this.#record(kind);
    this.keys = { reload: ['old'], add: ['old', KEY.id], use: [KEY.id, 'old'], remove: [KEY.id] }[kind];
  }

  #record(call: string): void {
    this.before(call);
    this.calls.push(call);
  }
}

const pair = () => [new RecordingHost(1), new RecordingHost(2)] as const;
const ignore = () => {};

test('rotate() claims the hosts, runs the steps, and reports those that edit key files', async () => {
  const hosts = pair();
  const said: string[] = [];
  await rotate(hosts, KEY, (text) => said.push(text));
  for (const { calls } of hosts)
    assert.deepEqual(calls, ['claim', 'reload', 'add', 'use', 'remove', 'release']);
  assert.deepEqual(said, [
    `adding key ${KEY.id} on h1, h2`,
    `encrypting with key ${KEY.id} on h1, h2`,
    `removing all keys but ${KEY.id} on h1, h2`,
  ]);
});

for (const failing of ['claim', 'reload', 'add', 'use', 'remove'])
  test(`rotate() names a host that fails to ${failing}, and begins no further step`, async () => {
    const [h1, h2] = pair();
    h2.before = (call) => {
      if (call === failing) throw new LbdError('rotation.shell', 'Connection closed');
    };
    await assert.rejects(rotate([h1, h2], KEY, ignore), { lines: ['h2: Connection closed'] });
    assert.deepEqual(h1.calls.slice(-2), [failing, 'release']);
  });

test('rotate() stops when a host joins, because that may have only the old key', async () => {
  const [h1, h2] = pair();
  h2.before = (call) => void (call === 'add' && h2.members.push(member(3)));
  await assert.rejects(rotate([h1, h2], KEY, ignore), /h2 has the new member h3/);
  assert.deepEqual(h1.keys, ['old', KEY.id]);
});

test('rotate() touches no host if the key files do not match', async () => {
  const [h1, h2] = pair();
  h2.keys = ['other', 'old'];
  await assert.rejects(rotate([h1, h2], KEY, ignore), /h1 lacks the key with which h2 encrypts/);
  assert.deepEqual([h1.calls, h2.calls], [[], []]);
});

test('rotate() gives up on a key file that something else restores', async () => {
  const [h1, h2] = pair();
  Object.defineProperty(h2, 'keys', { get: () => ['old'], set: ignore });
  await assert.rejects(rotate([h1, h2], KEY, ignore), /keep changing/);
  assert.deepEqual(h1.keys, ['old', KEY.id]);
});
