import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { lbctl } from '../../../../src/cli/lbctl.ts';
import { listen } from '../support/fake-daemon.ts';
import { testIo } from '../support/test-io.ts';

/** A response that suits every command. */
const RESPONSE = {
  version: 1,
  ...{ drained: true, done: true, left: 0, unplaced: [], unplacedCount: 0, kept: [], moved: [], skipped: [] },
  passedOver: [],
  ...{ outcome: 'applied', digest: 'abcd', problems: [], warnings: [], restartNeededFor: [] },
  ...{ host: 'edge-2', services: [], released: [], reserved: [], repeatOn: [] },
};

/** Runs lbctl against a daemon that needs `delayMs` of virtual time for each response. A drain takes one more request. */
async function runOnSlowHost(context: TestContext, delayMs: number, args: readonly string[]) {
  const timers = context.mock.method(globalThis, 'setTimeout');
  const socket = await listen(context, ({ method }, response) => {
    const progress = method === 'POST' ? { done: false, left: 1 } : {};
    // The newest timer is the time limit of this request.
    const [expire, timeoutMs = 0] = timers.mock.calls.at(-1)?.arguments ?? assert.fail('no time limit');
    if (timeoutMs <= delayMs) expire?.();
    else response.end(JSON.stringify({ ...RESPONSE, ...progress }));
  });
  const io = testIo();
  return { status: await lbctl(['-s', socket, ...args], io), stderr: io.stderr() };
}

for (const command of [
  'drain --wait',
  'undrain',
  'rebalance',
  'reload',
  'forget edge-2',
  'reassign shop/web',
])
  test(`lbctl ${command} succeeds on a host that needs 20 s to respond`, async (context) => {
    assert.deepEqual(await runOnSlowHost(context, 20_000, command.split(' ')), { status: 0, stderr: '' });
  });

test('a command that gets no response says that lbd may still carry it out', async (context) => {
  const { status, stderr } = await runOnSlowHost(context, Number.POSITIVE_INFINITY, ['drain']);
  assert.equal(status, 1);
  assert.match(stderr, /within 60 s, but may still carry out the command/);
});

test('lbctl status gives up after 5 s', async (context) => {
  assert.match((await runOnSlowHost(context, 20_000, ['status'])).stderr, /within 5 s; see/);
});
