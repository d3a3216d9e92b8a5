/**
 * The `lbd-datagrams` tables distribute fragmented datagrams to a VIP whose ports go to different hosts. Only the first fragment has a
 * port, so `netdev lbd` lets all of them pass, and these rules see the reassembled datagram. Both tables choose the same host for a
 * client, so a whole datagram that `netdev lbd` has kept on this host stays here.
 */

import { BOTH_FAMILIES, type Family, familyOf } from '../../../../lib/ip.ts';
import {
  NFT_CMP_EQ,
  NFT_META_IIF,
  NFT_REG_1,
  NFT_REG_3,
  NFT_SET_TIMEOUT,
} from '../../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../../nft/message.ts';
import { compare, jumpByMap, lookup, payload } from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../../nft/nft-table.ts';
import {
  destination,
  FAMILIES,
  forwardToHost,
  inState,
  loadNic,
  nicBytes,
} from '../../../../nft/passing-rules.ts';
import { bucketElements } from './search-table.ts';
import {
  addressElements,
  bucketChainName,
  bucketOf,
  hostMacSet,
  keepForwarded,
  loadPortKey,
  matchDestinationMac,
  needsReassembly,
  type SpreadAddressEntry,
  type SpreadPortEntry,
  type SpreadRules,
  toPortElement,
} from './spread-table.ts';

const TABLE = 'lbd-datagrams';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
/** NF_INET_PRE_ROUTING with NF_IP_PRI_RAW: after reassembly, and before conntrack and DNAT. */
const HOOK = { number: 0, priority: -300 };
/** All bits of `ct state`. The kernel reassembles before routing only while some rule uses conntrack. */
const ANY_STATE = 0x4f;

export function removeDatagramTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

/** Replaces the tables, and removes that of a family which needs none. They have no effect until `renewDatagramTables()`. */
export function* replaceDatagramTables(rules: SpreadRules): Iterable<NetfilterRequest> {
  const byFamily = portsByFamily(rules);
  for (const family of BOTH_FAMILIES) {
    const ports = byFamily.get(family);
    yield* ports === undefined ? TABLES[family].remove() : replaceTable(family, { ...rules, ports });
  }
}

/** Restarts the VIPs' timeouts in the tables that exist for `rules`. A VIP that is not listed stops being distributed at once. */
export function* renewDatagramTables(
  rules: SpreadRules,
  addresses: readonly SpreadAddressEntry[],
): Iterable<NetfilterRequest> {
  for (const [family, ports] of portsByFamily(rules)) {
    const ips = new Set(ports.map(({ ip }) => ip));
    const used = addresses.filter(({ ip }) => ips.has(ip));
    yield* renewDatagramTable(family, used);
  }
}

/** The same for one table. The kernel rejects the requests if it does not exist. */
export function* renewDatagramTable(
  family: Family,
  addresses: readonly SpreadAddressEntry[],
): Iterable<NetfilterRequest> {
  yield TABLES[family].empty('addresses');
  yield* TABLES[family].add('addresses', addressElements(family, addresses));
}

function portsByFamily({ ports }: SpreadRules): ReadonlyMap<Family, readonly SpreadPortEntry[]> {
  return Map.groupBy(ports.filter(needsReassembly), ({ ip }) => familyOf(ip));
}

function* replaceTable(family: Family, rules: SpreadRules): Iterable<NetfilterRequest> {
  const table = TABLES[family];
  const { type, bytes } = FAMILIES[family];
  let id = 1;
  yield* table.replace();
  yield* hostMacSet(table, id++, rules.macs);
  const usedMappings = new Set(rules.ports.map(({ mappingIndex }) => mappingIndex));
  for (const [index, { ifIndex, buckets }] of rules.bucketMappings.entries()) {
    if (!usedMappings.has(index)) continue;
    const [chain, map] = [bucketChainName('client', 'header', index), `hosts-${index}`];
    const bridge = rules.nics.find((nic) => nic.ifIndex === ifIndex)?.bridge;
    yield table.set(map, { id: id++, key: [NFT_TYPE.mark], keyBytes: 4, value: { type: [type], bytes } });
    yield* table.add(map, bucketElements(buckets));
    yield table.chain(chain);
    yield keepForwarded(table, chain);
    yield table.rule(chain, undefined, [
      ...loadNic(NFT_META_IIF),
      compare(NFT_REG_1, NFT_CMP_EQ, nicBytes(ifIndex)),
      // With bridge-nf-call-iptables, this hook also sees frames that only cross the bridge.
      ...(bridge === undefined ? [] : matchDestinationMac(bridge.mac)),
      ...bucketOf(family, 'client', 'header', rules.seed),
      lookup(map, NFT_REG_1, NFT_REG_3),
      ...forwardToHost(),
    ]);
  }
  yield table.set('addresses', { id: id++, key: [type], keyBytes: bytes, flags: NFT_SET_TIMEOUT });
  const key = [type, NFT_TYPE.protocol, NFT_TYPE.port];
  yield table.set('ports', { id: id++, key, keyBytes: bytes + 8, value: 'verdict' });
  yield* table.add('ports', Iterator.from(rules.ports).map(toPortElement));
  yield table.chain('prerouting', HOOK);
  yield table.rule('prerouting', undefined, [
    payload(destination(family), NFT_REG_1),
    lookup('addresses', NFT_REG_1, undefined),
    ...inState(ANY_STATE),
    ...loadPortKey(family),
    jumpByMap('ports', NFT_REG_1),
  ]);
}
