/**
 * The nftables tables `ip lbd-migration` and `ip6 lbd-migration` drop TCP packets to routed VIPs whose connection is unknown here.
 *
 * The rules must exist before any old session ends, because stray packets arrive sooner than gossip. That wait may take days, in which a
 * node can really fail. So the kernel drops a connection's packets only for `DROP_MS` from the first one, and then lets the reset happen
 * (safety rule 15). If a set is full, at 65,535 connections, the packets of further ones pass.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import {
  NF_ACCEPT,
  NF_DROP,
  NFT_GOTO,
  NFT_PAYLOAD_TRANSPORT_HEADER,
  NFT_REG_1,
  NFT_SET_EVAL,
  NFT_SET_TIMEOUT,
  NFTA_SET_TIMEOUT,
} from '../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../nft/message.ts';
import { counter, lookup, payload, renewInSet, u64, verdict } from '../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../nft/nft-table.ts';
import {
  AFTER_CONNTRACK,
  destination,
  FAMILIES,
  foreignConnectionMatches,
  keyRegister,
  source,
} from '../../../nft/passing-rules.ts';

const DROP_MS = 5_000;
/** Longer than TCP's longest retransmission interval, so that a slow sender's second packet does not count as a first one. */
const REMEMBER_MS = 150_000;
const SOURCE_PORT = { header: NFT_PAYLOAD_TRANSPORT_HEADER, offset: 0, length: 2 };

/** The requests that create both tables, without VIPs. */
export function createDelayTables(): readonly NetfilterRequest[] {
  return BOTH_FAMILIES.flatMap((family) => {
    const table = tableOf(family);
    const { type, bytes } = FAMILIES[family];
    const clientSet = (name: string, id: number, timeoutMs: number) =>
      table.set(name, {
        id,
        key: [type, NFT_TYPE.port],
        keyBytes: bytes + 4,
        flags: NFT_SET_EVAL | NFT_SET_TIMEOUT,
        extra: [[NFTA_SET_TIMEOUT, u64(timeoutMs)]],
      });
    const client = [payload(source(family), NFT_REG_1), payload(SOURCE_PORT, keyRegister(family, 0))];
    const isIn = (set: string) => [...client, lookup(set, NFT_REG_1, undefined)];
    const addTo = (set: string) => [...client, renewInSet(set, NFT_REG_1)];
    const isToVip = [payload(destination(family), NFT_REG_1), lookup('vips', NFT_REG_1, undefined)];
    return [
      ...table.replace(),
      table.set('vips', { id: 1, key: [type], keyBytes: bytes }),
      clientSet('delayed', 2, DROP_MS),
      clientSet('seen', 3, REMEMBER_MS),
      table.chain('prerouting', AFTER_CONNTRACK),
      table.chain('stray'),
      ...foreignConnectionMatches(family)
        .filter(({ isError }) => !isError)
        .map(({ comment, expressions }) =>
          table.rule('prerouting', comment, [...isToVip, ...expressions, verdict(NFT_GOTO, 'stray')]),
        ),
      table.rule('stray', undefined, [...isIn('delayed'), verdict(NF_DROP)]),
      table.rule('stray', 'the delay is over', [...isIn('seen'), verdict(NF_ACCEPT)]),
      table.rule('stray', undefined, [...addTo('seen'), ...addTo('delayed'), counter(), verdict(NF_DROP)]),
    ];
  });
}

/** The requests that replace the VIPs. The delays of connections keep running. */
export function* setDelayedVips(vips: readonly Ip[]): Iterable<NetfilterRequest> {
  for (const family of BOTH_FAMILIES) {
    const ips = vips.values().filter((ip) => familyOf(ip) === family);
    yield tableOf(family).empty('vips');
    yield* tableOf(family).add(
      'vips',
      ips.map((ip) => ({ key: ipToBytes(ip) })),
    );
  }
}

/** The requests that give connections whose delay is over a new one. */
export function forgetDelays(): readonly NetfilterRequest[] {
  return BOTH_FAMILIES.map((family) => tableOf(family).empty('seen'));
}

export function removeDelayTables(): readonly NetfilterRequest[] {
  return [...tableOf('v4').remove(), ...tableOf('v6').remove()];
}

function tableOf(family: Family): NftTable {
  return new NftTable(FAMILIES[family].family, 'lbd-migration');
}
