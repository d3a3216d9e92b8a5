import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { test } from 'node:test';

const MODULE = new URL('../../../src/sys/tune-v8.ts', import.meta.url).href;

test('tuneV8() sets only flags that V8 knows', () => {
  const argv = ['--input-type=module', '--eval', `import { tuneV8 } from '${MODULE}'; tuneV8();`];
  const { status, stderr } = spawnSync(process.execPath, argv, { encoding: 'utf8' });
  assert.deepEqual({ status, stderr }, { status: 0, stderr: '' });
});
