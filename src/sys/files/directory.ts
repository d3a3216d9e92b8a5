import { mkdirSync } from 'node:fs';
import { dirname } from 'node:path';

/** Like `mkdir -p`. Recursive `mkdirSync()` would hang if the kernel returns ENOENT below an existing directory, as in /proc. */
export function makeDirectory(path: string, mode = 0o755): void {
  try {
    mkdirSync(path, { mode });
  } catch (error) {
    const code = (error as NodeJS.ErrnoException).code;
    if (code === 'EEXIST') return;
    const parent = dirname(path);
    if (code !== 'ENOENT' || parent === path) throw error;
    makeDirectory(parent, mode);
    mkdirSync(path, { mode });
  }
}
