/** Judges the files in a drop-in directory, and the entries of a ConfigMap, that lbd does not read. */

import { ALL_POOLS } from './misreadings.ts';
import { quote } from './problem.ts';
import type { ConfigProblem } from './types.ts';

/** Matches backups, temporary files, and files that an administrator disabled by renaming them. lbd ignores these silently. */
export const BACKUP_FILE_NAME =
  /^[.#]|^readme|~$|\.(?:bak|old|orig|save|sw[a-p]|tmp|off|disabled|example|sample|(?:dpkg|ucf)-\w+|rpm\w+|\d+)$/i;
/** Matches less usual names of backups, such as `old` or `2026`. */
const PROBABLY_BACKUP =
  /(?:^|\.|toml[-_])(?:bak|backups?|old|orig|copy|archive|disabled|\d{4})(?![a-z])(?!.*\.(?:conf|ya?ml)$)/i;
/** Matches the extensions of settings, with typos of `.toml` and Notepad's `.toml.txt`. Any other suffix after `.toml` marks a copy. */
const SETTINGS_EXTENSION = /\.(?:[toml]{3,5}|toml\.txt|conf|cfg|ini|ya?ml)\s*$/i;

/** Reports something that lbd does not read. Settings are a misreading that suspends all pools, because they may restrict any. */
export function skippedFile(file: string, message: string, hasSettings: boolean): ConfigProblem {
  const problem = { file, line: undefined, key: '', message };
  return hasSettings
    ? { ...problem, severity: 'error', suspends: ALL_POOLS }
    : { ...problem, severity: 'warning' };
}

export function mayHaveSettings(name: string): boolean {
  return !isBackupName(name) && (SETTINGS_EXTENSION.test(name) || !name.includes('.'));
}

export function isBackupName(name: string): boolean {
  return BACKUP_FILE_NAME.test(name) || PROBABLY_BACKUP.test(name);
}

/** Reports an entry other than `lbd.toml` in the ConfigMap whose title or manifest is `file`. */
export function skippedEntry(file: string, entry: string): ConfigProblem {
  const message = `the entry ${quote(entry)} has no effect: lbd reads only "lbd.toml"; move its settings there, or remove it`;
  return skippedFile(file, message, SETTINGS_EXTENSION.test(entry) && mayHaveSettings(entry));
}
