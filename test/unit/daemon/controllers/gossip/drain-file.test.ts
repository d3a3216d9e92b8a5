import assert from 'node:assert/strict';
import { chmodSync, existsSync, mkdirSync, mkdtempSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { DrainFile } from '../../../../../src/daemon/controllers/gossip/drain-file.ts';
import { type Logger, SILENT_LOGGER } from '../../../../../src/lib/log/logger.ts';

function stateDirectory(t: TestContext): string {
  const directory = mkdtempSync(join(tmpdir(), 'lbd-drain-'));
  t.after(() => {
    chmodSync(directory, 0o700);
    rmSync(directory, { recursive: true, force: true });
  });
  return join(directory, 'state');
}

test('a drain survives restarts until it is undone', async (t) => {
  const directory = stateDirectory(t);
  const first = new DrainFile(directory, SILENT_LOGGER);
  assert.equal(first.isSet, false);
  await first.set(true);
  assert.equal(statSync(join(directory, 'drained')).mode & 0o777, 0o640);
  const second = new DrainFile(directory, SILENT_LOGGER);
  assert.deepEqual([first.isSet, second.isSet, second.problem], [true, true, undefined]);
  await second.set(false);
  assert.equal(new DrainFile(directory, SILENT_LOGGER).isSet, false);
});

test('the last of several concurrent commands decides', async (t) => {
  const directory = stateDirectory(t);
  const mark = new DrainFile(directory, SILENT_LOGGER);
  await Promise.all([true, false, true, false, true].map((isDrained) => mark.set(isDrained)));
  assert.equal(new DrainFile(directory, SILENT_LOGGER).isSet, true);
  await Promise.all([false, true, false].map((isDrained) => mark.set(isDrained)));
  assert.equal(new DrainFile(directory, SILENT_LOGGER).isSet, false);
});

test('set(false) needs no state directory when there is no drain', async (t) => {
  const directory = stateDirectory(t);
  const mark = new DrainFile(directory, SILENT_LOGGER);
  await mark.set(false);
  assert.deepEqual([mark.problem, existsSync(directory)], [undefined, false]);
});

test('set(true) reports a drain that it cannot write, and the next command tries again', async (t) => {
  const directory = stateDirectory(t);
  const logged: string[] = [];
  const logger: Logger = { ...SILENT_LOGGER, error: (_fields, event) => void logged.push(event) };
  writeFileSync(directory, 'no directory');
  const mark = new DrainFile(directory, logger);
  await mark.set(true);
  assert.match(mark.problem ?? '', /^the drain would not survive a restart: cannot write .*\/drained: /);
  assert.equal(mark.isSet, false);
  rmSync(directory);
  await mark.set(true);
  assert.deepEqual([mark.problem, mark.isSet], [undefined, true]);
  assert.deepEqual(logged, ['gossip.drain-mark.failed']);
});

test('set(false) reports a drain file that it cannot remove', async (t) => {
  const directory = stateDirectory(t);
  mkdirSync(join(directory, 'drained', 'inside'), { recursive: true });
  const mark = new DrainFile(directory, SILENT_LOGGER);
  assert.equal(mark.isSet, true);
  await mark.set(false);
  assert.match(mark.problem ?? '', /^a restart would drain this host again: cannot remove .*\/drained: /);
});
