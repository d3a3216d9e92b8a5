/** Reads a session's TCP MD5 password (RFC 2385) from a one-line secret file. */

import { decodeText, encodingProblem } from '../../lib/text/decode-text.ts';
import { TCP_MD5SIG_MAXKEYLEN } from '../../sys/constants.ts';
import { readSecretFile, type SecretKind, secretFileError } from '../../sys/files/secret-file.ts';

const PASSWORD_FILE: SecretKind = {
  code: 'bgp.bad-password',
  content: 'a password',
  // The maximum file size. It leaves room for UTF-16 and for white space around the password.
  maxBytes: 1_024,
  adviceIfAbsent:
    "write the router's password to it (owner root:lbd, mode 0640), or with Helm, see the log of the newest installer pod",
  adviceIfExposed: 'change the password if others could have read it',
};

/** Returns the trimmed password. Throws LbdError `bgp.bad-password`, with `errno` `EACCES` if this user may not read the file. */
export function readPassword(file: string): Uint8Array {
  const password = decodeText(readSecretFile(file, PASSWORD_FILE)).trim();
  const problem = encodingProblem(password) ?? problemOf(password);
  if (problem !== undefined) throw secretFileError(file, PASSWORD_FILE, problem);
  return new TextEncoder().encode(password);
}

function problemOf(password: string): string | undefined {
  if (password === '') return 'expected a password, got an empty file';
  if (password.includes('\n')) return 'expected one password, got several lines';
  // Reject non-ASCII passwords: the router may encode them differently, and the session would fail without an error message.
  if (!/^[\x20-\x7e]+$/.test(password))
    return 'expected a password of ASCII characters, got non-ASCII characters';
  if (password.length > TCP_MD5SIG_MAXKEYLEN)
    return `expected a password of at most ${TCP_MD5SIG_MAXKEYLEN} characters, got ${password.length}`;
  return undefined;
}
