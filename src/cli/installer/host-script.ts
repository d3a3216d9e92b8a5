/** Runs packaging/image/host.sh on the host, with the files that it needs. */

import { execFile } from 'node:child_process';
import { existsSync } from 'node:fs';
import { cp, mkdtemp, rm, writeFile } from 'node:fs/promises';
import { join } from 'node:path';
import { errorText, LbdError } from '../../lib/errors.ts';
import { readOrEmpty } from '../../sys/files/read-or-empty.ts';
import { type HostOutcome, outcomeOf } from './host-outcome.ts';
import { HOST_ROOT } from './pod-state.ts';
import { readServiceFailure } from './service-failure.ts';

/** The only directory of the host that the pod can write. It has the same path in both. */
export const STATE_DIRECTORY = '/var/lib/lbd-installer';
const RELEASE = '/release';

export type HostCommand = {
  readonly args: readonly string[];
  /** The files of the release to copy to the host: all of them for `.`. */
  readonly release?: '.' | 'install.sh' | undefined;
  /** Further files by name. Those without a text are left out. */
  readonly files?: Readonly<Record<string, string | Uint8Array | undefined>>;
};

/** An earlier pod's removal may finish after this container has started. Only a new container gets the directory back. */
export class StaleMountError extends LbdError {
  constructor() {
    super(
      'installer.host',
      `${STATE_DIRECTORY} was deleted on the host, so this container restarts to mount it again`,
    );
  }
}

/** True once the script has begun to install lbd, and until it has removed it. */
export function isHostChanged(): boolean {
  return readOrEmpty(join(STATE_DIRECTORY, 'method')) !== '';
}

/** True if the host has the version that is in the image. */
export function hasRelease(): boolean {
  const sumsIn = (directory: string) => readOrEmpty(join(directory, 'files.sha256'));
  return existsSync(join(HOST_ROOT, 'usr/bin/lbd')) && sumsIn(STATE_DIRECTORY) === sumsIn(RELEASE);
}

/** Throws if the script fails. */
export async function runOnHost(command: HostCommand): Promise<HostOutcome> {
  // Only root can enter this directory.
  const directory = await mkdtemp(join(STATE_DIRECTORY, 'stage.')).catch((cause: NodeJS.ErrnoException) => {
    throw cause.code === 'ENOENT' ? new StaleMountError() : writeFailure(cause);
  });
  try {
    await stage(directory, command).catch((cause: unknown) => {
      throw writeFailure(cause);
    });
    const outcome = await runScript(join(directory, 'host.sh'), command.args);
    if (outcome.kind !== 'no-start') return outcome;
    const failure = (await readServiceFailure()) ?? 'lbd did not start';
    throw new LbdError('installer.host', `${outcome.output}\n${failure}`.trim());
  } finally {
    // The script deletes the directory too, but only if it starts.
    await rm(directory, { recursive: true, force: true });
  }
}

async function stage(directory: string, { release, files = {} }: HostCommand): Promise<void> {
  await cp(join(RELEASE, 'host.sh'), join(directory, 'host.sh'));
  if (release !== undefined)
    await cp(join(RELEASE, release), join(directory, 'release', release), {
      recursive: true,
      verbatimSymlinks: true,
    });
  for (const [name, text] of Object.entries(files))
    if (text !== undefined) await writeFile(join(directory, name), text);
}

/** Has no timeout, because a second run could only wait for the first one. */
function runScript(script: string, args: readonly string[]): Promise<HostOutcome> {
  const { promise, resolve, reject } = Promise.withResolvers<HostOutcome>();
  execFile('on-host', ['sh', script, ...args], (error, stdout, stderr) => {
    const outcome = outcomeOf(error === null ? 0 : Number(error.code ?? Number.NaN), stdout, stderr);
    if (outcome.kind === 'failed') reject(new LbdError('installer.host', outcome.output || errorText(error)));
    else resolve(outcome);
  }).stdin?.end();
  return promise;
}

function writeFailure(cause: unknown): LbdError {
  return new LbdError('installer.host', `cannot write to ${STATE_DIRECTORY}: ${errorText(cause)}`);
}
