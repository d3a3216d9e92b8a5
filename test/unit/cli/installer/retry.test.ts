import assert from 'node:assert/strict';
import { test } from 'node:test';
import { StaleMountError } from '../../../../src/cli/installer/host-script.ts';
import type { PodState } from '../../../../src/cli/installer/pod-state.ts';
import { MAX_QUIET_CHECKS, retry } from '../../../../src/cli/installer/retry.ts';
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

test('retry() does not log a report again because a response time in it has changed', async () => {
  const reports = [12, 7].map((ms) => new LbdError('installer.host', `responded in ${ms} ms.`));
  assert.equal((await retryAfter(...reports)).log, 'responded in 12 ms.\n');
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

const ISOLATED = new LbdError('installer.unhealthy', 'this host is isolated');
const STARTING = Array.from({ length: MAX_QUIET_CHECKS }, () => ISOLATED);

test('retry() reports failed health checks only when they last longer than a start', async () => {
  const waitsFor = 'waiting for lbd to become healthy';
  assert.deepEqual(await retryAfter(...STARTING), {
    log: `${waitsFor}\n`,
    states: STARTING.map(() => ({ waitsFor })),
  });
  const { log, states } = await retryAfter(...STARTING, ISOLATED);
  assert.deepEqual(
    [log, states.at(-1)],
    [`${waitsFor}\n${ISOLATED.message}\n`, { waitsFor: ISOLATED.message }],
  );
});

test('retry() logs the cause of a crash loop once, and not the starts in between', async () => {
  const crash = new LbdError('installer.host', 'lbd crashed');
  assert.equal((await retryAfter(crash, ...STARTING, crash, ...STARTING)).log, 'lbd crashed\n');
});
