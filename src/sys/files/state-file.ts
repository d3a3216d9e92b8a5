/**
 * Safe access to the state and runtime directories. The `lbd` user owns them, but root also uses them in `lbd run` and `lbd cleanup`.
 * That user must not be able to redirect or block root. So symlinks are never followed, and only regular files are read.
 */

import {
  closeSync,
  constants,
  fchmodSync,
  fchownSync,
  fstatSync,
  openSync,
  readSync,
  renameSync,
  statSync,
  unlinkSync,
  writeFileSync,
} from 'node:fs';
import { dirname } from 'node:path';
import { type FileOwner, replaceFile } from './replace-file.ts';

const STATE_FILE_MODE = 0o640;

/** Reads a state file as text. Throws if it is absent (`ENOENT`), unreadable, not a regular file, or larger than `maxBytes`. */
export function readStateFile(path: string, maxBytes: number): string {
  const descriptor = openRegular(path, constants.O_RDONLY);
  try {
    const { size } = fstatSync(descriptor);
    if (size > maxBytes) throw new Error(`${path} has ${size} bytes, expected at most ${maxBytes}`);
    // Read no more than the size that was checked, even if the file grows.
    const bytes = Buffer.allocUnsafe(size);
    return bytes.toString('utf8', 0, readSync(descriptor, bytes, 0, size, 0));
  } finally {
    closeSync(descriptor);
  }
}

export function isAbsent(thrown: unknown): boolean {
  return thrown instanceof Error && 'code' in thrown && thrown.code === 'ENOENT';
}

function openRegular(path: string, access: number): number {
  let descriptor: number;
  try {
    // Without O_NONBLOCK, opening a named pipe waits for a writer.
    descriptor = openSync(path, access | constants.O_NOFOLLOW | constants.O_NONBLOCK);
  } catch (error) {
    const { code } = error as NodeJS.ErrnoException;
    // Opening a symlink fails with ELOOP, and opening a socket with ENXIO.
    throw code === 'ELOOP' || code === 'ENXIO' ? notRegularError(path) : error;
  }
  if (fstatSync(descriptor).isFile()) return descriptor;
  closeSync(descriptor);
  throw notRegularError(path);
}

function notRegularError(path: string): Error {
  return new Error(`${path} is not a regular file: remove it`);
}

/** Atomically and durably replaces a state file. The new file has mode 0640 and, if root writes it, the directory's owner. */
export function replaceStateFile(path: string, text: string): Promise<void> {
  return replaceFile(path, text, STATE_FILE_MODE, ownerFor(path));
}

/** Atomically replaces a state file, synchronously and without fsync. For data that is worthless after a power failure. Throws on error. */
export function replaceStateFileSync(path: string, text: string): void {
  const tempPath = `${path}.new`;
  try {
    removeIfExists(tempPath);
    const descriptor = createExclusive(tempPath, STATE_FILE_MODE);
    try {
      writeFileSync(descriptor, text);
    } finally {
      closeSync(descriptor);
    }
    renameSync(tempPath, path);
  } catch (error) {
    try {
      removeIfExists(tempPath);
    } catch {
      // Ignore the failed cleanup, and throw the error of the write instead.
    }
    throw error;
  }
}

/** Opens or creates a lock file that only its owner and root can open. Throws on failure, or if it is not a regular file. */
export function openPrivateStateFile(path: string): number {
  try {
    return createExclusive(path, 0o600);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'EEXIST') throw error;
    return openRegular(path, constants.O_RDWR);
  }
}

/** Creates and opens a new file. Throws `EEXIST` if anything is at `path`, so user lbd cannot redirect root with a symlink. */
function createExclusive(path: string, mode: number): number {
  const descriptor = openSync(path, 'wx+', mode);
  try {
    const owner = ownerFor(path);
    if (owner !== undefined) fchownSync(descriptor, owner.uid, owner.gid);
    fchmodSync(descriptor, mode);
    return descriptor;
  } catch (error) {
    closeSync(descriptor);
    throw error;
  }
}

function removeIfExists(path: string): void {
  try {
    unlinkSync(path);
  } catch (error) {
    if ((error as NodeJS.ErrnoException).code !== 'ENOENT') throw error;
  }
}

/** Returns the owner for a file that root creates. It is the directory's owner, so that the unprivileged daemon can read the file. */
function ownerFor(path: string): FileOwner | undefined {
  if (process.geteuid?.() !== 0) return undefined;
  const owner = statSync(dirname(path));
  // No chown(2) when root owns the directory: the sandbox of the systemd unit forbids it even to root.
  return owner.uid === 0 ? undefined : owner;
}
