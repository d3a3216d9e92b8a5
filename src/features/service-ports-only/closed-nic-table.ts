/**
 * The chains of `lbd-ports` that make the host unreachable through a NIC that it needs only for VIP networks.
 *
 *   closed-prerouting              every packet from such a NIC, before DNAT
 *   closed-input, closed-forward   instead, for a bridge: with br_netfilter, prerouting cannot tell the host's packets from those
 *                                  that the bridge passes on to its VMs
 *   └─ closed                      accepts the NIC's VIPs, NDP, DHCP and established traffic
 *      └─ to-backend               only with Cilium: counts the drops of packets that it may have rewritten (`local-backends.ts`)
 *
 * The rules must not lock the operator out while lbd is not there to change them. So an address that the NIC gets later is reachable
 * at once. But any machine can make the kernel add an IPv6 address, so that stays closed on a host that has another uplink.
 * Packet sockets see frames before any of these hooks.
 */

import { ANCHOR_IP } from '../../iface/programming/anchor.ts';
import { type Family, familyOf, type Ip, LINK_LOCAL, prefixRange } from '../../lib/ip.ts';
import { ct, ESTABLISHED, fib, IP_FIELDS, LOCAL, meta, NEW, RELATED, th } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import { accept, counter, drop, goto } from '../../nft/statements.ts';
import { all, DSTNAT, type Hook, rule, type Statement, type Table } from '../../nft/table.ts';
import { IPPROTO_UDP } from '../../sys/constants.ts';
import type { NetworkFilters } from './network-filters.ts';

export const BACKEND_CHAIN = 'to-backend';
/** After lbd's other tables have forwarded the packets of other hosts, and before kube-proxy's DNAT, its rejects and IPVS. */
const PRIORITY = DSTNAT - 31;

/** From a multicast listener query to a neighbour advertisement (RFC 2710, RFC 4861). Redirects are left out. */
const NDP_TYPES = { first: 130, last: 136 };
const MULTICAST = prefixRange({ network: 'ff00::' as Ip, length: 8 });
const LINK_LOCAL_RANGE = prefixRange(LINK_LOCAL);
const BROADCAST_IP = '255.255.255.255' as Ip;

/** Per family: the port and address of a DHCP client without a lease, and the address on the NIC that is neither a VIP nor the host's. */
const SPECIAL = {
  v4: {
    dhcpPort: 68,
    dhcpClient: { first: BROADCAST_IP, last: BROADCAST_IP },
    helper: { first: ANCHOR_IP, last: ANCHOR_IP },
  },
  v6: { dhcpPort: 546, dhcpClient: LINK_LOCAL_RANGE, helper: LINK_LOCAL_RANGE },
} as const;

/** Whether the family's table has rules for VIP networks. */
export function hasNetworkRules(family: Family, { closedNics, sourceRanges }: NetworkFilters): boolean {
  return closedNics.length > 0 || (family === 'v6' && sourceRanges.length > 0);
}

export function closedNicSets(family: Family) {
  const { daddr } = IP_FIELDS[family];
  return {
    /** The VIPs that each closed NIC accepts. */
    networkVips: new NftSet('network-vips', concat(meta.iif, daddr)),
    backends: new NftSet('backends', concat(meta.iif, daddr, meta.l4proto, th.dport)),
  };
}

/** The sets and chains for closed NICs. `toListedPorts` continues in the port filter if the packet's VIP has a list of ports. */
export function closedNicRules(family: Family, filters: NetworkFilters, toListedPorts: Statement): Table {
  const { closedNics, closedRanges, closesV6Addresses, hasCilium = false } = filters;
  if (closedNics.length === 0) return { chains: {} };
  const ip = IP_FIELDS[family];
  const { networkVips, backends } = closedNicSets(family);
  const { dhcpPort, dhcpClient, helper } = SPECIAL[family];
  const isToThisNic = fib.daddrTypeOnIif.is(LOCAL);
  const isNdp = ip.icmpType.between(NDP_TYPES.first, NDP_TYPES.last);
  const bridges = closedNics.filter(({ isBridge }) => isBridge);
  const others = closedNics.filter(({ isBridge }) => !isBridge);
  const enter = (hook: Hook['hook'], matches: readonly Statement[]): Table['chains'] =>
    matches.length === 0
      ? {}
      : {
          [`closed-${hook}`]: [
            { hook, priority: PRIORITY },
            ...matches.map((match) => rule(match, goto('closed'))),
          ],
        };
  return {
    sets: hasCilium ? [networkVips, backends] : [networkVips],
    chains: {
      ...enter(
        'prerouting',
        others.map(({ ifIndex }) => meta.iif.is(ifIndex)),
      ),
      ...enter(
        'input',
        bridges.map(({ ifIndex }) => meta.iif.is(ifIndex)),
      ),
      ...enter(
        'forward',
        bridges.flatMap(({ ifIndex }) => [
          all(meta.iif.is(ifIndex), meta.oif.isNot(ifIndex)),
          all(meta.iif.is(ifIndex), ct.isDnat),
        ]),
      ),
      closed: [
        rule('established traffic', ct.state.hasAny(ESTABLISHED | RELATED), accept),
        rule('a VIP of this network', networkVips.has(), toListedPorts),
        rule('a VIP without a list of ports', networkVips.has(), accept),
        rule('a VIP before DNAT', ct.isDnat, networkVips.has(concat(meta.iif, ip.originalDaddr)), accept),
        family === 'v6' && rule('NDP', ip.daddr.inRange(MULTICAST), isNdp, accept),
        family === 'v6' && rule('NDP', isToThisNic, isNdp, accept),
        rule(
          'DHCP',
          ip.daddr.inRange(dhcpClient),
          meta.l4proto.is(IPPROTO_UDP),
          th.dport.is(dhcpPort),
          accept,
        ),
        rule('link-local', ip.daddr.inRange(helper), counter, drop),
        ...closedRanges
          .filter(({ first }) => familyOf(first) === family)
          .map((range) =>
            rule('a VIP whose ports are not known yet', ip.daddr.inRange(range), counter, drop),
          ),
        (family === 'v4' || !closesV6Addresses) && rule('the NIC has an address now', isToThisNic, accept),
        hasCilium && rule('an endpoint of a Service', backends.has(), goto(BACKEND_CHAIN)),
        rule('the host has no address on this network', counter, drop),
      ],
      ...(hasCilium && { [BACKEND_CHAIN]: [rule(counter, drop)] }),
    },
  };
}

/** Drops the host's own IPv6 connections from a VIP, unless they stay on the host or in the VIP's subnet. */
export function sourceChains(family: Family, { sourceRanges }: NetworkFilters): Table['chains'] {
  if (family === 'v4' || sourceRanges.length === 0) return {};
  const ip = IP_FIELDS.v6;
  return {
    'from-vip': [
      { hook: 'output', priority: PRIORITY },
      rule(meta.oifIsLoopback, accept),
      ...sourceRanges.flatMap(({ range, subnet }) => [
        subnet !== undefined && rule(ip.saddr.inRange(range), ip.daddr.inRange(prefixRange(subnet)), accept),
        rule(ip.saddr.inRange(range), ct.state.hasAny(NEW), counter, drop),
      ]),
    ],
  };
}
