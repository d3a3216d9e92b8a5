/**
 * Decides where other hosts stand in the search for a connection. The role that a host gossips is not enough:
 *
 *   the host                                      is tried            because
 *   answers probes again, but does not gossip     not at all          it may have rebooted, and would drop or reset the packets
 *   has just begun to forward, or gossips again   in order and last   hosts update at different times, and some still skip it
 */

import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { SearchPosition } from './buckets.ts';
import type { SearchRole } from './facts.ts';

/** The time in which all hosts learn that a host forwards, and update their rules. */
export const JOIN_MS = 1_000;

/** A member in one subnet. The IP alone is ambiguous, because a renamed host is listed twice. */
type Host = { readonly name: MemberName; readonly ip: Ip };

export class SearchRoles {
  /** Bounded by `retain()` to the gossip members. */
  readonly #hosts = new Map<string, { readonly position: SearchPosition; readonly joinsUntil?: Instant }>();

  recordUnreachable(host: Host): void {
    this.#hosts.set(keyOf(host), { position: { searchRole: 'unknown' } });
  }

  /** Records the role that a reachable host has last gossiped, and returns its position. */
  observe(host: Host, gossiped: SearchRole, isGossiping: boolean, now: Instant): SearchPosition {
    const known = this.#hosts.get(keyOf(host));
    const formerRole = known?.position.searchRole;
    const searchRole = formerRole === 'unknown' && !isGossiping ? 'unknown' : gossiped;
    if (searchRole === formerRole && known?.joinsUntil !== undefined && now < known.joinsUntil)
      return known.position;
    const isJoining = searchRole === 'passes-on' && formerRole !== undefined && formerRole !== searchRole;
    const position: SearchPosition = { searchRole, ...(isJoining && { formerRole }) };
    this.#hosts.set(keyOf(host), { position, ...(isJoining && { joinsUntil: after(now, JOIN_MS) }) });
    return position;
  }

  /** Forgets all other hosts. */
  retain(hosts: readonly Host[]): void {
    const kept = new Set(hosts.map(keyOf));
    for (const key of this.#hosts.keys()) if (!kept.has(key)) this.#hosts.delete(key);
  }

  /** The first time after `now` at which a position changes by itself. */
  deadline(now: Instant): Instant {
    return this.#hosts
      .values()
      .reduce(
        (first, { joinsUntil = NEVER }) => (joinsUntil > now ? earliest(first, joinsUntil) : first),
        NEVER,
      );
  }
}

function keyOf({ name, ip }: Host): string {
  return `${name} ${ip}`;
}
