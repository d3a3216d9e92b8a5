/** Upgrades from the real packages of the last release, in a minimal Debian in a directory. No operator is there to answer a prompt. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { globSync, linkSync, readFileSync, rmSync } from 'node:fs';
import { basename, join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { NO_RELEASED } from '../support/released.ts';
import { buildPackage, built, scratchDirectory, skipWithout } from './support/built.ts';
import { minimalDebianObstacle, runIn, unpackMinimalDebian } from './support/minimal-debian.ts';
import { releasedPackage } from './support/released-package.ts';

const CONFIG = '/etc/lbd.toml';
const PROFILE = '/etc/ufw/applications.d/lbd';
const DEFAULT = readFileSync(new URL('../../etc/lbd.toml.example', import.meta.url), 'utf8');
const NOTES = readFileSync(new URL('../../docs/upgrades.md', import.meta.url), 'utf8');
const APPEND = `printf '[gossip]\\nseeds = ["10.0.0.11"]\\n' >>${CONFIG}`;

/** What an administrator may have done to the configuration. */
const CHANGES = {
  'appended to, as by lbctl setup': APPEND,
  'rewritten, with another mode': `echo '# mine' >${CONFIG}; chmod 600 ${CONFIG}`,
  'a symlink to an unedited file': `mv ${CONFIG} /srv/lbd.toml; ln -s /srv/lbd.toml ${CONFIG}`,
  'a dangling symlink': `ln -sf /srv/unmounted/lbd.toml ${CONFIG}`,
} as const;

const STATE = `stat -c '%N %a %U:%G' ${CONFIG} 2>&1 || true; cat ${CONFIG} 2>&1 || true`;

