import { execFile } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync } from 'node:fs';
import { mkdir, readdir, readFile, rename, rm, stat } from 'node:fs/promises';
import { dirname, join, resolve } from 'node:path';
import { fileURLToPath } from 'node:url';
import { promisify } from 'node:util';
import { scratchDirectory } from '../../artifacts/support/built.ts';
import { MANUAL_VERSION, manualCommands } from '../../artifacts/support/manual.ts';
import { releasedPackage } from '../../artifacts/support/released-package.ts';
import type { Lab } from '../../support/lab/lab.ts';
import type { RunResult } from '../../support/lab/lab-process.ts';

/** The package under test, built from this source tree, in a signed repository on a host of the lab. */

const ROOT = fileURLToPath(new URL('../../..', import.meta.url));
const DIRECTORY = 'build/vm';
const PORT = 8000;
const REMOVED_AFTER_MS = 3_600_000;

export type Repository = {
  /** What a web server serves as the place of the releases. */
  readonly directory: string;
  /** The hash of the package's bytes. */
  readonly hash: string;
};

/** The URL of the repository for the lab's machines. */
export const REPOSITORY_URL = `http://lab-server:${PORT}`;

/** The commands of docs/packages.md that install from the repository. */
export const APT_COMMANDS = manualCommands('Debian and Ubuntu', REPOSITORY_URL, MANUAL_VERSION)
  .trimEnd()
  .split('\n');

/** The same without the first two: they install curl, which the machines have. trixie.test.ts types all. */
export const INSTALL_COMMANDS = APT_COMMANDS.slice(2);

// The released package uses xz, which takes a minute to pack and 20 s to unpack in emulation. This one has the same files.
const PACKED_QUICKLY = ['--compression', 'zstd', '--level', '3'];

/**
 * A signed repository with lbd's package as `version`, built from build/lbd unless it exists. Parallel tests share it.
 */
export async function buildRepository(version: string): Promise<Repository> {
  const file = await script('build-deb.ts', '--version', version, '--output', DIRECTORY, ...PACKED_QUICKLY);
  return repositoryWith(file, version);
}

/** Creates a signed repository with this package, unless it exists. */
async function repositoryWith(file: string, name: string): Promise<Repository> {
  const sha256 = createHash('sha256').update(await readFile(resolve(ROOT, file)));
  const hash = sha256.digest('hex').slice(0, 12);
  const directory = join(ROOT, DIRECTORY, 'releases', name, hash);
  if (!existsSync(directory)) {
    await removeOld(dirname(directory));
    const unfinished = `${directory}.${process.pid}`;
    await script('build-apt-repo.ts', '--output', join(unfinished, 'apt'), file);
    await rename(unfinished, directory).catch(() => rm(unfinished, { recursive: true }));
  }
  return { directory, hash };
}

/** A signed repository with the package of the last release. */
export async function buildReleasedRepository(): Promise<Repository> {
  const scratch = scratchDirectory();
  try {
    return await repositoryWith(releasedPackage('deb', scratch.path), 'released');
  } finally {
    scratch.remove();
  }
}

/** Deletes repositories of much older builds, which no test uses any more. */
async function removeOld(directory: string): Promise<void> {
  await mkdir(directory, { recursive: true });
  for (const name of await readdir(directory)) {
    const status = await stat(join(directory, name)).catch(() => undefined);
    if (status !== undefined && Date.now() - status.mtimeMs > REMOVED_AFTER_MS)
      await rm(join(directory, name), { recursive: true, force: true });
  }
}

/** The repository that the manual's command `make apt-repo` builds from this source tree, and the command's output. */
export async function makeRepositoryAsTyped(
  command: string,
): Promise<{ readonly directory: string; readonly result: RunResult }> {
  const { MAKEFLAGS: _, MAKELEVEL: __, MFLAGS: ___, ...environment } = process.env;
  const env = { ...environment, DEB_ARGS: PACKED_QUICKLY.join(' ') };
  const output = await promisify(execFile)('bash', ['-c', command], { cwd: ROOT, env });
  return { directory: join(ROOT, 'build'), result: { code: 0, ...output } };
}

async function script(name: string, ...args: readonly string[]): Promise<string> {
  const argv = ['-n', '10', process.execPath, join('scripts', name), ...args];
  const { stdout } = await promisify(execFile)('nice', argv, { cwd: ROOT });
  return stdout.trim();
}

/** Serves a repository as `http://lab-server:8000`; a second call replaces the first one's. */
export async function serveRepository(
  lab: Lab,
  repository: Pick<Repository, 'directory'>,
): Promise<() => Promise<unknown>> {
  const argv = ['busybox', 'httpd', '-f', '-p', String(PORT), '-h', repository.directory];
  const server = await lab.host('server').spawn(argv);
  return () => server.stop('SIGKILL');
}
