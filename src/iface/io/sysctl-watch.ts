import { closeSync, type FSWatcher, openSync, readFileSync, readSync, statSync, watch } from 'node:fs';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';

/**
 * Reports when somebody writes to files of /proc/sys. rtnetlink does not report changes of the ARP sysctls, but write(2) on
 * any file is an inotify event (fsnotify_modify in vfs_write, fs/read_write.c), also on files of /proc/sys.
 *
 * Some writes go unnoticed. Each PID namespace has a procfs with its own inodes, so lbd does not notice a container
 * that writes through its own /proc. When the kernel drops an inode from its cache, as it does when a NIC goes, the
 * file comes back with another inode. So lbd also reads the files every second (`read()`), and `follow()` checks whether
 * the inodes are still the same.
 */
export class SysctlWatch {
  readonly #onWrite: () => void;
  readonly #logger: Logger;
  readonly #watched = new Map<string, Watched>();
  #failure: string | undefined;

  constructor(options: { readonly onWrite: () => void; readonly logger: Logger }) {
    this.#onWrite = options.onWrite;
    this.#logger = options.logger;
  }

  /** Watches these files, by their present inodes, and no others. A file that is absent is not watched. */
  follow(paths: readonly string[]): void {
    const wanted = new Set(paths);
    for (const path of this.#watched.keys()) if (!wanted.has(path)) this.#forget(path);
    let failure: string | undefined;
    for (const path of wanted) failure = this.#followOne(path) ?? failure;
    if (failure !== undefined && failure !== this.#failure)
      this.#logger.warn({ error: failure }, 'sysctl.not-watched');
    this.#failure = failure;
  }

  /** The number in the file; undefined if that fails, as it does when the NIC has gone. A watched file stays open for the next call. */
  read(path: string): number | undefined {
    const known = this.#watched.get(path);
    try {
      if (known === undefined) return Number.parseInt(readFileSync(path, 'latin1'), 10);
      known.fd ??= openSync(path, 'r');
      const length = readSync(known.fd, BUFFER, 0, BUFFER.length, 0);
      return Number.parseInt(BUFFER.toString('latin1', 0, length), 10);
    } catch {
      // The caller reads the file by its path then, and reports that error. A NIC that comes back has new files.
      this.#forget(path);
      return undefined;
    }
  }

  close(): void {
    this.follow([]);
  }

  /** Returns why a file that is there cannot be watched. */
  #followOne(path: string): string | undefined {
    try {
      const inode = statSync(path, { throwIfNoEntry: false })?.ino;
      const known = this.#watched.get(path);
      if (known?.inode === inode) return undefined;
      this.#forget(path);
      if (inode === undefined) return undefined;
      const watcher = watch(path, { persistent: false }, () => this.#onWrite());
      watcher.on('error', () => watcher.close());
      this.#watched.set(path, { inode, watcher });
      return undefined;
    } catch (thrown) {
      return errorText(thrown);
    }
  }

  #forget(path: string): void {
    const known = this.#watched.get(path);
    known?.watcher.close();
    if (known?.fd !== undefined) closeSync(known.fd);
    this.#watched.delete(path);
  }
}

type Watched = { readonly inode: number; readonly watcher: FSWatcher; fd?: number };

const BUFFER = Buffer.alloc(16);
