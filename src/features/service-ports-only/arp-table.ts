/**
 * The table `arp lbd-ports`, which keeps the host's addresses out of the kernel's ARP frames on a VIP network.
 *
 * Without an address in the target's subnet, the kernel takes any address of the host as the sender of a request (arp_solicit in
 * net/ipv4/arp.c). Routers ignore such requests, so replies could not leave. The rule makes each one a probe from 0.0.0.0, which every
 * machine answers (RFC 5227 2.5). A VIP as the sender would attract its traffic whenever the rule is behind the election.
 */

import { ANCHOR_IP } from '../../iface/programming/anchor.ts';
import { type Ip, prefixRange } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { arp, meta } from '../../nft/fields.ts';
import { drop } from '../../nft/statements.ts';
import { FILTER, rule, type Statement } from '../../nft/table.ts';
import type { NetworkFilters } from './network-filters.ts';

const ARPOP_REQUEST = 1;

export const ARP_TABLE = new TableDefinition(
  'lbd-ports',
  ['arp'],
  (_, { closedNics, foreignSubnets }: NetworkFilters) => {
    if (closedNics.length + foreignSubnets.length === 0) return undefined;
    const toProbe = (...matches: readonly Statement[]) =>
      rule(
        'the host has no address in this subnet',
        ...matches,
        arp.operation.is(ARPOP_REQUEST),
        arp.saddrIp.set('0.0.0.0' as Ip),
      );
    return {
      chains: {
        output: [
          // Frames of packet sockets and bridged frames do not pass this hook.
          { hook: 'output', priority: FILTER },
          ...closedNics.flatMap(({ ifIndex }) => [
            toProbe(meta.oif.is(ifIndex)),
            rule('the anchor', meta.oif.is(ifIndex), arp.saddrIp.is(ANCHOR_IP), drop),
          ]),
          ...foreignSubnets.map(({ ifIndex, subnet }) =>
            toProbe(meta.oif.is(ifIndex), arp.daddrIp.inRange(prefixRange(subnet))),
          ),
        ],
      },
    };
  },
);
