import { type Family, type Ip, ipFromBytes } from '../../../../lib/ip.ts';
import {
  NFT_CMP_EQ,
  NFT_REG_1,
  NFT_SET_EVAL,
  NFTA_COUNTER_PACKETS,
  NFTA_EXPR_DATA,
  NFTA_SET_ELEM_EXPR,
} from '../../../../nft/constants.ts';
import {
  type Attribute,
  countAt,
  type NetfilterMessage,
  type NetfilterRequest,
} from '../../../../nft/message.ts';
import { bitwise, compare, countInSet, payload } from '../../../../nft/nft-expressions.ts';
import { elementsOfDump, type NftTable } from '../../../../nft/nft-table.ts';
import { destination, FAMILIES, TCP_ACK, TCP_SYN, tcpFlags } from '../../../../nft/passing-rules.ts';

/** A set in which the kernel counts new TCP connections per VIP. Bounded by the VIPs, and by the kernel at 65,535. */
export function countingSet(table: NftTable, name: string, id: number, family: Family): NetfilterRequest {
  const { type, bytes } = FAMILIES[family];
  return table.set(name, { id, key: [type], keyBytes: bytes, flags: NFT_SET_EVAL });
}

export function matchSyn(): readonly Attribute[] {
  const mask = Uint8Array.of(TCP_SYN | TCP_ACK);
  return [
    ...tcpFlags(),
    bitwise(NFT_REG_1, mask, Uint8Array.of(0)),
    compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(TCP_SYN)),
  ];
}

export function countByVip(set: string, family: Family): readonly Attribute[] {
  return [payload(destination(family), NFT_REG_1), countInSet(set, NFT_REG_1)];
}

/** Decodes each VIP's connection count from one netlink message of a `countingSet()` dump. */
export function decodeCounts(
  message: NetfilterMessage,
): readonly { readonly ip: Ip; readonly connections: number }[] {
  return elementsOfDump(message).flatMap(({ key, element }) => {
    const ip = ipFromBytes(key);
    const connections = countAt(element, NFTA_SET_ELEM_EXPR, NFTA_EXPR_DATA, NFTA_COUNTER_PACKETS);
    return ip === undefined ? [] : [{ ip, connections }];
  });
}
