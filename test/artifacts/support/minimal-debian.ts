import assert from 'node:assert/strict';
import { execFileSync, spawnSync } from 'node:child_process';
import { createHash } from 'node:crypto';
import { existsSync, mkdirSync, readFileSync, renameSync, rmSync } from 'node:fs';
import { join } from 'node:path';
import { skipWithout } from './built.ts';

/** A minimal Debian in a directory, to install packages in. No services run there. */

const CACHE = join(import.meta.dirname, '../../../.cache');
const SUITE = 'bookworm';
/** The packages that lbd depends on and a minimal Debian does not have. */
const PACKAGES = ['adduser', 'systemd', 'dbus', 'libatomic1', 'libstdc++6'];

/** The reason why no minimal Debian can be made here, or false. */
export function minimalDebianObstacle(): string | false {
  if (process.getuid?.() !== 0) return 'needs root, to make a Debian in a directory';
  return skipWithout('mmdebstrap', 'unshare') || debianObstacle();
}

/** Makes `root` a fresh Debian with these packages, in place of what was there. */
export function unpackMinimalDebian(root: string, more: readonly string[] = []): void {
  rmSync(root, { recursive: true, force: true });
  mkdirSync(root);
  execFileSync('tar', ['-xpf', minimalDebian(more), '-C', root]);
}

/** Runs a script there, in new mount, process and network namespaces. Returns what it printed, and throws when it fails. */
export function runIn(root: string, script: string): string {
  const inside = `mount -t proc proc /proc && ip link set lo up 2>/dev/null; set -e; ${script}`;
  const { status, stdout, stderr } = spawnSync(
    'unshare',
    ['--mount', '--pid', '--fork', '--net', '--uts', '--root', root, 'bash', '-c', inside],
    { encoding: 'utf8', env: { PATH: '/usr/sbin:/usr/bin:/sbin:/bin', DEBIAN_FRONTEND: 'noninteractive' } },
  );
  assert.equal(status, 0, `${script}\n${stdout}${stderr}`);
  return `${stdout}${stderr}`;
}

/** An archive of a minimal Debian with these packages, built once. */
function minimalDebian(more: readonly string[] = []): string {
  const packages = [...PACKAGES, ...more];
  const name = createHash('sha256')
    .update([SUITE, ...packages].join(' '))
    .digest('hex')
    .slice(0, 12);
  const archive = join(CACHE, `${SUITE}-${name}.tar`);
  if (existsSync(archive)) return archive;
  mkdirSync(CACHE, { recursive: true });
  const unfinished = `${archive}.${process.pid}.tar`;
  const options = ['--quiet', '--variant=minbase', `--include=${['iproute2', ...packages].join(',')}`];
  // mmdebstrap mounts /dev, /proc and /sys, and other tests check that the machine's mounts do not change.
  execFileSync('unshare', ['--mount', 'mmdebstrap', ...options, SUITE, unfinished], {
    stdio: ['ignore', 'ignore', 'pipe'],
  });
  renameSync(unfinished, archive);
  return archive;
}

/** The reason why no minimal Debian can be built, or false. */
function debianObstacle(): string | false {
  try {
    minimalDebian();
    return false;
  } catch (error) {
    const { stderr } = error as { stderr?: Uint8Array };
    const reason = stderr === undefined ? String(error) : Buffer.from(stderr).toString();
    return `mmdebstrap cannot make a Debian here: ${reason.trim().split('\n').at(-1)}`;
  }
}

/** Lists every file with its mode, owner and, if small, content. Leaves out the records of dpkg and its tools. */
export function everything(root: string): ReadonlyMap<string, string> {
  const listing = execFileSync(
    'find',
    [root, '-xdev', '(', ...PRUNED, ')', '-prune', '-o', '-printf', '%P\\t%M %U:%G\\t%y\\t%s\\n'],
    { encoding: 'utf8', maxBuffer: 64 << 20 },
  );
  const entries = listing.split('\n').map((line) => line.split('\t'));
  return new Map(
    entries.map(([path = '', owner = '', type, size]) => {
      const isSmall = type === 'f' && Number(size) < 100_000 && path.startsWith('etc/');
      const content = isSmall ? ` ${readFileSync(join(root, path), 'utf8')}` : '';
      return [path, `${owner}${content}`];
    }),
  );
}

const PRUNED = [
  '*/proc',
  '*/var/lib/dpkg',
  '*/var/log',
  '*/var/cache',
  '*/dev',
  '*/run/adduser',
  '*/run/mount',
  '*/etc/passwd-',
  '*/etc/group-',
  '*/etc/shadow-',
  '*/etc/gshadow-',
  '*/etc/subuid-',
  '*/etc/subgid-',
  '*/etc/.pwd.lock',
].flatMap((path, index) => [...(index === 0 ? [] : ['-o']), '-path', path]);

export function differences(
  before: ReadonlyMap<string, string>,
  after: ReadonlyMap<string, string>,
): readonly string[] {
  const paths = new Set([...before.keys(), ...after.keys()]);
  return [...paths]
    .filter((path) => before.get(path) !== after.get(path))
    .map((path) => `${path}: ${before.get(path) ?? 'was not there'} -> ${after.get(path) ?? 'is gone'}`);
}
