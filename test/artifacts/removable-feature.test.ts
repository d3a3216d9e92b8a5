import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { test } from 'node:test';

const ROOT = join(import.meta.dirname, '../..');

test('src compiles without the egress folder and its entry in the list of features', (context) => {
  const tree = mkdtempSync(join(tmpdir(), 'lbd-without-egress-'));
  context.after(() => rmSync(tree, { recursive: true }));
  for (const name of ['src', 'package.json', 'tsconfig.json'])
    cpSync(join(ROOT, name), join(tree, name), { recursive: true });
  symlinkSync(join(ROOT, 'node_modules'), join(tree, 'node_modules'));
  rmSync(join(tree, 'src/features/egress'), { recursive: true });
  const list = join(tree, 'src/daemon/run/features.ts');
  const entry = /^import \{ egressFeature \}.*\n|,\s*egressFeature\([^)]*\)/gm;
  writeFileSync(list, readFileSync(list, 'utf8').replace(entry, ''));
  const { status, stdout } = spawnSync(join(ROOT, 'node_modules/.bin/tsc'), ['-p', join(tree, 'src')], {
    encoding: 'utf8',
  });
  assert.deepEqual({ status, stdout }, { status: 0, stdout: '' });
});