describe('an upgrade', { skip: NO_RELEASED || minimalDebianObstacle() }, () => {
  const scratch = scratchDirectory();
  const root = join(scratch.path, 'root');
  const run = (script: string): string => runIn(root, script);
  after(scratch.remove);

  /** A fresh system with these packages in its root directory. */
  function boot(packages: Readonly<Record<string, string>>, more: readonly string[] = []): void {
    unpackMinimalDebian(root, more);
    for (const [name, file] of Object.entries(packages)) linkSync(file, join(root, name));
  }

  describe('with apt', () => {
    const packages: Record<string, string> = {};
    const install = (name: string): string => run(`apt-get install -y --allow-downgrades /${name}.deb`);
    const assertClean = (): void => {
      assert.equal(run(`dpkg-query --show --showformat '\${db:Status-Status}' lbd`), 'installed');
      assert.deepEqual(globSync(['etc/**/*.dpkg-*', 'run/lbd-*'], { cwd: root }), []);
    };
    const purge = (): void => {
      run('dpkg --purge lbd');
      assert.equal(run('find /etc -name "*lbd*" -o -name ufw'), '');
    };

    /** The package of this tree with other defaults, or with a preinst that fails. */
    function variant(name: string, change: string): string {
      const script = `dpkg-deb -R "$1" tree; cd tree; sed -i 's/^Version: .*/Version: 9.1.0/' DEBIAN/control; ${change}
        cd ..; dpkg-deb -Znone -b tree ${name}; rm -r tree`;
      execFileSync('sh', ['-ec', script, 'sh', packages['new.deb'] ?? ''], { cwd: scratch.path });
      return join(scratch.path, name);
    }

    before(() => {
      packages['new.deb'] = buildPackage(scratch.path, { version: '9.0.0', compression: 'none' });
      const defaults = 'echo "# later" | tee -a usr/share/lbd/lbd.toml >>usr/share/lbd/ufw.profile';
      packages['later.deb'] = variant('later.deb', defaults);
      packages['broken.deb'] = variant('broken.deb', 'echo "exit 1" >>DEBIAN/preinst');
    });

    test('from the last release and onward refreshes an untouched configuration, and keeps any other', () => {
      const old = releasedPackage('deb', scratch.path);
      boot({ ...packages, 'old.deb': old });
      rmSync(old);
      for (const [what, change] of Object.entries({ ...CHANGES, deleted: `rm ${CONFIG}` })) {
        run(`dpkg -i /old.deb; ${change}; mkdir -p /etc/ufw/applications.d; echo ports=7000 >${PROFILE}`);
        const state = run(`${STATE}; cat ${PROFILE}`);
        for (const next of ['new', 'later']) {
          install(next);
          assert.equal(run(`${STATE}; cat ${PROFILE}`), state, `${what}, ${next}`);
          assertClean();
        }
        purge();
      }
      run(`dpkg -i /old.deb; chmod 640 ${CONFIG}`);
      install('new');
      assert.equal(run(`cat ${CONFIG}`), DEFAULT);
      install('later');
      assert.equal(run(`cat ${CONFIG}; stat -c %a ${CONFIG}`), `${DEFAULT}# later\n640\n`);
      assert.match(run(`cat ${PROFILE}`), /^ports=7946\n# later\n$/m);
      assertClean();
    });

    test('is undone by the command in the upgrade notes, which keeps the configuration', () => {
      const released = releasedPackage('deb', scratch.path);
      boot({ ...packages, [basename(released)]: released });
      rmSync(released);
      const state = run(`dpkg -i /new.deb >/dev/null; ${APPEND}; ${STATE}`);
      const [, command] = /```sh\n(apt-get .*)\n/.exec(NOTES) ?? assert.fail('the notes have no command');
      run(`cd /; echo y | ${command}`);
      const version = run(`dpkg-query --show --showformat '\${Version}' lbd`);
      assert.ok(basename(released).startsWith(`lbd_${version}_`), version);
      assert.equal(run(STATE), state);
      assertClean();
    });

    describe('of an edited configuration', () => {
      before(() => {
        packages['old.deb'] = releasedPackage('deb', scratch.path);
      });

      for (const [what, first, steps] of [
        ['after a removal of the release', 'old', 'dpkg -r lbd'],
        ['after an upgrade and a removal', 'old', 'dpkg -i /new.deb; dpkg -r lbd'],
        ['after a removal of this version', 'new', 'dpkg -r lbd'],
        ['after an aborted upgrade', 'old', 'dpkg -i /broken.deb 2>&1 | grep pre-installation'],
        ['after a reboot between unpacking and configuring', 'old', 'dpkg --unpack /new.deb; rm /run/lbd-*'],
        ['after a downgrade', 'old', 'dpkg -i /new.deb; dpkg -i /old.deb'],
      ] as const)
        test(`keeps it ${what}`, () => {
          boot(packages);
          run(`dpkg -i /${first}.deb; ${APPEND}`);
          const state = run(STATE);
          run(steps);
          assert.equal(run(STATE), state);
          install('later');
          assert.equal(run(STATE), state);
          assertClean();
          purge();
        });

      test('is not skipped by unattended-upgrades', () => {
        boot(packages, ['unattended-upgrades']);
        run(`dpkg -i /old.deb; ${APPEND}`);
        const said = run(`python3 -c '
import runpy
prompts = runpy.run_path("/usr/bin/unattended-upgrade")["conffile_prompt"]
print(prompts("/later.deb"))'`);
        assert.match(said, /^False$/m);
      });
    });

    test('is not needed to keep a configuration that was there before the first install', () => {
      boot(packages);
      run(APPEND);
      const state = run(STATE);
      install('new');
      assert.equal(run(STATE), state);
      assertClean();
    });
  });

  describe('with rpm', { skip: skipWithout('rpmbuild') }, () => {
    let current: string;
    /** Runs this machine's rpm on the root. dnf leaves configuration files to it. */
    const rpm = (...args: readonly string[]): void => {
      const apart = ['--mount', '--pid', '--fork', '--net'];
      execFileSync('unshare', [...apart, 'rpm', '--root', root, '--nodeps', ...args], { stdio: 'pipe' });
    };

    before(() => {
      current = built('build-rpm.ts', [
        '--version',
        '9.0.0',
        '--output',
        scratch.path,
        '--payload',
        'w.ufdio',
      ]);
    });

    test('from the last release keeps a changed configuration, and installs the default otherwise', () => {
      const old = releasedPackage('rpm', scratch.path);
      for (const [what, change] of Object.entries(CHANGES)) {
        boot({});
        rpm('-i', old);
        const state = run(`${change}; ${STATE}`);
        rpm('-U', current);
        assert.equal(run(STATE), state, what);
      }
      for (const change of ['true', `rm ${CONFIG}`]) {
        boot({});
        rpm('-i', old);
        run(change);
        rpm('-U', current);
        assert.equal(run(`cat ${CONFIG}`), DEFAULT);
      }
    });
  });
});
