/** What npm's commands do in a clone. test/slow/cli/npm-install.test.ts installs the package with npm itself. */

import assert from 'node:assert/strict';
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { after, test } from 'node:test';
import manifest from '../../../package.json' with { type: 'json' };

const ROOT = join(import.meta.dirname, '../../..');
const scripts: Readonly<Record<string, string>> = manifest.scripts;

const clone = mkdtempSync(join(tmpdir(), 'lbd-npm-commands-'));
after(() => rmSync(clone, { recursive: true }));
for (const path of ['package.json', 'packaging/npm', 'Makefile'])
  cpSync(join(ROOT, path), join(clone, path), { recursive: true });
writeFileSync(join(clone, 'make'), '#!/bin/sh\nprintf "[%s]" "$@"\n', { mode: 0o755 });

function run(program: string, ...args: readonly string[]) {
  const env = { ...process.env, PATH: `${clone}:${process.env['PATH']}:${ROOT}/scripts/fallback` };
  return spawnSync(program, args, { cwd: clone, env, encoding: 'utf8' });
}

test('npm run build, demo, lint and test run the targets of make', () => {
  const npmRun = (...args: readonly string[]) =>
    run('npm', 'run', '--silent', '--ignore-scripts=false', ...args).stdout;
  assert.equal(npmRun('build'), '[binary]');
  assert.equal(npmRun('demo', '--', '--keep'), '[demo][ARGS=--keep]');
  assert.equal(npmRun('lint'), '[lint]');
  assert.equal(npmRun('test'), '[test][ONLY=]');
  assert.equal(npmRun('test', '--', 'a.test.ts', 'b.test.ts'), '[test][ONLY=a.test.ts|b.test.ts]');
});

test('no script makes npm prepare a git URL, which breaks a global install (ADR 28)', () => {
  for (const name of ['build', 'prepare', 'prepack', 'preinstall', 'install', 'postinstall'])
    assert.equal(scripts[name] ?? '', '', name);
});

test('in a fresh clone, each command advises npm install', () => {
  for (const command of Object.values(manifest.bin)) {
    const { status, stderr } = run(join(clone, command), '--help');
    assert.match(stderr, /^[\w-]+: this clone has no dependencies yet\. Run "npm install" in .*\n$/);
    assert.equal(status, 1);
  }
});

test('on an older Node.js, a command names the version that it needs', () => {
  const older = "data:text/javascript,Object.defineProperty(process.versions, 'node', { value: '24.1.0' })";
  const { status, stderr } = run(process.execPath, '--import', older, manifest.bin.lbctl, '--help');
  assert.match(stderr, /^lbctl: needs Node\.js 26 or later, but .* is 24\.1\.0\n$/);
  assert.equal(status, 1);
});
