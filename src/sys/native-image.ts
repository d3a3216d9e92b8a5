import { createHash } from 'node:crypto';
import {
  closeSync,
  constants,
  fstatSync,
  mkdtempSync,
  openSync,
  readFileSync,
  rmSync,
  statSync,
  writeFileSync,
} from 'node:fs';
import { join } from 'node:path';
import { errorText, LbdError } from '../lib/errors.ts';

/** The oldest glibc that the native addon runs on. lbd's packages depend on this version, and a test checks it. */
export const MIN_GLIBC = '2.34';

/** The bytes of the native addon, a shared object embedded in lbd's executable, and how to load them. */
export type AddonImage<Addon> = {
  readonly image: Uint8Array;
  /** The expected SHA-256 of `image` in hex, which the executable stores separately. */
  readonly sha256: string;
  /** Directories to extract the image to, tried in order. */
  readonly directories: readonly string[];
  readonly load: (path: string) => Addon;
};

/** The directories to which the addon may be extracted for loading, in order of preference. */
export function extractionDirectories(environment: Readonly<Record<string, string | undefined>>): string[] {
  const candidates = [
    environment['LBD_NATIVE_DIR'],
    // systemd sets a colon-separated list if the unit has several runtime directories.
    environment['RUNTIME_DIRECTORY']?.split(':')[0],
    '/run/lbd',
    environment['STATE_DIRECTORY']?.split(':')[0],
    '/var/lib/lbd',
    // A last resort for root when /tmp and /dev/shm are noexec. Root cannot trust /run/lbd or /var/lib/lbd, which the `lbd` user owns.
    '/var/lib',
    environment['TMPDIR'],
    '/tmp',
    '/dev/shm',
  ];
  const nonEmpty = candidates.flatMap((candidate) => (candidate ? [candidate] : []));
  return [...new Set(nonEmpty)];
}

/**
 * Loads a shared object from memory. dlopen(3) needs a file, so this writes the image to the first usable directory, then verifies,
 * loads and removes it. Throws LbdError `native.corrupt` for a wrong hash, `native.old-host` if glibc is too old, and
 * `native.not-loadable` if every directory is read-only, full, absent or mounted noexec.
 */
export function loadFromImage<Addon>(options: AddonImage<Addon>): Addon {
  const actual = sha256(options.image);
  if (actual !== options.sha256) {
    throw new LbdError(
      'native.corrupt',
      `the native addon inside the executable is damaged: expected SHA-256 ${options.sha256}, got ${actual}; reinstall lbd`,
    );
  }
  const reasons: string[] = [];
  for (const directory of options.directories) {
    try {
      return loadIn(directory, options);
    } catch (cause) {
      if (/version `GLIBC_[\d.]+' not found/.test(errorText(cause))) throw oldGlibcError(cause);
      reasons.push(`${directory}: ${reasonOf(cause)}`);
    }
  }
  throw new LbdError(
    'native.not-loadable',
    'cannot load the native addon from any directory; set LBD_NATIVE_DIR to a writable directory on a mount ' +
      `without noexec. Tried: ${reasons.join('; ')}`,
    { fields: { directories: options.directories, reasons } },
  );
}

function loadIn<Addon>(parent: string, options: AddonImage<Addon>): Addon {
  requireTrusted(parent);
  // mkdtemp(3) uses mode 0700, so no other user can replace the file in the directory.
  const directory = mkdtempSync(join(parent, 'lbd-native-'));
  let descriptor: number | undefined;
  try {
    const file = join(directory, 'lbd_sys.node');
    writeFileSync(file, options.image, { mode: 0o500, flag: 'wx' });
    descriptor = openSync(file, constants.O_RDONLY | constants.O_NOFOLLOW);
    verifyAddonFile(descriptor, options.sha256);
    // Load through the descriptor, which refers to the verified file even if the path has been replaced since.
    return options.load(`/proc/self/fd/${descriptor}`);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
    rmSync(directory, { recursive: true, force: true });
  }
}

/** The apparent owner of root's files in a user namespace that does not map root (user_namespaces(7)). */
const OVERFLOW_UID = 65_534;

/** Throws if another user could replace files in the directory. Otherwise user lbd could trick root into writing or deleting elsewhere. */
function requireTrusted(directory: string): void {
  const { uid, mode } = statSync(directory);
  const trusted = [0, process.geteuid?.(), OVERFLOW_UID];
  if (!trusted.includes(uid)) throw new Error(`it belongs to uid ${uid}`);
  if ((mode & 0o1002) === 0o0002) throw new Error('it is world-writable and has no sticky bit');
}

/** Throws unless the open file belongs to this user, is not writable by others, and has the expected hash. */
function verifyAddonFile(descriptor: number, expected: string): void {
  const status = fstatSync(descriptor);
  const user = process.geteuid?.();
  if (status.uid !== user)
    throw new Error(`the file written there belongs to uid ${status.uid}, not ${user}`);
  if ((status.mode & 0o022) !== 0) throw new Error('the file written there is writable by others');
  const actual = sha256(readFileSync(descriptor));
  if (actual !== expected) {
    throw new Error(`the file written there reads back changed: expected SHA-256 ${expected}, got ${actual}`);
  }
}

export function sha256(bytes: Uint8Array): string {
  return createHash('sha256').update(bytes).digest('hex');
}

function oldGlibcError(cause: unknown): LbdError {
  return new LbdError(
    'native.old-host',
    `this host is too old for lbd: expected glibc ${MIN_GLIBC} or later, as in Debian 12, Ubuntu 22.04 and Rocky Linux 9 ` +
      `(${errorText(cause)})`,
    { cause },
  );
}

/** Describes why loading the addon failed. Recognises a noexec mount, for which dlopen(3) says only "failed to map segment". */
function reasonOf(cause: unknown): string {
  const text = errorText(cause);
  return text.includes('failed to map segment') ? `mounted noexec (${text})` : text;
}
