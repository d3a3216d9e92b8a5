import { type Ip, type IpRange, isInRanges, overlapFinder } from '../lib/ip.ts';
import { field, type PoolProblem, parsedRanges } from './pools.ts';
import { quote } from './problem.ts';
import { MAX_VIPS_PER_SERVICE } from './schema/pool-schema.ts';
import type { PoolConfig } from './types.ts';

export function selectsNamespaces(pools: readonly PoolConfig[]): boolean {
  return pools.some(({ rules }) => rules?.namespaceSelector !== undefined);
}

/** True if `ip` is in the pool's ranges and not excluded. */
export function poolContains({ ranges, rules }: PoolConfig, ip: Ip): boolean {
  return isInRanges(ip, ranges) && !isInRanges(ip, rules?.exclude ?? []);
}

/** Checks `confine`, `multi` and `reserve` against the rest of their pool. Skips values of the wrong type. */
export function ruleProblems(pools: unknown): readonly PoolProblem[] {
  if (!Array.isArray(pools)) return [];
  return pools.flatMap((pool: unknown, index) => {
    const keyProblems = [...confineProblems(pool, index), ...multiProblems(pool, index)];
    const addresses = parsedRanges(field(pool, 'addresses')).map(({ range }) => range);
    if (addresses.length === 0) return keyProblems;
    const overlapsPool = overlapFinder(addresses);
    return [...keyProblems, ...reservationsOutsidePool(pool, index, overlapsPool)];
  });
}

/** Rejects `confine`, which keeps a pool's namespaces out of other pools, if the pool selects no namespaces. */
function confineProblems(pool: unknown, index: number): readonly PoolProblem[] {
  const namespaces = field(pool, 'namespaces');
  const hasNamespaces = Array.isArray(namespaces) ? namespaces.length > 0 : namespaces !== undefined;
  if (field(pool, 'confine') !== true || hasNamespaces || field(pool, 'namespace_selector') !== undefined)
    return [];
  const message = 'expected namespaces or namespace_selector in the same pool, got neither';
  return [{ severity: 'error', path: ['pool', index, 'confine'], message }];
}

function multiProblems(pool: unknown, index: number): readonly PoolProblem[] {
  if (field(pool, 'multi') !== true) return [];
  const addresses = field(pool, 'addresses');
  const problems: PoolProblem[] = [];
  const report = (key: string, message: string) =>
    problems.push({ severity: 'error', path: ['pool', index, key], message });
  if (Array.isArray(addresses) && addresses.length > MAX_VIPS_PER_SERVICE) {
    const text = `expected at most ${MAX_VIPS_PER_SERVICE} entries with multi, got ${addresses.length}`;
    report('addresses', text);
  }
  if (field(pool, 'order') === 'balanced')
    report('order', 'expected "lowest" with multi, which allocates a VIP from each entry, got "balanced"');
  return problems;
}

function reservationsOutsidePool(
  pool: unknown,
  index: number,
  overlapsPool: (range: IpRange) => boolean,
): readonly PoolProblem[] {
  const reserve = field(pool, 'reserve');
  if (typeof reserve !== 'object' || reserve === null) return [];
  return Object.entries(reserve).flatMap(([service, addresses]) =>
    parsedRanges(addresses).flatMap(({ text, range, position }): readonly PoolProblem[] => {
      if (range.first !== range.last || overlapsPool(range)) return [];
      const message = `expected an address of this pool, got ${quote(text)}`;
      return [{ severity: 'error', path: ['pool', index, 'reserve', service, position], message }];
    }),
  );
}
