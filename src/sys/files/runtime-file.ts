import { join } from 'node:path';
import { readStateFile, replaceStateFileSync } from './state-file.ts';

/** Small JSON files that pass state from one lbd process to the next across a restart. */

const MAX_FILE_BYTES = 1_000;

export type Environment = Readonly<Record<string, string | undefined>>;

/** A path in $RUNTIME_DIRECTORY, which systemd keeps across a restart and removes on a stop. Undefined outside systemd. */
export function runtimeFile(environment: Environment, name: string): string | undefined {
  const directory = environment['RUNTIME_DIRECTORY']?.split(':')[0];
  return directory === undefined || directory === '' ? undefined : join(directory, name);
}

/** Returns undefined if the file is unreadable or is not valid JSON. */
export function readRuntimeFile(file: string): unknown {
  try {
    return JSON.parse(readStateFile(file, MAX_FILE_BYTES));
  } catch {
    return undefined;
  }
}

/** Returns false if the write fails. */
export function writeRuntimeFile(file: string, content: unknown): boolean {
  try {
    replaceStateFileSync(file, JSON.stringify(content));
    return true;
  } catch {
    return false;
  }
}
