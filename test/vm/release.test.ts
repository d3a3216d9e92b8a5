/** All that `make release` makes, for amd64 and arm64, and the manual's commands that verify a download. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { basename, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { librariesOf, PT_LOAD, segmentsOf } from '../../scripts/packages/elf.ts';
import { semanticVersion, treeVersion } from '../../scripts/version.ts';
import { MIN_GLIBC } from '../../src/sys/native-image.ts';
import { scratchDirectory, skipWithout } from '../artifacts/support/built.ts';
import { manualCommands } from '../artifacts/support/manual.ts';
import { makeKey } from '../artifacts/support/signing-key.ts';
import { SKIP } from './support/requirements.ts';

const ROOT = join(import.meta.dirname, '../..');
const ARM = join(ROOT, 'build/arm64');
/** The largest page of an arm64 kernel. */
const PAGE_BYTES = 0x1_0000;
const TOOLS = [
  'rpmbuild',
  'createrepo_c',
  'mksquashfs',
  'aarch64-linux-gnu-gcc',
  'qemu-aarch64-static',
  'gpg',
  'gpgv',
];

describe('make release', { skip: SKIP || skipWithout(...TOOLS) }, () => {
  const scratch = scratchDirectory();
  const release = join(scratch.path, 'release');
  const version = treeVersion();
  const gpgHome = join(scratch.path, 'gpg');
  const key = join(scratch.path, 'secret-key.asc');
  let keyring: string;
  const make = (): void => {
    execFileSync(
      'make',
      [
        'release',
        `KEY=${key}`,
        'REGISTRY_PREFIX=registry.example/team',
        `RELEASE_ARGS=--trial --output ${release}`,
      ],
      {
        cwd: ROOT,
        env: { ...process.env, MAKEFLAGS: '', MAKELEVEL: '' },
        stdio: ['ignore', 'ignore', 'pipe'],
      },
    );
  };
  const inVersion = (name: string): string => join(release, version, name);

  before(() => {
    keyring = makeKey(gpgHome, 'publisher', key);
    make();
  });
  after(scratch.remove);

  test('makes every package for both architectures, the image, the chart, and repositories for apt and dnf', () => {
    const names = globSync('*', { cwd: join(release, version) }).sort();
    const summed = readFileSync(inVersion('SHA256SUMS'), 'utf8').match(/(?<= {2}).+/g);
    assert.deepEqual(
      summed,
      names.filter((name) => !name.startsWith('SHA256SUMS')),
    );
    const files = names.map((name) => name.replace(version, 'V').replace(semanticVersion(version), 'V'));
    assert.deepEqual(files.sort(), [
      'COMMIT',
      'SHA256SUMS',
      'SHA256SUMS.asc',
      'lbd-V-1.aarch64.rpm',
      'lbd-V-1.x86_64.rpm',
      'lbd-V-arm64.raw',
      'lbd-V-image.tar',
      'lbd-V-linux-amd64.tar.gz',
      'lbd-V-linux-arm64.tar.gz',
      'lbd-V-x86-64.raw',
      'lbd-V.cdx.json',
      'lbd-V.tgz',
      'lbd_V_amd64.deb',
      'lbd_V_arm64.deb',
    ]);
    const list = readFileSync(join(release, 'apt/Packages'), 'utf8');
    assert.deepEqual(list.match(/^Architecture: .*$/gm)?.sort(), [
      'Architecture: amd64',
      'Architecture: arm64',
    ]);
    assert.equal(globSync('dnf/*.rpm', { cwd: release }).length, 2);
  });

  test('makes a chart that names the image in the registry of REGISTRY_PREFIX=', () => {
    const chart = inVersion(`lbd-${semanticVersion(version)}.tgz`);
    const values = execFileSync('tar', ['-xOf', chart, 'lbd/values.yaml'], { encoding: 'utf8' });
    assert.match(values, /^ {2}repository: registry\.example\/team\/lbd$/m);
  });

  test('signs the sums and both repositories with the key of KEY=, and publishes that key', () => {
    const run = (program: string, ...args: readonly string[]): string =>
      execFileSync(program, ['--homedir', gpgHome, ...args], {
        cwd: release,
        encoding: 'utf8',
        stdio: 'pipe',
      });
    for (const files of [
      [`${version}/SHA256SUMS.asc`, `${version}/SHA256SUMS`],
      ['apt/InRelease'],
      ['apt/Release.gpg', 'apt/Release'],
      ['dnf/repodata/repomd.xml.asc', 'dnf/repodata/repomd.xml'],
    ])
      assert.match(run('gpgv', '--status-fd', '1', '--keyring', keyring, ...files), /GOODSIG \w+ publisher /);
    // `pub` and not `sec`: the secret part is not published.
    const keysIn = (file: string) =>
      run('gpg', '--no-autostart', '--show-keys', '--with-colons', file).match(/^(?:pub|sec|fpr:.*)/gm);
    assert.equal(keysIn(keyring)?.length, 2);
    for (const file of ['lbd.gpg', 'apt/lbd.gpg', 'dnf/lbd.asc', 'dnf/repodata/repomd.xml.key'])
      assert.deepEqual(keysIn(file), keysIn(keyring), file);
    assert.equal(
      keysIn(keyring)?.[1],
      `fpr:::::::::${readFileSync(join(release, 'FINGERPRINT'), 'utf8').trim()}:`,
    );
  });

  test('the commands of the manual verify a download, and refuse one with a changed byte', () => {
    const commands = manualCommands('Verify a download', `file://${release}`, version);
    const verify = (directory: string, prepare: string): { status: number | null; out: string } => {
      mkdirSync(join(scratch.path, directory));
      const script = `set -e\ncp ${inVersion('*.deb')} .\n${prepare}\n${commands}`;
      const { status, stdout, stderr } = spawnSync('bash', ['-c', script], {
        cwd: join(scratch.path, directory),
        env: { ...process.env, GNUPGHOME: gpgHome },
        encoding: 'utf8',
      });
      return { status, out: `${stdout}${stderr}` };
    };
    const good = verify('good', '');
    assert.equal(good.status, 0, good.out);
    assert.match(good.out, /Good signature/);
    assert.equal(good.out.match(/\.deb: OK$/gm)?.length, 2);
    const changed = verify(
      'changed',
      'printf x | dd conv=notrunc bs=1 seek=5000 of=$(ls *amd64.deb) 2>/dev/null',
    );
    assert.notEqual(changed.status, 0);
    assert.match(changed.out, /_amd64\.deb: FAILED$/m);
    const sums = readFileSync(inVersion('SHA256SUMS'), 'utf8');
    writeFileSync(
      inVersion('SHA256SUMS'),
      sums.replace(/^./, (digit) => (digit === '0' ? '1' : '0')),
    );
    const forged = verify('forged', '');
    assert.notEqual(forged.status, 0);
    assert.match(forged.out, /BAD signature/);
    writeFileSync(inVersion('SHA256SUMS'), sums);
  });

  test('gives the same bytes when made again', () => {
    const before = readFileSync(inVersion('SHA256SUMS'), 'utf8');
    const lists = (): readonly string[] =>
      ['apt/Release', 'dnf/repodata/repomd.xml'].map((file) => readFileSync(join(release, file), 'utf8'));
    const listed = lists();
    // Without this file lbd for arm64 is built again, too. test/artifacts/reproducible.test.ts does that for amd64.
    rmSync(join(ARM, 'lbd.stamp'));
    make();
    assert.equal(readFileSync(inVersion('SHA256SUMS'), 'utf8'), before);
    assert.deepEqual(lists(), listed);
  });

  test('lbd for arm64 has no two segments in 64 KiB, needs no newer glibc, and V8 accepts its code cache', () => {
    for (const file of [join(ARM, 'lbd'), join(ARM, 'native/lbd_sys.node')]) {
      const elf = readFileSync(file);
      const segments = segmentsOf(elf)
        .filter(({ type }) => type === PT_LOAD)
        .toSorted((one, other) => one.address - other.address);
      assert.ok(segments.length > 1);
      for (const [index, { address, offset }] of segments.entries()) {
        const { address: start = 0, memorySize = 0 } = segments[index - 1] ?? {};
        const lastPage = Math.ceil((start + memorySize) / PAGE_BYTES);
        assert.ok(Math.floor(address / PAGE_BYTES) >= lastPage, `${basename(file)}, segment ${index}`);
        // The kernel maps whole pages of the file.
        assert.equal((address - offset) % PAGE_BYTES, 0, `${basename(file)}, segment ${index}`);
      }
      const versions = [...librariesOf(elf).values()].flat();
      const minors = versions.flatMap((name) => /^GLIBC_2\.(\d+)/.exec(name)?.slice(1).map(Number) ?? []);
      assert.ok(Math.max(...minors) <= Number(MIN_GLIBC.slice(2)));
    }
    const emulated = ['-0', 'lbd', '-L', '/usr/aarch64-linux-gnu', join(ARM, 'lbd'), 'version'];
    const { stdout, stderr } = spawnSync('qemu-aarch64-static', emulated, { encoding: 'utf8' });
    assert.deepEqual({ out: stdout.split(' (')[0], stderr }, { out: `lbd ${version}`, stderr: '' });
  });
});
