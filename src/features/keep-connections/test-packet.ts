/**
 * Tests the path of forwarded packets through this host's firewall. The kernel treats the copy that `dup` makes as a local packet, so
 * the output and postrouting chains see it, as untracked (net/ipv4/netfilter/nf_dup_ipv4.c).
 *
 * The test packet looks like a mid-stream packet from a client to a VIP. The table `lbd-trial-kept` forwards it before all other
 * chains, as the table `lbd` would, then counts and drops the copy after all other chains. Nothing leaves the host.
 */

import { ByteWriter } from '../../lib/bytes.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip, ipToBytes } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ACK, ct, INVALID, IP_FIELDS, tcp } from '../../nft/fields.ts';
import { counter, drop, dup } from '../../nft/statements.ts';
import { all, rule, type Table } from '../../nft/table.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import { MAX_FORWARDED_TTL } from '../common/passing-rules.ts';

export type PacketTest = {
  readonly vip: Ip;
  /** The next hop to another host, which stands in for both the client and the previous owner. */
  readonly host: Ip;
  /** The name of this host's NIC in the VIP's subnet. */
  readonly nic: string;
  readonly port: number;
};

const TCP_BYTES = 20;

/** The chain `output` counts the test packet, and `postrouting` counts the forwarded copy. */
export const PACKET_TEST_TABLE = new TableDefinition('lbd-trial-kept', BOTH_FAMILIES, packetTestTable);

function packetTestTable(family: Family, { vip, host, port }: PacketTest): Table {
  const ip = IP_FIELDS[family];
  // No real connection from another host has the same source and destination port.
  const isTestPacket = all(ip.saddr.is(host), ip.daddr.is(vip), tcp.ports.is({ from: port, to: port }));
  return {
    chains: {
      output: [
        { hook: 'output', priority: -500 },
        // The original has no conntrack state yet. Its copy passes this chain too, but is untracked.
        rule(isTestPacket, ct.state.hasAny(INVALID), counter, dup(host, 'oif'), drop),
      ],
      // Only conntrack's confirmation has a later priority.
      postrouting: [{ hook: 'postrouting', priority: 0x7fff_fffe }, rule(isTestPacket, counter, drop)],
    },
  };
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
    .u8(ACK)
    .zeros(6)
    .finish();
}
