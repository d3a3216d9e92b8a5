/**
 * Implements `lbctl keygen` and `lbctl keys`, which edit the gossip key file. The first key encrypts; all keys decrypt. A rotation
 * has three steps, each finished on all hosts before the next: add the new key, use it, remove the old one.
 */

import { existsSync, realpathSync, statSync } from 'node:fs';
import { dirname, resolve } from 'node:path';
import {
  type GossipKey,
  keyText,
  loadKeys,
  newKey,
  parseKeys,
  readKeyFile,
} from '../../election/io/crypto/key-ring.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { decodeText } from '../../lib/text/decode-text.ts';
import { plainPaint, renderTable } from '../../lib/text/table.ts';
import { makeDirectory } from '../../sys/files/directory.ts';
import { replaceFile } from '../../sys/files/replace-file.ts';
import type { CliIo } from '../cli-io.ts';
import { inputName, readInput } from '../read-input.ts';
import { printable } from '../render/text.ts';
import { writeSecret } from './write-secret.ts';

const RELOAD_HINT = 'copy the file to every host and run "lbctl reload" there';

/** Prints a new key, or writes it to a new key file. Throws if that file already exists. */
export async function generateKey(out: string | undefined, io: CliIo): Promise<void> {
  const key = newKey();
  if (out === undefined) return io.out(`${keyText(key)}\n`);
  const path = resolve(out);
  if (existsSync(path)) {
    const message = `${out}: the file already exists; "lbctl keys add ${out}" adds a key to it`;
    throw new LbdError('cli.keys-exist', message);
  }
  const permissions = await writeSecret(path, `${keyText(key)}\n`);
  io.out(`${printable(out)}: key ${key.id} written (${permissions}); ${RELOAD_HINT}\n`);
}

/** Prints the key IDs, never the keys themselves. */
export function listKeys(file: string, json: boolean, io: CliIo): void {
  const keys = loadKeyFile(file).map(({ id }, index) => ({ id, seals: index === 0 }));
  if (json) return io.out(`${JSON.stringify(keys, undefined, 2)}\n`);
  const rows = keys.map(({ id, seals }) => [id, seals ? 'encrypts and decrypts' : 'decrypts']);
  io.out(`${renderTable(['KEY', 'USE'], rows, plainPaint).join('\n')}\n`);
}

/** Appends the keys from the file `from` (`-` is standard input), or a new key. They only decrypt until `lbctl keys use`. */
export async function addKeys(file: string, from: string | undefined, io: CliIo): Promise<void> {
  const existingKeys = loadKeyFile(file);
  const newKeys = from === undefined ? [newKey()] : await keysFrom(from);
  const added = newKeys.filter(({ id }) => !existingKeys.some((key) => key.id === id));
  if (added.length === 0)
    throw new LbdError('cli.key-known', `${file}: key ${idsOf(newKeys)} is already in the file`);
  const text = readKeyFile(file);
  const newline = text === '' || text.endsWith('\n') ? '' : '\n';
  await rewriteKeyFile(file, `${text}${newline}${added.map((key) => `${keyText(key)}\n`).join('')}`);
  const [first] = added;
  printResult(file, `key ${idsOf(added)} added for decryption`, `then "lbctl keys use ${first?.id}"`, io);
}

/** Moves a key to the top of the file, which makes it the encryption key. */
export async function useKey(file: string, id: string, io: CliIo): Promise<void> {
  const { lines, index } = await findKeyLine(file, id);
  const line = lines[index] ?? '';
  const otherLines = lines.toSpliced(index, 1);
  const firstKey = otherLines.findIndex((one) => keyIdOf(one) !== undefined);
  const [previous] = loadKeys(file);
  await rewriteKeyFile(file, otherLines.toSpliced(firstKey < 0 ? index : firstKey, 0, line).join('\n'));
  const nextStep =
    previous === undefined || previous.id === id ? undefined : `then "lbctl keys remove ${previous.id}"`;
  printResult(file, `key ${id} now encrypts`, nextStep, io);
}

