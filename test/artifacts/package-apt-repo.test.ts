/** Checks with apt that the repository of `make apt-repo` has the right signature and was not changed. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { appendFileSync, chmodSync, mkdirSync, readFileSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { scratchDirectory, skipWithout } from './support/built.ts';
import { makeKey } from './support/signing-key.ts';

const ROOT = join(import.meta.dirname, '../..');
const DEB = 'lbd_0.1.0_all.deb';

describe('the repository for apt', { skip: skipWithout('dpkg-deb', 'gpg', 'gpgconf', 'apt-get') }, () => {
  const scratch = scratchDirectory();
  const inScratch = (...path: readonly string[]): string => join(scratch.path, ...path);
  const keys = { operator: inScratch('operator.asc'), stranger: inScratch('stranger.asc') };
  let deb: string;

  before(() => {
    deb = smallPackage(inScratch('package'), inScratch(DEB));
    for (const [name, file] of Object.entries(keys)) makeKey(inScratch(name), name, file);
  });
  after(scratch.remove);

  const repository = (name: string, key: string): string => {
    const directory = inScratch(name);
    execFileSync(process.execPath, ['scripts/build-apt-repo.ts', '--output', directory, '--key', key, deb], {
      cwd: ROOT,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
    return directory;
  };

  test('make apt-repo passes KEY= on to the script', () => {
    const commands = execFileSync(
      'make',
      ['--dry-run', '--no-print-directory', 'apt-repo', 'KEY=/a key.asc'],
      {
        cwd: ROOT,
        encoding: 'utf8',
      },
    );
    assert.match(
      commands,
      /^\S+ scripts\/build-apt-repo\.ts --key '\/a key\.asc' "\$\(\S+ scripts\/build-deb\.ts \)"$/m,
    );
  });

  test('is signed with the given key, and apt installs its package', () => {
    const directory = repository('signed', keys.operator);
    const apt = aptOf(inScratch('host'), directory, join(directory, 'lbd.gpg'));
    assert.deepEqual(apt('apt-get', 'update'), { status: 0, complaints: [] });
    assert.deepEqual(apt('apt-get', 'download', 'lbd'), { status: 0, complaints: [] });
    assert.deepEqual(readFileSync(inScratch('host', DEB)), readFileSync(deb));
    const signer = execFileSync('gpg', ['--show-keys', '--with-colons', join(directory, 'lbd.gpg')], {
      encoding: 'utf8',
      env: { ...process.env, GNUPGHOME: inScratch('operator') },
      stdio: ['ignore', 'pipe', 'ignore'],
    });
    assert.match(signer, /^uid:.*:operator <operator@lbd\.invalid>:/m);
    assert.doesNotMatch(readFileSync(join(directory, 'lbd.gpg'), 'latin1'), /PRIVATE/);
  });

  test('is refused when it was signed with another key', () => {
    const theirs = repository('theirs', keys.stranger);
    const ours = repository('ours', keys.operator);
    const { status, complaints } = aptOf(
      inScratch('wary'),
      theirs,
      join(ours, 'lbd.gpg'),
    )('apt-get', 'update');
    assert.notEqual(status, 0);
    assert.match(complaints.join('\n'), /NO_PUBKEY|not signed/);
  });

  test('is refused when its package list or a package was changed after the signing', () => {
    const directory = repository('changed', keys.operator);
    const keyring = join(directory, 'lbd.gpg');
    const apt = aptOf(inScratch('early'), directory, keyring);
    assert.equal(apt('apt-get', 'update').status, 0);
    appendFileSync(join(directory, DEB), 'x');
    assert.notEqual(apt('apt-get', 'download', 'lbd').status, 0);
    for (const name of ['Packages', 'Packages.gz']) appendFileSync(join(directory, name), '\n');
    const { status, complaints } = aptOf(inScratch('late'), directory, keyring)('apt-get', 'update');
    assert.notEqual(status, 0);
    assert.match(complaints.join('\n'), /unexpected size|Hash Sum mismatch/);
  });
});

/** An empty package with lbd's name, which is enough for apt's checks. */
function smallPackage(directory: string, deb: string): string {
  mkdirSync(join(directory, 'DEBIAN'), { recursive: true });
  const fields = {
    Package: 'lbd',
    Version: '0.1.0',
    Architecture: 'all',
    Maintainer: 'nobody <nobody@lbd.invalid>',
  };
  const lines = Object.entries({ ...fields, Description: 'nothing' }).map(
    ([name, value]) => `${name}: ${value}\n`,
  );
  writeFileSync(join(directory, 'DEBIAN/control'), lines.join(''));
  chmodSync(join(directory, 'DEBIAN'), 0o755);
  execFileSync('dpkg-deb', ['--root-owner-group', '--build', directory, deb], { stdio: 'ignore' });
  return deb;
}

type Apt = (...command: readonly [string, ...string[]]) => {
  readonly status: number | null;
  readonly complaints: readonly string[];
};

const DIRECTORIES_OF_APT = [
  ...['apt.conf.d', 'preferences.d', 'sources.list.d', 'trusted.gpg.d'].map((name) => `etc/apt/${name}`),
  'var/lib/apt/lists/partial',
  'var/lib/dpkg',
  'var/cache/apt/archives/partial',
];

/** Runs apt with all its files below `host`, and with only this repository. */
function aptOf(host: string, repository: string, keyring: string): Apt {
  for (const directory of DIRECTORIES_OF_APT) mkdirSync(join(host, directory), { recursive: true });
  writeFileSync(join(host, 'var/lib/dpkg/status'), '');
  writeFileSync(join(host, 'etc/apt/sources.list'), `deb [signed-by=${keyring}] file:${repository} ./\n`);
  const config = join(host, 'apt.conf');
  const settings = {
    Dir: `${host}/`,
    'Dir::State::status': `${host}/var/lib/dpkg/status`,
    'APT::Sandbox::User': 'root',
  };
  writeFileSync(
    config,
    Object.entries(settings)
      .map(([key, value]) => `${key} "${value}";\n`)
      .join(''),
  );
  return (command, ...args) => {
    const { status, stdout, stderr } = spawnSync(command, args, {
      cwd: host,
      encoding: 'utf8',
      env: { PATH: process.env['PATH'], APT_CONFIG: config, LC_ALL: 'C.UTF-8' },
    });
    return {
      status,
      complaints: `${stdout}${stderr}`.split('\n').filter((line) => /^([WE]:|Err:)/.test(line)),
    };
  };
}
