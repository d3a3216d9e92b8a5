/**
 * The tables `ip lbd-closing` and `ip6 lbd-closing`, which exist for the last second of a shutdown. They answer each packet of a
 * connection that entered on this host with a reset. Packets that this host only passes on have no conntrack entry, and are not affected.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, ESTABLISHED, IP_FIELDS, isTcp, NEW, SYN, tcp } from '../../nft/fields.ts';
import { NftSet } from '../../nft/sets.ts';
import { drop, rejectWithTcpReset } from '../../nft/statements.ts';
import { MANGLE, rule, type Table } from '../../nft/table.ts';

export const CLOSING_TABLE = new TableDefinition('lbd-closing', BOTH_FAMILIES, closingTable);

function closingTable(family: Family, all: readonly Ip[]): Table | undefined {
  const ips = all.filter((ip) => familyOf(ip) === family);
  if (ips.length === 0) return undefined;
  const vips = new NftSet('vips', IP_FIELDS[family].daddr);
  return {
    sets: [vips.with(ips, (key) => ({ key }))],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: MANGLE },
        rule(ct.state.hasAny(ESTABLISHED), vips.has(), isTcp, rejectWithTcpReset),
        // A new connection would be reset too. Its client repeats the SYN, and then reaches the VIP's next owner.
        rule(ct.state.hasAny(NEW), vips.has(), tcp.flags.hasAny(SYN), drop),
      ],
    },
  };
}
