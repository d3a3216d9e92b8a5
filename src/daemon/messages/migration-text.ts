import { listNames } from '../../lib/text/list-names.ts';
import type { MigrationStatus } from '../types.ts';

const MAX_NAMES = 5;

/** The line for `lbctl status` and the status ConfigMap. */
export function migrationText({ from, hosts, missing }: MigrationStatus): string {
  const [beside = `running beside ${from}`] = listed(`running beside ${from} on`, hosts);
  return `${beside}: ${readinessText(missing)}`;
}

export function readinessText(missing: readonly string[]): string {
  return missing.length === 0 ? 'ready for the switch' : `do not switch yet: ${missing.join('; ')}`;
}

/** Returns the text followed by the first few names, or nothing if there are no names. */
export function listed(text: string, names: readonly string[]): readonly string[] {
  return names.length === 0 ? [] : [`${text} ${listNames(names, MAX_NAMES)}`];
}
