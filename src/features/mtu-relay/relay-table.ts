/**
 * The nftables tables `ip lbd-mtu` and `ip6 lbd-mtu` copy "fragmentation needed" and "packet too big" to a routed VIP's other hosts.
 *
 *   prerouting   an error with a high TTL, by NIC and VIP (`vips`), within that VIP's rate
 *   └─ hosts-1   one copy for each host
 *      └─ admit  first: checks the rate of all VIPs, and lowers the TTL, so that no host relays a copy again
 *
 * The hook is after DNAT. An error for a connection that kube-proxy has sent to a pod from here is then addressed to that pod, and is not
 * relayed. No rule reads conntrack, because that would turn it on for all traffic of a host that does not use it. So errors for the host's
 * own sockets and for IPVS are relayed too. A host ignores an error for a connection that it does not have.
 */

import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import { U8 } from '../../nft/data-types.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { IP_FIELDS, meta, th } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import { VerdictMap } from '../../nft/sets.ts';
import { accept, counter, dup, jump, rateOver } from '../../nft/statements.ts';
import { DSTNAT, rule, type Table } from '../../nft/table.ts';
import { isMtuError, MAX_FORWARDED_TTL } from '../common/passing-rules.ts';
import type { RelayGroup, RelayGroups } from './relay-groups.ts';

/** Errors per second for one VIP on one NIC. A flood uses up only its own VIP's rate (safety rule 14). */
export const MAX_ERRORS_PER_VIP = 100;
/** Errors per second for all VIPs of a family. It bounds the traffic that a flood on a whole pool causes between the hosts. */
export const MAX_ERRORS = 2_000;

/** The code of "destination unreachable" (RFC 792). Other codes are frequent with UDP, and would use up the rate. */
const FRAGMENTATION_NEEDED = 4;

/** The groups by key, each with the name of its chain. */
export type NamedGroups = ReadonlyMap<string, RelayGroup & { readonly chain: string }>;

export const RELAY_TABLE = new TableDefinition('lbd-mtu', BOTH_FAMILIES, relayTable);

function relayTable(family: Family, named: NamedGroups): Table {
  const ip = IP_FIELDS[family];
  const groups = [...named].map(([id, group]) => ({ id, ...group }));
  const vips = new VerdictMap('vips', concat(meta.iif, ip.daddr), { limitPerS: MAX_ERRORS_PER_VIP });
  return {
    isEditedInPlace: true,
    sets: [
      vips.withKeyed(
        groups.map(({ id, ifIndex, vips: items, chain }) => ({
          id,
          items,
          toElement: (vip: Ip) => ({ key: [ifIndex, vip], value: chain }),
        })),
      ),
    ],
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: DSTNAT + 1 },
        rule(
          'a path MTU error that no host has relayed yet',
          isMtuError(family),
          family === 'v4' && th.at(1, U8).is(FRAGMENTATION_NEEDED),
          ip.ttl.above(MAX_FORWARDED_TTL),
          vips.goto(),
        ),
      ],
      admit: [rule('not relayed', rateOver(MAX_ERRORS), counter, accept), rule(ip.setTtl(MAX_FORWARDED_TTL))],
      ...Object.fromEntries(
        groups.map(({ chain, hosts }) => [
          chain,
          [rule(jump('admit')), ...hosts.map((host) => rule(counter, dup(host, 'iif')))],
        ]),
      ),
    },
  };
}

/** A group keeps the chain that it had `before`, so that its VIPs keep their elements and rates. A new group gets an unused name. */
export function nameChains(groups: RelayGroups, before: NamedGroups): NamedGroups {
  const taken = new Set(before.values().map(({ chain }) => chain));
  let number = 0;
  const unusedName = () => {
    do number++;
    while (taken.has(`hosts-${number}`));
    return `hosts-${number}`;
  };
  return new Map(
    groups
      .entries()
      .map(([key, group]) => [key, { ...group, chain: before.get(key)?.chain ?? unusedName() }]),
  );
}
