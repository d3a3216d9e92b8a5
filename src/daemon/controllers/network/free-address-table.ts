/**
 * The nftables tables `ip lbd-aggregates` and `ip6 lbd-aggregates` prevent routing loops (RFC 4632 5.1). They drop a packet from a
 * router to an unallocated address in an aggregate, if the host would forward it back to a router.
 *
 * A packet counts as coming from a router if its NIC, or the route to its source, leads to one. So lbd need not know every router, as
 * a routing daemon may have a session on a NIC without a route. Packets from pods, and from machines that route via this host, pass.
 *
 * The rules run after kube-proxy's DNAT, so packets to `externalIPs` or another load balancer's addresses already have a pod's
 * address. Established connections pass, because the client may be inside the aggregate, and replies from other nodes' pods come
 * through here.
 */

import type { FreeAddressDrops } from '../../../iface/routed/bypass.ts';
import { BOTH_FAMILIES, type Family, familyOf, ipToBytes, type Prefix } from '../../../lib/ip.ts';
import {
  NF_DROP,
  NFT_CMP_EQ,
  NFT_CT_STATE,
  NFT_GOTO,
  NFT_META_IIFNAME,
  NFT_REG_1,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  bitwise,
  compare,
  conntrack,
  counter,
  hasBits,
  meta,
  nicOfSource,
  outgoingNic,
  payload,
  u32Host,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import { AFTER_DNAT, destination, FAMILIES } from '../../../nft/passing-rules.ts';

export const NO_DROPS: FreeAddressDrops = { aggregates: [], routerNics: [], link: '' };

const TABLE = 'lbd-aggregates';
const HOOK_CHAIN = 'prerouting';
const TO_AGGREGATE_CHAIN = 'to-aggregate';
const TO_ROUTER_CHAIN = 'to-router';
/** The bit mask for `ct state established,related` (NF_CT_STATE_BIT in net/netfilter/nf_conntrack.h). */
const ESTABLISHED_OR_RELATED = 2 | 4;
/** The size of an interface name in a rule, which is zero-padded to IFNAMSIZ. */
const NAME_BYTES = 16;

/** The requests that replace the nftables tables which drop packets to unallocated IPs. A family without aggregates gets no table. */
export function replaceFreeAddressTables(drops: FreeAddressDrops): readonly NetfilterRequest[] {
  return BOTH_FAMILIES.flatMap((family) => {
    const table = new NftTable(FAMILIES[family].family, TABLE);
    const aggregates = drops.aggregates.filter(({ network }) => familyOf(network) === family);
    if (aggregates.length === 0) return table.remove();
    return [...table.replace(), ...chainsOf(table, family, { ...drops, aggregates })];
  });
}

function chainsOf(
  table: NftTable,
  family: Family,
  { aggregates, routerNics, link }: FreeAddressDrops,
): readonly NetfilterRequest[] {
  // For IPv6, the `fib` expression returns lbd's dummy link instead of the router's NIC, so match that link too. Linux 7.3 ignores
  // `suppress_prefixlength` in this lookup.
  const names = family === 'v6' ? [...routerNics, link] : routerNics;
  const isRouterNic = (nic: Attribute) =>
    names.map((name) => [nic, compare(NFT_REG_1, NFT_CMP_EQ, nameBytes(name))]);
  return [
    table.chain(HOOK_CHAIN, AFTER_DNAT),
    table.chain(TO_AGGREGATE_CHAIN),
    table.chain(TO_ROUTER_CHAIN),
    ...aggregates.map((aggregate) =>
      table.rule(HOOK_CHAIN, undefined, [
        ...matchDestination(family, aggregate),
        conntrack(NFT_CT_STATE, NFT_REG_1),
        ...hasBits(NFT_REG_1, u32Host(ESTABLISHED_OR_RELATED), false),
        verdict(NFT_GOTO, TO_AGGREGATE_CHAIN),
      ]),
    ),
    ...isRouterNic(outgoingNic(NFT_REG_1)).map((isToRouter) =>
      table.rule(TO_AGGREGATE_CHAIN, undefined, [...isToRouter, verdict(NFT_GOTO, TO_ROUTER_CHAIN)]),
    ),
    ...[meta(NFT_META_IIFNAME, NFT_REG_1), nicOfSource(NFT_REG_1)]
      .flatMap(isRouterNic)
      .map((isFromRouter) =>
        table.rule(TO_ROUTER_CHAIN, undefined, [...isFromRouter, counter(), verdict(NF_DROP)]),
      ),
  ];
}

function matchDestination(family: Family, { network, length }: Prefix): readonly Attribute[] {
  const bytes = ipToBytes(network);
  const mask = bytes.map((_, index) => 0xff00 >> Math.min(8, Math.max(0, length - 8 * index)));
  return [
    payload(destination(family), NFT_REG_1),
    bitwise(NFT_REG_1, mask, new Uint8Array(bytes.length)),
    compare(NFT_REG_1, NFT_CMP_EQ, bytes),
  ];
}

function nameBytes(name: string): Uint8Array {
  const bytes = new Uint8Array(NAME_BYTES);
  new TextEncoder().encodeInto(name, bytes);
  return bytes;
}
