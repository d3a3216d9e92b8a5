/** Writes a tar archive in the ustar format (POSIX.1-2017, `pax`, "ustar Interchange Format"). */

import { assert } from '../../lib/assert.ts';

export type ArchivedFile = { readonly name: string; readonly content: Uint8Array };

const BLOCK_BYTES = 512;
/** The size of the name field in a tar header. Longer names would need its prefix field, but no file in a support bundle has one. */
const MAX_NAME_BYTES = 100;

/** Builds an archive of regular files with mode 0600. `modifiedMs` is in milliseconds since the epoch. */
export function tarOf(files: readonly ArchivedFile[], modifiedMs: number): Buffer {
  const trailer = Buffer.alloc(2 * BLOCK_BYTES);
  return Buffer.concat([...files.flatMap((file) => entryOf(file, modifiedMs)), trailer]);
}

function entryOf({ name, content }: ArchivedFile, modifiedMs: number): readonly Uint8Array[] {
  const padding = Buffer.alloc((BLOCK_BYTES - (content.length % BLOCK_BYTES)) % BLOCK_BYTES);
  return [headerOf(name, content.length, modifiedMs), content, padding];
}

function headerOf(name: string, size: number, modifiedMs: number): Buffer {
  assert(Buffer.byteLength(name) <= MAX_NAME_BYTES, `a name of at most ${MAX_NAME_BYTES} bytes`);
  const header = Buffer.alloc(BLOCK_BYTES);
  const octal = (value: number, digits: number): string => `${value.toString(8).padStart(digits, '0')}\0`;
  header.write(name, 0);
  header.write(octal(0o600, 7), 100);
  // The UID and GID are always 0, whoever creates the archive.
  header.write(octal(0, 7), 108);
  header.write(octal(0, 7), 116);
  header.write(octal(size, 11), 124);
  header.write(octal(Math.floor(modifiedMs / 1_000), 11), 136);
  // The checksum is computed with its own field set to eight spaces.
  header.write(' '.repeat(8), 148);
  header.write('0', 156);
  header.write('ustar\x0000', 257);
  const checksum = header.reduce((sum, byte) => sum + byte, 0);
  header.write(`${octal(checksum, 6)} `, 148);
  return header;
}
