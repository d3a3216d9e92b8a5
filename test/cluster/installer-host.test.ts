/** How the installer's pod reaches its host, on one node with real systemd and without Kubernetes. */

import assert from 'node:assert/strict';
import { execFileSync } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { after, before, describe, test } from 'node:test';
import { buildSync } from 'esbuild';
import { type HostCommand, STATE_DIRECTORY } from '../../src/cli/installer/host-script.ts';
import { built, scratchDirectory } from '../artifacts/support/built.ts';
import { unpackImage } from '../artifacts/support/image.ts';
import { createLab, type Lab } from '../support/lab/lab.ts';
import { waitFor } from '../support/wait.ts';
import { filledCache } from './support/cache.ts';
import { Cgroups } from './support/cgroups.ts';
import { Node } from './support/node.ts';
import { nodeFiles } from './support/node-files.ts';
import { SKIP_HELM } from './support/requirements.ts';

const CONFINED = 'setpriv --no-new-privs --bounding-set -all,+sys_chroot,+dac_override chroot /image';
const POD_FILES = {
  '/usr/local/bin/pod': `#!/bin/sh -e
    mount --mkdir --rbind / /image/host
    mount -o remount,bind,ro /image/host
    mkdir -p ${STATE_DIRECTORY}
    mount --mkdir --bind ${STATE_DIRECTORY} /image${STATE_DIRECTORY}
    exec ${CONFINED} pause`,
  '/usr/local/bin/in-pod': `#!/bin/sh\nexec nsenter --target "$(pgrep -x pause)" --mount --pid ${CONFINED} "$@"`,
};
const CONFIG =
  '[gossip]\ndiscover = "kubernetes"\n[[pool]]\nname = "default"\naddresses = ["10.77.0.200-10.77.0.220"]\n';

