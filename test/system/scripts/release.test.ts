import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { cpSync, existsSync, globSync, mkdirSync, readFileSync, symlinkSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { type TestContext, test } from 'node:test';
import { releaseDirectory, releaseObstacle } from '../../../scripts/packages/release-obstacle.ts';
import { fingerprintOf, withKey } from '../../../scripts/packages/signing.ts';
import { skipWithout } from '../../artifacts/support/built.ts';
import { makeKey } from '../../artifacts/support/signing-key.ts';
import { IS_TEST_ALL } from '../../support/level.ts';
import { temporaryDirectory } from '../../unit/cli/support/fake-daemon.ts';

const ROOT = join(import.meta.dirname, '../../..');

const READY = { version: '0.2.0', commit: 'f07af1c8', changes: '', releasedCommit: undefined };

test('releaseObstacle() accepts a committed tree with a dated version, also when the same commit was released before', () => {
  assert.equal(releaseObstacle(READY), undefined);
  assert.equal(releaseObstacle({ ...READY, releasedCommit: 'f07af1c8' }), undefined);
});

test('a test release goes to its own directory, because a release signs all packages in its directory', () => {
  assert.deepEqual([false, true].map(releaseDirectory), ['build/release', 'build/trial']);
});

test('releaseObstacle() refuses changed files, an unreleased version, and one that is released from another commit', () => {
  const changes = ' M src/main.ts';
  assert.match(releaseObstacle({ ...READY, changes }) ?? '', /differ from the commit: .*\n M src\/main\.ts$/);
  const unreleased = releaseObstacle({ ...READY, version: '0.2.0~20261222001500.gf07af1c' });
  assert.match(unreleased ?? '', /^CHANGELOG\.md says that 0\.2\.0 is unreleased: give it its date/);
  const again = releaseObstacle({ ...READY, releasedCommit: '04aa40e' });
  assert.match(again ?? '', /^build\/release has 0\.2\.0 already, of commit 04aa40e: begin the next version/);
  assert.match(releaseObstacle({ ...READY, commit: undefined }) ?? '', /release from a clone$/);
});

/** A repository with the real scripts, in which 0.2.0 is ready. The build of the addon says "building", and fails. */
function repository(context: TestContext) {
  const root = temporaryDirectory(context);
  // Without the settings of this user's git, and without $LBD_COMMIT.
  const options = { cwd: root, env: { PATH: process.env['PATH'] }, encoding: 'utf8' } as const;
  const git = (...args: readonly string[]): string =>
    execFileSync(
      'git',
      ['-c', 'user.name=test', '-c', 'user.email=test@lbd.invalid', ...args],
      options,
    ).trim();
  const write = (path: string, text: string): void => {
    mkdirSync(dirname(join(root, path)), { recursive: true });
    writeFileSync(join(root, path), text);
  };
  cpSync(join(ROOT, 'scripts'), join(root, 'scripts'), { recursive: true });
  for (const name of ['src', 'node_modules']) symlinkSync(join(ROOT, name), join(root, name));
  write('scripts/build-chart.ts', '');
  write('scripts/build-native.mjs', "console.error('building');\nprocess.exit(1);\n");
  write('package.json', '{ "version": "0.2.0", "type": "module" }\n');
  write('CHANGELOG.md', '## 0.2.0, 2027-03-01\n');
  write('.gitignore', 'build/\n');
  git('init', '--quiet', '--initial-branch=main');
  git('add', '.');
  git('commit', '--quiet', '--message=first');
  const release = (key = 'none') =>
    spawnSync(process.execPath, ['scripts/release.ts', '--key', key], options);
  const assertRefused = (reason: RegExp): void => {
    const { status, stderr } = release();
    assert.match(stderr, reason);
    assert.equal(status, 1);
    assert.equal(existsSync(join(root, 'build/release/.unfinished')), false);
  };
  return { root, git, write, release, assertRefused };
}

test('scripts/release.ts builds a committed tree, also when the same commit was released before', (context) => {
  const { git, write, release } = repository(context);
  assert.match(release().stderr, /^building$/m);
  write('build/release/0.2.0/COMMIT', `${git('rev-parse', 'HEAD')}\n`);
  assert.match(release().stderr, /^building$/m);
});

test('scripts/release.ts builds nothing from a tree with a changed or a new file', (context) => {
  const { write, assertRefused } = repository(context);
  write('CHANGELOG.md', '## 0.2.0, 2027-03-02\n');
  write('new.ts', '');
  assertRefused(/^release: these files differ from the commit: .*\n ?M CHANGELOG\.md\n\?\? new\.ts\n$/);
});

test('scripts/release.ts builds nothing when another commit has that version', (context) => {
  const { git, write, assertRefused } = repository(context);
  const first = git('rev-parse', 'HEAD');
  write('build/release/0.2.0/COMMIT', `${first}\n`);
  git('commit', '--quiet', '--allow-empty', '--message=second');
  assertRefused(new RegExp(`^release: build/release has 0\\.2\\.0 already, of commit ${first}: `));
});

test('scripts/release.ts leaves no package of a failed run among those that the next release signs', (context) => {
  const { root, git, write, release } = repository(context);
  for (const script of ['native.mjs', 'sea.mjs', 'rpm.ts', 'tarball.ts', 'sysext.ts'])
    write(`scripts/build-${script}`, '');
  write(
    'scripts/build-deb.ts',
    `import { writeFileSync } from 'node:fs';
    writeFileSync(process.argv.at(-1) + '/lbd.deb', '');
    process.exit(1);`,
  );
  git('commit', '--quiet', '--all', '--message=second');
  const { stderr } = release();
  assert.match(stderr, /release: scripts\/build-deb\.ts .* failed/);
  assert.deepEqual(globSync('build/release/*/*.deb', { cwd: root }), []);
});

test('scripts/release.ts prints and publishes the fingerprint of the signing key', {
  skip: skipWithout('gpg', 'gpgconf'),
}, (context) => {
  const { root, git, write, release } = repository(context);
  for (const script of globSync('scripts/build-*', { cwd: root })) write(script, '');
  write('scripts/packages/product.ts', 'export const builtProduct = () => ({});');
  write('scripts/packages/sbom.ts', "export const softwareList = () => '';");
  git('commit', '--quiet', '--all', '--message=second');
  const keys = temporaryDirectory(context);
  const key = join(keys, 'secret.asc');
  makeKey(join(keys, 'gpg'), 'publisher', key);
  const fingerprint = withKey(key, fingerprintOf);
  const { stdout, stderr } = release(key);
  assert.match(stderr, new RegExp(`release announcement: ${fingerprint}$`, 'm'));
  assert.equal(stdout, 'build/release\n');
  assert.equal(readFileSync(join(root, 'build/release/FINGERPRINT'), 'utf8'), `${fingerprint}\n`);
});

if (IS_TEST_ALL)
  test('scripts/release.ts signs RPM packages as RPM 6 demands, reproducibly, and also those of earlier releases', {
    skip: skipWithout('gpg', 'gpgconf', 'rpmbuild', 'rpmsign', 'createrepo_c'),
  }, (context) => {
    const { root, git, write, release } = repository(context);
    const run = (command: string) => execFileSync('sh', ['-ec', command], { cwd: root, stdio: 'pipe' });
    write(
      'build/spec',
      'Name: lbd\nVersion: 1\nRelease: 1\nSummary: none\nLicense: none\n%description\n%files\n',
    );
    run(`rpmbuild -bb --define "_topdir $PWD/build" --define '_build_name_fmt lbd.rpm' build/spec`);
    cpSync(join(root, 'build/RPMS/lbd.rpm'), join(root, 'build/release/0.1.0/earlier.rpm'));
    for (const script of globSync('scripts/build-*', { cwd: root }))
      if (script !== 'scripts/build-dnf-repo.ts') write(script, '');
    write(
      'scripts/build-rpm.ts',
      `import { cpSync } from 'node:fs';
      if (process.argv.includes('x64')) cpSync('build/RPMS/lbd.rpm', 'build/release/.unfinished/lbd.rpm');`,
    );
    write('scripts/packages/product.ts', 'export const builtProduct = () => ({});');
    write('scripts/packages/sbom.ts', "export const softwareList = () => '';");
    git('commit', '--quiet', '--all', '--message=second');
    const keys = temporaryDirectory(context);
    const key = join(keys, 'secret.asc');
    makeKey(join(keys, 'gpg'), 'publisher', key);
    const releasedRpm = () => {
      const { status, stderr } = release(key);
      assert.equal(status, 0, stderr);
      return readFileSync(join(root, 'build/release/0.2.0/lbd.rpm'));
    };
    assert.deepEqual(releasedRpm(), releasedRpm());

    const rpmkeys = `rpmkeys --dbpath "$PWD/build/rpmdb" --define '_pkgverify_level all'`;
    run(`${rpmkeys} --import build/release/dnf/lbd.asc`);
    assert.throws(() => run(`${rpmkeys} --checksig build/RPMS/lbd.rpm`));
    run(`${rpmkeys} --checksig build/release/0.2.0/lbd.rpm build/release/dnf/earlier.rpm`);
    run('cd build/release/0.2.0; sha256sum --check SHA256SUMS; cmp lbd.rpm ../dnf/lbd.rpm');
  });
