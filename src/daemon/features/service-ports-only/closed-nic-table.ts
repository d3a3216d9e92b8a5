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

import { RTN_LOCAL } from '../../../iface/netlink/netlink-constants.ts';
import { ANCHOR_IP } from '../../../iface/programming/anchor.ts';
import type { IfIndex } from '../../../iface/types.ts';
import {
  type Family,
  familyOf,
  type Ip,
  type IpRange,
  ipToBytes,
  LINK_LOCAL,
  prefixRange,
} from '../../../lib/ip.ts';
import {
  IPS_DST_NAT,
  NF_ACCEPT,
  NF_DROP,
  NFT_CMP_EQ,
  NFT_CMP_GTE,
  NFT_CMP_LTE,
  NFT_CMP_NEQ,
  NFT_CT_DST_IP,
  NFT_CT_DST_IP6,
  NFT_CT_STATUS,
  NFT_GOTO,
  NFT_META_IIF,
  NFT_META_L4PROTO,
  NFT_META_OIF,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG32_01,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  compare,
  conntrack,
  counter,
  destinationTypeOnNic,
  type Field,
  hasBits,
  lookup,
  meta,
  originalConntrack,
  payload,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, type NftTable } from '../../../nft/nft-table.ts';
import {
  addressOnNicKeyType,
  byLoopback,
  destination,
  destinationAndNic,
  FAMILIES,
  inState,
  keyRegister,
  loadNic,
  nicBytes,
  ofProtocol,
  STATE_NEW,
  source,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_UDP } from '../../../sys/constants.ts';
import type { NetworkFilters } from './network-filters.ts';

/** The VIPs that each closed NIC accepts. */
export const NETWORK_VIP_SET = 'network-vips';
/** The NIC, IP, protocol and port of each `Backend`. */
export const BACKEND_SET = 'backends';
export const BACKEND_CHAIN = 'to-backend';
/** `ct state`: NF_CT_STATE_BIT of IP_CT_ESTABLISHED and IP_CT_RELATED. */
export const ESTABLISHED_OR_RELATED = 2 | 4;
export const DESTINATION_PORT = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 };

const CLOSED_CHAIN = 'closed';
/** After lbd's other tables have forwarded the packets of other hosts, and before kube-proxy's DNAT, its rejects and IPVS. */
const PRIORITY = -131;
const HOOKS = { prerouting: 0, input: 1, forward: 2, output: 3 };

const ICMP_TYPE = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 1 };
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

/** The set and chains for VIP networks. `toListedPorts` continues in the port filter if the packet's VIP has a list of ports. */
export function* networkRules(
  table: NftTable,
  family: Family,
  filters: NetworkFilters,
  toListedPorts: readonly Attribute[],
): Iterable<NetfilterRequest> {
  if (family === 'v6') yield* sourceChain(table, filters);
  if (filters.closedNics.length === 0) return;
  yield table.set(NETWORK_VIP_SET, { id: 4, ...addressOnNicKeyType(family) });
  if (filters.hasCilium) yield* backendChain(table, family);
  yield table.chain(CLOSED_CHAIN);
  for (const [comment, expressions] of closedRules(family, filters, toListedPorts))
    yield table.rule(CLOSED_CHAIN, comment, expressions);
  const jumps = filters.closedNics.flatMap(({ ifIndex, isBridge }): [keyof typeof HOOKS, Attribute[]][] => {
    const fromNic = [...isNic(NFT_META_IIF, NFT_CMP_EQ, ifIndex)];
    if (!isBridge) return [['prerouting', fromNic]];
    return [
      ['input', fromNic],
      ['forward', [...fromNic, ...isNic(NFT_META_OIF, NFT_CMP_NEQ, ifIndex)]],
      ['forward', [...fromNic, ...hasDnat()]],
    ];
  });
  for (const hook of new Set(jumps.map(([name]) => name)))
    yield table.chain(`closed-${hook}`, { number: HOOKS[hook], priority: PRIORITY });
  for (const [hook, match] of jumps)
    yield table.rule(`closed-${hook}`, undefined, [...match, verdict(NFT_GOTO, CLOSED_CHAIN)]);
}

function* backendChain(table: NftTable, family: Family): Iterable<NetfilterRequest> {
  const { type, bytes } = FAMILIES[family];
  const keyType = { key: [NFT_TYPE.nic, type, NFT_TYPE.protocol, NFT_TYPE.port], keyBytes: bytes + 12 };
  yield table.set(BACKEND_SET, { id: 5, ...keyType });
  yield table.chain(BACKEND_CHAIN);
  yield table.rule(BACKEND_CHAIN, undefined, [counter(), verdict(NF_DROP)]);
}

