/**
 * The nftables tables `ip lbd-migration` and `ip6 lbd-migration` drop TCP packets to routed VIPs whose connection is unknown here.
 *
 * The rules must exist before any old session ends, because stray packets arrive sooner than gossip. That wait may take days, in which a
 * node can really fail. So the kernel drops a connection's packets only for `DROP_MS` from the first one, and then lets the reset happen
 * (safety rule 15). If a set is full, at 65,535 connections, the packets of further ones pass.
 *
 * A retransmission reaches the right host only if the router hashes the restored next hops as before. A connection that begins during the
 * gap may be lost when the route returns. A host whose session is taken back adds the tables only then, which may be too late for the
 * first packets. `make bench ONLY=bgp-switch` measures what clients lose.
 *
 * Even without `compat`, a host adds the tables when new settings restart a session whose router lacks graceful restart. If all hosts apply
 * the change together, each first keeps its old session for a moment, so that the others have their tables too.
 */

import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { IP_FIELDS, th } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import { accept, counter, drop, goto } from '../../nft/statements.ts';
import { MANGLE, rule, type Table } from '../../nft/table.ts';
import { foreignPackets } from '../common/passing-rules.ts';

const DROP_MS = 5_000;
/** Longer than TCP's longest retransmission interval, so that a slow sender's second packet does not count as a first one. */
const REMEMBER_MS = 150_000;

export type DelayedVips = {
  readonly vips: readonly Ip[];
  /** Counts replaced sessions. A connection that has survived one replacement needs its delay again for the next. */
  readonly replacements: number;
};

export const MIGRATION_TABLE = new TableDefinition('lbd-migration', BOTH_FAMILIES, migrationTable);

function migrationTable(family: Family, wanted: DelayedVips): Table {
  const ip = IP_FIELDS[family];
  const client = concat(ip.saddr, th.sport);
  const flags = ['dynamic', 'timeout'] as const;
  const vips = new NftSet('vips', ip.daddr);
  const delayed = new NftSet('delayed', client, { flags, timeoutMs: DROP_MS });
  const seen = new NftSet('seen', client, { flags, timeoutMs: REMEMBER_MS, revision: wanted.replacements });
  return {
    sets: [vips.with(wanted.vips, (key) => (familyOf(key) === family ? { key } : [])), delayed, seen],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: MANGLE },
        ...foreignPackets(family).map(
          ({ comment, isError, match }) => !isError && rule(comment, vips.has(), match, goto('stray')),
        ),
      ],
      stray: [
        rule(delayed.has(), drop),
        rule('the delay is over', seen.has(), accept),
        rule(seen.update(), delayed.update(), counter, drop),
      ],
    },
  };
}
