/**
 * The VIPs whose unknown connections this host searches for: those that are active-active, or were within the last day. All hosts must
 * agree on them, because a search ends with a reset at a host that has no rule for the VIP.
 */

import type { Ip } from '../../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { OWNER_EXPIRY_MS } from '../keep-connections/owner-history.ts';
import type { SpreadPort } from './spread-ports.ts';

export type RecentVip = {
  readonly ports: readonly SpreadPort[];
  readonly tenant: string;
  /** When the VIP stopped being active-active. Undefined while it is. */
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
