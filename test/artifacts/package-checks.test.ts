/** Tests of the Debian package that need further builds or Debian's tools. test/artifacts/contents.test.ts has the others. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { globSync, readFileSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { MIN_GLIBC } from '../../src/sys/native-image.ts';
import { buildPackage, scratchDirectory, skipWithout } from './support/built.ts';

const ROOT = join(import.meta.dirname, '../..');
const PACKAGE_MB = 45;
const INSTALLED_MB = 160;

describe('the Debian package', { skip: skipWithout('dpkg-deb') }, () => {
  const scratch = scratchDirectory();
  let deb: string;
  let tree: string;

  before(() => {
    deb = buildPackage(scratch.path);
    tree = join(scratch.path, 'tree');
    execFileSync('dpkg-deb', ['-x', deb, tree]);
  });
  after(scratch.remove);

  const inTree = (path: string): string => readFileSync(join(tree, path), 'utf8');

  test('is identical to the byte when built again in another directory and with another umask', () => {
    const again = buildPackage(join(scratch.path, 'again'), { umask: 0o077 });
    assert.equal(sha256(again), sha256(deb));
  });

  test(`fits: at most ${PACKAGE_MB} MB, and ${INSTALLED_MB} MB installed`, () => {
    // The released file is smaller: it has the same format, at a higher level.
    const packed = statSync(buildPackage(join(scratch.path, 'packed'), { compression: 'xz' })).size;
    assert.ok(packed <= PACKAGE_MB * 1e6, `${packed} bytes`);
    const kibibytes = Number(execFileSync('dpkg-deb', ['-f', deb, 'Installed-Size'], { encoding: 'utf8' }));
    assert.ok(kibibytes > statSync(join(tree, 'usr/bin/lbd')).size / 1024);
    assert.ok(kibibytes * 1024 <= INSTALLED_MB * 1e6, `${kibibytes} KiB`);
  });

  test('names the place of the releases in its documentation, when that is known', () => {
    const releases = 'https://releases.test/lbd';
    const placed = buildPackage(join(scratch.path, 'placed'), { compression: 'none', releases });
    execFileSync('dpkg-deb', ['-x', placed, join(scratch.path, 'placed/tree')]);
    const doc = join(scratch.path, 'placed/tree/usr/share/doc/lbd');
    const texts = globSync('**/*.{md,ign,yaml,yml}', { cwd: doc }).map((file) =>
      readFileSync(join(doc, file), 'utf8'),
    );
    assert.ok(
      texts.some((text) => text.includes(`curl -fsSo /usr/share/keyrings/lbd.gpg ${releases}/apt/lbd.gpg`)),
    );
    assert.ok(!texts.some((text) => text.includes('repository.example')));
  });

  test('contains manuals that man(1) formats without a warning', { skip: skipWithout('man') }, () => {
    for (const path of ['man8/lbd.8.gz', 'man1/lbctl.1.gz', 'man5/lbd.toml.5.gz']) {
      const page = spawnSync('man', ['--warnings', '-l', join(tree, 'usr/share/man', path)], {
        encoding: 'utf8',
        env: { ...process.env, MANWIDTH: '80', LC_ALL: 'C.UTF-8' },
      });
      assert.equal(page.stderr, '', path);
      assert.match(page.stdout, /\nSEE ALSO\n/);
    }
  });

  test('contains completions that zsh and fish load without an error', {
    skip: skipWithout('zsh', 'fish'),
  }, () => {
    for (const name of ['lbd', 'lbctl']) {
      execFileSync('zsh', ['-n', join(tree, `usr/share/zsh/vendor-completions/_${name}`)]);
      execFileSync('fish', ['-n', join(tree, `usr/share/fish/vendor_completions.d/${name}.fish`)]);
    }
  });

  test('depends on the libraries that its executable links to', {
    skip: skipWithout('dpkg-shlibdeps', 'objdump'),
  }, () => {
    const work = join(scratch.path, 'shlibdeps');
    execFileSync('mkdir', ['-p', join(work, 'debian')]);
    execFileSync('cp', [join(ROOT, 'packaging/deb/control'), join(work, 'debian/control')]);
    execFileSync('sed', ['-i', '1i Source: lbd\\n', join(work, 'debian/control')]);
    const computed = execFileSync('dpkg-shlibdeps', ['-O', join(tree, 'usr/bin/lbd')], {
      cwd: work,
      encoding: 'utf8',
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    const named = (text: string): readonly string[] =>
      [...text.matchAll(/(?:^|[=\s,])((?:lib)[a-z0-9+-]+)/g)].map(([, name = '']) => name).sort();
    const depends = execFileSync('dpkg-deb', ['-f', deb, 'Depends'], { encoding: 'utf8' });
    assert.deepEqual(named(depends), named(computed));
    assert.match(depends, /\bsystemd \(>= 249\)/);
    // dpkg-shlibdeps does not see the addon, which needs a newer glibc than the executable around it.
    assert.match(depends, new RegExp(`\\blibc6 \\(>= ${RegExp.escape(MIN_GLIBC)}\\)`));
  });

  test('has no lintian finding without an override that gives a reason', {
    skip: skipWithout('lintian'),
  }, () => {
    const { stdout, status } = spawnSync('lintian', ['--allow-root', '--tag-display-limit', '0', deb], {
      encoding: 'utf8',
    });
    assert.deepEqual({ stdout, status }, { stdout: '', status: 0 });
    const lines = inTree('usr/share/lintian/overrides/lbd').trimEnd().split('\n');
    const overrides = [...lines.entries()].filter(([, line]) => !line.startsWith('#'));
    assert.ok(overrides.length > 0);
    const unreasoned = overrides.filter(([index]) => lines[index - 1]?.startsWith('# ') !== true);
    assert.deepEqual(unreasoned, []);
  });
});

function sha256(file: string): string {
  return createHash('sha256').update(readFileSync(file)).digest('hex');
}
