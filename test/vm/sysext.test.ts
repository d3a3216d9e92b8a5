/** The image for systemd-sysext on a machine whose /usr is read-only, with the commands of the manual. */

import assert from 'node:assert/strict';
import { join } from 'node:path';
import { after, afterEach, before, describe, test } from 'node:test';
import { built, scratchDirectory } from '../artifacts/support/built.ts';
import { manualCommands } from '../artifacts/support/manual.ts';
import { imageObstacle, type Suite } from './support/image.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { REPOSITORY_URL, serveRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import {
  assertRemoved,
  changesSince,
  configure,
  holds,
  mainPid,
  readyAgain,
  serve,
  startWebServer,
  survey,
  VIP,
  watchAddresses,
} from './support/story.ts';

const [FIRST, SECOND] = ['0.1.0', '0.1.1'] as const;
/** The blocks of commands in the manual, in their order. */
const BLOCKS = { install: 0, olderSystemd: 1, upgrade: 2, stop: 3, uninstall: 4, purge: 5 } as const;

type SoftwareList = { readonly metadata: { readonly component: { readonly version: string } } };

const withoutTrixie = SKIP || (await imageObstacle('trixie'));

describe('lbd on a machine with a read-only /usr', {
  skip: SKIP || (await imageObstacle('bookworm')),
}, () => {
  const releases = scratchDirectory();
  let lab: MachineLab;
  let machine: Machine;
  let untouched: ReadonlySet<string>;

  const commandsOf = (block: keyof typeof BLOCKS, version: string = FIRST): string =>
    manualCommands('Flatcar and other read-only hosts', REPOSITORY_URL, version, BLOCKS[block]);
  const type = async (block: keyof typeof BLOCKS, version?: string): Promise<void> => {
    await machine.type([`set -e\n${commandsOf(block, version)}`]);
  };
  const holdsVersion = async (version: string): Promise<void> => {
    const list = JSON.parse(await machine.output('cat /usr/share/doc/lbd/lbd.cdx.json')) as SoftwareList;
    assert.equal(list.metadata.component.version, version);
  };

  const isStarted = (): Promise<string> =>
    machine.waitFor('systemctl show --property MainPID --value lbd', {
      describe: 'a started lbd',
      predicate: (pid) => Number(pid) > 0,
    });

  const start = async (suite: Suite): Promise<void> => {
    await lab?.close();
    lab = await MachineLab.start({ suite });
    machine = lab.machine();
    await serveRepository(lab.lab, { directory: releases.path });
    // As the machine has it after a boot with this file.
    await machine.run(`set -e; touch /etc/lab-read-only-usr
      mount --bind /usr /usr; mount --make-private /usr; mount --make-shared /usr; mount -o remount,bind,ro /usr
      if touch /usr/file; then exit 1; fi
      mkdir -p /var/lib/extensions /etc/systemd/system/systemd-sysext.service.d; systemctl enable systemd-sysext`);
  };

  before(async () => {
    for (const version of [FIRST, SECOND]) {
      const output = ['--output', join(releases.path, version)];
      built('build-sysext.ts', ['--version', version, '--compression', 'lz4', ...output]);
    }
    await start('bookworm');
    untouched = await survey(machine);
  });
  afterEach(async (t) => {
    if ('passed' in t && !t.passed) console.log(await machine.journal());
  });
  after(async () => {
    await lab?.close();
    releases.remove();
  });

  test('is merged, and systemd starts lbd as soon as its configuration is there', async () => {
    await type('olderSystemd');
    await type('install');
    await holdsVersion(FIRST);
    await isStarted();
    await configure(lab, machine);
    await startWebServer(machine);
    await machine.run('systemctl restart lbd');
    assert.equal(await serve(lab), VIP);
    await holds(machine, VIP);
  });

  test('systemd starts lbd with the host', async () => {
    await machine.reboot();
    await machine.run('! touch /usr/file');
    await holds(machine, VIP);
    assert.equal(await machine.output('systemctl is-enabled lbd', { mayFail: true }), 'disabled');
  });

  test('an upgrade to another image restarts lbd and removes no VIP', async () => {
    const pid = await mainPid(machine);
    const deleted = await watchAddresses(machine);
    await type('upgrade', SECOND);
    await readyAgain(machine, pid);
    await holdsVersion(SECOND);
    await holds(machine, VIP);
    assert.deepEqual(await deleted(), []);
    await machine.run('systemctl stop watch-addresses');
  });

  test('systemd starts lbd again after a stop, and the commands of the manual stop it for good', async () => {
    const pid = await mainPid(machine);
    await machine.run('systemctl stop lbd');
    await readyAgain(machine, pid);
    await type('stop');
    await assertRemoved(machine, VIP);
    const refused = await machine.run('systemctl start lbd', { mayFail: true });
    assert.match(refused.stderr, /masked/);
  });

  test('the removal leaves nothing, also where lbctl setup has enabled the service', async () => {
    await machine.run('systemctl unmask lbd; systemctl enable --now lbd');
    for (const block of ['stop', 'uninstall', 'purge'] as const) await type(block);
    await assertRemoved(machine, VIP);
    assert.deepEqual(changesSince(untouched, await survey(machine)), { added: [], gone: [] });
  });

  test('systemd 257 takes the units of the image without the drop-in for older versions, and starts lbd', {
    skip: withoutTrixie,
  }, async () => {
    await start('trixie');
    const reload = 'systemctl daemon-reload\n';
    await machine.type([`set -e\n${commandsOf('install').replace(reload, '')}`]);
    const upheld = await machine.output('systemctl show --property Upholds multi-user.target');
    assert.equal(upheld, 'Upholds=lbd.service');
    await machine.run(reload);
    await isStarted();
  });
});
