/**
 * The VIPs whose unknown connections this host searches for: those that are active-active, or were within the last day. All hosts must
 * agree on them. A forwarded packet does not show which search it is in, so a host without a rule for the VIP sends it to the VIP's
 * previous owners, and it may never reach its host.
 *
 * The Services show only the active VIPs. So a host saves and gossips the former ones that it saw itself, and also searches for those
 * that others gossip. It neither saves nor repeats the latter, or hosts would keep each other's entries from expiring.
 *
 * A connection that is not on the owner can still be reset if a host missed the mode and the VIP is beyond the limit of the gossiped set,
 * or if a packet arrives while only some hosts have changed from this search to that of previous owners.
 */

import type { Peers } from '../../election/peers.ts';
import { fairOrder, tenantOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { FactSet } from '../../placement/facts/fact-set.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import { OWNER_EXPIRY_MS } from '../keep-connections/owner-history.ts';
import type { Addresses, SpreadPort } from './spread-ports.ts';

export type RecentVip = {
  readonly ports: readonly SpreadPort[];
  readonly tenant: string;
  /** When the VIP stopped being active-active. Undefined while it is, or if only other hosts know. */
  readonly endedAt?: Instant | undefined;
};

export type RecentVips = ReadonlyMap<Ip, RecentVip>;

/** Maximum number of formerly active-active VIPs to remember. Above it, VIPs that no longer have a Service are forgotten. */
const MAX_FORMER_VIPS = 10_000;

/** Adds to the `active` VIPs the `previous` ones that may still have connections on several hosts. */
export function withFormerVips(
  active: RecentVips,
  previous: RecentVips,
  isWanted: (ip: Ip) => boolean,
  now: Instant,
): RecentVips {
  const vips = new Map(active);
  let formerCount = previous.keys().reduce((count, ip) => count + Number(!active.has(ip)), 0);
  for (const [ip, vip] of previous) {
    if (active.has(ip)) continue;
    if (expiryOf(vip) <= now || (formerCount > MAX_FORMER_VIPS && !isWanted(ip))) formerCount--;
    else vips.set(ip, { ...vip, ports: hashedPorts(vip), endedAt: vip.endedAt ?? now });
  }
  return vips;
}

/** Stands for the ports of a gossiped VIP whose source ports are hashed. A search does not look at the destination port. */
const ANY_TCP_PORT: SpreadPort = { protocol: IPPROTO_TCP, port: 0, by: 'connection' };

/** What this host gossips about its own former VIPs. Only the first ones may fit, so namespaces take turns. */
export function formerVipSubjects(own: RecentVips, isWanted: (ip: Ip) => boolean): readonly string[] {
  const former = own.entries().filter(([ip, { endedAt }]) => endedAt !== undefined && isWanted(ip));
  return fairOrder(former, ([, { tenant }]) => tenant).map(([ip, vip]) =>
    subjectOf(ip, hashedPorts(vip).length > 0 ? 'connection' : 'client'),
  );
}

/** The hash decides the order of a search, so hosts must agree on it too. */
function subjectOf(ip: Ip, hashBy: SpreadPort['by']): string {
  return hashBy === 'connection' ? ip : `${ip} by ${hashBy}`;
}

/** The sets of former VIPs that other hosts gossip. A host that is down cannot withdraw its set, so it does not count. */
export function formerVipSets({ others }: Peers): readonly FactSet[] {
  return others.flatMap(({ facts, isConfirmedDown }) => (!isConfirmedDown && facts.formerSpreadVips) || []);
}

/** Those of the `addresses` that are in any of the gossiped `sets`. */
export function gossipedVips(addresses: Addresses, sets: readonly FactSet[]): RecentVips {
  const vips = new Map<Ip, RecentVip>();
  if (sets.length === 0) return vips;
  const isGossiped = FactSet.union(sets);
  for (const { ip, kind, services } of addresses) {
    if (kind !== 'local') continue;
    const ports = isGossiped(subjectOf(ip, 'connection')) ? [ANY_TCP_PORT] : [];
    if (ports.length > 0 || isGossiped(subjectOf(ip, 'client')))
      vips.set(ip, { ports, tenant: tenantOf(services) });
  }
  return vips;
}

/** Adds the `gossiped` VIPs to this host's `own`. If hosts last saw a former VIP with different hashes, all use the source ports. */
export function withGossipedVips(own: RecentVips, gossiped: RecentVips): RecentVips {
  const vips = new Map(own);
  for (const [ip, vip] of gossiped) {
    const known = own.get(ip);
    if (known === undefined) vips.set(ip, vip);
    else if (known.endedAt !== undefined && known.ports.length === 0)
      vips.set(ip, { ...known, ports: vip.ports });
  }
  return vips;
}

/** At most one port, which is enough to record whether source ports are hashed. */
export function hashedPorts({ ports }: RecentVip): readonly SpreadPort[] {
  const port = ports.find(({ by }) => by === 'connection');
  return port === undefined ? [] : [port];
}

export function firstExpiryOf(vips: RecentVips): Instant {
  return vips.values().reduce((first, vip) => earliest(first, expiryOf(vip)), NEVER);
}

function expiryOf({ endedAt }: RecentVip): Instant {
  return endedAt === undefined ? NEVER : after(endedAt, OWNER_EXPIRY_MS);
}
