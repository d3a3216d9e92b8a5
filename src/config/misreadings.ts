/**
 * A misreading is valid text that cannot mean what lbd would do with it, such as a rule for a pool that does not exist. It is an
 * error, but a start with such a file must not take VIPs down. So the configuration loads, and its user decides:
 *
 *   a check                refuses it
 *   a reload, a revision   refuses it, unless lbd already runs with it and its file is unchanged (`ConfigSource`)
 *   a start                accepts it, reports it, and suspends the pools that the text may have been meant to restrict
 *
 * A suspended pool allocates no VIP (`ipam/choose.ts`), and only its older Services are advertised (`SuspendedRoutes`). The
 * last sound BGP rules still apply to it (`FormerRules`).
 */

import { nameMatcher } from '../lib/text/glob.ts';
import type { Config, ConfigProblem, LoadedConfig } from './types.ts';

/** Values of `suspends`. */
export const ALL_POOLS: readonly string[] = ['*'];
export const NO_POOLS: readonly string[] = [];

export function misreadingsOf({ warnings }: Pick<LoadedConfig, 'warnings'>): readonly ConfigProblem[] {
  return warnings.filter(({ severity }) => severity === 'error');
}

export function withSuspendedPools(config: Config, problems: readonly ConfigProblem[]): Config {
  const isSuspended = nameMatcher([...new Set(problems.flatMap(({ suspends = NO_POOLS }) => suspends))]);
  const suspendedPools = config.pools.map(({ name }) => name).filter(isSuspended);
  return suspendedPools.length === 0 ? config : { ...config, suspendedPools };
}