export async function removeKey(file: string, id: string, io: CliIo): Promise<void> {
  const { lines, index } = await findKeyLine(file, id);
  const [first] = loadKeys(file);
  if (first?.id === id) {
    const message = `${file}: cannot remove key ${id}, which is used for encryption; run "lbctl keys use" with another key first`;
    throw new LbdError('cli.key-in-use', message);
  }
  await rewriteKeyFile(file, lines.toSpliced(index, 1).join('\n'));
  printResult(file, `key ${id} removed`, undefined, io);
}

async function keysFrom(from: string): Promise<readonly GossipKey[]> {
  const parsed = parseKeys(await readKeysFrom(from));
  if (!parsed.ok) throw new LbdError('gossip.bad-keys', `${from}: ${parsed.error}`);
  return parsed.value;
}

function loadKeyFile(file: string): readonly GossipKey[] {
  rejectKeyAsPath(file);
  return loadKeys(file);
}

/** Rejects a key that the user passed in place of a file name, so that error messages do not print it. */
function rejectKeyAsPath(file: string): void {
  if (keyIdOf(file) === undefined) return;
  const remedy = '"lbctl keys add --from -" reads a key from standard input';
  throw new LbdError('cli.key-as-file', `expected the path of a file, got a key; ${remedy}`);
}

/** Far more than a key file may have, because the comments of the input are not copied. */
const MAX_INPUT_BYTES = 4 << 20;

async function readKeysFrom(file: string): Promise<string> {
  rejectKeyAsPath(file);
  const readError = (message: string) => new LbdError('cli.read-failed', `${inputName(file)}: ${message}`);
  const bytes = await readInput(file, MAX_INPUT_BYTES).catch((error: unknown) => {
    throw readError(`expected a file of keys, got ${errorText(error)}`);
  });
  if (bytes.length > MAX_INPUT_BYTES)
    throw readError(`expected a file of keys with at most ${MAX_INPUT_BYTES} bytes, got more`);
  return decodeText(bytes);
}

/** Returns the key file's lines, including comments, and the index of the line with this key ID. */
async function findKeyLine(
  file: string,
  id: string,
): Promise<{ readonly lines: string[]; readonly index: number }> {
  const keys = loadKeyFile(file);
  const lines = readKeyFile(file).split('\n');
  const index = lines.findIndex((line) => keyIdOf(line) === id);
  if (index >= 0) return { lines, index };
  // The user may have typed the key instead of its ID, so print only what looks like an ID.
  const shownId = /^[0-9a-f]{1,8}$/i.test(id) ? id : 'something else';
  throw new LbdError('cli.key-unknown', `${file}: expected the id of a key (${idsOf(keys)}), got ${shownId}`);
}

function keyIdOf(line: string): string | undefined {
  const parsed = parseKeys(line);
  return parsed.ok ? parsed.value[0]?.id : undefined;
}

function idsOf(keys: readonly GossipKey[]): string {
  return keys.map(({ id }) => id).join(', ');
}

function printResult(file: string, result: string, nextStep: string | undefined, io: CliIo): void {
  io.out(`${printable(file)}: ${result}; ${RELOAD_HINT}${nextStep === undefined ? '' : `, ${nextStep}`}\n`);
}

/** Validates the new text, then replaces the key file, keeping its mode, its owner and any symbolic link to it. */
async function rewriteKeyFile(file: string, text: string): Promise<void> {
  const parsed = parseKeys(text);
  if (!parsed.ok) throw new LbdError('gossip.bad-keys', `${file}: ${parsed.error}; nothing was changed`);
  const { mode, uid, gid } = statSync(file);
  const isRoot = process.geteuid?.() === 0;
  await write(realpathSync(file), text, mode & 0o777, isRoot ? { uid, gid } : undefined);
}

async function write(
  path: string,
  text: string,
  mode: number,
  owner: { readonly uid: number; readonly gid: number } | undefined,
): Promise<void> {
  try {
    makeDirectory(dirname(path));
    await replaceFile(path, text, mode, owner);
  } catch (error) {
    throw new LbdError('cli.write-failed', `cannot write ${path}: ${errorText(error)}`, { cause: error });
  }
}
