import { execFileSync, spawnSync } from 'node:child_process';
import { mkdtempSync, readFileSync, realpathSync, rmSync, statfsSync } from 'node:fs';
import { freemem, tmpdir } from 'node:os';
import { join } from 'node:path';
import { NO_NAMESPACES } from '../../support/namespaces.ts';

const ROOT = join(import.meta.dirname, '../../..');

/** Any fixed date after the last release works. */
export const EPOCH = 1_800_000_000;

/** Compression levels that take little CPU time. */
const LITTLE_EFFORT = { gzip: '1', none: '0', xz: '0' } as const;

type PackageOptions = {
  readonly version?: string;
  readonly umask?: number;
  /** Default `gzip`, the fastest format that every tool reads. `xz`, the format of releases, takes ten seconds. */
  readonly compression?: keyof typeof LITTLE_EFFORT;
  /** The place of the releases, for the documentation in the package. */
  readonly releases?: string;
};

/** Packs build/lbd, which `make test` has built, as a Debian package with fast compression. Returns the package's path. */
export function buildPackage(output: string, options: PackageOptions = {}): string {
  const version = options.version === undefined ? [] : ['--version', options.version];
  const compression = options.compression ?? 'gzip';
  const packed = ['--compression', compression, '--level', LITTLE_EFFORT[compression]];
  const environment = options.releases === undefined ? {} : { LBD_RELEASES: options.releases };
  return built('build-deb.ts', ['--output', output, ...packed, ...version], { ...options, environment });
}

type BuildOptions = {
  readonly umask?: number;
  readonly environment?: Readonly<Record<string, string>>;
  /** The name of the machine on which it seems to run, which takes root. */
  readonly hostname?: string;
};

/** Runs a script that packs build/lbd. Returns the path that it prints. */
export function built(
  script: string,
  args: readonly string[],
  { umask = 0o022, environment = {}, hostname }: BuildOptions = {},
): string {
  const renamed = ['unshare', '--uts', 'sh', '-c', 'hostname "$0" && exec "$@"', hostname ?? ''];
  const command = [process.execPath, join('scripts', script), ...args];
  const [file = '', ...rest] = hostname === undefined ? command : [...renamed, ...command];
  const before = process.umask(umask);
  try {
    return execFileSync(file, rest, {
      cwd: ROOT,
      encoding: 'utf8',
      env: { ...process.env, SOURCE_DATE_EPOCH: String(EPOCH), ...environment },
      stdio: ['ignore', 'pipe', 'ignore'],
    }).trim();
  } finally {
    process.umask(before);
  }
}

/** Runs a program of the package in a network of its own, which takes root. Returns what it prints. */
export function ranAlone(program: string, args: readonly string[]): string {
  const command = [program, ...args];
  const [file = '', ...others] = NO_NAMESPACES ? command : ['unshare', '--net', ...command];
  return execFileSync(file, others, { encoding: 'utf8' });
}

const MEMORY = '/dev/shm';
const ENOUGH_BYTES = 3e9;

/**
 * A place for whole packages and systems: in memory, where that has the room and may have programs and devices. Some disks take
 * longer to delete a Debian than to unpack it.
 */
export function roomyDirectory(): string {
  const options = / \/dev\/shm tmpfs (\S+)/.exec(readFileSync('/proc/mounts', 'utf8'))?.[1] ?? 'noexec';
  if (/\b(noexec|nodev|nosuid|ro)\b/.test(options)) return tmpdir();
  const { bavail, bsize } = statfsSync(MEMORY);
  return Math.min(bavail * bsize, freemem()) > ENOUGH_BYTES ? MEMORY : tmpdir();
}

/** A directory for a test file, and how to remove it. */
export function scratchDirectory(): { readonly path: string; readonly remove: () => void } {
  const path = realpathSync(mkdtempSync(join(roomyDirectory(), 'lbd-package-')));
  return { path, remove: () => rmSync(path, { recursive: true, force: true }) };
}

/** The reason to skip a test that needs these commands, or false. */
export function skipWithout(...commands: readonly string[]): string | false {
  const missing = commands.filter(
    (command) => spawnSync('sh', ['-c', `command -v ${command}`], { stdio: 'ignore' }).status !== 0,
  );
  return missing.length === 0 ? false : `needs ${missing.join(', ')}`;
}
