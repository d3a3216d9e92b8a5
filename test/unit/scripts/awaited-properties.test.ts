import assert from 'node:assert/strict';
import { globSync, readFileSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';

const ROOT = join(import.meta.dirname, '../../..');
/** A call that begins a statement. After an arrow, the call is the function's result. */
const UNAWAITED = /[;{}]\n\s*(?:\/\/.*\n\s*)*fc\.assert\(/;

test('each property test awaits its result, because it would otherwise pass before the property has run', () => {
  const files = globSync('test/**/*.ts', { cwd: ROOT });
  assert.deepEqual(
    files.filter((file) => UNAWAITED.test(readFileSync(join(ROOT, file), 'utf8'))),
    [],
  );
});
