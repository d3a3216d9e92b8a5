/** Warns before a VIP keeps k3s from starting (`kube/k3s-args.ts`). Status, `lbctl check` and the import share this. */

import type { Config } from '../../config/types.ts';
import { allowedNicsFor, type HostView, v4Subnets } from '../../iface/host/nic-selection.ts';
import { vipNetworksOn } from '../../iface/host/vip-networks.ts';
import type { Node } from '../../kube/types.ts';
import { type Ip, prefixRange, rangesOverlap } from '../../lib/ip.ts';
import type { Problem } from '../types.ts';
import { problem } from './problems/problem.ts';

/** The problem of a Node whose k3s needs a NIC to itself. `mayGetV4Vip` says whether lbd may add an IPv4 VIP to that NIC. */
export function k3sNodeIpProblem(
  node: Node | undefined,
  mayGetV4Vip: (nic: string) => boolean,
): Problem | undefined {
  if (node?.k3sNodeIpNic === undefined || !mayGetV4Vip(node.k3sNodeIpNic)) return undefined;
  const ips = node.internalIps.join(',') || '<its own IP>';
  return problem('k3s-node-ip', { host: node.name, nic: node.k3sNodeIpNic, ips });
}

/**
 * Whether this host's NIC suits an IPv4 VIP of the configuration, or one of `vips`, which may be outside all pools. The current owner
 * and node selectors do not count, because a failover or a label can bring the VIP here at any time.
 */
export function mayHoldV4Vip(
  nicName: string,
  host: HostView,
  { pools, addresses = [] }: Pick<Config, 'pools' | 'addresses'>,
  vips: readonly Ip[] = [],
): boolean {
  const nic = host.nics.find(({ name }) => name === nicName);
  if (nic === undefined) return false;
  if (vipNetworksOn(nic, host, 'v4').length > 0) return true;
  const singleVips = [...addresses.flatMap(({ ips }) => ips), ...vips].filter(
    (ip) => !host.ownAddresses.has(ip),
  );
  const ranges = [
    ...pools.flatMap((pool) => (pool.rules?.isOfHost ? [] : pool.ranges)),
    ...singleVips.map((ip) => ({ first: ip, last: ip })),
  ];
  const subnets = v4Subnets(nic).map(prefixRange);
  return ranges.some(
    (range) =>
      subnets.some((subnet) => rangesOverlap(range, subnet)) &&
      allowedNicsFor(range.first, host).v4.has(nic.ifIndex),
  );
}
