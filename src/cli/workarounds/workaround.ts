/**
 * A workaround is a file for another program, which keeps that program from failing because of a VIP. Its first line has a checksum of
 * the rest, so packaging/workarounds/remove-workarounds.sh deletes only files that lbd wrote and nobody has edited.
 */

import { createHash } from 'node:crypto';
import { lstatSync } from 'node:fs';
import { dirname } from 'node:path';
import { errorText, LbdError } from '../../lib/errors.ts';
import { makeDirectory } from '../../sys/files/directory.ts';
import { replaceFile } from '../../sys/files/replace-file.ts';

const CHECKSUM_DIGITS = 16;
const FILE_MODE = 0o644;

export type Workaround = {
  readonly path: string;
  /** The file's text, without the line that marks it as lbd's. */
  readonly body: string;
  /** What goes wrong without the file, and what the file costs. */
  readonly explanation: string;
};

export function fileTextOf({ body }: Pick<Workaround, 'body'>): string {
  const checksum = createHash('sha256').update(body).digest('hex').slice(0, CHECKSUM_DIGITS);
  return `# Written by lbd. Removing lbd deletes this file, unless it was edited. ${checksum}\n${body}`;
}

/** True for a dangling symlink too. */
export function isPathTaken(path: string): boolean {
  return lstatSync(path, { throwIfNoEntry: false }) !== undefined;
}

/** Creates the file, unless one has appeared there since it was planned. Resolves with a message. Throws `LbdError`. */
export async function writeWorkaround(workaround: Workaround): Promise<string> {
  const { path } = workaround;
  try {
    if (isPathTaken(path)) return `keeping ${path}`;
    makeDirectory(dirname(path));
    await replaceFile(path, fileTextOf(workaround), FILE_MODE);
    return `wrote ${path}`;
  } catch (error) {
    throw new LbdError('cli.write-failed', `cannot write ${path}: ${errorText(error)}`);
  }
}
