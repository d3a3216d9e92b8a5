/**
 * Decides for how long a ring drops the packets that no host knows, instead of letting their connections be reset: a peer that has
 * stopped answering may return with them (safety rule 15). Pure.
 *
 * Hosts skip a peer at slightly different times, and a round can then end on any of them. So the delay begins when a peer misses its first
 * probes, which is before any host skips it. It begins again when this host skips the peer, and does not end early when that returns.
 *
 * A ring that has lost all its peers drops these packets at once, which covers two hosts, and the isolated host itself. The table
 * records the peers and the end of each delay, so a restart of lbd continues a delay, and begins one if a peer is missing.
 */

import type { IfIndex } from '../../iface/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { Delay, Ring } from './ring-table.ts';

/** With the default `hold_time`, a router without BFD waits as long for a host. */
export const RING_DELAY_MS = 9_000;

export type RingPeer = { readonly ifIndex: IfIndex; readonly ip: Ip };

/** What the table of the previous lbd process says. */
export type EarlierRings = { readonly peers: readonly RingPeer[]; readonly delays: readonly Delay[] };

export class RingDelays {
  /** Bounded by the NICs that have a ring. */
  readonly #untilByNic: Map<IfIndex, Instant>;
  #peers: readonly RingPeer[];
  #isInherited = true;

  constructor({ peers, delays }: EarlierRings = { peers: [], delays: [] }) {
    this.#peers = peers;
    this.#untilByNic = new Map(delays.map(({ ifIndex, until }) => [ifIndex, until]));
  }

  /** Takes the rings that are about to be installed, and returns the delays that belong in the same batch. */
  update(rings: readonly Ring[], missesProbes: (ip: Ip) => boolean, now: Instant): readonly Delay[] {
    const peers = peersOf(rings);
    // A new process has not probed the peers yet, and may never hear of one that went silent during the restart.
    const isLost = ({ ip }: RingPeer) =>
      missesProbes(ip) || (this.#isInherited && !peers.some((peer) => peer.ip === ip));
    for (const { ifIndex } of this.#peers.filter(isLost))
      this.#untilByNic.set(ifIndex, after(now, RING_DELAY_MS));
    this.#peers = peers;
    this.#isInherited = false;
    for (const [ifIndex, until] of this.#untilByNic) if (until <= now) this.#untilByNic.delete(ifIndex);
    return Array.from(this.#untilByNic, ([ifIndex, until]) => ({ ifIndex, until }));
  }
}

function peersOf(rings: readonly Ring[]): readonly RingPeer[] {
  return rings.flatMap(({ ifIndex, peers }) => peers.map(({ ip }) => ({ ifIndex, ip })));
}
