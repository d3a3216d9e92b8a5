/** Interprets the exit status of packaging/image/host.sh, whose header has the contract, and that of on-host, which runs it. */

import type { NodeRecord } from './node-records.ts';

/**
 * | kind       | meaning                                                               |
 * | other-lbd  | the host has an lbd that the installer did not put there; no change   |
 * | no-systemd | the host cannot run the script; no change                             |
 * | no-start   | lbd's files are in place, but lbd did not start                       |
 * | kept-files | lbd is removed, but files of others remain, which `summary` describes |
 */
export type HostOutcome =
  | { readonly kind: 'done' | 'failed' | 'other-lbd' | 'no-systemd' | 'no-start'; readonly output: string }
  | { readonly kind: 'kept-files'; readonly output: string; readonly summary: string };

const KINDS: Readonly<Record<number, HostOutcome['kind']>> = {
  0: 'done',
  3: 'other-lbd',
  4: 'kept-files',
  5: 'no-start',
  125: 'no-systemd',
};

/** The script writes only to `stdout`. `stderr` is from on-host and systemd-run. */
export function outcomeOf(status: number, stdout: string, stderr: string): HostOutcome {
  const kind = KINDS[status] ?? 'failed';
  const output = `${stdout}${stderr}`.trim();
  if (kind !== 'kept-files') return { kind, output };
  return { kind, output, summary: stdout.trimEnd().split('\n').at(-1) ?? '' };
}

/** The node's record after a removal that did not fail. The uninstall Job prints its reason. */
export function removalRecord(outcome: HostOutcome): NodeRecord {
  if (outcome.kind === 'other-lbd') return { state: 'kept', reason: outcome.output };
  return outcome.kind === 'kept-files' ? { state: 'removed', reason: outcome.summary } : { state: 'removed' };
}
