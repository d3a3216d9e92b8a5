/** Judges the files in a drop-in directory, and the entries of a ConfigMap, that lbd does not read. */

import { ALL_POOLS } from './misreadings.ts';
import { quote } from './problem.ts';
import type { ConfigProblem } from './types.ts';

/** Matches backups, temporary files, and files that an administrator disabled by renaming them. lbd ignores these silently. */
export const BACKUP_FILE_NAME =
  /^[.#]|^readme|~$|\.(?:bak|old|orig|save|sw[a-p]|tmp|off|disabled|example|sample|(?:dpkg|ucf)-\w+|rpm\w+|\d+)$/i;
/** Matches less usual names of backups, such as `pools.toml.backup-may` or `old`, and notes and credentials. */
const PROBABLY_NO_SETTINGS =
  /(?:^|\.|toml[-_])(?:bak|backups?|old|orig|copy|archive|disabled|\d{4})(?![a-z])(?!.*\.(?:conf|ya?ml)$)|\.(?:md|pem|crt|key)$/i;
const SETTINGS_ENTRY = /\.(?:toml|conf|ya?ml)$/i;

/** Reports something that lbd does not read. Settings are a misreading that suspends all pools, because they may restrict any. */
export function skippedFile(file: string, message: string, hasSettings: boolean): ConfigProblem {
  const problem = { file, line: undefined, key: '', message };
  return hasSettings
    ? { ...problem, severity: 'error', suspends: ALL_POOLS }
    : { ...problem, severity: 'warning' };
}

export function mayHaveSettings(name: string): boolean {
  return !BACKUP_FILE_NAME.test(name) && !PROBABLY_NO_SETTINGS.test(name);
}

/** Reports an entry other than `lbd.toml` in the ConfigMap whose title or manifest is `file`. */
export function skippedEntry(file: string, entry: string): ConfigProblem {
  const message = `the entry ${quote(entry)} has no effect: lbd reads only "lbd.toml"; move its settings there, or remove it`;
  return skippedFile(file, message, SETTINGS_ENTRY.test(entry) && mayHaveSettings(entry));
}
