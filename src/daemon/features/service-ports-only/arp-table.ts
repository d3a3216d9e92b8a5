/**
 * The table `arp lbd-ports`, which keeps the host's addresses out of the kernel's ARP frames on a VIP network.
 *
 * Without an address in the target's subnet, the kernel takes any address of the host as the sender of a request (arp_solicit in
 * net/ipv4/arp.c). Routers ignore such requests, so replies could not leave. The rule makes each one a probe from 0.0.0.0, which every
 * machine answers (RFC 5227 2.5). A VIP as the sender would attract its traffic whenever the rule is behind the election.
 */

import { ANCHOR_IP } from '../../../iface/programming/anchor.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { prefixRange } from '../../../lib/ip.ts';
import {
  NF_DROP,
  NFPROTO_ARP,
  NFT_CMP_EQ,
  NFT_META_OIF,
  NFT_PAYLOAD_NETWORK_HEADER,
  NFT_REG_1,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import { compare, immediate, payload, setPayload, verdict } from '../../../nft/nft-expressions.ts';
import { NftTable } from '../../../nft/nft-table.ts';
import { inRange, isNic } from './closed-nic-table.ts';
import type { NetworkFilters } from './network-filters.ts';

const TABLE = new NftTable(NFPROTO_ARP, 'lbd-ports');
/** NF_ARP_OUT (linux/netfilter_arp.h). Frames of packet sockets and bridged frames do not pass it. */
const OUTPUT = { number: 1, priority: 0 };
const OPERATION = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: 6, length: 2 };
const SENDER_IP = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: 14, length: 4 };
const TARGET_IP = { header: NFT_PAYLOAD_NETWORK_HEADER, offset: 24, length: 4 };
const ARPOP_REQUEST = 1;

export function hasArpRules({ closedNics, foreignSubnets }: NetworkFilters): boolean {
  return closedNics.length + foreignSubnets.length > 0;
}

export function replaceArpTable({ closedNics, foreignSubnets }: NetworkFilters): readonly NetfilterRequest[] {
  const through = (ifIndex: IfIndex) => isNic(NFT_META_OIF, NFT_CMP_EQ, ifIndex);
  const toProbe = (match: readonly Attribute[]) =>
    TABLE.rule('output', 'the host has no address in this subnet', [
      ...match,
      payload(OPERATION, NFT_REG_1),
      compare(NFT_REG_1, NFT_CMP_EQ, Uint8Array.of(0, ARPOP_REQUEST)),
      immediate(NFT_REG_1, new Uint8Array(SENDER_IP.length)),
      setPayload(SENDER_IP, NFT_REG_1, undefined),
    ]);
  const fromAnchor = inRange(SENDER_IP, { first: ANCHOR_IP, last: ANCHOR_IP });
  return [
    ...TABLE.replace(),
    TABLE.chain('output', OUTPUT),
    ...closedNics.flatMap(({ ifIndex }) => [
      toProbe(through(ifIndex)),
      TABLE.rule('output', 'the anchor', [...through(ifIndex), ...fromAnchor, verdict(NF_DROP)]),
    ]),
    ...foreignSubnets.map(({ ifIndex, subnet }) =>
      toProbe([...through(ifIndex), ...inRange(TARGET_IP, prefixRange(subnet))]),
    ),
  ];
}

export function removeArpTable(): readonly NetfilterRequest[] {
  return TABLE.remove();
}
