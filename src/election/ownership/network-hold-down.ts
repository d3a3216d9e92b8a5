/**
 * Starts the hold-down on a VIP network when this host's link returns, so that a switch that starts port by port moves no VIP. Gossip
 * works meanwhile, so this host knows which owners have not returned yet, and waits only if there is one.
 */

import type { Instant } from '../../lib/time.ts';
import { linkOf, networkKey, REACH } from '../attachments.ts';
import type { MemberMeta, MemberName, SegmentKey } from '../types.ts';
import type { HoldDown } from './hold-down.ts';
import type { OwnerHealth } from './owner-health.ts';

export type NetworkHoldDownOptions = {
  readonly holdDown: HoldDown;
  readonly ownerHealth: OwnerHealth;
  /** The other hosts that own VIPs on the network. */
  readonly ownersOn: (key: SegmentKey) => ReadonlySet<MemberName>;
  /** Whether this host has been connected to gossip for long enough to tell a dead member from one that shares its outage. */
  readonly trustsGossip: () => boolean;
};

export class NetworkHoldDown {
  readonly #options: NetworkHoldDownOptions;
  /** For each VIP network on which nothing answers this host: the members that have returned to it meanwhile. */
  #returnedMembers = new Map<SegmentKey, Set<MemberName>>();

  constructor(options: NetworkHoldDownOptions) {
    this.#options = options;
  }

  ownMetaChanged(previous: MemberMeta, { networks = [] }: MemberMeta, now: Instant): void {
    const outages = new Map<SegmentKey, Set<MemberName>>();
    for (const { id, state } of networks) {
      const key = networkKey(id);
      const before = linkOf(previous, id)?.state ?? state;
      // A port with a carrier may not forward yet, so the wait starts again with the first reply.
      if (before === 'down' ? state !== 'down' : REACH[before] === 0 && REACH[state] > 0)
        this.#start(key, now);
      if (REACH[state] === 0) outages.set(key, this.#returnedMembers.get(key) ?? new Set());
    }
    this.#returnedMembers = outages;
  }

  memberReturned(name: MemberName): void {
    for (const [key, names] of this.#returnedMembers)
      if (this.#options.ownerHealth.isLiveIn(name, key)) names.add(name);
  }

  #start(key: SegmentKey, now: Instant): void {
    const { holdDown, ownerHealth, ownersOn, trustsGossip } = this.#options;
    const awaited = [...ownersOn(key)].filter(
      (name) =>
        !ownerHealth.isLiveIn(name, key) &&
        !this.#returnedMembers.get(key)?.has(name) &&
        !(ownerHealth.isGoneOrUnknown(name) && trustsGossip()),
    );
    if (awaited.length === 0 || !holdDown.isStartupOver) return;
    holdDown.isolated(key, awaited, now);
    holdDown.reconnected(key, () => true, Number.POSITIVE_INFINITY, now);
  }
}
