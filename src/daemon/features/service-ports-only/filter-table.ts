/**
 * The nftables table `lbd-ports`, one per family, which drops packets to a VIP that are not for one of its Services.
 *
 *   prerouting  `vips`: filtered before DNAT, while a packet still has the VIP and the original port. This also closes NodePorts
 *               and hostPorts, which listen on every IP of the host
 *   input       `many-ports`, the VIPs without a port list: filtered after DNAT and IPVS have taken the Service traffic, so what
 *               remains is for a host process. With kube-proxy, `service-ports` is checked here too: if kube-proxy has no rule
 *               for a listed port, the list is stale or kube-proxy is late
 *
 * A port that is missing from a stale list stays closed. kube-proxy sends a NodePort through the same chains as a VIP's port, so they
 * look alike after DNAT, and the API server does not publish its NodePort range.
 * `accept` only ends this table's chain. The host's firewall and kube-proxy still see the packet and decide as usual.
 * `closed-nic-table.ts` adds the chains for NICs on which the host has no address.
 */

import { CILIUM_PROXY_MARK } from '../../../iface/cilium-rules.ts';
import { type Family, type Ip, ipToBytes } from '../../../lib/ip.ts';
import {
  NF_ACCEPT,
  NF_DROP,
  NFT_CMP_EQ,
  NFT_GOTO,
  NFT_META_IIF,
  NFT_META_L4PROTO,
  NFT_META_MARK,
  NFT_MSG_DELSETELEM,
  NFT_MSG_NEWSETELEM,
  NFT_REG_1,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  bitwise,
  compare,
  counter,
  lookup,
  meta,
  payload,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable, type SetElement } from '../../../nft/nft-table.ts';
import {
  addressOnNic,
  byLoopback,
  destination,
  FAMILIES,
  inState,
  isNotSyn,
  isToThisHost,
  keyRegister,
  nicBytes,
  ofProtocol,
  portKey,
  STATE_NEW,
} from '../../../nft/passing-rules.ts';
import {
  BACKEND_SET,
  DESTINATION_PORT,
  ESTABLISHED_OR_RELATED,
  NETWORK_VIP_SET,
  networkRules,
} from './closed-nic-table.ts';
import type { Backend } from './local-backends.ts';
import { type NetworkFilters, NO_NETWORK_FILTERS } from './network-filters.ts';
import type { VipFilter } from './vip-ports.ts';

export type FilterEntry = VipFilter & { readonly ip: Ip };

const TABLE = 'lbd-ports';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
const VIP_SET = 'vips';
const MANY_PORTS_SET = 'many-ports';
const PORT_SET = 'service-ports';
const FILTER_CHAIN = 'to-vip';
const UNPROXIED_CHAIN = 'not-proxied';

/**
 * NF_INET_PRE_ROUTING, between NF_IP_PRI_MANGLE and NF_IP_PRI_NAT_DST. The filter runs after lbd's other tables have forwarded the
 * packets that belong to other hosts. A forwarded reply passes the filter on its final host as established traffic.
 */
const BEFORE_DNAT = { number: 0, priority: -130 };
/** NF_INET_LOCAL_IN. IPVS takes its packets at NF_IP_PRI_NAT_SRC - 1, which is 99 (net/netfilter/ipvs/ip_vs_core.c). */
const AFTER_IPVS = { number: 1, priority: 110 };

/** Creates or replaces the filter table, with empty sets. With kube-proxy, it also keeps Service ports from reaching host processes. */
export function replaceFilterTable(
  family: Family,
  hasKubeProxy: boolean,
  networks: NetworkFilters = NO_NETWORK_FILTERS,
): readonly NetfilterRequest[] {
  const table = TABLES[family];
  const { type, bytes, icmp } = FAMILIES[family];
  const address = payload(destination(family), NFT_REG_1);
  const filter = (set: string) => [
    address,
    lookup(set, NFT_REG_1, undefined),
    // Filter only packets for this host. One that it merely routes or bridges may be for another machine that uses the same address.
    ...isToThisHost(true),
    verdict(NFT_GOTO, FILTER_CHAIN),
  ];
  const accept = (comment: string, match: readonly Attribute[]) =>
    table.rule(FILTER_CHAIN, comment, [...match, verdict(NF_ACCEPT)]);
  return [
    ...table.replace(),
    table.set(VIP_SET, { id: 1, key: [type], keyBytes: bytes }),
    table.set(MANY_PORTS_SET, { id: 2, key: [type], keyBytes: bytes }),
    table.set(PORT_SET, { id: 3, key: [type, NFT_TYPE.protocol, NFT_TYPE.port], keyBytes: bytes + 8 }),
    table.chain(FILTER_CHAIN),
    table.chain('prerouting', BEFORE_DNAT),
    table.chain('input', AFTER_IPVS),
    table.rule('prerouting', undefined, filter(VIP_SET)),
    ...(networks.hasCilium ? [table.rule('input', 'for the proxy of Cilium', acceptProxied())] : []),
    table.rule('input', undefined, filter(MANY_PORTS_SET)),
    accept('established traffic', inState(ESTABLISHED_OR_RELATED)),
    accept('a port of a Service', toListedPort(family)),
    accept('ICMP', ofProtocol(icmp)),
    accept('from this host', byLoopback(NFT_META_IIF)),
    table.rule(FILTER_CHAIN, 'service_ports_only', [counter(), verdict(NF_DROP)]),
    ...(hasKubeProxy ? dropUnproxied(family) : []),
    ...networkRules(table, family, networks, [
      address,
      lookup(VIP_SET, NFT_REG_1, undefined),
      verdict(NFT_GOTO, FILTER_CHAIN),
    ]),
  ];
}

