/** The `lbd-served` tables count the connections that a VIP's owner serves itself. Some of these bypass the table `netdev lbd`. */

import { type Family, familyOf } from '../../../../lib/ip.ts';
import { NFT_REG_1 } from '../../../../nft/constants.ts';
import type { NetfilterRequest } from '../../../../nft/message.ts';
import { lookup } from '../../../../nft/nft-expressions.ts';
import { NFT_TYPE, NftTable } from '../../../../nft/nft-table.ts';
import { FAMILIES, tcpDestination } from '../../../../nft/passing-rules.ts';
import { IPPROTO_TCP } from '../../../../sys/constants.ts';
import { countByVip, countingSet, matchSyn } from './connection-counts.ts';
import { addressAndPort, type SpreadPortEntry } from './spread-table.ts';

const TABLE = 'lbd-served';
const TABLES = { v4: new NftTable(FAMILIES.v4.family, TABLE), v6: new NftTable(FAMILIES.v6.family, TABLE) };
/** NF_INET_PRE_ROUTING with NF_IP_PRI_RAW, before any DNAT. */
const BEFORE_DNAT = { number: 0, priority: -300 };
const COUNTS_SET = 'connections';

/** The IP families that need an `lbd-served` table: those in which an active-active VIP has a TCP port. */
export function servedFamilies(ports: readonly SpreadPortEntry[]): readonly Family[] {
  return [...new Set(ports.filter(({ protocol }) => protocol === IPPROTO_TCP).map(({ ip }) => familyOf(ip)))];
}

export function* replaceServedTables(ports: readonly SpreadPortEntry[]): Iterable<NetfilterRequest> {
  yield* removeServedTables();
  for (const family of servedFamilies(ports)) {
    const table = TABLES[family];
    const { type, bytes } = FAMILIES[family];
    yield* table.replace();
    yield countingSet(table, COUNTS_SET, 1, family);
    yield table.set('ports', { id: 2, key: [type, NFT_TYPE.port], keyBytes: bytes + 4 });
    const tcpPorts = Iterator.from(ports).filter(
      ({ ip, protocol }) => protocol === IPPROTO_TCP && familyOf(ip) === family,
    );
    const keys = tcpPorts.map((port) => ({ key: addressAndPort(port) }));
    yield* table.add('ports', keys);
    yield table.chain('prerouting', BEFORE_DNAT);
    yield table.rule('prerouting', undefined, [
      ...matchSyn(),
      ...tcpDestination(family),
      lookup('ports', NFT_REG_1, undefined),
      ...countByVip(COUNTS_SET, family),
    ]);
  }
}

export function removeServedTables(): readonly NetfilterRequest[] {
  return [...TABLES.v4.remove(), ...TABLES.v6.remove()];
}

export function dumpServed(family: Family): NetfilterRequest {
  return TABLES[family].dumpElements(COUNTS_SET);
}
