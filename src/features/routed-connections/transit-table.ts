/**
 * The tables `ip lbd-transit` and `ip6 lbd-transit`, which exist only while this host's conntrack table is full. conntrack then drops each
 * packet without an entry before `lbd-ring` sees it, which would cut the ring for the connections of all other hosts.
 *
 * No rule can ask for an entry without creating one. So these rules note each connection before conntrack, and see whether it comes out:
 *
 *   a packet of the ring arrives     the connection enters the set `lost`
 *   it gets past conntrack           it leaves `lost`, and enters `own` if it has an entry
 *   a packet of `lost` arrives       it goes to the next host, without conntrack
 *
 * Another host's connection thus loses one packet, and goes on with the retransmission.
 */

import { BOTH_FAMILIES, type Family } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, ESTABLISHED, IP_FIELDS, ll, meta, tcp } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { NftSet } from '../../nft/sets.ts';
import { accept, goto } from '../../nft/statements.ts';
import { all, MANGLE, RAW, rule, type Table } from '../../nft/table.ts';
import { forwardTo, isNotSyn } from '../common/passing-rules.ts';
import { MAX_RING_HOSTS, type Ring } from './ring-table.ts';

/** As in `ring-table.ts`: a packet with a higher TTL is on its way. */
const HOME_TTL = 160;
/** Longer than the longest interval between two retransmissions, 120 s. */
const FORGET_AFTER_MS = 180_000;
/** `own` only saves two changes of `lost` for each packet. It is short, because the client may use its port again on another host. */
const OWN_FOR_MS = 10_000;
/** Further connections wait until these are forgotten. */
const MAX_CONNECTIONS = 262_144;

export const TRANSIT_TABLE = new TableDefinition('lbd-transit', BOTH_FAMILIES, transitTable);

function transitTable(family: Family, rings: readonly Ring[]): Table {
  const ip = IP_FIELDS[family];
  const connection = concat(ip.saddr, tcp.sport, tcp.dport, ip.daddr);
  const options = { flags: ['dynamic', 'timeout'], size: MAX_CONNECTIONS } as const;
  const lost = new NftSet('lost', connection, { ...options, timeoutMs: FORGET_AFTER_MS });
  const own = new NftSet('own', connection, { ...options, timeoutMs: OWN_FOR_MS });
  const isOnItsWay = all(ip.ttl.above(HOME_TTL), ip.ttl.atMost(HOME_TTL + MAX_RING_HOSTS), isNotSyn);
  return {
    isEditedInPlace: true,
    sets: [lost, own],
    chains: {
      'before-conntrack': [
        { hook: 'prerouting', priority: RAW },
        ...rings.flatMap(({ ifIndex, peers }) =>
          peers.map(({ mac }) => rule(meta.iif.is(ifIndex), isOnItsWay, ll.saddr.is(mac), goto('ring'))),
        ),
      ],
      ring: [
        rule(own.has(), accept),
        ...rings.map(
          ({ ifIndex, peers: [next] }) =>
            next !== undefined && rule(meta.iif.is(ifIndex), lost.has(), lost.update(), forwardTo(next.ip)),
        ),
        rule(lost.add()),
      ],
      'after-conntrack': [
        // Before `lbd-ring`, which changes the TTL.
        { hook: 'prerouting', priority: MANGLE - 2 },
        rule(isOnItsWay, lost.has(), lost.delete(), ct.state.hasAny(ESTABLISHED), own.add()),
      ],
    },
  };
}