function backendRules(family: Family): readonly Rule[] {
  // The NIC takes one more register in front of the IP.
  const isIn = (set: string) => [
    ...destinationAndNic(family),
    meta(NFT_META_L4PROTO, keyRegister(family, 0) + 1),
    payload(DESTINATION_PORT, keyRegister(family, 1) + 1),
    lookup(set, NFT_REG_1, undefined),
  ];
  return [['an endpoint of a Service', [...isIn(BACKEND_SET), verdict(NFT_GOTO, BACKEND_CHAIN)]]];
}

type Rule = readonly [comment: string, expressions: readonly Attribute[]];

function closedRules(
  family: Family,
  { closedRanges, closesV6Addresses, hasCilium }: NetworkFilters,
  toListedPorts: readonly Attribute[],
): readonly Rule[] {
  const { dhcpPort, dhcpClient, helper } = SPECIAL[family];
  const [accept, drop] = [[verdict(NF_ACCEPT)], [counter(), verdict(NF_DROP)]];
  const to = (range: IpRange) => inRange(destination(family), range);
  const isNetworkVip = lookup(NETWORK_VIP_SET, NFT_REG_1, undefined);
  const toVip = [...destinationAndNic(family), isNetworkVip];
  const wasToVip = [
    ...hasDnat(),
    ...loadNic(NFT_META_IIF),
    originalConntrack(family === 'v4' ? NFT_CT_DST_IP : NFT_CT_DST_IP6, NFT_REG32_01),
    isNetworkVip,
  ];
  const toThisNic = [destinationTypeOnNic(NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, u32Host(RTN_LOCAL))];
  const isDhcp = [
    ...ofProtocol(IPPROTO_UDP),
    payload(DESTINATION_PORT, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(dhcpPort >> 8, dhcpPort & 0xff)),
  ];
  const isNdp = [
    ...ofProtocol(FAMILIES.v6.icmp),
    ...between(ICMP_TYPE, Uint8Array.of(NDP_TYPES.first), Uint8Array.of(NDP_TYPES.last)),
  ];
  const ndpTargets = family === 'v6' ? [to(MULTICAST), toThisNic] : [];
  const ranges = closedRanges.filter(({ first }) => familyOf(first) === family);
  const ownTargets = family === 'v6' && closesV6Addresses === true ? [] : [toThisNic];
  return [
    ['established traffic', [...inState(ESTABLISHED_OR_RELATED), ...accept]],
    ['a VIP of this network', [...toVip, ...toListedPorts]],
    ['a VIP without a list of ports', [...toVip, ...accept]],
    ['a VIP before DNAT', [...wasToVip, ...accept]],
    ...ndpTargets.map((target): Rule => ['NDP', [...target, ...isNdp, ...accept]]),
    ['DHCP', [...to(dhcpClient), ...isDhcp, ...accept]],
    ['link-local', [...to(helper), ...drop]],
    ...ranges.map((range): Rule => ['a VIP whose ports are not known yet', [...to(range), ...drop]]),
    ...ownTargets.map((target): Rule => ['the NIC has an address now', [...target, ...accept]]),
    ...(hasCilium ? backendRules(family) : []),
    ['the host has no address on this network', drop],
  ];
}

/** Drops the host's own connections from a VIP, unless they stay on the host or in the VIP's subnet. */
function* sourceChain(table: NftTable, { sourceRanges }: NetworkFilters): Iterable<NetfilterRequest> {
  if (sourceRanges.length === 0) return;
  const rules = sourceRanges.flatMap(({ range, subnet }) => {
    const fromVip = inRange(source('v6'), range);
    const onLink = subnet === undefined ? [] : [inRange(destination('v6'), prefixRange(subnet))];
    return [
      ...onLink.map((match) => [...fromVip, ...match, verdict(NF_ACCEPT)]),
      [...fromVip, ...inState(STATE_NEW), counter(), verdict(NF_DROP)],
    ];
  });
  yield table.chain('from-vip', { number: HOOKS.output, priority: PRIORITY });
  for (const rule of [[...byLoopback(NFT_META_OIF), verdict(NF_ACCEPT)], ...rules])
    yield table.rule('from-vip', undefined, rule);
}

/** Compares the packet's input (NFT_META_IIF) or output NIC (NFT_META_OIF) with `ifIndex`. */
export function isNic(nicMetaKey: number, operator: number, ifIndex: IfIndex): readonly Attribute[] {
  return [...loadNic(nicMetaKey), compare(NFT_REG_1, operator, nicBytes(ifIndex))];
}

export function inRange(field: Field, { first, last }: IpRange): readonly Attribute[] {
  if (first === last) return [payload(field, NFT_REG_1), compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(first))];
  return between(field, ipToBytes(first), ipToBytes(last));
}

function between(field: Field, first: Uint8Array, last: Uint8Array): readonly Attribute[] {
  return [
    payload(field, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_GTE, first),
    compare(NFT_REG_1, NFT_CMP_LTE, last),
  ];
}

function hasDnat(): readonly Attribute[] {
  return [conntrack(NFT_CT_STATUS, NFT_REG_1), ...hasBits(NFT_REG_1, u32Host(IPS_DST_NAT), true)];
}
