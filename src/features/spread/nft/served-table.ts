/** The `lbd-served` tables count the connections that a VIP's owner serves itself. Some of these bypass the table `netdev lbd`. */

import { BOTH_FAMILIES, type Family, familyOf } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { IP_FIELDS, tcp } from '../../../nft/fields.ts';
import { concat } from '../../../nft/operand.ts';
import { NftSet } from '../../../nft/sets.ts';
import { RAW, rule, type Table } from '../../../nft/table.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';
import { countingSet, isNewConnection } from './connection-counts.ts';
import type { SpreadPortEntry } from './spread-table.ts';

export const SERVED_TABLE = new TableDefinition('lbd-served', BOTH_FAMILIES, servedTable);

/** The IP families that need an `lbd-served` table: those in which an active-active VIP has a TCP port. */
export function servedFamilies(ports: readonly SpreadPortEntry[]): readonly Family[] {
  return [...new Set(ports.filter(({ protocol }) => protocol === IPPROTO_TCP).map(({ ip }) => familyOf(ip)))];
}

function servedTable(family: Family, allPorts: readonly SpreadPortEntry[]): Table | undefined {
  const tcpPorts = allPorts.filter(({ ip, protocol }) => protocol === IPPROTO_TCP && familyOf(ip) === family);
  if (tcpPorts.length === 0) return undefined;
  const connections = countingSet(family);
  const ports = new NftSet('ports', concat(IP_FIELDS[family].daddr, tcp.dport));
  return {
    sets: [connections, ports.with(tcpPorts, ({ ip, port }) => ({ key: [ip, port] }))],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: RAW },
        rule(isNewConnection, ports.has(), connections.count()),
      ],
    },
  };
}
