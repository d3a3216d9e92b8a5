import {
  NF_ACCEPT,
  NF_DROP,
  NFT_GOTO,
  NFT_META_IIF,
  NFT_META_L4PROTO,
  NFT_MSG_DELSETELEM,
  NFT_MSG_NEWSETELEM,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
} from '../../../iface/netfilter/netfilter-constants.ts';
import type { Attribute, NetfilterRequest } from '../../../iface/netfilter/netfilter-message.ts';
import { counter, lookup, meta, payload, verdict } from '../../../iface/netfilter/nft-expressions.ts';
import { NftTable, type SetElement, TYPE } from '../../../iface/netfilter/nft-table.ts';
import {
  byLoopback,
  destination,
  FAMILIES,
  inState,
  isNoFirstPacket,
  isToThisHost,
  keyRegister,
  ofProtocol,
  portKey,
  STATE_NEW,
} from '../../../iface/netfilter/passing-rules.ts';
import { type Family, type Ip, ipToBytes } from '../../../lib/ip.ts';
import type { VipPorts } from './vip-ports.ts';

/**
 * The table that drops packets to a VIP which are not for one of its Services: `lbd-ports` in `nft list ruleset`, for each family.
 *
 *   prerouting  `vips`: before DNAT, where a packet still has the VIP and the port that the client asked for. So NodePorts and hostPorts,
 *               which answer at every local address, are closed too
 *   input       `many-ports`, the VIPs without a list of ports: after DNAT and IPVS have taken the packets of Services. What is left is
 *               for a program of the host. Beside kube-proxy, the same goes for `service-ports`: if it has no rule for a listed port, the
 *               list is outdated or kube-proxy is late
 *
 * A port that is missing from an outdated list stays closed. kube-proxy sends a NodePort through the same chains as a port of the VIP, so
 * nothing after DNAT tells them apart, and the API server does not publish its NodePort range.
 *
 * `accept` only ends the chain of this table. The host's firewall and kube-proxy still see the packet, and decide as they would without it.
 */

export type FilterEntry = { readonly ip: Ip; readonly ports: VipPorts };

const TABLES = {
  v4: new NftTable(FAMILIES.v4.family, 'lbd-ports'),
  v6: new NftTable(FAMILIES.v6.family, 'lbd-ports'),
};
const VIPS = 'vips';
const MANY_PORTS = 'many-ports';
const PORTS = 'service-ports';
const FILTER_CHAIN = 'to-vip';
const UNPROXIED_CHAIN = 'not-proxied';

/**
 * NF_INET_PRE_ROUTING, between NF_IP_PRI_MANGLE and NF_IP_PRI_NAT_DST. By then lbd's other tables have forwarded what belongs to another
 * host: kept connections, `spread`, and the replies to egress connections and to trials. On that host, such a reply is established traffic.
 */
const BEFORE_DNAT = { number: 0, priority: -130 };
/** NF_INET_LOCAL_IN. IPVS takes its packets at NF_IP_PRI_NAT_SRC - 1, which is 99 (net/netfilter/ipvs/ip_vs_core.c). */
const AFTER_IPVS = { number: 1, priority: 110 };

/** `ct state`: NF_CT_STATE_BIT of IP_CT_ESTABLISHED and IP_CT_RELATED. */
const ESTABLISHED_OR_RELATED = 2 | 4;
const DESTINATION_PORT = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 };

/**
 * Replaces the table of this family by one without elements, or creates it. Without kube-proxy, a program of the host may be what serves a
 * listed port.
 */
export function replaceFilterTable(family: Family, hasKubeProxy: boolean): readonly NetfilterRequest[] {
  const table = TABLES[family];
  const { type, bytes, icmp } = FAMILIES[family];
  const address = payload(destination(family), NFT_REG_1);
  const filter = (set: string) => [
    address,
    lookup(set, NFT_REG_1, undefined),
    // Traffic that the host only routes or bridges is left alone: the address may be in use by another machine.
    ...isToThisHost(true),
    verdict(NFT_GOTO, FILTER_CHAIN),
  ];
  const pass = (comment: string, match: readonly Attribute[]) =>
    table.rule(FILTER_CHAIN, comment, [...match, verdict(NF_ACCEPT)]);
  return [
    ...table.replace(),
    table.set(VIPS, { id: 1, key: [type], keyBytes: bytes }),
    table.set(MANY_PORTS, { id: 2, key: [type], keyBytes: bytes }),
    table.set(PORTS, { id: 3, key: [type, TYPE.protocol, TYPE.port], keyBytes: bytes + 8 }),
    table.chain(FILTER_CHAIN),
    table.chain('prerouting', BEFORE_DNAT),
    table.chain('input', AFTER_IPVS),
    table.rule('prerouting', undefined, filter(VIPS)),
    table.rule('input', undefined, filter(MANY_PORTS)),
    pass('established traffic', inState(ESTABLISHED_OR_RELATED)),
    pass('a port of a Service', toListedPort(family)),
    pass('ICMP', ofProtocol(icmp)),
    pass('from this host', byLoopback(NFT_META_IIF)),
    table.rule(FILTER_CHAIN, 'service_ports_only', [counter(), verdict(NF_DROP)]),
    ...(hasKubeProxy ? dropUnproxied(family) : []),
  ];
}

/** Only tracked packets are dropped: Cilium passes those for its Envoy proxy to the host untracked, with the VIP as their destination. */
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
    // IPVS leaves it to the host to reset the connections of a former owner.
    rule('gets a reset', [...isNoFirstPacket(), verdict(NF_ACCEPT)]),
    rule('from this host', [...byLoopback(NFT_META_IIF), verdict(NF_ACCEPT)]),
    rule('service_ports_only', [counter(), verdict(NF_DROP)]),
  ];
}

function toListedPort(family: Family): readonly Attribute[] {
  return [
    payload(destination(family), NFT_REG_1),
    meta(NFT_META_L4PROTO, keyRegister(family, 0)),
    payload(DESTINATION_PORT, keyRegister(family, 1)),
    lookup(PORTS, NFT_REG_1, undefined),
  ];
}

export function removeFilterTable(family: Family): readonly NetfilterRequest[] {
  return TABLES[family].remove();
}

/** A VIP whose ports change is in both lists. The kernel applies a batch at once, so no packet misses its port. */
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
        .filter(({ ports }) => (ports === 'unlisted') === isUnlisted)
        .map(({ ip }) => ({ key: ipToBytes(ip) }));
    yield* table.add(VIPS, vips(false), type);
    yield* table.add(MANY_PORTS, vips(true), type);
    yield* table.add(PORTS, entries.values().flatMap(portElements), type);
  }
}

/** How many elements of sets a VIP takes. */
export function elementCount(ports: VipPorts): number {
  return ports === 'unlisted' ? 1 : 1 + ports.length;
}

function portElements({ ip, ports }: FilterEntry): readonly SetElement[] {
  if (ports === 'unlisted') return [];
  return ports.map(({ protocol, port }) => ({ key: portKey(ip, protocol, port) }));
}
