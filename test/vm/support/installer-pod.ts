/** The installer's pod without Kubernetes: the image's files, and the namespaces and capabilities that the chart gives it. */

import { execFileSync } from 'node:child_process';
import { renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { built } from '../../artifacts/support/built.ts';
import { unpackImage } from '../../artifacts/support/image.ts';
import type { RunResult } from '../../support/lab/lab-process.ts';
import type { Machine } from './machine.ts';
import { REPOSITORY_URL } from './package.ts';

export const STATE = '/var/lib/lbd-installer';
/** Has the files of each image in a directory named after its version. `survey()` leaves /root out. */
export const IMAGES = '/root/images';
export const SLOW = { timeoutMs: 300_000 };
const EXECUTABLE = 'release/root/usr/bin/lbd';

export type HostCommand = {
  readonly args: string;
  /** The version of the image. */
  readonly version: string;
  readonly files?: Readonly<Record<string, string>>;
};

/** Builds the images and packs their files for `pullImages()`. Emulated machines are slow, so all versions share the executable. */
export function publishImages(directory: string, versions: readonly string[]): void {
  const [work, images] = [join(directory, 'work'), join(directory, 'images')];
  for (const version of versions) {
    const archive = built('build-image.ts', ['--quick', '--version', version, '--output', work]);
    unpackImage(archive, 'amd64', join(images, version));
    renameSync(join(images, version, EXECUTABLE), join(images, 'lbd'));
    rmSync(work, { recursive: true });
  }
  execFileSync('tar', ['-cf', join(directory, 'images.tar'), '-C', images, '.']);
  rmSync(images, { recursive: true });
}

export async function pullImages(machine: Machine): Promise<void> {
  await machine.run(
    `set -eo pipefail; mkdir ${IMAGES}; cd ${IMAGES}; curl -fsS ${REPOSITORY_URL}/images.tar | tar -xm
    for image in */; do ln lbd $image/${EXECUTABLE}; mkdir $image/host; done`,
    SLOW,
  );
}

/** Starts the pod, and writes the command /root/in-pod, which is like `kubectl exec`. */
export async function startPod(machine: Machine, version: string): Promise<void> {
  const root = `${IMAGES}/${version}`;
  const confine = `setpriv --no-new-privs --bounding-set -all,+sys_chroot,+dac_override chroot ${root}`;
  const mount = `mount --rbind / ${root}/host && mount -o remount,bind,ro ${root}/host`;
  const unshare = 'unshare --mount --propagation slave --pid --fork';
  await machine.run(`systemd-run --quiet --unit pod ${unshare} sh -c '${mount} && exec ${confine} pause'`);
  const pid = await machine.waitFor('pgrep -x pause', { describe: 'the pod' });
  const enter = `nsenter --target ${pid.trim()} --mount --pid`;
  await machine.writeFile('/root/in-pod', `#!/bin/sh\nexec ${enter} ${confine} "$@"\n`, '755');
}

/** Stages the files and runs host.sh, as src/cli/installer/host-script.ts does. */
export async function runHostScript(machine: Machine, command: HostCommand): Promise<RunResult> {
  const { args, version, files = {} } = command;
  const release = `${IMAGES}/${version}/release`;
  const stage = await machine.output(`mkdir -p ${STATE} && mktemp -d ${STATE}/stage.XXXXXX`);
  for (const [name, text] of Object.entries(files)) await machine.writeFile(`${stage}/${name}`, text);
  await machine.run(`cp ${release}/host.sh ${stage}`);
  if (args === 'remove') await machine.run(`install -D -t ${stage}/release ${release}/install.sh`);
  if (args === 'install') {
    const seesLbd = '[ -e /proc/$(pgrep -x pause)/root/host/usr/bin/lbd ]';
    await machine.run(
      `${seesLbd} && cmp -s ${release}/files.sha256 ${STATE}/files.sha256 || cp -al ${release} ${stage}`,
    );
  }
  await machine.setClock();
  return machine.run(`/root/in-pod on-host sh ${stage}/host.sh ${args}`, { mayFail: true, ...SLOW });
}
