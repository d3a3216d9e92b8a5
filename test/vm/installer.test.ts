/** The host's side of the Helm chart with real systemd: on-host and host.sh from the image. test/cluster has the pod's side. */

import assert from 'node:assert/strict';
import { randomBytes } from 'node:crypto';
import { after, afterEach, before, describe, test } from 'node:test';
import { scratchDirectory, skipWithout } from '../artifacts/support/built.ts';
import { IMAGE_TOOLS } from '../artifacts/support/image.ts';
import { imageObstacle, type Suite } from './support/image.ts';
import {
  IMAGES,
  publishImages,
  pullImages,
  runHostScript,
  SLOW,
  STATE,
  startPod,
} from './support/installer-pod.ts';
import type { Machine } from './support/machine.ts';
import { MachineLab } from './support/machine-lab.ts';
import { serveRepository } from './support/package.ts';
import { SKIP } from './support/requirements.ts';
import {
  assertRemoved,
  CONFIG,
  changesSince,
  holds,
  mainPid,
  serve,
  survey,
  VIP,
  watchAddresses,
} from './support/story.ts';

const [FIRST, SECOND] = ['0.1.0', '0.1.1'] as const;
const NO_CHANGES = { added: [], gone: [] };
const MICROK8S_LOCKS = '/var/snap/microk8s/current/var/lock';
const TYPO = { '00-installer.toml': `${CONFIG}[log]\nlevle = "debug"\n` };

const skip =
  SKIP || skipWithout(...IMAGE_TOOLS) || (await imageObstacle('bookworm')) || (await imageObstacle('trixie'));

