/** Judges the files in a drop-in directory, and the entries of a ConfigMap, that lbd does not read. */

import { ALL_POOLS } from './misreadings.ts';
import { quote } from './problem.ts';
import { configTables } from './schema/tables.ts';
import type { ConfigProblem } from './types.ts';

/** Matches backups, temporary files, and files that an administrator disabled by renaming them. lbd ignores these silently. */
export const BACKUP_FILE_NAME =
  /^[.#]|^readme|~$|\.(?:bak|old|orig|save|sw[a-p]|tmp|off|disabled|example|sample|(?:dpkg|ucf)-\w+|rpm\w+|\d+)$/i;
/** Matches less usual names of backups, such as `old` or `2026`. */
const PROBABLY_BACKUP =
  /(?:^|\.|toml[-_])(?:bak|backups?|old|orig|copy|archive|disabled|\d{4})(?![a-z])(?!.*\.(?:conf|ya?ml)$)/i;
/** Matches the extensions of settings, with typos of `.toml` and Notepad's `.toml.txt`. Any other suffix after `.toml` marks a copy. */
const SETTINGS_EXTENSION = /\.(?:[toml]{3,5}|toml\.txt|conf|cfg|ini|ya?ml)\s*$/i;
/** Matches the first name in a TOML header or assignment. */
const TOML_NAME =
  /^[ \t]*(?:\[\[?[ \t]*["']?(?<table>\w+)["']?[ \t]*[.\]]|["']?(?<key>\w+)["']?(?:\.[^\s=]+)?[ \t]*=)/gm;
const TOP_LEVEL_YAML_KEY = /^(?<table>\w+):/gm;

/** A file or ConfigMap entry that lbd does not read. */
export type SkippedText = { readonly name: string; readonly text: string };

/** Reports something that lbd does not read. Settings are a misreading that suspends all pools, because they may restrict any. */
export function skippedFile(file: string, message: string, hasSettings: boolean): ConfigProblem {
  const problem = { file, line: undefined, key: '', message };
  return hasSettings
    ? { ...problem, severity: 'error', suspends: ALL_POOLS }
    : { ...problem, severity: 'warning' };
}

/** Whether the text names one of lbd's tables or keys. It is not parsed, because settings with a syntax error count too. */
export function containsSettings({ name, text }: SkippedText): boolean {
  const tables = configTables();
  const tableNames = new Set(tables.map(({ path }) => path[0]));
  const keyNames = new Set(tables.flatMap(({ path, keys }) => [...path, ...keys]));
  const patterns = /\.ya?ml$/i.test(name) ? [TOML_NAME, TOP_LEVEL_YAML_KEY] : [TOML_NAME];
  return patterns.some((pattern) =>
    text
      .matchAll(pattern)
      .some(({ groups: { table = '', key = '' } = {} }) => tableNames.has(table) || keyNames.has(key)),
  );
}

/** False for the names of copies, and for extensions that settings do not have. */
export function mayHaveSettings(name: string): boolean {
  return !isBackupName(name) && (SETTINGS_EXTENSION.test(name) || !name.includes('.'));
}

export function isBackupName(name: string): boolean {
  return BACKUP_FILE_NAME.test(name) || PROBABLY_BACKUP.test(name);
}

/** Reports an entry other than `lbd.toml` in the ConfigMap whose title or manifest is `file`. */
export function skippedEntry(file: string, entry: SkippedText): ConfigProblem {
  const { name } = entry;
  const message = `the entry ${quote(name)} has no effect: lbd reads only "lbd.toml"; move its settings there, or remove it`;
  return skippedFile(
    file,
    message,
    SETTINGS_EXTENSION.test(name) && mayHaveSettings(name) && containsSettings(entry),
  );
}
