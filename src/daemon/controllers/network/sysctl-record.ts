/** Persists each sysctl's value from before lbd first changed it, so that `lbctl status` can show it after a restart. */

import { errorText } from '../../../lib/errors.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { readStateFile, replaceStateFileSync } from '../../../sys/files/state-file.ts';

const MAX_FILE_BYTES = 1 << 20;

export function loadOriginalSysctls(stateDirectory: string): ReadonlyMap<string, string> {
  try {
    const parsed: unknown = JSON.parse(readStateFile(fileIn(stateDirectory), MAX_FILE_BYTES));
    if (typeof parsed === 'object' && parsed !== null) {
      return new Map(Object.entries(parsed).filter(([, value]) => typeof value === 'string'));
    }
  } catch {
    // The file does not exist yet or is damaged: start with no saved values.
  }
  return new Map();
}

export function saveOriginalSysctls(
  stateDirectory: string,
  originals: ReadonlyMap<string, string>,
  logger: Logger,
): void {
  const file = fileIn(stateDirectory);
  try {
    replaceStateFileSync(file, `${JSON.stringify(Object.fromEntries(originals), undefined, 2)}\n`);
  } catch (error) {
    logger.error({ file, error: errorText(error) }, 'state.write-failed');
  }
}

function fileIn(stateDirectory: string): string {
  return `${stateDirectory}/sysctls.json`;
}
