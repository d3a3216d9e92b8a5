/** Small JSON files that pass state from one lbd process to the next across a restart. */

import { rmSync } from 'node:fs';
import { join } from 'node:path';
import { readStateFile, replaceStateFileSync } from './state-file.ts';

const MAX_FILE_BYTES = 4_096;

export type Environment = Readonly<Record<string, string | undefined>>;

/** Returns the path of `name` in $RUNTIME_DIRECTORY, which survives a systemd restart but not a stop. Undefined outside systemd. */
export function runtimeFile(environment: Environment, name: string): string | undefined {
  const directory = environment['RUNTIME_DIRECTORY']?.split(':')[0];
  return directory === undefined || directory === '' ? undefined : join(directory, name);
}

/** Reads and parses a small JSON file. Returns undefined if it is unreadable or invalid. */
export function readRuntimeFile(file: string, maxBytes = MAX_FILE_BYTES): unknown {
  try {
    return JSON.parse(readStateFile(file, maxBytes));
  } catch {
    return undefined;
  }
}

/** Atomically replaces the file with `content` as JSON. Returns false if the write fails. */
export function writeRuntimeFile(file: string, content: unknown): boolean {
  try {
    replaceStateFileSync(file, JSON.stringify(content));
    return true;
  } catch {
    return false;
  }
}

/** Removes the file if it exists. Returns false if that fails. */
export function removeRuntimeFile(file: string): boolean {
  try {
    rmSync(file, { force: true });
    return true;
  } catch {
    return false;
  }
}