describe("the installer's pod on a node", { skip: SKIP_HELM }, () => {
  const scratch = scratchDirectory();
  let cgroups: Cgroups;
  let lab: Lab;
  let node: Node;
  let files: Readonly<Record<string, string>>;

  const until = (line: string) =>
    waitFor(async () => (await node.run(['sh', '-c', line])).code === 0, { describe: line });
  const untilIdle = () => until(`[ -z "$(systemctl list-units --all --no-legend 'lbd-on-host-*')" ]`);
  const startPod = async () => {
    await node.type('systemd-run --collect --unit pod unshare --mount --propagation slave --pid --fork pod');
    await until('pgrep -x pause');
  };
  const step = async (...commands: readonly HostCommand[]) => {
    const argv = ['in-pod', '/node', '/step.cjs', ...commands.map((command) => JSON.stringify(command))];
    return (await node.run(argv, { mayFail: true })).stdout.trim();
  };

  before(async () => {
    const image = join(scratch.path, 'image');
    unpackImage(built('build-image.ts', ['--quick', '--output', scratch.path]), 'amd64', image);
    const entryPoints = [join(import.meta.dirname, 'support/installer-program.ts')];
    buildSync({ entryPoints, bundle: true, platform: 'node', outfile: join(image, 'step.cjs') });
    execFileSync('tar', ['-cf', `${image}.tar`, '-C', scratch.path, 'image']);
    cgroups = new Cgroups();
    lab = await createLab({ hosts: { server: {}, node: {} } });
    await lab.startApiServer('server');
    const host = lab.host('node');
    const options = { lab, cgroups, root: filledCache().root };
    node = await Node.install(host, { ...nodeFiles(host, 'http://localhost'), ...POD_FILES }, options);
    await node.upload(`${image}.tar`, '/root');
    await node.type('tar -xf image.tar -C / && rm image.tar && systemctl start dbus');
    await node.upload(process.execPath, '/image');
    await startPod();
    const kubeconfig = await lab.apiServer.kubeconfig('lbd');
    files = {
      '00-installer.toml': CONFIG,
      'gossip.keys': `${randomBytes(32).toString('base64')}\n`,
      kubeconfig,
    };
  });
  after(async () => {
    await lab?.close();
    await cgroups?.remove();
    scratch.remove();
  });

  test('on-host passes arguments, streams and the status through a bus that refuses descriptors', async () => {
    const policy =
      '<busconfig><policy context="mandatory"><deny send_destination="org.freedesktop.systemd1" min_fds="1"/></policy></busconfig>';
    await node.writeFile('/etc/dbus-1/system.d/no-descriptors.conf', policy);
    await node.type('systemctl reload dbus');
    await assert.rejects(node.type('systemd-run --pipe true'), /denied/i);

    const script = 'cat; systemctl daemon-reload; printf "[%s]" "$@"; echo error >&2; exit 42';
    const argv = ['in-pod', 'on-host', 'sh', '-c', script, 'sh', '$HOME', '%n', ';', ''];
    assert.deepEqual(await node.run(argv, { stdin: 'input', mayFail: true }), {
      code: 42,
      stdout: 'input[$HOME][%n][;][]',
      stderr: 'error\n',
    });
    assert.equal(await node.type(`in-pod on-host sh -c 'kill $$' || echo $?`), '255\n');
    assert.equal(await node.type(`in-pod on-host sh -c 'kill 0' || echo $?`), '255\n');
    assert.equal(await node.type('in-pod lbctl 2>&1 || echo $?'), 'lbctl is not installed on this host\n1\n');
  });

  test('concurrent commands stream binary data, and a closed pipe stops a command', async () => {
    await node.type('in-pod on-host cat </image/node | in-pod on-host cat | cmp - /image/node');
    assert.equal(await node.type('in-pod on-host yes | head -n 1 || true'), 'y\n');
    await untilIdle();
  });

  test('a command reads from a terminal, learns its new size, and stops on Ctrl-C', async () => {
    const script =
      'trap "stty size" WINCH; read word; echo $word $TERM; stty cols 77; while sleep 0.1; do :; done';
    const terminal = await node.terminal(`TERM=vt100 in-pod on-host sh -c '${script}'`);
    terminal.write('hello\n');
    await terminal.waitForLine(/hello vt100/);
    await terminal.waitForLine(/ 77/);
    terminal.write('\x03');
    await terminal.exit;
    await untilIdle();
  });

  test("a start that fails is explained with lbd's error, in the same words each time", async () => {
    // `lbd check` runs outside of the unit, so it cannot find this fault before the start.
    const dropIn = '/run/systemd/system/lbd.service.d/hardening.conf';
    await node.writeFile(dropIn, '[Service]\nInaccessiblePaths=/etc/lbd/gossip.keys\n');
    const first = await step({ args: ['install'], release: '.', files });
    assert.match(first, /\nlbd cannot start: .*gossip\.keys.*$/);
    assert.doesNotMatch(first, /systemctl|journalctl/);
    const second = await step({ args: ['install'], files });
    assert.ok(first.endsWith(`\n${second}`), second);
    assert.equal(await step(), second);
    await node.type(`rm ${dropIn}; systemctl daemon-reload`);
  });

  test('deleting the pod stops its commands, but host.sh finishes', async () => {
    await node.type(`systemd-run --unit lock flock ${STATE_DIRECTORY} sleep infinity`);
    await until(`! flock --nonblock ${STATE_DIRECTORY} true`);
    const commands = [
      step({ args: ['install'], files }),
      node.type('in-pod on-host tail -f /dev/null || true'),
    ];
    await until('pgrep -x tail && pgrep -f "^flock --close"');
    await node.type('systemctl stop pod');
    await Promise.all(commands);
    await until('! pgrep -x tail');
    await node.type('systemctl stop lock');
    await untilIdle();
    await node.type(`cd ${STATE_DIRECTORY}; test -e started; test ! -e stage.*`);
    await startPod();
    assert.ok(JSON.parse(await node.type('in-pod lbctl status --json || true')).lbd.pid > 0);
  });

  test('a crash after the start, a stop and a missing /etc/lbd.toml are named as such', async () => {
    await node.writeFile('/run/systemd/system/lbd.service.d/slow.conf', '[Service]\nRestartSec=1h\n');
    await node.type('systemctl daemon-reload; systemctl kill --kill-whom main --signal KILL lbd');
    await waitFor(async () => /status=9\/KILL.*$/.test(await step()), { describe: 'the signal' });
    await node.type('systemctl stop lbd');
    assert.match(await step(), /^lbd is not running because an administrator has stopped it/);
    await node.type('rm /etc/lbd.toml; systemctl start lbd || journalctl --sync');
    assert.equal(await step(), 'lbd cannot start: /etc/lbd.toml is missing');
  });

  test('the output of a removal arrives although it deletes the directory that the pod shares', async () => {
    await node.writeFile('/etc/lbd.d/own.toml', '');
    assert.match(await step({ args: ['remove'], release: 'install.sh' }), /"kept-files".*own\.toml/);
    await node.type(`test ! -e ${STATE_DIRECTORY}`);
    await untilIdle();
  });
});
