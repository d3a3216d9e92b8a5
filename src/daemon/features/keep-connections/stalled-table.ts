/**
 * The tables `ip lbd-stalled` and `ip6 lbd-stalled`, which exist only while this host fails its forwarding test. Other hosts go on
 * sending it the packets of its connections, which hang if it cannot reach their pods. These rules reset exactly those connections:
 *
 *   the client sends data                        the connection enters the sets `unanswered` and `recent`
 *   any packet goes back to the client           it leaves `unanswered`
 *   another host forwards a packet, and the
 *   connection is unanswered but not recent      reset
 *
 * So connections that still work, and idle ones, are not affected. Packets that came straight from a client are left to kube-proxy.
 */

import { BOTH_FAMILIES, type Family } from '../../../lib/ip.ts';
import {
  IPS_DST_NAT,
  NF_ACCEPT,
  NFT_CMP_GT,
  NFT_CMP_LTE,
  NFT_CT_STATUS,
  NFT_GOTO,
  NFT_PAYLOAD_NETWORK_HEADER,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_SET_EVAL,
  NFT_SET_TIMEOUT,
  NFTA_SET_DESC,
  NFTA_SET_DESC_SIZE,
  NFTA_SET_TIMEOUT,
} from '../../../nft/constants.ts';
import type { Attribute, NetfilterRequest } from '../../../nft/message.ts';
import {
  compare,
  conntrack,
  counter,
  deleteFromSet,
  hasBits,
  lookup,
  payload,
  renewInSet,
  resetConnection,
  u32Host,
  u64,
  verdict,
} from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../nft/nft-table.ts';
import {
  AFTER_CONNTRACK,
  DELIVERED_TTL,
  destination,
  FAMILIES,
  inState,
  keyRegister,
  ofProtocol,
  STATE_ESTABLISHED,
  source,
  tcpFlags,
  ttlIs,
} from '../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

/** How long data may go unanswered. A pod's kernel acknowledges it within 0.5 s (RFC 9293 3.8.6.3), even if the application hangs. */
const MAX_UNANSWERED_MS = 3_000;
/** Longer than the longest interval between two retransmissions, 120 s. */
const FORGET_AFTER_MS = 180_000;
/** Further connections are watched when these have been answered or forgotten. */
const MAX_WATCHED_CONNECTIONS = 65_536;

/** The offset of the IP header's length field, and its largest value for a segment without data. */
const LENGTH_FIELD = { v4: { offset: 2, withoutData: 80 }, v6: { offset: 4, withoutData: 60 } };
const TCP_FIN_OR_PSH = 0x09;
/** NF_INET_POST_ROUTING, after SNAT has restored the VIP. */
const AFTER_SNAT = { number: 4, priority: 200 };

export function* replaceStalledTables(families: readonly Family[]): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES) {
    const table = new NftTable(FAMILIES[family].family, 'lbd-stalled');
    yield* families.includes(family) ? replaceTable(table, family) : table.remove();
  }
}

function replaceTable(table: NftTable, family: Family): readonly NetfilterRequest[] {
  const { type, bytes } = FAMILIES[family];
  const set = (name: string, id: number, timeoutMs: number) =>
    table.set(name, {
      id,
      key: [type, NFT_TYPE.port, NFT_TYPE.port, type],
      keyBytes: 2 * bytes + 8,
      flags: NFT_SET_EVAL | NFT_SET_TIMEOUT,
      extra: [
        [NFTA_SET_DESC, [[NFTA_SET_DESC_SIZE, MAX_WATCHED_CONNECTIONS]]],
        [NFTA_SET_TIMEOUT, u64(timeoutMs)],
      ],
    });
  const request = connectionKey(family, 'request');
  const isForwarded = ttlIs(family, NFT_CMP_LTE, DELIVERED_TTL);
  const isTranslated = [
    conntrack(NFT_CT_STATUS, NFT_REG_1),
    ...hasBits(NFT_REG_1, u32Host(IPS_DST_NAT), true),
  ];
  const watch = [
    ...request,
    renewInSet('recent', NFT_REG_1),
    ...request,
    renewInSet('unanswered', NFT_REG_1),
  ];
  const rules: Record<string, readonly (readonly Attribute[])[]> = {
    // Watch a Service's connections even before their VIP has left, because each retransmission doubles the wait for the next.
    prerouting: [isForwarded, isTranslated].map((match) => [
      ...inState(STATE_ESTABLISHED),
      ...match,
      verdict(NFT_GOTO, 'request'),
    ]),
    // A bare ACK gets no answer, so only data and a FIN count.
    request: [
      [...request, lookup('unanswered', NFT_REG_1, undefined), verdict(NFT_GOTO, 'waiting')],
      [...tcpFlags(), ...hasBits(NFT_REG_1, Uint8Array.of(TCP_FIN_OR_PSH), true), ...watch],
      [...isLongerThanHeaders(family), ...watch],
    ],
    waiting: [
      [...request, lookup('recent', NFT_REG_1, undefined), verdict(NF_ACCEPT)],
      [...isForwarded, ...ofProtocol(IPPROTO_TCP), counter(), resetConnection()],
    ],
    postrouting: [[...connectionKey(family, 'reply'), deleteFromSet('unanswered', NFT_REG_1)]],
  };
  return [
    ...table.replace(),
    set('unanswered', 1, FORGET_AFTER_MS),
    set('recent', 2, MAX_UNANSWERED_MS),
    table.chain('prerouting', AFTER_CONNTRACK),
    table.chain('request'),
    table.chain('waiting'),
    table.chain('postrouting', AFTER_SNAT),
    ...Object.entries(rules).flatMap(([chain, each]) =>
      each.map((rule) => table.rule(chain, undefined, rule)),
    ),
  ];
}

function isLongerThanHeaders(family: Family): readonly Attribute[] {
  const { offset, withoutData } = LENGTH_FIELD[family];
  return [
    payload({ header: NFT_PAYLOAD_NETWORK_HEADER, offset, length: 2 }, NFT_REG_1),
    compare(NFT_REG_1, NFT_CMP_GT, Uint8Array.of(0, withoutData)),
  ];
}

/** Matches a TCP packet, and loads the client's IP and port and the VIP's port and IP, starting at NFT_REG_1. */
function connectionKey(family: Family, direction: 'request' | 'reply'): readonly Attribute[] {
  const from = { ip: source(family), port: { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2 } };
  const to = { ip: destination(family), port: { ...from.port, offset: 2 } };
  const [client, vip] = direction === 'request' ? [from, to] : [to, from];
  return [
    ...ofProtocol(IPPROTO_TCP),
    payload(client.ip, NFT_REG_1),
    payload(client.port, keyRegister(family, 0)),
    payload(vip.port, keyRegister(family, 1)),
    payload(vip.ip, keyRegister(family, 1) + 1),
  ];
}
