import { ByteWriter } from '../../lib/bytes.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import {
  NFPROTO_INET,
  NFT_CMP_EQ,
  NFT_META_OIF,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_SET_EVAL,
  NFT_SET_TIMEOUT,
  NFTA_DYNSET_OP,
  NFTA_DYNSET_SET_NAME,
  NFTA_DYNSET_SREG_KEY,
  NFTA_LIST_ELEM,
} from './netfilter-constants.ts';
import type { Attribute, NetfilterRequest } from './netfilter-message.ts';
import { compare, expressionBody, lookup, meta, payload, u32Host } from './nft-expressions.ts';
import { NftTable, TYPE } from './nft-table.ts';
import { byLoopback, ofProtocol } from './passing-rules.ts';

/**
 * The table `inet lbd-api`. It exempts lbd's own connections to an API server on this host from conntrack. kube-proxy's rules then neither
 * redirect nor reject them: NAT needs conntrack, and its filter matches only `ct state new`.
 *
 * Replies are matched by the ports from which lbd has sent. Replies to other local clients must stay tracked: those that connect to the
 * clusterIP need their NAT.
 */

// linux/netfilter.h, linux/netfilter/nf_tables.h.
const NFT_META_SKUID = 10;
const NFTA_SET_TIMEOUT = 11;
const NFT_DYNSET_OP_UPDATE = 1;
/** NF_INET_LOCAL_OUT and NF_IP_PRI_RAW. */
const BEFORE_CONNTRACK = { number: 3, priority: -300 };

const TABLE = new NftTable(NFPROTO_INET, 'lbd-api');
const CHAIN = 'output';
const OWN_PORTS = 'own-ports';
/** An idle connection to the API server sends a keepalive every 10 s. */
const OWN_PORT_MS = 30_000;

const SOURCE_PORT = payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2 }, NFT_REG_1);
const DESTINATION_PORT = payload({ header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 2, length: 2 }, NFT_REG_1);
const NOTRACK: Attribute = [NFTA_LIST_ELEM, expressionBody('notrack')];
const ADD_OWN_PORT: Attribute = [
  NFTA_LIST_ELEM,
  expressionBody(
    'dynset',
    [NFTA_DYNSET_SET_NAME, OWN_PORTS],
    [NFTA_DYNSET_OP, NFT_DYNSET_OP_UPDATE],
    [NFTA_DYNSET_SREG_KEY, NFT_REG_1],
  ),
];

/** `port`: that of the API server. `uid`: the user that lbd runs as. */
export function replaceApiPathTable(port: number, uid: number): readonly NetfilterRequest[] {
  const is = (value: Uint8Array) => compare(NFT_REG_1, NFT_CMP_EQ, value);
  const isLocalTcp = [...byLoopback(NFT_META_OIF), ...ofProtocol(IPPROTO_TCP)];
  const isServerPort = is(new ByteWriter(2).u16(port).finish());
  return [
    ...TABLE.replace(),
    TABLE.set(OWN_PORTS, {
      id: 1,
      key: [TYPE.port],
      keyBytes: 2,
      flags: NFT_SET_TIMEOUT | NFT_SET_EVAL,
      more: [[NFTA_SET_TIMEOUT, new ByteWriter(8).u32(0).u32(OWN_PORT_MS).finish()]],
    }),
    TABLE.chain(CHAIN, BEFORE_CONNTRACK),
    TABLE.rule(CHAIN, 'from lbd to the API server', [
      ...isLocalTcp,
      ...[DESTINATION_PORT, isServerPort, meta(NFT_META_SKUID, NFT_REG_1), is(u32Host(uid))],
      ...[SOURCE_PORT, ADD_OWN_PORT, NOTRACK],
    ]),
    TABLE.rule(CHAIN, 'its replies', [
      ...isLocalTcp,
      ...[SOURCE_PORT, isServerPort, DESTINATION_PORT, lookup(OWN_PORTS, NFT_REG_1, undefined), NOTRACK],
    ]),
  ];
}

export function removeApiPathTable(): readonly NetfilterRequest[] {
  return TABLE.remove();
}
