/** The image for systemd-sysext. */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { existsSync, mkdirSync, readdirSync, readFileSync, renameSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { built, scratchDirectory, skipWithout } from './support/built.ts';
import { manualCommands } from './support/manual.ts';
import { minimalDebianObstacle, unpackMinimalDebian } from './support/minimal-debian.ts';

type SoftwareList = { readonly components: readonly { readonly name: string; readonly version: string }[] };

describe('the image for systemd-sysext', { skip: skipWithout('mksquashfs', 'unsquashfs') }, () => {
  const scratch = scratchDirectory();
  const tree = join(scratch.path, 'tree');

  const inTree = (path: string): string => readFileSync(join(tree, path), 'utf8');

  before(() => {
    const file = built('build-sysext.ts', ['--output', scratch.path, '--compression', 'lz4']);
    execFileSync('unsquashfs', ['-quiet', '-no-progress', '-dest', tree, file], { stdio: 'ignore' });
  });
  after(scratch.remove);

  test('has only /usr, and fits any distribution with this architecture', () => {
    assert.deepEqual(readdirSync(tree), ['usr']);
    const machine = process.arch === 'arm64' ? 'arm64' : 'x86-64';
    const release = inTree('usr/lib/extension-release.d/extension-release.lbd');
    assert.equal(release, `ID=_any\nARCHITECTURE=${machine}\nEXTENSION_RELOAD_MANAGER=1\n`);
  });

  test('brings libatomic for the executable, and systemd starts lbd with the host', () => {
    const linked = execFileSync(join(tree, 'usr/bin/lbd'), ['version'], {
      encoding: 'utf8',
      env: { LD_TRACE_LOADED_OBJECTS: '1', LD_LIBRARY_PATH: join(tree, 'usr/lib') },
    });
    assert.ok(linked.includes(`libatomic.so.1 => ${tree}/usr/lib/libatomic.so.1`), linked);
    const dropIn = inTree('usr/lib/systemd/system/multi-user.target.d/lbd.conf');
    assert.match(dropIn, /^Upholds=lbd\.service$/m);
    for (const file of [
      'sysusers.d/lbd.conf',
      'tmpfiles.d/lbd.conf',
      'systemd/system/lbd.service',
      'systemd/system/lbd.slice',
      'systemd/system/lbd-ebpf.socket',
      'systemd/system/lbd-ebpf@.service',
    ])
      assert.ok(existsSync(join(tree, 'usr/lib', file)), file);
  });

  test('names libatomic with its license and its source', () => {
    const { components } = JSON.parse(inTree('usr/share/doc/lbd/lbd.cdx.json')) as SoftwareList;
    const library = components.find(({ name }) => name === 'libatomic1');
    assert.match(library?.version ?? '', /^\d+\.\d+/);
    const copyright = inTree('usr/share/doc/lbd/copyright');
    const stanza =
      copyright.split('\n\n').find((one) => one.startsWith('Files: usr/lib64/libatomic.so.1\n')) ?? '';
    assert.ok(stanza.includes(`libatomic1 ${library?.version}`), stanza);
    assert.match(stanza, /https:\/\/snapshot\.debian\.org\/package\/gcc-\d+\/\d\S+\/$/);
    const [license = '', exception = ''] = stanza.match(/\/usr\/share\/licenses\/[\w/-]+/g) ?? [];
    assert.match(inTree(license), /GNU GENERAL PUBLIC LICENSE\s+Version 3/);
    assert.match(inTree(exception), /GCC RUNTIME LIBRARY EXCEPTION\s+Version 3\.1/);
  });

  test('systemd-sysext merges it into a Debian without libatomic, and lbd gets its user and its files there', {
    skip: minimalDebianObstacle(),
  }, () => {
    const root = join(scratch.path, 'root');
    unpackMinimalDebian(root);
    // An image needs loop devices, which a root in a directory does not have. A directory is merged the same way.
    mkdirSync(join(root, 'var/lib/extensions'), { recursive: true });
    renameSync(tree, join(root, 'var/lib/extensions/lbd'));
    const manual = manualCommands('Flatcar and other read-only hosts', 'file:///nowhere', '0.2.0');
    const typed = manual.split('\n').filter((command) => /^(systemd-(?!sysext)|cp )/.test(command));
    assert.equal(typed.length, 3);
    const inside = `set -e
      mount -t proc proc /proc; mount -t sysfs sys /sys; mount -t tmpfs tmpfs /run
      rm /usr/lib/*-linux-gnu/libatomic.so.1*
      SYSTEMD_IGNORE_CHROOT=1 systemd-sysext merge
      if touch /usr/writable 2>/dev/null; then exit 1; fi
      ${typed.join('\n')}
      lbd version
      lbctl config check /etc/lbd.toml
      stat -c "%a %U:%G" /etc/lbd`;
    // The merged /usr comes from another mount namespace, and only a shared mount passes it on.
    const outside =
      'mount --bind "$1" "$1" && cd "$1" && mount --make-shared "$1" && exec chroot "$1" bash -c "$2"';
    const argv = ['--mount', '--pid', '--fork', '--net', '--uts', 'sh', '-c', outside, 'sh', root, inside];
    const { status, stdout, stderr } = spawnSync('unshare', argv, {
      encoding: 'utf8',
      env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin' },
    });
    assert.equal(status, 0, `${stdout}${stderr}`);
    assert.match(stdout, /^lbd \d+\.\d+\.\d+/m);
    assert.match(stdout, /^2750 root:lbd$/m);
  });
});
