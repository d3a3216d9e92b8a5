/**
 * Keeps one owner per VIP among hosts that cannot gossip, for lack of `[gossip]` or because a firewall drops it. Each of them would take
 * every VIP. All that they share is the allocator's Lease, so a host that does not gossip with the allocator defers to it:
 *
 * - It starts its probes late, and ignores cached results. The allocator has taken the VIP by then, and answers.
 * - The delay is random, because the allocator may be in another subnet, ineligible or dead. The first of the others then takes the VIP.
 *   The tie-break of competing probes is not enough: a NIC does not receive the IPv6 probes of other hosts.
 * - It releases a VIP that another machine announces, as after a switch port has begun to forward. Clients follow the last announcement,
 *   so they agree. A mere reply makes it defend the VIP as usual, and the other host then yields or announces in turn.
 *
 * Failovers and hand-overs between members are never delayed.
 */

import type { Liveness } from '../election/member-segments.ts';
import type { Precedence } from '../iface/probing/address-probes.ts';
import type { ArpNdpSender } from '../iface/wire/arp-ndp-sender.ts';
import type { Mac } from '../lib/mac.ts';
import { after } from '../lib/time.ts';
import { hashText } from '../placement/rendezvous.ts';

/** In a burst of new Services, hosts reconcile twice a second. So the allocator may see a VIP this much later than another host. */
export const ALLOCATOR_HEAD_START_MS = 500;
/** The range of the random delay that follows. */
export const TURN_SPREAD_MS = 500;

export type AllocatorFirstSources = {
  /** Whether another host is the allocator, and does not gossip with this one. */
  readonly mustDefer: () => boolean;
  /** The liveness of the member with this MAC. Undefined for any other machine. */
  readonly livenessOf: (mac: Mac) => Liveness | undefined;
  /** Makes the random delay differ between hosts. */
  readonly ownMac: () => Mac | undefined;
};

export function allocatorFirst({ mustDefer, livenessOf, ownMac }: AllocatorFirstSources): Precedence {
  return {
    mustDefer,
    turnAt(ip, now) {
      return after(now, ALLOCATOR_HEAD_START_MS + (hashText(`${ownMac()} ${ip} ${now}`) % TURN_SPREAD_MS));
    },
    yieldsTo(sender) {
      if (!mustDefer()) return false;
      const liveness = livenessOf(sender.mac);
      // Members do not defend a VIP against each other, so one that gossip has lost would never announce it.
      return liveness === undefined ? isAnnouncement(sender) : liveness !== 'runs';
    },
  };
}

/** Whether clients take this frame as the VIP's new MAC. That includes the reply to an IPv6 probe, which goes to all nodes. */
function isAnnouncement({ isReply, isUnsolicited, asksFor }: ArpNdpSender): boolean {
  return isUnsolicited === true || (isReply === undefined && asksFor === undefined);
}
