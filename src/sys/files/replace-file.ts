import { open, rename, rm } from 'node:fs/promises';
import { dirname } from 'node:path';

/** Text is encoded in chunks of this length, because encoding megabytes at once would block the event loop. */
const CHUNK_LENGTH = 256 * 1_024;

export type FileOwner = { readonly uid: number; readonly gid: number };

/** Replaces a file atomically and durably: writes a temporary file, syncs it, renames it and syncs the directory. */
export async function replaceFile(
  path: string,
  text: string,
  mode: number,
  owner?: FileOwner,
): Promise<void> {
  const tempPath = `${path}.new`;
  try {
    // Remove any temporary file from an earlier run, which would keep its mode and owner.
    await rm(tempPath, { force: true });
    const file = await open(tempPath, 'wx', mode);
    try {
      if (owner !== undefined) await file.chown(owner.uid, owner.gid);
      await file.chmod(mode);
      await file.writeFile(chunksOf(text));
      await file.sync();
    } finally {
      await file.close();
    }
    await rename(tempPath, path);
  } catch (error) {
    await rm(tempPath, { force: true }).catch(() => {});
    throw error;
  }
  const directory = await open(dirname(path), 'r');
  await directory.sync().finally(() => directory.close());
}

function* chunksOf(text: string): Generator<string> {
  for (let at = 0; at < text.length;) {
    const end = at + CHUNK_LENGTH;
    // Do not split a UTF-16 surrogate pair.
    const next = (text.codePointAt(end - 1) ?? 0) > 0xffff ? end + 1 : end;
    yield text.slice(at, next);
    at = next;
  }
}
