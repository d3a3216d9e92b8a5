/**
 * The nftables tables `ip lbd-aggregates` and `ip6 lbd-aggregates` prevent routing loops (RFC 4632 5.1). They drop a packet from a
 * router to an unallocated address in an aggregate, if the host would forward it back to a router.
 *
 * A packet counts as coming from a router if its NIC, or the route to its source, leads to one. So lbd need not know every router, as
 * a routing daemon may have a session on a NIC without a route. Packets from pods, and from machines that route via this host, pass.
 *
 * The rules run after kube-proxy's DNAT, so packets to `externalIPs` or another load balancer's addresses already have a pod's
 * address. Established connections pass, because the client may be inside the aggregate, and replies from other nodes' pods come
 * through here.
 */

import type { FreeAddressDrops } from '../../../iface/routed/bypass.ts';
import { BOTH_FAMILIES, type Family, familyOf } from '../../../lib/ip.ts';
import { TableDefinition } from '../../../nft/definition.ts';
import { ct, ESTABLISHED, fib, IP_FIELDS, meta, RELATED } from '../../../nft/fields.ts';
import { counter, drop, goto } from '../../../nft/statements.ts';
import { DSTNAT, rule, type Table } from '../../../nft/table.ts';

export const FREE_ADDRESS_TABLE = new TableDefinition('lbd-aggregates', BOTH_FAMILIES, freeAddressTable);

function freeAddressTable(family: Family, drops: FreeAddressDrops): Table | undefined {
  const aggregates = drops.aggregates.filter(({ network }) => familyOf(network) === family);
  if (aggregates.length === 0) return undefined;
  const ip = IP_FIELDS[family];
  // For IPv6, the `fib` expression returns lbd's dummy link instead of the router's NIC, so match that link too. Linux 7.3 ignores
  // `suppress_prefixlength` in this lookup.
  const routerNics = family === 'v6' ? [...drops.routerNics, drops.link] : drops.routerNics;
  return {
    chains: {
      prerouting: [
        { hook: 'prerouting', priority: DSTNAT + 1 },
        ...aggregates.map((aggregate) =>
          rule(ip.daddr.inPrefix(aggregate), ct.state.hasNone(ESTABLISHED | RELATED), goto('to-aggregate')),
        ),
      ],
      'to-aggregate': routerNics.map((nic) => rule(fib.daddrOifname.is(nic), goto('to-router'))),
      'to-router': [
        ...routerNics.map((nic) => rule(meta.iifname.is(nic), counter, drop)),
        ...routerNics.map((nic) => rule(fib.saddrOifname.is(nic), counter, drop)),
      ],
    },
  };
}
