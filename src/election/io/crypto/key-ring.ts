/** The gossip key file has one 32-byte key per line in base64, and `#` comments. The first key encrypts, and any key may decrypt. */

import { createHash, randomBytes } from 'node:crypto';
import { fail, ok, type Result } from '../../../lib/result.ts';
import { decodeText, encodingProblem } from '../../../lib/text/decode-text.ts';
import { readSecretFile, type SecretKind, secretFileError } from '../../../sys/files/secret-file.ts';

export type GossipKey = {
  /** The first eight hex digits of the SHA-256 of the key, which identify it without revealing it. */
  readonly id: string;
  readonly secret: Buffer;
};

export const KEY_BYTES = 32;
/** The most keys in a key file. A rotation needs only two, so more than this means that old keys were never removed. */
export const MAX_KEYS = 8;

function secretKindOf(file: string): SecretKind {
  return {
    code: 'gossip.bad-keys',
    content: 'keys',
    maxBytes: 4_096,
    adviceIfAbsent: `create one with "lbctl keygen --out ${file}"`,
    adviceIfExposed: 'replace the keys if others could have read them',
  };
}

export function newKey(): GossipKey {
  return keyOf(randomBytes(KEY_BYTES));
}

function keyOf(secret: Buffer): GossipKey {
  return { id: createHash('sha256').update(secret).digest('hex').slice(0, 8), secret };
}

export function keyText(key: GossipKey): string {
  return key.secret.toString('base64');
}

/** Parses a key file, or says which line is invalid and why. The error never reveals a key. */
export function parseKeys(text: string): Result<readonly GossipKey[], string> {
  const problem = encodingProblem(text);
  if (problem !== undefined) return fail(problem);
  const keys: GossipKey[] = [];
  for (const [index, line] of text.split('\n').entries()) {
    const content = line.replace(/#.*/, '').trim();
    if (content === '') continue;
    const secret = Buffer.from(content, 'base64');
    // Node.js skips invalid base64 characters, so re-encode the key and compare it with the line.
    if (secret.length !== KEY_BYTES || secret.toString('base64') !== content) {
      return fail(
        `line ${index + 1}: expected a key of ${KEY_BYTES} bytes in base64, got ${content.length} characters that are not a valid key`,
      );
    }
    const key = keyOf(secret);
    if (keys.some(({ id }) => id === key.id)) {
      return fail(`line ${index + 1}: expected each key once, got ${key.id} again`);
    }
    keys.push(key);
  }
  if (keys.length === 0) return fail('expected at least one key, got none; create one with "lbctl keygen"');
  if (keys.length > MAX_KEYS) return fail(`expected at most ${MAX_KEYS} keys, got ${keys.length}`);
  return ok(keys);
}

/** Reads and validates the key file. Throws LbdError `gossip.bad-keys`, with `errno` `EACCES` if this user may not read the file. */
export function loadKeys(file: string): readonly GossipKey[] {
  const parsed = parseKeys(readKeyFile(file));
  if (!parsed.ok) throw secretFileError(file, secretKindOf(file), parsed.error);
  return parsed.value;
}

/** Returns the key file's text without validating the keys. Throws `gossip.bad-keys` if the file cannot be read. */
export function readKeyFile(file: string): string {
  return decodeText(readSecretFile(file, secretKindOf(file)));
}
