/**
 * Decides for how long the search drops a packet that no host knows, instead of resetting its connection: a host that has just gone
 * silent may return with it.
 *
 * Any host can be the last of a search, and hosts update their rules at different times. So the delay begins when gossip stops, which is
 * before probes make any host skip the silent one, and it does not end early when that host returns.
 */

import type { Peer } from '../../election/peers.ts';
import { type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import { hasLostConnections, RESET_DELAY_MS } from '../keep-connections/reset-delay.ts';

type HostState = { readonly isGossiping: boolean; readonly until: Instant; readonly subnet: Prefix };

export class ResetDelays {
  /** By member and IP. Bounded by the gossip members. */
  #hosts = new Map<string, HostState>();
  #awaited: readonly HostState[] = [];

  update(peers: readonly Peer[], now: Instant): void {
    const previous = this.#hosts;
    this.#hosts = new Map();
    for (const peer of peers) {
      if (hasLostConnections(peer)) continue;
      for (const { ip, subnet, isGossiping } of peer.addresses) {
        const key = `${peer.name} ${ip}`;
        const before = previous.get(key);
        const until =
          before?.isGossiping && !isGossiping ? after(now, RESET_DELAY_MS) : (before?.until ?? now);
        this.#hosts.set(key, { isGossiping, until, subnet });
      }
    }
    this.#awaited = [...this.#hosts.values()].filter(({ until }) => until > now);
  }

  /** The remaining delay for the VIP's connections, or 0. */
  remainingMs(vip: Ip, now: Instant): number {
    const inSubnet = this.#awaited.filter(({ subnet }) => prefixContains(subnet, vip));
    return Math.max(0, ...inSubnet.map(({ until }) => until - now));
  }
}
