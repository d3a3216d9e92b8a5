/** GitHub's workflows with actionlint. test/unit/scripts/github.test.ts has what actionlint cannot see. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { globSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { INSTALLED } from '../support/kubernetes-programs.ts';
import { skipWithout } from './support/built.ts';

const ROOT = join(import.meta.dirname, '../..');
const ACTIONLINT = join(INSTALLED, 'actionlint');
const SHELLCHECK = join(INSTALLED, 'shellcheck');

function assertClean(program: string, args: readonly string[]): void {
  const { status, stdout, stderr } = spawnSync(program, args, { cwd: ROOT, encoding: 'utf8' });
  assert.deepEqual({ status, output: stdout + stderr }, { status: 0, output: '' });
}

test('actionlint accepts the workflows', { skip: skipWithout(ACTIONLINT) }, () => {
  const workflows = globSync('.github/workflows/*', { cwd: ROOT });
  assert.notEqual(workflows.length, 0);
  assertClean(ACTIONLINT, ['-no-color', '-shellcheck', SHELLCHECK, ...workflows]);
});

test('shellcheck accepts the scripts that only the workflows run', { skip: skipWithout(SHELLCHECK) }, () => {
  assertClean(SHELLCHECK, ['.ci/run', '.ci/nightly', 'scripts/publish.sh']);
});
