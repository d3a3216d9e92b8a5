/** Translates one VIP's forwarding state into map elements, and back into its owners after a restart of lbd. */

import { STATIC_NEIGHBOUR_PREFIXES } from '../../iface/netlink/netlink-neighbours.ts';
import type { IfIndex } from '../../iface/types.ts';
import { familyOf, type Ip, prefixContains } from '../../lib/ip.ts';
import { HISTORY_MAPS, type MapElement, type MapName } from './former-host-table.ts';
import { isOtherHost, type NextHops, type OwnerHost } from './owner-history.ts';
import { elementTimeoutMs } from './reset-delay.ts';

/** The previous owners to which one VIP's packets are forwarded, and the NIC. */
export type VipElements = NextHops & {
  readonly ifIndex: IfIndex;
  /** This host owns the VIP now. */
  readonly isOwnVip: boolean;
  /** If the VIP has returned to this host: the next host in the earlier order of owners. */
  readonly beforeReturn: Ip | undefined;
  /** An unavailable next host whose connections are not reset yet. */
  readonly awaited: { readonly host: Ip; readonly remainingMs: number } | undefined;
  /** In the order of the search. */
  readonly owners: readonly OwnerHost[];
  /** The first of the `owners` that has lost its rules. All later ones have too. */
  readonly lostRules: Ip | undefined;
};

export function elementsOf(ip: Ip, programmed: VipElements | undefined): readonly MapElement[] {
  if (programmed === undefined) return [];
  const { ifIndex, lastHost, hostBefore, newOwner, beforeReturn, awaited, owners, lostRules } = programmed;
  const elements: MapElement[] = [];
  const add = (map: MapName, host: Ip | undefined) => host && elements.push({ map, ip, ifIndex, host });
  if (lastHost && prefixContains(STATIC_NEIGHBOUR_PREFIXES[familyOf(ip)], lastHost))
    add('no-relay', lastHost);
  add('last-host', lastHost);
  add('host-before', hostBefore);
  add('new-owner', newOwner);
  add('before-return', beforeReturn);
  add('lost-rules', lostRules);
  if (awaited !== undefined) {
    const timeoutMs = elementTimeoutMs(awaited.remainingMs);
    elements.push({ map: 'awaited-host', ip, ifIndex, host: awaited.host, timeoutMs });
  }
  // A single other owner can be read from the elements above.
  if (owners.filter(isOtherHost).length > 1)
    for (const [index, host] of owners.toReversed().entries())
      if (host !== 'unknown') add(`owner-${index}`, host === 'here' ? ip : host);
  return elements;
}

/** A sequence of owners, oldest first, that leads to the VIP's `elements`. `isHeld`: this host has the VIP. */
export function ownersFrom(ip: Ip, elements: readonly MapElement[], isHeld: boolean): readonly OwnerHost[] {
  const hostIn = (map: MapName) => elements.find((element) => element.map === map)?.host;
  const saved = HISTORY_MAPS.map(hostIn);
  const owners = saved
    .slice(0, saved.findLastIndex((host) => host !== undefined) + 1)
    .flatMap((host): readonly OwnerHost[] => {
      if (host === undefined) return ['unknown'];
      if (host === ip) return ['here'];
      return host === hostIn('before-return') ? [host, 'here'] : [host];
    });
  if (owners.length > 0) return isHeld ? [...owners, 'here'] : owners;
  const lastHost = hostIn('last-host') ?? hostIn('awaited-host');
  const inferred: readonly (OwnerHost | undefined)[] = isHeld
    ? [lastHost, 'here']
    : [hostIn('host-before'), 'here', hostIn('new-owner') ? undefined : 'unknown', lastHost];
  return inferred.filter((host) => host !== undefined);
}
