import {
  NF_DROP,
  NFT_CMP_EQ,
  NFT_CMP_GT,
  NFT_META_OIF,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_REG_3,
} from '../../../iface/netfilter/netfilter-constants.ts';
import type { NetfilterRequest } from '../../../iface/netfilter/netfilter-message.ts';
import {
  compare,
  counter,
  duplicate,
  immediate,
  meta,
  payload,
  verdict,
} from '../../../iface/netfilter/nft-expressions.ts';
import { NftTable } from '../../../iface/netfilter/nft-table.ts';
import {
  destination,
  FAMILIES,
  ofProtocol,
  PASSED_TTL_MAX,
  setTtl,
  source,
  TCP_ACK,
  ttlIs,
} from '../../../iface/netfilter/passing-rules.ts';
import { ByteWriter } from '../../../lib/bytes.ts';
import { familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/**
 * A trial of the path that forwarded packets take through this host. The kernel sends the copy that `dup` makes like a packet of its own,
 * so the firewall's output and postrouting chains see it, as untracked (net/ipv4/netfilter/nf_dup_ipv4.c).
 *
 * The trial packet looks like one from the middle of a client's connection to a VIP. The table `lbd-trial-kept` forwards it before all
 * other chains, as the table `lbd` would, and counts and drops the copy after all other chains. So nothing leaves the host.
 */

export type PacketTrial = {
  readonly vip: Ip;
  /** Another host in the subnet. It stands in for the client and for the former owner. */
  readonly host: Ip;
  /** The name of the NIC in that subnet. */
  readonly nic: string;
  readonly port: number;
};

/** NF_INET_LOCAL_OUT before NF_IP_PRI_RAW_BEFORE_DEFRAG, and NF_INET_POST_ROUTING before NF_IP_PRI_CONNTRACK_CONFIRM. */
const FIRST = { number: 3, priority: -500 };
const LAST = { number: 4, priority: 0x7fff_fffe };
const TCP_BYTES = 20;
const TTL = 64;

export function trialTable(trial: PacketTrial): readonly NetfilterRequest[] {
  const { vip, host, port } = trial;
  const family = familyOf(vip);
  const table = tableOf(trial);
  // No real connection has the same port at both ends, and comes from another host.
  const isTrial = [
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
    table.chain('output', FIRST),
    table.chain('postrouting', LAST),
    table.rule('output', undefined, [
      ...isTrial,
      ...ttlIs(family, NFT_CMP_GT, PASSED_TTL_MAX),
      ...setTtl(family, PASSED_TTL_MAX),
      counter(),
      immediate(NFT_REG_3, ipToBytes(host)),
      meta(NFT_META_OIF, NFT_REG_1),
      duplicate(NFT_REG_3, NFT_REG_1),
      verdict(NF_DROP),
    ]),
    table.rule('postrouting', undefined, [...isTrial, counter(), verdict(NF_DROP)]),
  ];
}

/** The answer has the rule that forwards, then the one that counts the copy. */
export function dumpTrialRules(trial: PacketTrial): NetfilterRequest {
  return tableOf(trial).dumpRules();
}

/** With its IP header. The TCP checksum is left wrong, so that a `reject` rule sends no reply to the other host. */
export function trialPacket({ vip, host, port }: PacketTrial): Uint8Array {
  const packet = new ByteWriter();
  // The kernel fills in the length and the checksum of IPv4 (raw(7)).
  if (familyOf(vip) === 'v4') packet.u8(0x45).zeros(7).u8(TTL).u8(IPPROTO_TCP).u16(0);
  else packet.u8(0x60).zeros(3).u16(TCP_BYTES).u8(IPPROTO_TCP).u8(TTL);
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

function tableOf({ vip }: PacketTrial): NftTable {
  return new NftTable(FAMILIES[familyOf(vip)].family, 'lbd-trial-kept');
}
