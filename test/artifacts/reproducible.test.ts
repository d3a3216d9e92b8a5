/** The same source tree gives the same executable in any directory, and the same image for any user. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { cpSync, existsSync, mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync } from 'node:fs';
import { join } from 'node:path';
import { test } from 'node:test';
import { packageDate } from '../../scripts/debian/date.ts';
import { built, ranAlone, roomyDirectory, scratchDirectory, skipWithout } from './support/built.ts';

const ROOT = join(import.meta.dirname, '../..');
/** The sources that the build reads, and the prebuilt parts: dependencies, Node's headers, and Node without its symbols. */
const SOURCES = ['package.json', 'CHANGELOG.md', 'tsconfig.json', 'native', 'packaging', 'scripts', 'src'];
const SHARED = ['node_modules', '.cache', 'build/node-headers'];

test('a build of the same tree in another directory, time zone and umask gives the same bytes', (context) => {
  const tree = mkdtempSync(join(roomyDirectory(), 'lbd-a-tree-elsewhere-'));
  context.after(() => rmSync(tree, { recursive: true }));
  for (const name of SOURCES) cpSync(join(ROOT, name), join(tree, name), { recursive: true });
  mkdirSync(join(tree, 'build'));
  for (const name of SHARED.filter((name) => existsSync(join(ROOT, name))))
    symlinkSync(join(ROOT, name), join(tree, name));
  const version = ranAlone(join(ROOT, 'build/lbd'), ['version']);
  const [, commit = ''] = /\(([0-9a-f]{12}|unknown)\)/.exec(version) ?? [];
  const date = String(packageDate(process.env));
  const before = process.umask(0o077);
  try {
    for (const script of ['build-native.mjs', 'build-sea.mjs']) {
      execFileSync(process.execPath, [join(tree, 'scripts', script)], {
        cwd: tree,
        env: {
          ...process.env,
          HOME: tree,
          TZ: 'Pacific/Auckland',
          LBD_COMMIT: commit,
          SOURCE_DATE_EPOCH: date,
        },
        stdio: ['ignore', 'ignore', 'pipe'],
      });
    }
  } finally {
    process.umask(before);
  }
  for (const file of ['build/native/lbd_sys.node', 'build/lbd.cjs', 'build/lbd'])
    assert.equal(sha256(join(tree, file)), sha256(join(ROOT, file)), `${file}, after make binary`);
});

test('the image has the same bytes in another directory, time zone and umask, and on another machine', {
  skip: skipWithout('mksquashfs'),
}, (context) => {
  const scratch = scratchDirectory();
  context.after(scratch.remove);
  const build = (name: string, options: Parameters<typeof built>[2] = {}): string =>
    sha256(built('build-image.ts', ['--quick', '--output', join(scratch.path, name)], options));
  const elsewhere = { umask: 0o077, hostname: 'elsewhere', environment: { TZ: 'Pacific/Auckland' } };
  assert.equal(build('second', elsewhere), build('first'));
});

function sha256(file: string): string {
  return createHash('sha256').update(readFileSync(file)).digest('hex');
}
