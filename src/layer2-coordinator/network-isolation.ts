/**
 * Decides which VIPs a host serves on a VIP network while it is isolated from gossip. It may still reach clients there, but so do its
 * standbys, and their failover probes are the only message that it can get from them.
 *
 *   none  a standby has just probed one of this host's VIPs, or this host has just released them because it is isolated, or it
 *         could not hear such a probe
 *   own   the VIPs that it owns, except those that another member has announced
 *   all   also the VIPs of others: it keeps its VIPs while isolated, as one of two hosts does, and its peer has stopped answering
 */

import type { IsolatedService } from '../election/types.ts';
import type { Ip } from '../lib/ip.ts';

/** Whether a kind of machine answers this host's probes. `never`: it has not on this NIC, so its silence proves nothing. */
export type Answer = 'yes' | 'pending' | 'stopped' | 'never';

export type IsolationInputs = {
  /** What `gossip.isolation` makes this host do with its other VIPs; undefined while it is not isolated. */
  readonly policy: 'release' | 'hold' | undefined;
  readonly gateway: Answer;
  /** Undefined if no other member has a NIC for the network. */
  readonly members: Answer | undefined;
  /** Whether any NIC for gossip has a carrier. A cable between two hosts loses it when the other host is off. */
  readonly hasCarrier: boolean;
};

export class NetworkIsolation {
  readonly #releaseMs: number;
  #isIsolated = false;
  #releaseLeftMs = 0;
  #wereMembersSilent = false;
  /** The VIPs that other members have taken during this isolation. Bounded by this host's claims. */
  readonly #lostVips = new Set<Ip>();
  service: IsolatedService | undefined;

  /** @param releaseMs how long standbys need for a failover. */
  constructor(releaseMs: number) {
    this.#releaseMs = releaseMs;
  }

  /**
   * Records another member's probe or announcement of a VIP that this isolated host owns. Returns whether `update()` is due. A probe
   * releases all VIPs, because a standby probes a few on behalf of all.
   */
  recordFrame(kind: 'has' | 'wants', ip: Ip): boolean {
    if (this.#lostVips.has(ip)) return false;
    if (kind === 'has') this.#lostVips.add(ip);
    else this.#releaseLeftMs = this.#releaseMs;
    return this.service?.vips !== 'none';
  }

  /** Returns whether `service` has changed. `elapsedMs` is the time since the last call, without pauses of this process. */
  update(inputs: IsolationInputs, elapsedMs: number): boolean {
    const previous = this.service;
    const hasBegun = inputs.policy === 'release' && !this.#isIsolated;
    this.#isIsolated = inputs.policy !== undefined;
    if (!this.#isIsolated) this.#releaseLeftMs = 0;
    else this.#releaseLeftMs = hasBegun ? this.#releaseMs : this.#releaseLeftMs - elapsedMs;
    // A member that returns may have taken VIPs meanwhile. Releasing them for a moment makes this host probe for each one again.
    const hasMemberReturned = this.#wereMembersSilent && inputs.members === 'yes' && this.#isIsolated;
    if (inputs.members !== 'pending')
      this.#wereMembersSilent = this.#isIsolated && inputs.members === 'stopped';
    const vips = this.#releaseLeftMs > 0 || hasMemberReturned ? 'none' : vipsServed(inputs);
    if (!this.#isIsolated || (vips === 'all' && previous?.vips !== 'all')) this.#lostVips.clear();
    const isSame =
      vips === previous?.vips && (vips === 'none' || (previous?.except.size ?? 0) === this.#lostVips.size);
    if (!isSame) this.service = vips && { vips, except: new Set(this.#lostVips) };
    return !isSame;
  }
}

function vipsServed({
  policy,
  gateway,
  members,
  hasCarrier,
}: IsolationInputs): IsolatedService['vips'] | undefined {
  if (policy === undefined) return undefined;
  // A switch that keeps hosts from each other also hides a standby's probes (safety rule 10).
  if (members === 'never') return policy === 'hold' ? 'own' : 'none';
  if (members !== 'stopped') return 'own';
  if (policy === 'release') return gateway === 'never' || gateway === 'stopped' ? 'none' : 'own';
  return gateway === 'yes' || (gateway === 'never' && !hasCarrier) ? 'all' : 'own';
}
