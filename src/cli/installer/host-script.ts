/** Runs packaging/image/host.sh on the host, with the files that it needs. */

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { cp, mkdtemp, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { errorText, LbdError } from '../../lib/errors.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { HOST_ROOT } from './pod-state.ts';

/** The only directory of the host that the pod can write. It has the same path in both. */
export const STATE_DIRECTORY = '/var/lib/lbd-installer';
const RELEASE = '/release';
const EXIT_OTHER_LBD = 3;
/** The limit for one run. The script goes on after that, and the next run waits for it. */
const TIMEOUT_MS = 600_000;

export type HostCommand = {
  readonly args: readonly string[];
  /** The files of the release to copy to the host: all of them for `.`. */
  readonly release?: '.' | 'install.sh' | undefined;
  /** Further files by name. Those without a text are left out. */
  readonly files?: Readonly<Record<string, string | undefined>>;
};

/** `isOtherLbd`: the script changed nothing, because the host has an lbd that the installer did not put there. */
export type HostOutcome = { readonly isOtherLbd: boolean; readonly output: string };

/** An earlier pod's removal may finish after this container has started. Only a new container gets the directory back. */
export class StaleMountError extends LbdError {
  constructor() {
    super(
      'installer.host',
      `${STATE_DIRECTORY} was deleted on the host, so this container restarts to mount it again`,
    );
  }
}

export function hasSystemd(): boolean {
  return existsSync(join(HOST_ROOT, 'run/systemd/system'));
}

/** True if the host has the version that is in the image. */
export function hasRelease(): boolean {
  const sumsIn = (directory: string) => readOrEmpty(join(directory, 'files.sha256'));
  return existsSync(join(HOST_ROOT, 'usr/bin/lbd')) && sumsIn(STATE_DIRECTORY) === sumsIn(RELEASE);
}

/** Throws if the script fails. */
export async function runOnHost(command: HostCommand): Promise<HostOutcome> {
  const script = await stage(command).catch((cause: NodeJS.ErrnoException) => {
    if (cause.syscall === 'mkdtemp' && cause.code === 'ENOENT') throw new StaleMountError();
    throw new LbdError('installer.host', `cannot write to ${STATE_DIRECTORY}: ${errorText(cause)}`);
  });
  const { promise, resolve, reject } = Promise.withResolvers<HostOutcome>();
  execFile('on-host', ['sh', script, ...command.args], { timeout: TIMEOUT_MS }, (error, stdout, stderr) => {
    const output = `${stdout}${stderr}`.trim();
    if (error === null || error.code === EXIT_OTHER_LBD) resolve({ isOtherLbd: error !== null, output });
    else reject(new LbdError('installer.host', output || errorText(error)));
  }).stdin?.end();
  return promise;
}

/** Returns the path of the script. Only root can enter its directory. */
async function stage({ release, files = {} }: HostCommand): Promise<string> {
  const directory = await mkdtemp(join(STATE_DIRECTORY, 'stage.'));
  await cp(join(RELEASE, 'host.sh'), join(directory, 'host.sh'));
  if (release !== undefined)
    await cp(join(RELEASE, release), join(directory, 'release', release), {
      recursive: true,
      verbatimSymlinks: true,
    });
  for (const [name, text] of Object.entries(files))
    if (text !== undefined) await writeFile(join(directory, name), text);
  return join(directory, 'host.sh');
}