/** Cilium passes a Service's packets to Envoy without DNAT, so only their mark tells them from packets for a host process. */
function acceptProxied(): readonly Attribute[] {
  return [
    meta(NFT_META_MARK, NFT_REG_1),
    bitwise(NFT_REG_1, u32Host(CILIUM_PROXY_MARK.mask), u32Host(0)),
    compare(NFT_REG_1, NFT_CMP_EQ, u32Host(CILIUM_PROXY_MARK.value)),
    verdict(NF_ACCEPT),
  ];
}

/** Drops new connections to a Service port that kube-proxy did not DNAT. Untracked packets pass, because Cilium's Envoy gets them. */
function dropUnproxied(family: Family): readonly NetfilterRequest[] {
  const table = TABLES[family];
  const rule = (comment: string, expressions: readonly Attribute[]) =>
    table.rule(UNPROXIED_CHAIN, comment, expressions);
  return [
    table.chain(UNPROXIED_CHAIN),
    table.rule('input', undefined, [
      ...inState(STATE_NEW),
      ...toListedPort(family),
      verdict(NFT_GOTO, UNPROXIED_CHAIN),
    ]),
    // Accept packets other than SYN: IPVS relies on the host's TCP stack to reset connections that began on the VIP's previous owner.
    rule('gets a reset', [...isNotSyn(), verdict(NF_ACCEPT)]),
    rule('from this host', [...byLoopback(NFT_META_IIF), verdict(NF_ACCEPT)]),
    rule('service_ports_only', [counter(), verdict(NF_DROP)]),
  ];
}

function toListedPort(family: Family): readonly Attribute[] {
  return [
    payload(destination(family), NFT_REG_1),
    meta(NFT_META_L4PROTO, keyRegister(family, 0)),
    payload(DESTINATION_PORT, keyRegister(family, 1)),
    lookup(PORT_SET, NFT_REG_1, undefined),
  ];
}

export function removeFilterTable(family: Family): readonly NetfilterRequest[] {
  return TABLES[family].remove();
}

/** Removes and adds VIPs with their ports, atomically, so no packet is dropped in between. A changed VIP is in both lists. */
export function* changeFilter(
  family: Family,
  removed: readonly FilterEntry[],
  added: readonly FilterEntry[],
): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  for (const [entries, type] of [
    [removed, NFT_MSG_DELSETELEM],
    [added, NFT_MSG_NEWSETELEM],
  ] as const) {
    const vips = (isUnlisted: boolean) =>
      entries
        .values()
        .filter(({ ports }) => (isUnlisted ? ports === 'unlisted' : typeof ports === 'object'))
        .map(({ ip }) => ({ key: ipToBytes(ip) }));
    yield* table.add(VIP_SET, vips(false), type);
    yield* table.add(MANY_PORTS_SET, vips(true), type);
    yield* table.add(PORT_SET, entries.values().flatMap(portElements), type);
    yield* table.add(NETWORK_VIP_SET, entries.values().flatMap(networkElements), type);
  }
}

export function* changeBackends(
  family: Family,
  change: 'add' | 'remove',
  backends: readonly Backend[],
): Iterable<NetfilterRequest> {
  const type = change === 'add' ? NFT_MSG_NEWSETELEM : NFT_MSG_DELSETELEM;
  yield* TABLES[family].add(BACKEND_SET, backends.values().map(backendElement), type);
}

function backendElement({ nic, ip, protocol, port }: Backend): SetElement {
  return { key: Uint8Array.of(...nicBytes(nic.ifIndex), ...portKey(ip, protocol, port)) };
}

export function dumpFilterRules(family: Family): NetfilterRequest {
  return TABLES[family].dumpRules();
}

/** The number of set elements that a VIP needs. */
export function elementCount({ ports, closedNic }: VipFilter): number {
  return (typeof ports === 'object' ? 1 + ports.length : 1) + (closedNic === undefined ? 0 : 1);
}

function networkElements({ ip, closedNic }: FilterEntry): readonly SetElement[] {
  return closedNic === undefined ? [] : [{ key: addressOnNic({ ip, ifIndex: closedNic }) }];
}

function portElements({ ip, ports }: FilterEntry): readonly SetElement[] {
  if (typeof ports !== 'object') return [];
  return ports.map(({ protocol, port }) => ({ key: portKey(ip, protocol, port) }));
}
