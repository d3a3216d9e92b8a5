import { networkIdOf } from '../election/attachments.ts';
import type { IsolatedService, NetworkLink, NetworkState, SegmentKey } from '../election/types.ts';
import { canHoldVips } from '../iface/host/nic.ts';
import type { HostView } from '../iface/host/nic-selection.ts';
import { containsNetwork, type VipNetwork } from '../iface/host/vip-networks.ts';
import type { ArpNdpSender } from '../iface/wire/arp-ndp-sender.ts';
import { familyOf, type Ip, isInRanges, prefixContains } from '../lib/ip.ts';
import type { NetworkId, NetworkScope } from '../placement/types.ts';
import type { OwnSegment } from './own-segments.ts';

/** A VIP network of this host's configuration. `ip` is the host's gossiped address on the same NIC, if it has one. */
export type OwnNetwork = VipNetwork & NetworkScope & { readonly ip?: Ip };

export function ownNetworks(
  { vipNetworks = [] }: HostView,
  segments: ReadonlyMap<SegmentKey, OwnSegment>,
): readonly OwnNetwork[] {
  return vipNetworks.map((network) => {
    const { family, nic, subnet } = network;
    // No other host has the subnet of an extra address, so gossip there says nothing about this host's link.
    const ips = [...segments.values()].flatMap(({ ifIndex, segment }) =>
      ifIndex !== nic?.ifIndex || (subnet === undefined && containsNetwork(segment.subnet, network))
        ? []
        : segment.ip,
    );
    const ip = ips.find((each) => familyOf(each) === family) ?? ips[0];
    return {
      ...network,
      id: vipNetworkId(network),
      ...(ip && { ip }),
    };
  });
}

export function vipNetworkId({ family, name }: Pick<VipNetwork, 'family' | 'name'>): NetworkId {
  return networkIdOf(`${family} ${name}`);
}

/** Whether a request shows that its sender is on this network, and not on another VLAN: by its own address, or the one it asks for. */
export function isOnNetwork({ ip, asksFor }: ArpNdpSender, network: OwnNetwork): boolean {
  if (asksFor === undefined) return false;
  const subnets = [network.subnet ?? [], network.nic?.subnets ?? []].flat();
  return isInRanges(asksFor, network.ranges) || subnets.some((subnet) => prefixContains(subnet, ip));
}

/** The state of a network before this host has sent any probe there. */
export function initialState({ nic }: OwnNetwork): NetworkState {
  return nic !== undefined && canHoldVips(nic) ? 'silent' : 'down';
}

type CheckedNetwork = {
  readonly network: OwnNetwork;
  readonly state?: NetworkState;
  readonly isolated?: IsolatedService | undefined;
};

/** The links for this host's gossip metadata, sorted by NIC, which makes it smallest. */
export function linksOf(networks: readonly CheckedNetwork[]): readonly NetworkLink[] {
  return networks
    .toSorted((left, right) => (left.network.nic?.ifIndex ?? 0) - (right.network.nic?.ifIndex ?? 0))
    .flatMap(({ network, state = initialState(network), isolated }) => {
      const { id, nic, ip } = network;
      return nic === undefined
        ? []
        : { id, mac: nic.mac, state, ...(ip && { ip }), ...(isolated && { isolated }) };
    });
}
