/**
 * The next hops to the other hosts on each VIP network, where a previous owner may have no IP in the VIP's subnet. Pure.
 *
 * A forwarded packet always stays on the VIP's NIC. So the previous owner's firewall and reverse path filter see it as they saw the
 * connection's first packet, and nothing from a DMZ enters the hosts' network. The next hop is the host's IP in any subnet of that
 * NIC, or else a static neighbour for the MAC that the host gossips.
 */

import { isUsableLink, linkOf, networkIdOf } from '../../election/attachments.ts';
import type { Peer } from '../../election/peers.ts';
import type { MemberName } from '../../election/types.ts';
import type { Nic } from '../../iface/host/nic.ts';
import { type HostView, longestMatch } from '../../iface/host/nic-selection.ts';
import type { VipNetwork } from '../../iface/host/vip-networks.ts';
import { type StaticNeighbour, staticNeighbourIp } from '../../iface/netlink/netlink-neighbours.ts';
import type { KernelRoute } from '../../iface/types.ts';
import { type Family, familyOf, type Ip, LINK_LOCAL, prefixContains } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';

/** The host behind a static neighbour. `probeIp` is its IP in a subnet of this host. Without one, gossip says whether it is silent. */
type NeighbourHost = {
  readonly name: MemberName;
  readonly probeIp: Ip | undefined;
  readonly isSilent: boolean;
};

type HopsOnNetwork = {
  readonly byMember: Map<MemberName, Ip>;
  /** The next hops of the hosts whose replies would reach clients. */
  readonly usable: Set<Ip>;
};

export class NetworkHops {
  readonly #byNetwork = new Map<string, HopsOnNetwork>();
  readonly #neighbourHosts = new Map<Ip, NeighbourHost>();
  readonly neighbours: StaticNeighbour[] = [];
  /** For each network on which some host has no next hop, the cause. */
  readonly errors = new Map<VipNetwork, string>();
  /** Equal signatures mean equal next hops. */
  readonly signature: string;

  /** `routes` are the default and on-link routes of the main table. */
  constructor(
    host: Pick<HostView, 'nics' | 'vipNetworks'>,
    routes: readonly KernelRoute[],
    others: readonly Peer[],
  ) {
    for (const network of host.vipNetworks ?? []) {
      const { nic, family } = network;
      if (nic === undefined) continue;
      const hops: HopsOnNetwork = { byMember: new Map(), usable: new Set() };
      this.#byNetwork.set(keyOf(network), hops);
      const id = networkIdOf(keyOf(network));
      const error = staticNeighbourError(nic, family, routes);
      for (const peer of others) {
        const { name, liveness } = peer;
        const link = linkOf(peer.meta, id);
        if (link === undefined) continue;
        const { mac } = link;
        const sharedIp = sharedIpOf(peer, mac, nic, family);
        const ip = sharedIp ?? staticNeighbourIp(mac, family);
        // A renamed host appears twice in the member list, with the same next hop. Its running entry counts.
        if (sharedIp === undefined && (liveness === 'runs' || !this.#neighbourHosts.has(ip))) {
          const probeIp = peer.addresses.find((each) => longestMatch(each.ip, host.nics))?.ip;
          this.#neighbourHosts.set(ip, {
            name,
            probeIp,
            isSilent: probeIp === undefined && liveness === 'silent',
          });
        }
        hops.byMember.set(name, ip);
        // With `subnets`, replies need lbd's policy routing, which is removed when lbd stops.
        if (!isUsableLink(link) || (peer.isConfirmedDown && network.subnet !== undefined)) continue;
        if (sharedIp === undefined && error !== undefined) {
          if (nic.up) this.errors.set(network, error);
          continue;
        }
        hops.usable.add(ip);
        if (sharedIp === undefined) this.neighbours.push({ ifIndex: nic.ifIndex, ip, mac });
      }
    }
    this.signature = JSON.stringify([...this.#byNetwork].map(([key, { usable }]) => [key, [...usable]]));
  }

  /** The next hop to a member. Undefined if this host has no NIC for the network, or the member is not on it. */
  hopTo(network: VipNetwork, member: MemberName): Ip | undefined {
    return this.#byNetwork.get(keyOf(network))?.byMember.get(member);
  }

  /** Whether forwarding to the next hop can keep a connection alive. If its host has lost the network, the connection would hang. */
  isUsable(network: VipNetwork, hop: Ip): boolean {
    return this.#byNetwork.get(keyOf(network))?.usable.has(hop) === true;
  }

  /** The host behind a next hop that is a static neighbour. */
  hostOf(hop: Ip): NeighbourHost | undefined {
    return this.#neighbourHosts.get(hop);
  }
}

export function keyOf({ family, name }: VipNetwork): string {
  return `${family} ${name}`;
}

/** The member's IP in a subnet of `nic`, provided that it is on the member's NIC for the VIP network. */
function sharedIpOf({ addresses }: Peer, mac: Mac, { subnets }: Nic, family: Family): Ip | undefined {
  const isOnLink = (ip: Ip) => familyOf(ip) === family && subnets.some((own) => prefixContains(own, ip));
  return addresses.find((each) => each.mac === mac && isOnLink(each.ip))?.ip;
}

/**
 * Why the kernel would not send packets directly to a static neighbour. `dup` looks up a route through the NIC. For IPv4, a default
 * route there hides lbd's own. IPv6 needs the link-local route.
 */
function staticNeighbourError(
  { ifIndex, name }: Nic,
  family: Family,
  routes: readonly KernelRoute[],
): string | undefined {
  const onNic = routes.filter((route) => route.ifIndex === ifIndex && route.family === family);
  if (family === 'v6')
    return onNic.some(({ destination }) => prefixContains(LINK_LOCAL, destination.network))
      ? undefined
      : `${name} has no IPv6 link-local address`;
  return onNic.some(({ gateway }) => gateway !== undefined)
    ? `${name} has a default route, and some hosts share no IPv4 subnet with this host there`
    : undefined;
}
