/**
 * The `lbd-datagrams` tables distribute fragmented datagrams to a VIP whose ports go to different hosts. Only the first fragment has a
 * port, so `netdev lbd` lets all of them pass, and these rules see the reassembled datagram. Both tables choose the same host for a
 * client, so a whole datagram that `netdev lbd` has kept on this host stays here.
 */

import { BOTH_FAMILIES, type Family, familyOf } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ct, ether, meta } from '../../../nft/fields.ts';
import type { Batch } from '../../../nft/requests.ts';
import type { FilledSet } from '../../../nft/sets.ts';
import { type Chain, RAW, rule, type Table } from '../../../nft/table.ts';
import { forwardTo } from '../../common/passing-rules.ts';
import { bucketChainName, bucketMap, bucketOf, toBucketElement } from './bucket-chains.ts';
import {
  addressSet,
  hostMacSet,
  keepForwarded,
  needsReassembly,
  portMap,
  type SpreadAddressEntry,
  type SpreadRules,
} from './spread-table.ts';

/** All bits of `ct state`. The kernel reassembles before routing only while some rule uses conntrack. */
const ANY_STATE = 0x4f;

/** The tables have no effect until `renewDatagramTables()`. */
export const DATAGRAM_TABLE = new TableDefinition('lbd-datagrams', BOTH_FAMILIES, datagramTable);

function datagramTable(family: Family, rules: SpreadRules): Table | undefined {
  const datagramPorts = rules.ports.filter((port) => needsReassembly(port) && familyOf(port.ip) === family);
  if (datagramPorts.length === 0) return undefined;
  const [addresses, ports] = [addressSet('addresses', family), portMap('ports', family, datagramPorts)];
  const sets: FilledSet[] = [hostMacSet(rules.macs), addresses, ports];
  const chains: Record<string, Chain> = {
    prerouting: [
      { hook: 'prerouting', priority: RAW },
      rule(addresses.has(), ct.state.hasAny(ANY_STATE), ports.goto()),
    ],
  };
  const usedMappings = new Set(datagramPorts.map(({ mappingIndex }) => mappingIndex));
  for (const [index, { ifIndex, buckets }] of rules.bucketMappings.entries()) {
    if (!usedMappings.has(index)) continue;
    const hosts = bucketMap(`hosts-${index}`, family);
    const bridge = rules.nics.find((nic) => nic.ifIndex === ifIndex)?.bridge;
    sets.push(hosts.with(buckets, toBucketElement));
    chains[bucketChainName('client', 'header', index)] = [
      keepForwarded(),
      rule(
        meta.iif.is(ifIndex),
        // With bridge-nf-call-iptables, this hook also sees frames that only cross the bridge.
        bridge !== undefined && ether.daddr.is(bridge.mac),
        hosts.has(bucketOf(family, 'client', 'header', rules.seed)),
        forwardTo(hosts.found),
      ),
    ];
  }
  return { sets, chains };
}

/** Restarts the VIPs' timeouts in the tables that exist for `rules`. A VIP that is not listed stops being distributed at once. */
export function* renewDatagramTables(rules: SpreadRules, addresses: readonly SpreadAddressEntry[]): Batch {
  const ips = new Set(rules.ports.filter(needsReassembly).map(({ ip }) => ip));
  const used = addresses.filter(({ ip }) => ips.has(ip));
  for (const family of new Set(ips.values().map(familyOf))) yield* renewDatagramTable(family, used);
}

/** The same for one table. The kernel rejects the requests if it does not exist. */
export function renewDatagramTable(family: Family, addresses: readonly SpreadAddressEntry[]): Batch {
  return DATAGRAM_TABLE.in(family).refill(addressSet('addresses', family, addresses));
}
