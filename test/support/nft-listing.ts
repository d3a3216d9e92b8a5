import type { LabHost } from './lab/lab-host.ts';

/** `nft list table` cannot name lbd's tables (ADR 21), so tests cut them out of `nft list ruleset`. */

/**
 * What `nft list` would print for `what`, such as `table netdev lbd` or `set ip lbd-egress inside`; empty when there is no such object. The
 * table's name may or may not end with a space.
 */
export function cutOut(ruleset: string, what: string): string {
  const [kind, family, name, member] = what.split(' ');
  const table = new RegExp(`^table ${family} ${name} +\\{.*?^\\}\n`, 'ms').exec(ruleset)?.[0] ?? '';
  if (member === undefined) return table;
  return new RegExp(`^\t${kind} ${RegExp.escape(member)} \\{.*?^\t\\}\n`, 'ms').exec(table)?.[0] ?? '';
}

/** The same for the present rules of a host. `options`: those of nft. */
export async function listed(host: LabHost, what: string, ...options: readonly string[]): Promise<string> {
  const [, family = ''] = what.split(' ');
  const { stdout } = await host.run(['nft', ...options, 'list', 'ruleset', family], { mayFail: true });
  return cutOut(stdout, what);
}
