/**
 * The nftables table `lbd-ports`, one per family, which drops packets to a VIP that are not for one of its Services.
 *
 *   prerouting  `vips`: filtered before DNAT, while a packet still has the VIP and the original port. This also closes NodePorts
 *               and hostPorts, which listen on every IP of the host
 *   input       `many-ports`, the VIPs without a port list: filtered after DNAT and IPVS have taken the Service traffic, so what
 *               remains is for a host process. With kube-proxy, `service-ports` is checked here too: if kube-proxy has no rule
 *               for a listed port, the list is stale or kube-proxy is late
 *
 * A port that is missing from a stale list stays closed. kube-proxy sends a NodePort through the same chains as a VIP's port, so they
 * look alike after DNAT, and the API server does not publish its NodePort range.
 * `accept` only ends this table's chain. The host's firewall and kube-proxy still see the packet and decide as usual.
 * `closed-nic-table.ts` adds the chains for NICs on which the host has no address.
 */

import { CILIUM_PROXY_MARK } from '../../iface/cilium-rules.ts';
import { BOTH_FAMILIES, type Family, type Ip } from '../../lib/ip.ts';
import { TableDefinition } from '../../nft/definition.ts';
import { ct, ESTABLISHED, fib, IP_FIELDS, LOCAL, meta, NEW, RELATED, th } from '../../nft/fields.ts';
import { concat } from '../../nft/operand.ts';
import type { Batch } from '../../nft/requests.ts';
import { type FilledSet, NftSet } from '../../nft/sets.ts';
import { accept, counter, drop, goto } from '../../nft/statements.ts';
import { all, DSTNAT, rule, SRCNAT, type Table } from '../../nft/table.ts';
import { isNotSyn } from '../common/passing-rules.ts';
import { closedNicRules, closedNicSets, sourceChains } from './closed-nic-table.ts';
import type { Backend } from './local-backends.ts';
import type { NetworkFilters } from './network-filters.ts';
import type { VipFilter } from './vip-ports.ts';

export type FilterEntry = VipFilter & { readonly ip: Ip };
/** With kube-proxy, the table also keeps Service ports from reaching host processes. */
type FilterRules = { readonly hasKubeProxy: boolean; readonly networks: NetworkFilters };

/** The tables with empty sets. `changeFilter()` and `changeBackends()` fill them. */
export const FILTER_TABLE = new TableDefinition('lbd-ports', BOTH_FAMILIES, filterTable);

function setsOf(family: Family) {
  const { daddr } = IP_FIELDS[family];
  return {
    vips: new NftSet('vips', daddr),
    manyPorts: new NftSet('many-ports', daddr),
    servicePorts: new NftSet('service-ports', concat(daddr, meta.l4proto, th.dport)),
  };
}

function filterTable(family: Family, { hasKubeProxy, networks }: FilterRules): Table {
  const { vips, manyPorts, servicePorts } = setsOf(family);
  const closed = closedNicRules(family, networks, all(vips.has(), goto('to-vip')));
  // Filter only packets for this host. One that it merely routes or bridges may be for another machine that uses the same address.
  const isForThisHost = fib.daddrType.is(LOCAL);
  // First in each hook, so that most packets need no lookup.
  const established = rule('established traffic', ct.state.hasAny(ESTABLISHED | RELATED), accept);
  return {
    sets: [vips, manyPorts, servicePorts, ...(closed.sets ?? [])],
    chains: {
      prerouting: [
        // After lbd's other tables have forwarded the packets of other hosts. A forwarded reply is established traffic on its final host.
        { hook: 'prerouting', priority: DSTNAT - 30 },
        established,
        rule(vips.has(), isForThisHost, goto('to-vip')),
      ],
      input: [
        // IPVS takes its packets just before the priority of SNAT (net/netfilter/ipvs/ip_vs_core.c).
        { hook: 'input', priority: SRCNAT + 10 },
        established,
        // Cilium passes a Service's packets to Envoy without DNAT, so only their mark tells them from packets for a host process.
        networks.hasCilium === true &&
          rule(
            'for the proxy of Cilium',
            meta.mark.and(CILIUM_PROXY_MARK.mask).is(CILIUM_PROXY_MARK.value),
            accept,
          ),
        rule(manyPorts.has(), isForThisHost, goto('to-vip')),
        // A new connection to a Service port that kube-proxy did not DNAT. Untracked packets pass, because Cilium's Envoy gets them.
        hasKubeProxy && rule(ct.state.hasAny(NEW), servicePorts.has(), goto('not-proxied')),
      ],
      'to-vip': [
        rule('a port of a Service', servicePorts.has(), accept),
        rule('ICMP', IP_FIELDS[family].isIcmp, accept),
        rule('from this host', meta.iifIsLoopback, accept),
        rule('service_ports_only', counter, drop),
      ],
      ...(hasKubeProxy && {
        'not-proxied': [
          // IPVS relies on the host's TCP stack to reset connections that began on the VIP's previous owner.
          rule('gets a reset', isNotSyn, accept),
          rule('from this host', meta.iifIsLoopback, accept),
          rule('service_ports_only', counter, drop),
        ],
      }),
      ...sourceChains(family, networks),
      ...closed.chains,
    },
  };
}

/** Removes and adds VIPs with their ports, atomically, so no packet is dropped in between. A changed VIP is in both lists. */
export function* changeFilter(
  family: Family,
  removed: readonly FilterEntry[],
  added: readonly FilterEntry[],
): Batch {
  for (const set of setsWith(family, removed)) yield* FILTER_TABLE.in(family).deleteElements(set);
  for (const set of setsWith(family, added)) yield* FILTER_TABLE.in(family).addElements(set);
}

function setsWith(family: Family, entries: readonly FilterEntry[]): readonly FilledSet[] {
  const { vips, manyPorts, servicePorts } = setsOf(family);
  const { networkVips } = closedNicSets(family);
  return [
    vips.with(entries, ({ ip, ports }) => (typeof ports === 'object' ? { key: ip } : [])),
    manyPorts.with(entries, ({ ip, ports }) => (ports === 'unlisted' ? { key: ip } : [])),
    servicePorts.with(entries, ({ ip, ports }) =>
      typeof ports === 'object' ? ports.map(({ protocol, port }) => ({ key: [ip, protocol, port] })) : [],
    ),
    networkVips.with(entries, ({ ip, closedNic }) =>
      closedNic === undefined ? [] : { key: [closedNic, ip] },
    ),
  ];
}

export function changeBackends(
  family: Family,
  change: 'add' | 'remove',
  backends: readonly Backend[],
): Batch {
  const set = closedNicSets(family).backends.with(backends, ({ nic, ip, protocol, port }) => ({
    key: [nic.ifIndex, ip, protocol, port],
  }));
  const table = FILTER_TABLE.in(family);
  return change === 'add' ? table.addElements(set) : table.deleteElements(set);
}

/** The number of set elements that a VIP needs. */
export function elementCount({ ports, closedNic }: VipFilter): number {
  return (typeof ports === 'object' ? 1 + ports.length : 1) + (closedNic === undefined ? 0 : 1);
}