describe("the chart's installer on a host", { skip }, () => {
  const releases = scratchDirectory();
  const keys = newKeys();
  let lab: MachineLab;
  let machine: Machine;
  let untouched: ReadonlySet<string>;
  let kubeconfig: string;

  const start = async (suite: Suite, preparation = ''): Promise<void> => {
    await lab?.close();
    lab = await MachineLab.start({ suite });
    machine = lab.machine();
    kubeconfig = await lab.lab.apiServer.kubeconfig('lbd');
    await serveRepository(lab.lab, { directory: releases.path });
    await machine.run(`set -e; mkdir -p ${MICROK8S_LOCKS}; ${preparation}`, SLOW);
    await pullImages(machine);
    await startPod(machine, FIRST);
    untouched = await survey(machine);
  };
  const tryInstall = (version: string, changed: Readonly<Record<string, string>> = {}) => {
    const files = {
      '00-installer.toml': CONFIG,
      'gossip.keys': keys,
      kubeconfig,
      workarounds: '',
      ...changed,
    };
    return runHostScript(machine, { args: 'install', version, files });
  };
  const install = async (version: string, changed?: Readonly<Record<string, string>>): Promise<void> => {
    const { code, stdout, stderr } = await tryInstall(version, changed);
    assert.equal(code, 0, `${stdout}${stderr}`);
    const list = JSON.parse(await machine.output('cat /usr/share/doc/lbd/lbd.cdx.json'));
    assert.equal(list.metadata.component.version, version);
    assert.equal(await machine.output(`ls ${MICROK8S_LOCKS}`), 'no-cert-reissue');
  };
  const remove = async (expectedCode = 0): Promise<string> => {
    const { code, stdout, stderr } = await runHostScript(machine, { args: 'remove', version: FIRST });
    assert.equal(code, expectedCode, `${stdout}${stderr}`);
    await assertRemoved(machine, VIP);
    assert.equal(await machine.output(`ls ${MICROK8S_LOCKS}`), '');
    return stdout;
  };
  const assertChangesNothing = async (action: () => Promise<void>): Promise<void> => {
    const [before, pid] = [await survey(machine), await mainPid(machine)];
    await action();
    assert.deepEqual(changesSince(before, await survey(machine)), NO_CHANGES);
    assert.equal(await mainPid(machine), pid);
  };
  const assertRestartsWithVip = async (actions: readonly (() => Promise<void>)[]): Promise<void> => {
    const deleted = await watchAddresses(machine);
    for (const action of actions) {
      const pid = await mainPid(machine);
      await action();
      assert.ok(![0, pid].includes(await mainPid(machine)));
      await holds(machine, VIP);
    }
    assert.deepEqual(await deleted(), []);
    await machine.run('systemctl stop watch-addresses');
  };
  const assertRefuses = (reason: RegExp): Promise<void> =>
    assertChangesNothing(async () => {
      for (const args of ['check', 'install', 'remove']) {
        const files = { '00-installer.toml': CONFIG };
        const { code, stdout } = await runHostScript(machine, { args, version: FIRST, files });
        assert.match(stdout, reason, args);
        assert.equal(code, 3);
      }
    });
  const assertPassesThrough = async (): Promise<void> => {
    const inPod = (command: string) => machine.run(command, { mayFail: true });
    // biome-ignore lint/suspicious/noTemplateCurlyInString: systemd's syntax
    const words = ['$HOME', '${PATH}', '$$', '%n', ';', '', '-q', 'a "b" \\n'];
    const script = `'cat; printf "[%s]" "$@"; echo error >&2; exit 42'`;
    const quoted = words.map((word) => `'${word}'`).join(' ');
    const { code, stdout, stderr } = await inPod(
      `echo input | /root/in-pod on-host sh -c ${script} sh ${quoted}`,
    );
    const expected = `input\n${words.map((word) => `[${word}]`).join('')}`;
    assert.deepEqual({ code, stdout, stderr }, { code: 42, stdout: expected, stderr: 'error\n' });
    assert.equal((await inPod(`/root/in-pod on-host sh -c 'kill $$'`)).code, 255);
    const terminal = `script -qc "/root/in-pod on-host sh -c 'test -t 0 -a -t 1 && echo terminal; exit 7'; echo status \\$?" /dev/null`;
    assert.match(await machine.output(terminal), /terminal[\s\S]*status 7/);
    assert.equal(await machine.output("journalctl --quiet --grep 'exit 42' || true"), '');
  };

  before(() => publishImages(releases.path, [FIRST, SECOND]));
  afterEach(async (t) => {
    if ('passed' in t && !t.passed) console.log(await machine.journal());
  });
  after(async () => {
    await lab?.close();
    releases.remove();
  });

  describe('with systemd 252 and a read-only /usr', () => {
    before(() =>
      // As the machine has it after a boot with this file.
      start(
        'bookworm',
        `touch /etc/lab-read-only-usr
        mount --bind /usr /usr; mount --make-private /usr; mount --make-shared /usr; mount -o remount,bind,ro /usr`,
      ),
    );

    test('on-host passes arguments, pipes, terminals and exit statuses through', assertPassesThrough);

    test('lbd does not start until "lbd check" accepts the configuration, and then runs from the sysext image', async () => {
      assert.match((await tryInstall(FIRST, TYPO)).stdout, /levle[\s\S]*"lbd check" found errors/);
      assert.equal(await machine.output('journalctl --quiet -u lbd --grep Starting || true'), '');
      await install(FIRST);
      assert.match(await machine.output('systemd-sysext status'), /^\/usr +lbd /m);
      assert.equal(await serve(lab), VIP);
      await holds(machine, VIP);
      assert.ok((await machine.output('/root/in-pod lbctl status', { mayFail: true })).includes(VIP));
    });

    test('lbd starts with the host, and a new pod changes nothing', async () => {
      await machine.reboot();
      await machine.run('! touch /usr/file');
      await holds(machine, VIP);
      await startPod(machine, FIRST);
      await assertChangesNothing(() => install(FIRST));
    });

    test('an upgrade with a rejected configuration changes nothing', () =>
      assertChangesNothing(async () => {
        const { code, stdout } = await tryInstall(SECOND, { ...TYPO, 'gossip.keys': newKeys() });
        assert.match(stdout, /levle/);
        assert.equal(code, 1);
      }));

    test('an upgrade and a downgrade restart lbd and keep the VIP', () =>
      assertRestartsWithVip([() => install(SECOND), () => install(FIRST)]));

    test('a rollback restores the old version after an upgrade in which lbd did not start', async () => {
      const fault = '/run/systemd/system/lbd.service.d';
      await machine.writeFile(`${fault}/fault.conf`, '[Service]\nExecStartPre=false\nRestartSec=10s\n');
      assert.equal((await tryInstall(SECOND)).code, 5);
      await machine.run(`rm -r ${fault}`);
      await install(FIRST);
      await holds(machine, VIP);
    });

    test('the removal leaves nothing', async () => {
      assert.equal(await remove(), `lbd: removed ${MICROK8S_LOCKS}/no-cert-reissue\n`);
      assert.deepEqual(changesSince(untouched, await survey(machine)), NO_CHANGES);
    });
  });

  describe('with systemd 257', () => {
    before(() => start('trixie'));

    test('on-host passes arguments, pipes, terminals and exit statuses through', assertPassesThrough);

    test('a tarball that was installed by hand is refused and left unchanged', async () => {
      await machine.run(`${IMAGES}/${FIRST}/release/install.sh`, SLOW);
      await assertRefuses(/^lbd was installed on this host by hand$/m);
      await machine.run('/usr/share/lbd/installer/install.sh --purge');
    });

    test('a Debian package named lbd is refused and left unchanged', async () => {
      const control =
        'Package: lbd\nVersion: 1\nArchitecture: all\nMaintainer: test\nDescription: no files\n';
      await machine.writeFile('/root/package/DEBIAN/control', control);
      await machine.run('dpkg-deb --build /root/package && dpkg --install /root/package.deb');
      await assertRefuses(/^a Debian package owns lbd on this host$/m);
      await machine.run('dpkg --purge lbd');
    });

    test('lbd runs from the tarball without libatomic, and keeps the VIP in an upgrade and with a new configuration', async () => {
      await machine.run('dpkg --purge --force-depends libatomic1');
      untouched = await survey(machine);
      await install(FIRST);
      await machine.run(`[ ! -e /var/lib/extensions/lbd.raw ] && systemctl is-enabled lbd`);
      assert.equal(await serve(lab), VIP);
      await holds(machine, VIP);
      const changed = { '00-installer.toml': `${CONFIG}[log]\nlevel = "warn"\n` };
      await assertRestartsWithVip([() => install(SECOND), () => install(SECOND, changed)]);
    });

    test("the removal keeps an administrator's files, and the user that their permissions refer to", async () => {
      const own = ['/etc/lbd.d/own.toml', '/etc/lbd.toml', '/etc/lbd/bgp.password'];
      await machine.run(`echo '# A note.' | tee -a ${own.join(' ')}`);
      const output = await remove(4);
      assert.deepEqual(
        output
          .trimEnd()
          .split('\n')
          .at(-1)
          ?.match(/\/etc\/\S+/g)
          ?.sort(),
        own,
      );
      const { added, gone } = changesSince(untouched, await survey(machine));
      const files = added.filter((line) => line.startsWith('file ')).map((line) => line.split(' ').at(-1));
      assert.deepEqual(files.sort(), ['/etc/lbd', '/etc/lbd.d', ...own].sort());
      assert.deepEqual(gone, []);
      await machine.run(`getent passwd lbd && [ ! -e ${STATE} ]`);
    });
  });
});

function newKeys(): string {
  return `${randomBytes(32).toString('base64')}\n`;
}
