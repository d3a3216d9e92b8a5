import { closeSync, type FSWatcher, openSync, readFileSync, readSync, statSync, watch } from 'node:fs';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';

/**
 * Detects writes to files in /proc/sys with inotify, which reports any write(2) (fsnotify_modify in vfs_write, fs/read_write.c).
 *
 * Some writes are missed. A container writes through its own procfs, which has different inodes. A file also gets a new inode after
 * the kernel evicts it, as when a NIC is removed. So lbd also polls the files (`read()`), and `setPaths()` checks their inodes.
 */
export class SysctlWatch {
  readonly #onWrite: () => void;
  readonly #logger: Logger;
  readonly #watchedFiles = new Map<string, WatchedFile>();
  #watchError: string | undefined;

  constructor(options: { readonly onWrite: () => void; readonly logger: Logger }) {
    this.#onWrite = options.onWrite;
    this.#logger = options.logger;
  }

  /** Watches exactly these files, by their current inodes. Missing files are skipped. */
  setPaths(paths: readonly string[]): void {
    const wanted = new Set(paths);
    for (const path of this.#watchedFiles.keys()) if (!wanted.has(path)) this.#forget(path);
    let failure: string | undefined;
    for (const path of wanted) failure = this.#watchFile(path) ?? failure;
    if (failure !== undefined && failure !== this.#watchError)
      this.#logger.warn({ error: failure }, 'sysctl.not-watched');
    this.#watchError = failure;
  }

  /** Reads the number in a file; undefined on failure, such as after the NIC was removed. A watched file is kept open for the next read. */
  read(path: string): number | undefined {
    const file = this.#watchedFiles.get(path);
    try {
      if (file === undefined) return Number.parseInt(readFileSync(path, 'latin1'), 10);
      file.fd ??= openSync(path, 'r');
      const length = readSync(file.fd, READ_BUFFER, 0, READ_BUFFER.length, 0);
      return Number.parseInt(READ_BUFFER.toString('latin1', 0, length), 10);
    } catch {
      // The file is unreadable, probably because its NIC was removed. Drop the watch, as a recreated NIC has new files.
      this.#forget(path);
      return undefined;
    }
  }

  close(): void {
    this.setPaths([]);
  }

  /** Watches one file. Returns the error if the file exists but cannot be watched. */
  #watchFile(path: string): string | undefined {
    try {
      const inode = statSync(path, { throwIfNoEntry: false })?.ino;
      const file = this.#watchedFiles.get(path);
      if (file?.inode === inode) return undefined;
      this.#forget(path);
      if (inode === undefined) return undefined;
      const watcher = watch(path, { persistent: false }, () => this.#onWrite());
      watcher.on('error', () => watcher.close());
      this.#watchedFiles.set(path, { inode, watcher });
      return undefined;
    } catch (thrown) {
      return errorText(thrown);
    }
  }

  #forget(path: string): void {
    const file = this.#watchedFiles.get(path);
    file?.watcher.close();
    if (file?.fd !== undefined) closeSync(file.fd);
    this.#watchedFiles.delete(path);
  }
}

type WatchedFile = { readonly inode: number; readonly watcher: FSWatcher; fd?: number };

const READ_BUFFER = Buffer.alloc(16);
