import { readFileSync } from 'node:fs';

/** Reads an optional text file, such as one in /proc. Returns an empty string on any error. */
export function readOrEmpty(path: string): string {
  try {
    return readFileSync(path, 'utf8');
  } catch {
    return '';
  }
}
