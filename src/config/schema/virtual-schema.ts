/** The schema of `[virtual]` in lbd.toml: the settings for routed VIPs. */

import * as z from 'zod/mini';
import { optional, text, wholeNumber, withDefault } from './schema-text.ts';

export const DEFAULT_VIRTUAL_INTERFACE = 'kube-lb0';
/** Interface names that the kernel creates as written: at most 15 characters, without `/`, `:`, white space or `%d` (dev_valid_name). */
const INTERFACE_NAME = /^(?!\.{1,2}$|all$|default$)[^\s/:%*?]{1,15}$/;
/** The kernel's `local` routing table (linux/rtnetlink.h). */
const RT_TABLE_LOCAL = 255;

export function virtualKeys() {
  return {
    interface: withDefault(
      text(INTERFACE_NAME, 'expected the name of a network interface'),
      DEFAULT_VIRTUAL_INTERFACE,
      'The name of the network interface that lbd creates for routed VIPs. lbd does not modify an interface of that name that it did not create. On a host with Calico, the default is dummy-lb0.',
    ),
    type: withDefault(
      z.enum(['auto', 'dummy', 'bridge']),
      'auto',
      'The type of the interface: "dummy", or a "bridge" without ports. "auto" uses a bridge if the kernel does not support dummy interfaces. It also does on a host with Cilium, which opens NodePorts on a dummy, unless external_routing is set or an [[address]] is routed.',
    ),
    table: optional(
      tableNumber(),
      'Add the routes of routed VIPs to this routing table, for a routing daemon that imports it. Default: the kernel adds them to the main table, for a daemon that imports interface routes.',
    ),
    protocol: optional(
      wholeNumber(5, 255),
      'The protocol number of the routes that lbd adds. If only table is set, it is 108. If only protocol is set, lbd adds the routes to the main table.',
    ),
    external_routing: withDefault(
      z.boolean(),
      false,
      'Set this if a routing daemon such as BIRD or FRR, or a static route, brings the traffic for routed VIPs to this host. lbd then does not warn about VIPs that it advertises to no BGP peer. A reload applies it.',
    ),
    keep_connections: optional(
      z.boolean(),
      'Keep TCP connections to the routed VIPs of Services when routers move them to another host, as in a drain. That host forwards their packets to the one that has the connection. It works with [gossip], kube-proxy, and at most 16 hosts in a shared subnet. With true, status also warns where it does not work. A reload applies it. Default: on, unless [local] has keep_connections = false.',
    ),
    relay_mtu_errors: withDefault(
      z.boolean(),
      true,
      'Relay ICMP "fragmentation needed" and "packet too big" messages for a routed VIP to the other hosts in the subnet that advertise it. With ECMP, such a message often reaches another host than its connection. Requires [gossip]. A reload applies it.',
    ),
  };
}

function tableNumber() {
  const expected = `expected a whole number from 1 to 4294967295 other than ${RT_TABLE_LOCAL}`;
  return z.number(expected).check(
    z.int(expected),
    z.gte(1, expected),
    z.lte(0xffff_ffff, expected),
    z.refine((value) => value !== RT_TABLE_LOCAL, expected),
  );
}
