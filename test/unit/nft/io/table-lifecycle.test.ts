import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { setImmediate as nextTurn } from 'node:timers/promises';
import { NFT_MSG_DELCHAIN, NFT_MSG_NEWCHAIN } from '../../../../src/nft/constants.ts';
import { TableDefinition } from '../../../../src/nft/definition.ts';
import { SimpleTable } from '../../../../src/nft/io/simple-table.ts';
import { TableLifecycle } from '../../../../src/nft/io/table-lifecycle.ts';

function setUp(t: TestContext, error?: string) {
  t.mock.timers.enable({ apis: ['setTimeout'] });
  const kernel = { error };
  const calls: string[] = [];
  const table = new SimpleTable<string, string>({
    socket: {
      hasEarlierTables: false,
      change: async (requests) => {
        const chainsOf = (type: number) =>
          batch.filter((each) => each.type === type).map(({ attributes }) => attributes[1]?.[1]);
        const batch = [...requests];
        const [[added], [removed]] = [chainsOf(NFT_MSG_NEWCHAIN), chainsOf(NFT_MSG_DELCHAIN)];
        calls.push(removed === undefined ? `create ${added}` : `${removed} to ${added}`);
        return kernel.error;
      },
      remove: async () => void calls.push('remove'),
      close: async () => void calls.push('close'),
    },
    definition: new TableDefinition('test', ['v4'], (_, chain) => ({
      chains: { [chain]: [] },
      isEditedInPlace: true,
    })),
    onRejected: (reason) => calls.push(`log ${reason}`),
    problems: (reason) => [reason],
  });
  /** Lets time pass, and returns the seconds in which anything was called. */
  const busySeconds = async (seconds: number) => {
    const busy: number[] = [];
    for (let second = 1; second <= seconds; second++) {
      const before = calls.length;
      t.mock.timers.tick(1_000);
      await nextTurn();
      if (calls.length > before) busy.push(second);
    }
    return busy;
  };
  return { table, kernel, calls, busySeconds };
}

test('a table is installed without a timer, and then gets only the changes', async (t) => {
  const { table, calls } = setUp(t);
  for (const state of ['a', 'a', 'b', undefined, 'b']) await table.set(state);
  assert.deepEqual(calls, ['create a', 'a to b', 'remove', 'create b']);
});

test('a rejection is logged once, and is retried with backoff and reported until a retry succeeds', async (t) => {
  const { table, kernel, calls, busySeconds } = setUp(t);
  for (const state of ['a', 'b']) {
    kernel.error = 'ENOENT';
    await table.set(state);
    kernel.error = 'ENOMEM';
    assert.deepEqual(await busySeconds(91), [1, 3, 7, 15, 31, 61, 91]);
    assert.deepEqual(table.problems(), ['ENOMEM']);
    kernel.error = undefined;
    assert.deepEqual([await busySeconds(100), table.problems()], [[30], []]);
    assert.deepEqual(calls.splice(0).slice(1), ['log ENOENT', ...Array(8).fill(`create ${state}`)]);
  }
});

test('during the backoff, only a new state is sent at once', async (t) => {
  const { table, calls, busySeconds } = setUp(t, 'ENOENT');
  for (const state of ['a', 'a', 'b', 'b']) await table.set(state);
  assert.deepEqual(calls, ['create a', 'log ENOENT', 'create b']);
  assert.deepEqual(await busySeconds(3), [1, 3]);
});

test('the retries end when the table is no longer wanted, or is closed', async (t) => {
  const { table, calls, busySeconds } = setUp(t, 'ENOENT');
  for (const state of ['a', undefined]) await table.set(state);
  assert.deepEqual([table.problems(), await busySeconds(60)], [[], []]);
  await table.set('a');
  await table.close();
  assert.deepEqual([await busySeconds(60), calls.at(-1)], [[], 'close']);
});

test("an earlier process's table stays until its owner decides", async (t) => {
  const { table, calls, busySeconds } = setUp(t);
  assert.deepEqual(await busySeconds(60), []);
  await table.set(undefined);
  assert.deepEqual(calls, ['remove']);
});

test('an exception counts as a rejection, and the retries outlast syncs without an outcome', async (t) => {
  const { calls, busySeconds } = setUp(t);
  const tables = new TableLifecycle({
    sync: async () => void calls.push('sync'),
    forget: () => calls.push('forget'),
    onRejected: () => {},
    problems: (reason) => [reason],
  });
  tables.open();
  await tables.enqueue(() => Promise.reject(new Error('EBADF')));
  assert.deepEqual([calls[0], await busySeconds(7), tables.problems()], ['forget', [1, 3, 7], ['EBADF']]);
});
