/**
 * Rewrites a Service's IPv6 VIPs after the network's prefix changes; the host part of each VIP stays. Hosts may see different
 * prefixes: a rebooted host never learns a deprecated one, and gossip does not say which are deprecated. So:
 *
 *   the VIP's prefix is                             VIP with the current prefix       old VIP
 *   only on hosts outside the current network       not added                         stays
 *   preferred on this host as well                  added first, if it is missing     stays
 *   deprecated here, or only on other hosts         first                             stays
 *   on no live host                                 first                             is removed
 *
 * A ULA never replaces a global VIP, because the router may be about to get a new prefix. Pure.
 */

import { isInPool, locate, type Pools } from '../../ipam/pools.ts';
import type { Ingress } from '../../kube/types.ts';
import { MAX_SERVICE_VIPS } from '../../lib/annotation-parsers.ts';
import { isUniqueLocal, networkOf, withPrefix } from '../../lib/host-part.ts';
import { familyOf, formatPrefix, type Ip, type Prefix, parseIp } from '../../lib/ip.ts';

export type KnownPrefixes = {
  /** The IPv6 prefix from which this host currently allocates VIPs. */
  readonly currentPrefix: Prefix;
  /** The prefixes that are not deprecated on this host, as text. */
  readonly preferred: ReadonlySet<string>;
  /** The IPv6 prefixes of all live hosts, deprecated or not. */
  readonly existing: ReadonlySet<string>;
  /** IPv6 prefixes of the hosts that do not have this host's current prefix. Those hosts may be on another link. */
  readonly foreign: ReadonlySet<string>;
};

export function followPrefix(
  ingress: readonly Ingress[],
  networks: KnownPrefixes,
  pools: Pools,
): readonly Ingress[] {
  const ingressByKey = new Map<string, Ingress>();
  const oldIps: string[] = [];
  const add = (entry: Ingress, key = entry.ip ?? entry.hostname ?? '') => {
    if (!ingressByKey.has(key)) ingressByKey.set(key, entry);
  };
  for (const entry of ingress) {
    const ip = entry.ip === undefined ? undefined : parseIp(entry.ip);
    const rewrittenIp = ip && rewrittenIpOf(ip, networks, pools);
    if (ip === undefined || rewrittenIp === undefined) {
      add(entry);
      continue;
    }
    const network = formatPrefix(networkOf(ip));
    // Keep the order if the status has VIPs in two valid prefixes. Hosts may disagree on which is newer, and would swap them.
    const keepsOrder = networks.preferred.has(network) && ingress.some((each) => each.ip === rewrittenIp);
    if (!keepsOrder) add({ ...entry, ip: rewrittenIp });
    if (!networks.existing.has(network)) continue;
    add(entry, ip);
    oldIps.push(ip);
  }
  // Drop VIPs in old prefixes, oldest first, if the status is full. Old prefixes can last weeks, and must not push out the IPv4 VIP.
  for (const ip of oldIps.toReversed()) if (ingressByKey.size > MAX_SERVICE_VIPS) ingressByKey.delete(ip);
  return [...ingressByKey.values()];
}

/** Returns `ip` with the current IPv6 prefix. Undefined if it already has that prefix or must not change. */
function rewrittenIpOf(ip: Ip, { currentPrefix, foreign }: KnownPrefixes, pools: Pools): Ip | undefined {
  if (familyOf(ip) === 'v4' || isInPool(locate(pools, ip)) || foreign.has(formatPrefix(networkOf(ip))))
    return undefined;
  const rewrittenIp = withPrefix(ip, currentPrefix);
  const isInPrefixPool = locate(pools, rewrittenIp).range?.pool.network !== undefined;
  return isInPrefixPool && (isUniqueLocal(ip) || !isUniqueLocal(rewrittenIp)) ? rewrittenIp : undefined;
}
