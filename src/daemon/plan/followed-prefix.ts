import { isInPool, locate, type Pools } from '../../ipam/pools.ts';
import type { Ingress } from '../../kube/types.ts';
import { MOST_ADDRESSES } from '../../lib/annotation-parsers.ts';
import { isUniqueLocal, networkOf, withPrefix } from '../../lib/host-part.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, parseIp } from '../../lib/ip.ts';

/**
 * The addresses of a Service with host parts after a prefix change. Hosts do not see the same prefixes: one that rebooted never learns a
 * deprecated one, and gossip does not say which are deprecated. So the rule depends on who has the prefix of an address:
 *
 *   prefix of the address                           address with the present prefix   the address itself
 *   only on hosts outside the present network       not added                         stays
 *   preferred on this host as well                  added first, if it is missing     stays
 *   deprecated here, or only on other hosts         first                             stays
 *   on no living host                               first                             is removed
 *
 * A unique local address never replaces a global one: the router may be about to get another prefix. Pure.
 */
export type Networks = {
  /** The network in which this host gives out addresses. */
  readonly present: Prefix;
  /** As text: the networks that are not deprecated on this host. */
  readonly preferred: ReadonlySet<string>;
  /** Those of all living hosts, deprecated or not. */
  readonly existing: ReadonlySet<string>;
  /** Those that this host lacks, of hosts that are not in the present one. They may be on another link. */
  readonly foreign: ReadonlySet<string>;
};

export function followPrefix(
  ingress: readonly Ingress[],
  networks: Networks,
  pools: Pools,
): readonly Ingress[] {
  const found = new Map<string, Ingress>();
  const former: string[] = [];
  const add = (entry: Ingress, key = entry.ip ?? entry.hostname ?? '') => {
    if (!found.has(key)) found.set(key, entry);
  };
  for (const entry of ingress) {
    const ip = entry.ip === undefined ? undefined : parseIp(entry.ip);
    const successor = ip && successorOf(ip, networks, pools);
    if (ip === undefined || successor === undefined) {
      add(entry);
      continue;
    }
    const network = formatPrefix(networkOf(ip));
    // Hosts may disagree on which of two preferred prefixes is newer. The order must not change with the allocator.
    const keepsOrder = networks.preferred.has(network) && ingress.some((each) => each.ip === successor);
    if (!keepsOrder) add({ ...entry, ip: successor });
    if (!networks.existing.has(network)) continue;
    add(entry, ip);
    former.push(ip);
  }
  // Prefixes can stay valid for weeks. The oldest ones make room, or an IPv4 address behind them would be cut off.
  for (const ip of former.toReversed()) if (found.size > MOST_ADDRESSES) found.delete(ip);
  return [...found.values()];
}

/** The address with the present prefix; undefined when `ip` has it, or stays as it is. */
function successorOf(ip: Ip, { present, foreign }: Networks, pools: Pools): Ip | undefined {
  if (familyOf(ip) === 'v4' || isInPool(locate(pools, ip)) || foreign.has(formatPrefix(networkOf(ip))))
    return undefined;
  const successor = withPrefix(ip, present);
  const isOfPool = locate(pools, successor).range?.pool.network !== undefined;
  return isOfPool && (isUniqueLocal(ip) || !isUniqueLocal(successor)) ? successor : undefined;
}
