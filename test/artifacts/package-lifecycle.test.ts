/**
 * Installs, upgrades, removes and purges the package with dpkg, in a minimal Debian in a directory. No services run there,
 * so this tests files, users and the decisions of the maintainer scripts. test/vm tests the services.
 */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { dirname, join } from 'node:path';
import { after, before, beforeEach, describe, test } from 'node:test';
import { quickStart } from '../support/quick-start.ts';
import { buildPackage, scratchDirectory, skipWithout } from './support/built.ts';
import { CONFIGURATIONS } from './support/configurations.ts';
import {
  differences,
  everything,
  minimalDebianObstacle,
  runIn,
  unpackMinimalDebian,
} from './support/minimal-debian.ts';

const obstacle = skipWithout('dpkg-deb') || minimalDebianObstacle();

describe('dpkg', { skip: obstacle }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'root');

  before(() => {
    for (const version of ['0.1.0', '0.1.1']) buildPackage(scratch.path, { version, compression: 'none' });
  });
  beforeEach(() => {
    unpackMinimalDebian(root);
    for (const version of ['0.1.0', '0.1.1']) {
      execFileSync('ln', ['-f', packageFile(scratch.path, version), join(root, `lbd_${version}.deb`)]);
    }
  });
  after(scratch.remove);

  const inRoot = (path: string): string => join(root, path);

  const run = (script: string): string => runIn(root, script);
  const install = (version: string): string => run(`dpkg -i --force-unsafe-io /lbd_${version}.deb`);

  const configure = (): void => {
    mkdirSync(inRoot('etc/lbd'), { recursive: true });
    writeFileSync(inRoot('etc/lbd/kubeconfig'), 'kind: Config\n');
    writeFileSync(inRoot('etc/lbd.toml'), '[[pool]]\nname = "p"\naddresses = ["192.0.2.0/28"]\n');
  };

  const isEnabled = (): boolean => {
    const wants = inRoot('etc/systemd/system/multi-user.target.wants');
    return existsSync(wants) && globSync('lbd.service', { cwd: wants }).length === 1;
  };

  test('install without a configuration enables no service and prints the next steps', () => {
    const said = install('0.1.0');
    assert.match(said, /not started yet/);
    assert.match(said, /^ {2}lbctl setup +on the first host\n {2}lbctl setup --join ADDRESS /m);
    assert.match(said, /\/etc\/lbd\/kubeconfig/);
    assert.match(said, /systemctl enable --now lbd/);
    assert.equal(isEnabled(), false);
    assert.match(run('lbd version'), /^lbd \d+\.\d+\.\d+\S* \(/);
  });

  test('the command of the README installs the package that make deb has built', () => {
    const command = quickStart().find((each) => each.startsWith('apt install ./'));
    assert.ok(command);
    run(`mkdir -p /clone/build; mv /lbd_0.1.0.deb /clone/build; cd /clone; ${command}`);
    assert.match(run('lbd version'), /^lbd \d+\.\d+\.\d+\S* \(/);
  });

  test('install makes a user and a group without a home, a shell or a password, and a directory for credentials', () => {
    install('0.1.0');
    assert.match(run('getent passwd lbd'), /^lbd:x:\d+:\d+:[^:]*:\/nonexistent:\/usr\/sbin\/nologin$/m);
    assert.match(run('getent shadow lbd'), /^lbd:[!*]/m);
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd'), '2750 root:lbd\n');
    // The group may read the files that root puts there.
    run('umask 027; echo "kind: Config" >/etc/lbd/kubeconfig');
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd/kubeconfig'), '640 root:lbd\n');
    assert.match(run('setpriv --reuid lbd --regid lbd --clear-groups cat /etc/lbd/kubeconfig'), /kind/);
  });

  test('the group for lbctl cannot read credentials, and an upgrade names the users who can', () => {
    run('addgroup --quiet --system lbd; adduser --quiet --system ann; adduser --quiet ann lbd');
    const said = install('0.1.0');
    assert.match(said, /^lbd: members of the group lbd can read lbd's credentials: ann\.$/m);
    assert.match(run('getent group lbctl'), /^lbctl:x:\d+:$/m);
    run('echo "kind: Config" >/etc/lbd/kubeconfig; chmod 640 /etc/lbd/kubeconfig');
    const readBy = (group: string): string =>
      run(`setpriv --reuid nobody --regid nogroup --groups ${group} cat /etc/lbd/kubeconfig 2>&1 || true`);
    assert.match(readBy('lbd'), /^kind: Config$/m);
    assert.match(readBy('lbctl'), /Permission denied/);
    assert.doesNotMatch(install('0.1.1'), /credentials/);
  });

  test('install with a configuration in place enables the service', () => {
    configure();
    assert.doesNotMatch(install('0.1.0'), /not started yet/);
    assert.equal(isEnabled(), true);
  });

  test('install detects any configuration that lbd would run with, in each supported file and notation', () => {
    install('0.1.0');
    const found = CONFIGURATIONS.map(({ files, ...configuration }) => {
      for (const path of ['etc/lbd.toml', 'etc/lbd.d', 'etc/lbd/kubeconfig', 'srv'])
        rmSync(inRoot(path), { recursive: true, force: true });
      for (const [path, text] of Object.entries(files)) {
        mkdirSync(dirname(inRoot(path)), { recursive: true });
        writeFileSync(inRoot(path), text);
      }
      const said = run(`
        export DPKG_MAINTSCRIPT_PACKAGE=lbd
        deb-systemd-helper purge lbd.service
        /var/lib/dpkg/info/lbd.postinst configure`);
      assert.equal(!/not started yet/.test(said), isEnabled(), said);
      return { ...configuration, files, counts: isEnabled() };
    });
    assert.deepEqual(found, CONFIGURATIONS);
  });

  test('upgrade keeps the configuration, the user and the services that the administrator enabled', () => {
    install('0.1.0');
    configure();
    run('systemctl --quiet enable lbd');
    const user = run('getent passwd lbd');
    const config = readFileSync(inRoot('etc/lbd.toml'), 'utf8');
    assert.doesNotMatch(install('0.1.1'), /not started yet/);
    assert.match(run('dpkg -s lbd'), /^Version: 0\.1\.1$/m);
    assert.equal(readFileSync(inRoot('etc/lbd.toml'), 'utf8'), config);
    assert.equal(run('getent passwd lbd'), user);
    assert.equal(isEnabled(), true);
  });

  test('upgrade keeps a service disabled that the administrator disabled', () => {
    configure();
    install('0.1.0');
    run('systemctl --quiet disable lbd');
    install('0.1.1');
    assert.equal(isEnabled(), false);
  });

  test('upgrade keeps an owner and a mode that the administrator set with dpkg-statoverride', () => {
    install('0.1.0');
    run('dpkg-statoverride --update --add root root 700 /etc/lbd');
    install('0.1.1');
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd'), '700 root:root\n');
    run('dpkg --purge lbd');
  });

  test('remove deletes everything except the configuration, and a second install uses that again', () => {
    install('0.1.0');
    configure();
    run('systemctl --quiet enable lbd; dpkg --remove lbd');
    assert.equal(existsSync(inRoot('usr/bin/lbd')), false);
    assert.deepEqual(globSync('usr/**/*lbd*', { cwd: root }), []);
    assert.ok(existsSync(inRoot('etc/lbd.toml')) && existsSync(inRoot('etc/lbd/kubeconfig')));
    assert.doesNotMatch(install('0.1.0'), /not started yet/);
    assert.equal(isEnabled(), true);
  });

  for (const [what, before, asked] of [
    ['an upgrade restarts a running lbd', 'true', 'try-restart lbd.service'],
    ['an install after a removal starts lbd again', 'dpkg --remove lbd', 'start lbd.service'],
  ] as const) {
    test(what, () => {
      configure();
      install('0.1.0');
      // Pretend that systemd runs here. deb-systemd-invoke is replaced and only prints its arguments.
      const said = run(`
        ${before}
        mkdir -p /run/systemd/system
        printf '#!/bin/sh\necho "$@" >>/asked\n' >/usr/local/bin/deb-systemd-invoke
        printf '#!/bin/sh\n' >/usr/local/bin/systemctl
        chmod 755 /usr/local/bin/*
        PATH=/usr/local/bin:$PATH dpkg -i --force-unsafe-io /lbd_0.1.1.deb >&2
        cat /asked; ls /run`);
      assert.match(said, new RegExp(`^${asked}$`, 'm'));
      assert.doesNotMatch(said, /lbd-is-back/);
    });
  }

  test('remove restores the sysctls that lbd changed, and keeps the addresses of others', () => {
    install('0.1.0');
    const said = run(`
      ip link add eth0 type veth peer name eth1 && ip link set eth0 up && ip address add 192.0.2.1/24 dev eth0
      echo 1 >/proc/sys/net/ipv4/conf/eth0/arp_ignore
      mkdir -p /var/lib/lbd && echo '{"net.ipv4.conf.eth0.arp_ignore":"0"}' >/var/lib/lbd/sysctls.json
      dpkg --remove lbd
      echo "left: $(ip -o -4 address show dev eth0 | awk '{ print $4 }' | xargs)"
      echo "arp_ignore: $(cat /proc/sys/net/ipv4/conf/eth0/arp_ignore)"`);
    assert.match(said, /^left: 192\.0\.2\.1\/24$/m);
    assert.match(said, /^arp_ignore: 0$/m);
  });

  test('purge leaves nothing: the same files, users and groups as before', () => {
    const before = everything(root);
    install('0.1.0');
    configure();
    run(
      'systemctl --quiet enable lbd; install -d -o lbd -g lbd /var/lib/lbd /run/lbd; touch /var/lib/lbd/services.json',
    );
    install('0.1.1');
    run('dpkg --purge lbd');
    assert.deepEqual(differences(before, everything(root)), []);
  });

  test('purge works without adduser when the package was removed earlier', () => {
    const before = everything(root);
    install('0.1.0');
    run('dpkg --remove lbd; dpkg --force-depends --purge adduser');
    run('dpkg --purge lbd');
    const left = differences(before, everything(root)).filter((line) => /lbd/.test(line));
    assert.deepEqual(left, []);
  });
});

function packageFile(directory: string, version: string): string {
  const [file] = globSync(`lbd_${version}_*.deb`, { cwd: directory });
  assert.ok(file, `a package of ${version}`);
  return join(directory, file);
}
