/** The nftables tables `ip lbd-bgp` and `ip6 lbd-bgp` count the BGP OPEN messages that other programs send. They change no packet. */

import { ByteWriter } from '../../lib/bytes.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, ipToBytes } from '../../lib/ip.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import {
  NFT_CMP_EQ,
  NFT_CMP_NEQ,
  NFT_GOTO,
  NFT_META_L4PROTO,
  NFT_META_OIF,
  NFT_META_SKUID,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
} from './netfilter-constants.ts';
import type { NetfilterRequest } from './netfilter-message.ts';
import { compare, counter, meta, payload, u32Host, verdict } from './nft-expressions.ts';
import { NftTable } from './nft-table.ts';
import { destination, FAMILIES, source } from './passing-rules.ts';

export type OpenCounter = {
  readonly chain: string;
  readonly source: Ip;
  readonly router: Ip;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
  readonly port: number;
  /** The source port of lbd's own connection. */
  readonly ownPort: number;
  readonly uid: number;
};

const OUTPUT = { number: 3, priority: 0 };
/** Without options, with timestamps, with TCP MD5, and with both. nftables can address the data itself only since Linux 5.16. */
const TCP_HEADER_SIZES = [20, 32, 40, 52];
/** RFC 4271 4.1 and 4.2. */
const MARKER_START = Uint8Array.of(0xff, 0xff, 0xff, 0xff);
const TYPE_OFFSET = 18;
const OPEN_VERSION_4 = Uint8Array.of(1, 4);

export function* replaceOpenTables(counters: readonly OpenCounter[]): Iterable<NetfilterRequest> {
  yield* removeOpenTables();
  for (const [family, ofFamily] of Map.groupBy(counters, ({ router }) => familyOf(router))) {
    const table = openTableOf(family);
    yield* table.replace();
    yield table.chain('output', OUTPUT);
    for (const each of ofFamily) {
      yield table.chain(each.chain);
      for (const size of TCP_HEADER_SIZES)
        yield table.rule(each.chain, undefined, [
          ...tcpBytes(size, MARKER_START),
          ...tcpBytes(size + TYPE_OFFSET, OPEN_VERSION_4),
          counter(),
        ]);
      yield table.rule('output', undefined, [
        payload(destination(family), NFT_REG_1),
        equals(ipToBytes(each.router)),
        meta(NFT_META_SKUID, NFT_REG_1),
        equals(u32Host(each.uid)),
        payload(source(family), NFT_REG_1),
        equals(ipToBytes(each.source)),
        ...(each.scopeId === 0 ? [] : [meta(NFT_META_OIF, NFT_REG_1), equals(u32Host(each.scopeId))]),
        meta(NFT_META_L4PROTO, NFT_REG_1),
        equals(Uint8Array.of(IPPROTO_TCP)),
        ...tcpBytes(0, new ByteWriter().u16(each.ownPort).finish(), NFT_CMP_NEQ),
        ...tcpBytes(2, new ByteWriter().u16(each.port).finish()),
        verdict(NFT_GOTO, each.chain),
      ]);
    }
  }
}

export function removeOpenTables(): readonly NetfilterRequest[] {
  return BOTH_FAMILIES.flatMap((family) => openTableOf(family).remove());
}

export function openTableOf(family: Family): NftTable {
  return new NftTable(FAMILIES[family].family, 'lbd-bgp');
}

function equals(value: Uint8Array) {
  return compare(NFT_REG_1, NFT_CMP_EQ, value);
}

function tcpBytes(offset: number, value: Uint8Array, operator = NFT_CMP_EQ) {
  const field = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset, length: value.length };
  return [payload(field, NFT_REG_1), compare(NFT_REG_1, operator, value)];
}
