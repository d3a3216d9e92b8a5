import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StaleMountError } from '../../../../src/cli/installer/host-script.ts';
import type { PodState } from '../../../../src/cli/installer/pod-state.ts';
import { retry } from '../../../../src/cli/installer/retry.ts';
import { LbdError } from '../../../../src/lib/errors.ts';
import { testIo } from '../support/test-io.ts';

/** Retries work that throws these errors and then succeeds. */
async function retryAfter(...errors: Error[]) {
  const io = testIo();
  const states: PodState[] = [];
  const work = async () => {
    if (errors.length > 0) throw errors.shift();
  };
  await retry(io, 1, work, (state) => states.push(state));
  return { log: io.stdout(), states };
}

test('retry() gives the log and the probe the cause of an error, and logs it again only when it changes', async () => {
  const failure = (code: string) =>
    new LbdError('installer.host', 'cannot connect', { cause: new Error(code) });
  const codes = ['ECONNREFUSED', 'ECONNREFUSED', 'ETIMEDOUT'];
  assert.deepEqual(await retryAfter(...codes.map(failure)), {
    log: 'cannot connect: ECONNREFUSED\ncannot connect: ETIMEDOUT\n',
    states: codes.map((code) => ({ waitsFor: `cannot connect: ${code}` })),
  });
});

test("retry() logs the lines of the host's output, and gives the probe the last one", async () => {
  assert.deepEqual(await retryAfter(new LbdError('installer.host', 'unknown key\nlbd was not started')), {
    log: 'unknown key\nlbd was not started\n',
    states: [{ waitsFor: 'lbd was not started' }],
  });
});

test('retry() gives up on a bug, and on a mount that only a new container can repair', async () => {
  await assert.rejects(retryAfter(new TypeError()), TypeError);
  await assert.rejects(retryAfter(new StaleMountError()), StaleMountError);
});
