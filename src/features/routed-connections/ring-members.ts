/**
 * Decides which hosts form the ring of each NIC. Pure.
 *
 * A host gossips `ringAddresses` while it has the rules and its firewall lets a test packet out. It leaves while a neighbour gossips
 * that its packets do not arrive. While hosts disagree on the members, a packet that no host knows may end on another host than the
 * first. If that host lacks the VIP, it resets the connection, because its kube-proxy might drop the packet.
 */

import type { Peers } from '../../election/peers.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { addressesOf, type NicPeers } from '../common/nic-peers.ts';
import type { Ring } from './ring-table.ts';

/** How long a host stays in the ring without its lbd. systemd restarts lbd sooner, and drops its rules if it gives up. */
export const MAX_ABSENCE_MS = 30_000;

/** The ring of the NIC's hosts that gossip that they have joined it. All hosts sort it by name. */
export function ringOf({ ifIndex, ipByHost }: NicPeers, members: Pick<Peers, 'get'>, self: string): Ring {
  const peers = [...ipByHost.keys()].sort().flatMap((name) => {
    const member = members.get(name);
    const address = member && addressesOf(member).find(({ ip }) => ip === ipByHost.get(name));
    return address && member.facts.ringAddresses?.has(address.ip)
      ? [{ name, ip: address.ip, mac: address.mac }]
      : [];
  });
  return {
    ifIndex,
    peers: [...peers.filter(({ name }) => name > self), ...peers.filter(({ name }) => name < self)],
  };
}

/**
 * A kernel forwards while its lbd is frozen or restarts, so probes decide whether such a host stays. Once it has failed them, only its lbd
 * brings it back: after a reboot, the kernel answers probes long before it has the rules.
 */
export class RingPresence {
  /** By host name and IP, for the peers that the last `filter()` kept. */
  #staysUntil: ReadonlyMap<string, Instant> = new Map();

  /** Removes the peers that cannot be relied on to forward. */
  filter(
    rings: readonly Ring[],
    { isRunning, isReachable }: { isRunning(name: string): boolean; isReachable(ip: Ip): boolean },
    now: Instant,
  ): readonly Ring[] {
    const before = this.#staysUntil;
    const staysUntil = new Map<string, Instant>();
    this.#staysUntil = staysUntil;
    const stays = ({ name, ip }: Ring['peers'][number]) => {
      const key = `${name} ${ip}`;
      const previous = before.get(key) ?? now;
      const ifAbsent = previous === NEVER ? after(now, MAX_ABSENCE_MS) : previous;
      const until = isRunning(name) ? NEVER : ifAbsent;
      if (now < until && isReachable(ip)) staysUntil.set(key, until);
      return staysUntil.has(key);
    };
    return rings.map(({ ifIndex, peers }) => ({ ifIndex, peers: peers.filter(stays) }));
  }

  get hasAbsentPeer(): boolean {
    return this.#staysUntil.values().some((until) => until !== NEVER);
  }
}
