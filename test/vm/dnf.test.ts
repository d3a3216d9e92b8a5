/**
 * The RPM package, installed, upgraded and removed by dnf from a signed repository. The root is a minimal Debian in a directory, whose
 * shell and systemd run the package's scripts. An empty package stands for the libraries of a distribution with RPM packages.
 */

import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import {
  appendFileSync,
  cpSync,
  existsSync,
  globSync,
  mkdirSync,
  readFileSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { built, scratchDirectory, skipWithout } from '../artifacts/support/built.ts';
import { manualCommands } from '../artifacts/support/manual.ts';
import { minimalDebianObstacle, runIn, unpackMinimalDebian } from '../artifacts/support/minimal-debian.ts';

const ROOT = join(import.meta.dirname, '../..');
const obstacle = skipWithout('rpmbuild', 'dnf', 'createrepo_c', 'gpg') || minimalDebianObstacle();

describe('the RPM package', { skip: obstacle }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'root');
  const repository = join(scratch.path, 'dnf');
  const inRoot = (path: string): string => join(root, path);
  const run = (script: string): string => runIn(root, script);
  const packages: string[] = [];
  /** What systemctl was asked since the last call. */
  const asked = (): string => {
    const text = readFileSync(inRoot('asked'), 'utf8');
    writeFileSync(inRoot('asked'), '');
    return text;
  };

  /** Runs dnf of this machine on the root, in new mount, process and network namespaces. */
  const dnf = (...args: readonly string[]): { readonly status: number | null; readonly out: string } => {
    const options = [
      ...[`--installroot=${root}`, `--config=${join(scratch.path, 'dnf.conf')}`, '--releasever=9'],
      ...[`--setopt=reposdir=${inRoot('etc/yum.repos.d')}`, '--disableplugin=*'],
    ];
    // The package's scripts need /proc, as on any host. The sysctl is as lbd sets it.
    const inside = `mount -t proc proc ${inRoot('proc')}
      echo 1 >/proc/sys/net/ipv4/conf/lo/arp_ignore
      exec dnf -y "$@"`;
    const argv = ['--mount', '--pid', '--fork', '--mount-proc', '--net', '--uts', 'sh', '-c', inside, 'dnf'];
    const { status, stdout, stderr } = spawnSync('unshare', [...argv, ...options, ...args], {
      encoding: 'utf8',
    });
    return { status, out: `${stdout}${stderr}` };
  };
  const succeeds = (...args: readonly string[]): string => {
    const { status, out } = dnf(...args);
    assert.equal(status, 0, out);
    return out;
  };
  const publish = (...files: readonly string[]): void => {
    execFileSync(process.execPath, ['scripts/build-dnf-repo.ts', '--output', repository, ...files], {
      cwd: ROOT,
      stdio: ['ignore', 'ignore', 'pipe'],
    });
  };

  before(() => {
    unpackMinimalDebian(root);
    writeFileSync(inRoot('asked'), '');
    writeFileSync(inRoot('usr/local/bin/systemctl'), '#!/bin/sh\necho "$@" >>/asked\n', { mode: 0o755 });
    // rpm runs scripts with a PATH of its own.
    run('ln -sf /usr/local/bin/systemctl /usr/bin/systemctl; mkdir -p /run/systemd/system /etc/yum.repos.d');
    const typed = manualCommands('Rocky Linux, Fedora and openSUSE', `file://${scratch.path}`, '0.1.0');
    run(typed.replace(/^dnf install lbd$/m, ''));
    writeFileSync(join(scratch.path, 'dnf.conf'), '[main]\n');
    for (const version of ['0.1.0', '0.1.1'])
      packages.push(
        built('build-rpm.ts', ['--version', version, '--output', scratch.path, '--payload', 'w1.gzdio']),
      );
    packages.push(distributionFor(packages[0] ?? '', scratch.path));
  });
  after(scratch.remove);

  test('dnf refuses a host without the libraries, and installs lbd with its user, its groups and a directory for credentials', () => {
    const [first = '', , distribution = ''] = packages;
    publish(first);
    const { status, out } = dnf('install', 'lbd');
    assert.notEqual(status, 0);
    assert.match(out, /nothing provides .*libc\.so\.6\(GLIBC_2\.34\)\(64bit\).* needed by lbd-0\.1\.0-1/);
    publish(first, distribution);
    assert.match(succeeds('--refresh', 'install', 'lbd'), /installed and not started yet/);
    assert.equal(asked(), 'daemon-reload\n--no-reload preset lbd.service\n');
    // A stripped executable would crash here.
    assert.match(run('lbd version; lbctl --version'), /^lbd \d+\.\d+\.\d+/);
    assert.match(run('getent passwd lbd'), /^lbd:x:\d+:\d+:[^:]*:\/:\/usr\/sbin\/nologin$/m);
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd /etc/lbd.toml'), '2750 root:lbd\n644 root:root\n');
  });

  test('dnf upgrades it: lbd restarts once, keeps its edited configuration, and removes no VIP', () => {
    appendFileSync(inRoot('etc/lbd.toml'), '# edited\n');
    run('mkdir /var/lib/lbd; echo "kind: Config" >/etc/lbd/kubeconfig');
    publish(...packages);
    succeeds('--refresh', 'upgrade', 'lbd');
    // The old version's scripts ran last, and neither stopped lbd nor took its addresses off.
    assert.equal(asked(), 'daemon-reload\ntry-restart lbd.service lbd-ebpf.socket\n');
    assert.match(readFileSync(inRoot('etc/lbd.toml'), 'utf8'), /# edited\n$/);
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd'), '2750 root:lbd\n');
    assert.match(succeeds('list', '--installed', 'lbd'), /^lbd\.\w+ +0\.1\.1-1/m);
  });

  test('dnf removes it: lbd is stopped, sets the sysctls back, and leaves configuration and credentials', () => {
    writeFileSync(inRoot('var/lib/lbd/sysctls.json'), '{"net.ipv4.conf.lo.arp_ignore":"0"}');
    assert.match(succeeds('remove', 'lbd'), /set net\.ipv4\.conf\.lo\.arp_ignore back to 0/);
    assert.match(
      asked(),
      /^stop lbd\.service lbd-cleanup\.service lbd-ebpf\.socket lbd\.slice\n.*disable lbd\.service\ndaemon-reload\nreset-failed /,
    );
    assert.deepEqual(globSync('usr/{bin,lib,share}/**/lbd*', { cwd: root }), []);
    assert.ok(existsSync(inRoot('etc/lbd/kubeconfig')));
    assert.match(readFileSync(inRoot('etc/lbd.toml.rpmsave'), 'utf8'), /# edited\n$/);
  });

  test('dnf installs it again with the configuration that the removal saved', () => {
    assert.match(succeeds('install', 'lbd'), /restored \/etc\/lbd\.toml from /);
    assert.match(readFileSync(inRoot('etc/lbd.toml'), 'utf8'), /# edited\n$/);
    succeeds('remove', 'lbd');
  });

  test('dnf refuses a repository whose list was changed after the signing', () => {
    publish(...packages);
    appendFileSync(join(repository, 'repodata/repomd.xml'), ' ');
    const { status, out } = dnf('--refresh', 'install', 'lbd');
    assert.notEqual(status, 0);
    assert.match(out, /GPG|signature/i);
  });

  test('zypper installs it by the commands of the manual, from a repository whose key it takes', () => {
    const suse = join(scratch.path, 'suse');
    unpackMinimalDebian(suse, ['zypper']);
    publish(...packages);
    cpSync(repository, join(suse, 'releases/dnf'), { recursive: true });
    const typed = manualCommands('Rocky Linux, Fedora and openSUSE', 'file:///releases', '0.1.0', 1);
    // There is no user to answer prompts.
    const said = runIn(
      suse,
      typed.replaceAll(/^zypper /gm, 'zypper --non-interactive --gpg-auto-import-keys '),
    );
    assert.match(runIn(suse, 'lbd version'), /^lbd \d+\.\d+\.\d+/, said);
  });

  test('is identical to the byte when built again, on a machine with another name', () => {
    const again = join(scratch.path, 'again');
    mkdirSync(again);
    const file = built('build-rpm.ts', ['--version', '0.1.1', '--output', again, '--payload', 'w1.gzdio'], {
      umask: 0o077,
      hostname: 'another',
    });
    assert.ok(readFileSync(file).equals(readFileSync(packages[1] ?? '')));
  });
});

/** An empty package that provides everything that lbd's package requires. */
function distributionFor(file: string, directory: string): string {
  const requires = execFileSync('rpm', ['-qp', '--requires', file], { encoding: 'utf8' })
    .trim()
    .split('\n')
    .filter((name) => !/^(rpmlib|systemd)/.test(name));
  const spec = join(directory, 'distribution.spec');
  writeFileSync(
    spec,
    `Name: distribution
Version: 9
Release: 1
Summary: Stands for the libraries of a distribution
License: none
Provides: systemd = 252
${[...new Set(requires)].map((name) => `Provides: ${name}\n`).join('')}
%description
Nothing.
%files
`,
  );
  const definitions = { _topdir: directory, _rpmdir: directory, _build_name_fmt: 'distribution.rpm' };
  const defined = Object.entries(definitions).flatMap(([name, value]) => ['--define', `${name} ${value}`]);
  execFileSync('rpmbuild', ['-bb', '--quiet', ...defined, spec], { stdio: ['ignore', 'ignore', 'pipe'] });
  return join(directory, 'distribution.rpm');
}
