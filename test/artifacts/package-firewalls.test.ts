/** The real firewalld and ufw, whose rules name lbd, after lbd is removed. They run in a minimal Debian with a network of its own. */

import assert from 'node:assert/strict';
import { existsSync, linkSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, beforeEach, describe, test } from 'node:test';
import { buildPackage, built, scratchDirectory, skipWithout } from './support/built.ts';
import { minimalDebianObstacle, runIn, unpackMinimalDebian } from './support/minimal-debian.ts';

const KEPT = '/etc/firewalld/services/lbd.xml';

/** Without polkit, firewalld obeys root. */
const START_FIREWALLD = `rm -f /usr/share/dbus-1/system-services/*PolicyKit*
  mkdir -p /run/dbus; dbus-daemon --system --nopidfile
  firewalld --nofork --nopid >/dev/null 2>&1 &
  until firewall-cmd --state >/dev/null 2>&1; do kill -0 $!; sleep 0.2; done`;

describe('after a removal', { skip: skipWithout('rpmbuild') || minimalDebianObstacle() }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'root');
  const run = (script: string): string => runIn(root, script);
  const files: Record<string, string> = {};

  before(() => {
    files['lbd.deb'] = buildPackage(scratch.path, { compression: 'none' });
    files['lbd.rpm'] = built('build-rpm.ts', ['--output', scratch.path, '--payload', 'w.ufdio']);
    files['lbd.tar.gz'] = built('build-tarball.ts', ['--output', scratch.path, '--level', '1']);
  });
  beforeEach(() => {
    unpackMinimalDebian(root, ['firewalld', 'rpm', 'ufw']);
    for (const [name, file] of Object.entries(files)) linkSync(file, join(root, name));
  });
  after(scratch.remove);

  const deb = 'dpkg -i /lbd.deb';
  const tarball = 'tar -xzf /lbd.tar.gz; lbd-*/install.sh';
  const installer = '/usr/share/lbd/installer/install.sh';
  for (const [install, remove, rule] of [
    [deb, 'dpkg --remove lbd', '--add-service=lbd'],
    [deb, 'dpkg --purge lbd', '--policy=allow-host-ipv6 --add-service=lbd'],
    ['rpm -i --nodeps /lbd.rpm', 'rpm -e lbd', `--add-rich-rule='rule service name=lbd accept'`],
    [tarball, `${installer} --purge`, '--zone=work --add-service=lbd'],
  ] as const)
    test(`by ${remove}, firewalld reloads with ${rule}`, () => {
      const said = run(`${install}
        ${START_FIREWALLD}
        firewall-cmd --permanent ${rule}
        ${remove}
        firewall-cmd --reload; firewall-cmd --check-config; firewall-cmd --info-service=lbd`);
      assert.match(said, /kept the firewalld service "lbd" .*\n\/etc\/firewalld\/(zones|policies)\//);
      assert.match(said, /^ +ports: 7946\/udp 7946\/tcp$/m);
    });

  test('the printed commands remove the service from firewalld', () => {
    const said = run(`${deb}
      ${START_FIREWALLD}
      firewall-cmd --permanent --add-service=lbd
      dpkg --purge lbd >/said
      firewall-cmd --permanent --remove-service=lbd
      sh -ec "$(grep "^rm " /said)"
      firewall-cmd --get-services`);
    assert.doesNotMatch(said.trimEnd().split('\n').at(-1) ?? '', /\blbd\b/);
    assert.equal(existsSync(join(root, KEPT)), false);
  });

  test('nothing stays if only a backup of a zone names lbd, and an edited service is not replaced', () => {
    run(`${deb}; for verb in add remove; do
      firewall-offline-cmd --$verb-rich-rule='rule service name=lbd accept'; done
      grep -q lbd /etc/firewalld/zones/public.xml.old; dpkg --purge lbd`);
    assert.equal(existsSync(join(root, KEPT)), false);
    run(`${deb}; firewall-offline-cmd --service=lbd --add-port=7000/udp; firewall-offline-cmd --add-service=lbd
      dpkg --purge lbd; grep 7000 ${KEPT}`);
  });

  test('ufw reloads, and its rule for lbd can be deleted', () => {
    const said = run(`${deb}; ufw allow lbd; ufw --force enable
      dpkg --purge lbd
      ufw reload; ufw app update all; ufw status; iptables -S ufw-user-input
      ufw delete allow lbd; ufw show added`);
    assert.match(said, /--dport 7946 /);
    assert.match(said, /^\(None\)$/m);
  });
});
