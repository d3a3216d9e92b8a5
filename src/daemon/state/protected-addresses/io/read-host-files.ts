import { constants } from 'node:fs';
import { open, readdir } from 'node:fs/promises';
import type { ProtectedHost } from '../configured-hosts.ts';
import { HOST_FILES } from '../host-files.ts';

const MAX_BYTES_READ = 64 * 1024;
/** Limit on the files that one wildcard path matches. Further files are not read. */
const MAX_FILES_PER_PATTERN = 64;

/** Reads the machines named in this host's system files. Missing and unreadable files are skipped. `root` is for tests. */
export async function readHostFiles(root = ''): Promise<readonly ProtectedHost[]> {
  const hostsByFile = await Promise.all(
    HOST_FILES.map(async ({ path: pattern, read }) => {
      const paths = await pathsOf(pattern, root);
      const texts = paths.map(async (path) =>
        read(await readBeginning(`${root}${path}`).catch(() => ''), path),
      );
      return (await Promise.all(texts)).flat();
    }),
  );
  return hostsByFile.flat();
}

async function pathsOf(pattern: string, root: string): Promise<readonly string[]> {
  const [directory = '', suffix] = pattern.split('*');
  if (suffix === undefined) return [pattern];
  const names = await readdir(`${root}${directory}`).catch((): string[] => []);
  const isDirectory = suffix.startsWith('/');
  const matches = names.sort().filter((name) => isDirectory || name.endsWith(suffix));
  return matches
    .slice(0, MAX_FILES_PER_PATTERN)
    .map((name) => `${directory}${name}${isDirectory ? suffix : ''}`);
}

async function readBeginning(path: string): Promise<string> {
  // Without O_NONBLOCK, opening a named pipe waits for a writer.
  await using file = await open(path, constants.O_RDONLY | constants.O_NONBLOCK);
  const bytes = Buffer.alloc(MAX_BYTES_READ);
  const { bytesRead } = await file.read(bytes, 0, MAX_BYTES_READ, 0);
  return bytes.toString('utf8', 0, bytesRead);
}
