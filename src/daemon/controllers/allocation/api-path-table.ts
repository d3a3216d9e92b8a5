/**
 * The nftables table `inet lbd-api` keeps this host's API server reachable when a Service on the host's own IP has taken its port. It
 * exempts loopback connections to that port from conntrack: lbd's, and kube-proxy's, which must learn that lbd revoked the VIP.
 * kube-proxy's rules then neither redirect nor reject them, as NAT needs conntrack and its filter matches only `ct state new`.
 *
 * Replies are matched by these clients' source ports, because replies to clients of the clusterIP must stay tracked for NAT.
 */

import { ByteWriter } from '../../../lib/bytes.ts';
import {
  NFPROTO_INET,
  NFT_CMP_EQ,
  NFT_META_OIF,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_SET_EVAL,
  NFT_SET_TIMEOUT,
  NFTA_SET_TIMEOUT,
} from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import { compare, lookup, noTracking, payload, renewInSet } from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../nft/nft-table.ts';
import { byLoopback, ofProtocol } from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/** The output hook at raw priority, which runs before conntrack (NF_INET_LOCAL_OUT, NF_IP_PRI_RAW). */
const BEFORE_CONNTRACK = { number: 3, priority: -300 };

const TABLE = new NftTable(NFPROTO_INET, 'lbd-api');
const CHAIN = 'output';
const PORT_SET = 'own-ports';
/** How long replies to an API client's port bypass conntrack after the client's last packet. An idle client sends a packet every 10 s. */
const CLIENT_PORT_TIMEOUT_MS = 30_000;

const SOURCE_PORT = payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2 }, NFT_REG_1);
const DESTINATION_PORT = payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, NFT_REG_1);

/** The requests that create or replace the nftables table that exempts loopback connections to the API server from conntrack. */
export function replaceApiPathTable(port: number): readonly NetfilterRequest[] {
  const equals = (value: Uint8Array) => compare(NFT_REG_1, NFT_CMP_EQ, value);
  const isLocalTcp = [...byLoopback(NFT_META_OIF), ...ofProtocol(IPPROTO_TCP)];
  const isServerPort = equals(new ByteWriter(2).u16(port).finish());
  return [
    ...TABLE.replace(),
    TABLE.set(PORT_SET, {
      id: 1,
      key: [NFT_TYPE.port],
      keyBytes: 2,
      flags: NFT_SET_TIMEOUT | NFT_SET_EVAL,
      extra: [[NFTA_SET_TIMEOUT, new ByteWriter(8).u32(0).u32(CLIENT_PORT_TIMEOUT_MS).finish()]],
    }),
    TABLE.chain(CHAIN, BEFORE_CONNTRACK),
    TABLE.rule(CHAIN, 'from this host to the API server', [
      ...isLocalTcp,
      ...[DESTINATION_PORT, isServerPort],
      ...[SOURCE_PORT, renewInSet(PORT_SET, NFT_REG_1), noTracking()],
    ]),
    TABLE.rule(CHAIN, 'its replies', [
      ...isLocalTcp,
      ...[SOURCE_PORT, isServerPort, DESTINATION_PORT, lookup(PORT_SET, NFT_REG_1, undefined), noTracking()],
    ]),
  ];
}

export function removeApiPathTable(): readonly NetfilterRequest[] {
  return TABLE.remove();
}
