/** Reads files that hold a secret, such as gossip keys. Error messages never quote the content. */

import { closeSync, constants, fstatSync, openSync, readFileSync } from 'node:fs';
import { LbdError } from '../../lib/errors.ts';

export type SecretKind = {
  /** The code of the `LbdError` to throw. */
  readonly code: string;
  /** A noun for the file's content, such as `keys`. */
  readonly content: string;
  readonly maxBytes: number;
  readonly adviceIfAbsent: string;
  readonly adviceIfExposed: string;
};

/** Mode bits that a secret file must not have: write permission for the group, and any permission for others. */
const FORBIDDEN_MODE = 0o027;

/** Reads a secret file after checking its type, mode and size. Throws `LbdError`, with `errno` `EACCES` if this user may not read it. */
export function readSecretFile(file: string, kind: SecretKind): Buffer {
  let descriptor: number | undefined;
  try {
    // Without O_NONBLOCK, opening a named pipe would wait for a writer.
    descriptor = openSync(file, constants.O_RDONLY | constants.O_NONBLOCK);
    const { mode, size } = fstatSync(descriptor);
    if ((mode & constants.S_IFMT) !== constants.S_IFREG) throw secretFileError(file, kind, 'expected a file');
    if ((mode & FORBIDDEN_MODE) !== 0) {
      const octalMode = (mode & 0o777).toString(8).padStart(4, '0');
      const message =
        `expected a file that only its owner can write and others cannot read (mode 0640 or 0600), got mode ${octalMode}; ` +
        `fix it with "chmod 0640 ${file}", and ${kind.adviceIfExposed}`;
      throw secretFileError(file, kind, message);
    }
    if (size > kind.maxBytes)
      throw secretFileError(file, kind, `expected at most ${kind.maxBytes} bytes, got ${size}`);
    return readFileSync(descriptor);
  } catch (thrown) {
    if (thrown instanceof LbdError) throw thrown;
    const { code, message } = thrown as NodeJS.ErrnoException;
    if (code === 'ENOENT')
      throw secretFileError(
        file,
        kind,
        `expected a file with ${kind.content}, got none (ENOENT); ${kind.adviceIfAbsent}`,
      );
    if (code === 'EACCES') {
      const expected =
        'expected a file that this user can read, got EACCES; it should be owned by root:lbd with mode 0640';
      throw secretFileError(file, kind, expected, code);
    }
    throw secretFileError(file, kind, `expected a readable file, got ${code ?? message}`);
  } finally {
    if (descriptor !== undefined) closeSync(descriptor);
  }
}

/** Creates the error for an unusable secret file. `message` must not quote the secret. */
export function secretFileError(
  file: string,
  { code }: SecretKind,
  message: string,
  errno?: string,
): LbdError {
  const fields = errno === undefined ? { file } : { file, errno };
  return new LbdError(code, `${file}: ${message}`, { fields });
}
