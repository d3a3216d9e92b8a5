/**
 * Tests the path of forwarded packets through this host's firewall. The kernel treats the copy that `dup` makes as a local packet, so
 * the output and postrouting chains see it, as untracked (net/ipv4/netfilter/nf_dup_ipv4.c).
 *
 * The test packet looks like a mid-stream packet from a client to a VIP. The table `lbd-trial-kept` forwards it before all other
 * chains, as the table `lbd` would, then counts and drops the copy after all other chains. Nothing leaves the host.
 */

import { ByteWriter } from '../../../lib/bytes.ts';
import { familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import {
  NF_DROP,
  NFT_CMP_EQ,
  NFT_META_OIF,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
} from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import {
  compare,
  counter,
  duplicate,
  immediate,
  meta,
  payload,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import {
  destination,
  FAMILIES,
  inState,
  MAX_FORWARDED_TTL,
  ofProtocol,
  STATE_INVALID,
  source,
  TCP_ACK,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

export type PacketTest = {
  readonly vip: Ip;
  /** The next hop to another host, which stands in for both the client and the previous owner. */
  readonly host: Ip;
  /** The name of this host's NIC in the VIP's subnet. */
  readonly nic: string;
  readonly port: number;
};

/** The test table's hooks: LOCAL_OUT before NF_IP_PRI_RAW_BEFORE_DEFRAG, and POST_ROUTING before NF_IP_PRI_CONNTRACK_CONFIRM. */
const FIRST_HOOK = { number: 3, priority: -500 };
const LAST_HOOK = { number: 4, priority: 0x7fff_fffe };
const TCP_BYTES = 20;

export function packetTestTable(test: PacketTest): readonly NetfilterRequest[] {
  const { vip, host, port } = test;
  const family = familyOf(vip);
  const table = tableOf(test);
  // Matches only the test packet: no real connection from another host has the same source and destination port.
  const matchTestPacket = [
    payload(source(family), NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(host)),
    payload(destination(family), NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, ipToBytes(vip)),
    ...ofProtocol(IPPROTO_TCP),
    payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 4 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_EQ, new ByteWriter(4).u16(port).u16(port).finish()),
  ];
  return [
    ...table.replace(),
    table.chain('output', FIRST_HOOK),
    table.chain('postrouting', LAST_HOOK),
    table.rule('output', undefined, [
      ...matchTestPacket,
      // The original has no conntrack state yet. Its copy passes this chain too, but is untracked.
      ...inState(STATE_INVALID),
      counter(),
      immediate(NFT_REG_3, ipToBytes(host)),
      meta(NFT_META_OIF, NFT_REG_1),
      duplicate(NFT_REG_3, NFT_REG_1),
      verdict(NF_DROP),
    ]),
    table.rule('postrouting', undefined, [...matchTestPacket, counter(), verdict(NF_DROP)]),
  ];
}

/** Requests a dump of the test table's two rules. The first counts the test packet, and the second counts the forwarded copy. */
export function dumpTestRules(test: PacketTest): NetfilterRequest {
  return tableOf(test).dumpRules();
}

/** Builds the test packet with its IP header. The TCP checksum is left wrong, so that a `reject` rule sends no reply to the other host. */
export function buildTestPacket({ vip, host, port }: PacketTest): Uint8Array {
  const packet = new ByteWriter();
  // The kernel fills in the IPv4 length and checksum (raw(7)).
  if (familyOf(vip) === 'v4') packet.u8(0x45).zeros(7).u8(MAX_FORWARDED_TTL).u8(IPPROTO_TCP).u16(0);
  else packet.u8(0x60).zeros(3).u16(TCP_BYTES).u8(IPPROTO_TCP).u8(MAX_FORWARDED_TTL);
  packet.bytes(ipToBytes(host)).bytes(ipToBytes(vip));
  const headerWords = TCP_BYTES / 4;
  return packet
    .u16(port)
    .u16(port)
    .zeros(8)
    .u8(headerWords << 4)
    .u8(TCP_ACK)
    .zeros(6)
    .finish();
}

function tableOf({ vip }: PacketTest): NftTable {
  return new NftTable(FAMILIES[familyOf(vip)].family, 'lbd-trial-kept');
}
