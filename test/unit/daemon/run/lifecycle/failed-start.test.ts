import assert from 'node:assert/strict';
import { existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { setImmediate as turn } from 'node:timers/promises';
import {
  backOffAfterFailure,
  failureBackoffMs,
  forgetFailedStarts,
} from '../../../../../src/daemon/run/lifecycle/failed-start.ts';
import { TIMEOUT_MS } from '../../../../support/wait.ts';

const FAILURE = 'lbd.toml:3: pool: expected at least one';
/** With mocked timers, a pause that should not happen never ends. */
const WAITS = { timeout: TIMEOUT_MS };

class Runtime {
  readonly directory = mkdtempSync(join(tmpdir(), 'lbd-failed-start-'));
  readonly environment = { RUNTIME_DIRECTORY: this.directory };
  readonly memory = join(this.directory, 'failed-start.json');
  readonly config = join(this.directory, 'lbd.toml');
  readonly dropIns = join(this.directory, 'lbd.d');

  constructor(t: TestContext) {
    t.after(() => rmSync(this.directory, { recursive: true, force: true }));
    writeFileSync(this.config, '');
    mkdirSync(this.dropIns);
  }

  fail(failure = FAILURE): Promise<'failed' | 'stopped'> {
    return backOffAfterFailure(failure, [this.config, this.dropIns], this.environment);
  }

  /** Records so many earlier failures that the pause has its full length, far longer than a test. */
  async failOften(): Promise<void> {
    await this.fail();
    const memory = JSON.parse(readFileSync(this.memory, 'utf8')) as object;
    writeFileSync(this.memory, JSON.stringify({ ...memory, times: 20 }));
  }
}

test('failureBackoffMs() is 0 for a first failure, then doubles from 1 s to 10 s', () => {
  const times = [1, 2, 3, 4, 5, 6, 2_000];
  assert.deepEqual(times.map(failureBackoffMs), [0, 1_000, 2_000, 4_000, 8_000, 10_000, 10_000]);
});

test(
  'backOffAfterFailure() returns at once for a new failure, and waits if the previous start had the same failure',
  WAITS,
  async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const runtime = new Runtime(t);
    assert.equal(await runtime.fail(), 'failed');
    assert.equal(await runtime.fail('another one'), 'failed');
    assert.equal(await runtime.fail(), 'failed');
    const paused = runtime.fail();
    t.mock.timers.tick(999);
    assert.equal(await Promise.race([paused, turn('still paused')]), 'still paused');
    t.mock.timers.tick(1);
    assert.equal(await paused, 'failed');
  },
);

test('backOffAfterFailure() does not wait without a service manager that restarts lbd', async (t) => {
  const runtime = new Runtime(t);
  await runtime.failOften();
  assert.equal(await backOffAfterFailure(FAILURE, [runtime.config], {}), 'failed');
});

for (const [what, change] of [
  ['the file is written', (runtime: Runtime) => writeFileSync(runtime.config, 'x')],
  ['the file is gone', (runtime: Runtime) => rmSync(runtime.config)],
  ['a drop-in is added', (runtime: Runtime) => writeFileSync(join(runtime.dropIns, 'a.toml'), '')],
] as const) {
  test(`backOffAfterFailure() stops waiting when ${what}`, WAITS, async (t) => {
    t.mock.timers.enable({ apis: ['setTimeout'] });
    const runtime = new Runtime(t);
    await runtime.failOften();
    const ended = runtime.fail();
    change(runtime);
    assert.equal(await ended, 'failed');
  });
}

test('backOffAfterFailure() stops waiting at SIGTERM, and the next failure counts as new', async (t) => {
  const runtime = new Runtime(t);
  await runtime.failOften();
  const ended = runtime.fail();
  process.kill(process.pid, 'SIGTERM');
  assert.equal(await ended, 'stopped');
  assert.equal(process.listenerCount('SIGTERM'), 0);
  assert.equal(existsSync(runtime.memory), false);
});

test('backOffAfterFailure() waits when it cannot record the failure', async (t) => {
  const runtime = new Runtime(t);
  const environment = { RUNTIME_DIRECTORY: join(runtime.directory, 'none') };
  const ended = backOffAfterFailure(FAILURE, [runtime.config], environment);
  process.kill(process.pid, 'SIGTERM');
  assert.equal(await ended, 'stopped');
});

for (const torn of ['', '{', '[]', '{"failure":1,"times":2}', '"'.padEnd(2_000, 'x')]) {
  test(`backOffAfterFailure() ignores and replaces the damaged record ${JSON.stringify(torn.slice(0, 24))}`, async (t) => {
    const runtime = new Runtime(t);
    writeFileSync(runtime.memory, torn);
    assert.equal(await runtime.fail(), 'failed');
    assert.match(readFileSync(runtime.memory, 'utf8'), /"times":1/);
  });
}

test('forgetFailedStarts() makes the next failure count as new, and does nothing without a record', async (t) => {
  const runtime = new Runtime(t);
  await runtime.failOften();
  forgetFailedStarts(runtime.environment);
  assert.equal(existsSync(runtime.memory), false);
  forgetFailedStarts(runtime.environment);
  forgetFailedStarts({});
});
