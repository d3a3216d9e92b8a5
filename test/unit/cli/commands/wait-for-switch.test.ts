import assert from 'node:assert/strict';
import { type TestContext, test } from 'node:test';
import { STEADY_POLLS, waitForSwitch } from '../../../../src/cli/commands/wait-for-switch.ts';
import type { SwitchBlockers } from '../../../../src/daemon/types.ts';
import { listen } from '../support/fake-daemon.ts';
import { statusDocument } from '../support/status-document.ts';
import { testIo } from '../support/test-io.ts';

const READY = { here: [], elsewhere: [] };
const BLOCKED = { here: [], elsewhere: ['node2 is late'] };

/** The daemon gives these answers in turn, and then repeats the last one. */
async function wait(
  context: TestContext,
  answers: readonly (SwitchBlockers | 'down' | undefined)[],
  limit = '1m',
) {
  let [polls, nowMs] = [0, 0];
  const socket = await listen(context, (_, response) => {
    const switchBlockers = answers[Math.min(polls++, answers.length - 1)];
    if (switchBlockers === 'down') response.destroy();
    else response.end(JSON.stringify({ ...statusDocument(), switchBlockers }));
  });
  const io = testIo();
  await waitForSwitch(socket, limit, io, {
    now: () => nowMs,
    async sleep(ms) {
      nowMs += ms;
    },
  });
  return { polls, stderr: io.stderr() };
}

test('the wait outlasts a starting lbd, and a confirmation that was stale', async (context) => {
  const { polls, stderr } = await wait(context, ['down', READY, BLOCKED, BLOCKED, READY]);
  assert.equal(polls, 4 + STEADY_POLLS);
  assert.equal(stderr.match(/do not switch yet: node2 is late/g)?.length, 1);
});

test('the wait fails at its time limit, and says what is missing', async (context) => {
  await assert.rejects(wait(context, [BLOCKED], '3s'), /after 3s: do not switch yet: node2 is late/);
});

test('the wait refuses a bad duration, and an lbd that cannot answer for the cluster', async (context) => {
  await assert.rejects(wait(context, [READY], 'soon'), { code: 'cli.bad-duration' });
  await assert.rejects(wait(context, [undefined]), { code: 'cli.no-migration' });
});
