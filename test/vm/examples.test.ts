/** packaging/examples, and the services for firewalls, checked by the programs that read them. These are in a Debian of their own. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { cpSync, mkdirSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { buildPackage, scratchDirectory } from '../artifacts/support/built.ts';
import { minimalDebianObstacle, runIn, unpackMinimalDebian } from '../artifacts/support/minimal-debian.ts';

const ROOT = join(import.meta.dirname, '../..');
const TOOLS = ['ansible-core', 'cloud-init', 'firewalld', 'ignition', 'python3-apt', 'ufw'];
/** Answers as for a running lbd, and notes what it was asked to do. */
const SYSTEMCTL = `#!/bin/sh
case "$*" in
  show*) printf 'LoadState=loaded\\nActiveState=active\\nUnitFileState=enabled\\n' ;;
  is-enabled*) echo enabled ;;
  *) echo "$@" >>/asked ;;
esac
`;

describe('the examples', { skip: minimalDebianObstacle() }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'root');
  const run = (script: string): string => runIn(root, `export LC_ALL=C.UTF-8 HOME=/root; ${script}`);

  before(() => {
    unpackMinimalDebian(root, TOOLS);
    cpSync(join(ROOT, 'packaging/examples'), join(root, 'examples'), { recursive: true });
    const deb = buildPackage(scratch.path);
    const repository = ['--output', join(root, 'releases/apt'), deb];
    execFileSync(process.execPath, ['scripts/build-apt-repo.ts', ...repository], {
      cwd: ROOT,
      stdio: 'ignore',
    });
  });
  after(scratch.remove);

  test('the file for cloud-init is valid', () => {
    assert.match(run('cloud-init schema --config-file /examples/cloud-init/user-data.yaml 2>&1'), /Valid/);
  });

  test('the file for Ignition is valid', () => {
    assert.equal(run('ignition-validate /examples/flatcar/lbd.ign 2>&1'), '');
  });

  test('the Ansible role installs and configures lbd, and its second run changes nothing', () => {
    writeFileSync(join(root, 'usr/local/bin/systemctl'), SYSTEMCTL, { mode: 0o755 });
    mkdirSync(join(root, 'run/systemd/system'), { recursive: true });
    run(
      'rm -f /etc/apt/sources.list /etc/apt/sources.list.d/*; cd /examples/ansible; echo k >kubeconfig; echo k >gossip.keys',
    );
    const play = (): string =>
      run(`cd /examples/ansible; export PATH=/usr/local/bin:$PATH
        ansible-playbook -i lbd, -c local -e ansible_become=false -e lbd_releases=file:///releases site.yml 2>&1`);
    assert.match(play(), /^lbd +: ok=\d+ +changed=[1-9]/m);
    assert.match(run('cat /asked'), /^reload lbd$/m);
    assert.equal(run('stat -c "%a %U:%G" /etc/lbd/kubeconfig'), '640 root:lbd\n');
    assert.match(play(), /^lbd +: ok=\d+ +changed=0 /m);
  });

  test('firewalld and ufw know the service that the package brings', () => {
    const service = run('dpkg -s lbd >/dev/null; firewall-offline-cmd --info-service=lbd');
    assert.match(service, /^ *ports: 7946\/udp 7946\/tcp$/m);
    assert.match(run('ufw app info lbd'), /^Port:\n +7946$/m);
    // What lbd check looks for, as these programs write it.
    assert.match(
      run('firewall-offline-cmd --zone=public --add-service=lbd; firewall-offline-cmd --info-zone=public'),
      /services: .*\blbd\b/,
    );
  });
});
