/**
 * Removes the parts of an import that have no effect, mostly because a pool or peer was left out. lbd would refuse them as mistakes.
 * Removing them changes no route and no VIP.
 */

import type { ConfigProblem } from '../../config/types.ts';
import { parseRange } from '../../lib/ip.ts';
import { overlapsAny } from './addresses.ts';
import type { AdvertiseTable, PoolTable, Tables } from './types.ts';

/** Removes exclusions outside their pool, the names of missing pools and peers from rules, and the rules that name only those. */
export function withoutDeadEntries(tables: Tables): Tables {
  const { pool, bgp } = tables;
  const poolNames = new Set(pool.map(({ name }) => name));
  const peerNames = new Set(bgp?.peer.map(({ name, address }) => name ?? address));
  const prune = (rule: AdvertiseTable): readonly AdvertiseTable[] => {
    const pools = rule.pools?.filter((name) => poolNames.has(name));
    const peers = rule.peers?.filter((name) => peerNames.has(name));
    if (pools?.length === 0 || peers?.length === 0) return [];
    const isIntact = pools?.length === rule.pools?.length && peers?.length === rule.peers?.length;
    return [isIntact ? rule : { ...rule, pools, peers }];
  };
  return {
    ...tables,
    pool: pool.map(withoutDeadExclusions),
    bgp: bgp && { ...bgp, advertise: withoutDeadEnd(bgp.advertise.flatMap(prune)) },
  };
}

/** Removes the last rules while they set nothing, since lbd advertises unmatched routes anyway. */
function withoutDeadEnd(rules: readonly AdvertiseTable[]): readonly AdvertiseTable[] {
  const last = rules.findLastIndex(
    (rule) => (rule.withhold ?? rule.communities ?? rule.local_pref ?? rule.prepend) !== undefined,
  );
  return rules.slice(0, last + 1);
}

function withoutDeadExclusions(pool: PoolTable): PoolTable {
  if (pool.exclude === undefined) return pool;
  const overlapsPool = overlapsAny(pool.addresses);
  const exclude = pool.exclude.filter((entry) => {
    const range = parseRange(entry);
    return !range.ok || overlapsPool(range.value);
  });
  return { ...pool, exclude: exclude.length === 0 ? undefined : exclude };
}

/**
 * Removes what the parser reports about rules that it has loaded: a whole rule if an earlier one shadows it or its pools lack its
 * `family`, a `local_pref` that reaches no iBGP peer, and a `prepend` that reaches no eBGP peer. Returns undefined if there is
 * nothing to remove.
 */
export function withoutDeadRules(tables: Tables, problems: readonly ConfigProblem[]): Tables | undefined {
  const { bgp } = tables;
  if (bgp === undefined) return undefined;
  const severities = new Map(problems.map(({ key, severity }) => [key, severity]));
  const advertise = bgp.advertise.flatMap((rule, index) => {
    const path = `bgp.advertise[${index}]`;
    if (severities.has(path) || severities.has(`${path}.family`)) return [];
    if (severities.has(`${path}.prepend`)) return { ...rule, prepend: undefined };
    return severities.get(`${path}.local_pref`) === 'error' ? { ...rule, local_pref: undefined } : rule;
  });
  const isChanged = bgp.advertise.some((rule, index) => rule !== advertise[index]);
  return isChanged ? { ...tables, bgp: { ...bgp, advertise } } : undefined;
}
