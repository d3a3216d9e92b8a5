/** Finds a range of free IPs in the host's subnet for `lbctl setup` to propose as a pool. */

import type { Nic } from '../../iface/host/nic.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import {
  BOTH_FAMILIES,
  familyOf,
  type Ip,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixRange,
} from '../../lib/ip.ts';

/** The size of the VIP range that `lbctl setup` proposes: enough to get started, and few enough to probe in one batch. */
export const MAX_PROPOSED_IPS = 10;
/** After this many probes, settle for the longest free range found so far. */
const MAX_PROBED_IPS = 50;
/** In an IPv6 subnet, propose only addresses up to ::1ff. They are short to type, and SLAAC never generates them. */
const MAX_V6_HOST_NUMBER = 0x1ffn;

/** Returns the default NIC and subnet for layer 2 VIPs; undefined if no selected NIC is up. */
export function primarySubnet(host: HostView): { readonly nic: Nic; readonly subnet: Prefix } | undefined {
  for (const family of BOTH_FAMILIES) {
    for (const nic of host.nics) {
      if (!nic.up || !host.selected[family].has(nic.ifIndex)) continue;
      const subnet = nic.subnets.find(({ network }) => familyOf(network) === family);
      if (subnet !== undefined) return { nic, subnet };
    }
  }
  return undefined;
}

/** Finds the highest free range in the subnet, since DHCP servers usually start at the bottom. `probe` returns the unused IPs. */
export async function findFreeRange(
  host: HostView,
  subnet: Prefix,
  isReserved: (ip: Ip) => boolean,
  probe: (ips: readonly Ip[]) => Promise<readonly Ip[]>,
): Promise<IpRange | undefined> {
  const freeIps: Ip[] = [];
  let batch: Ip[] = [];
  let probedCount = 0;
  for (const ip of highestFirst(subnet)) {
    if (selectNic(ip, host).kind !== 'nic' || isReserved(ip)) continue;
    batch.push(ip);
    if (batch.length < MAX_PROPOSED_IPS) continue;
    freeIps.push(...(await probe(batch)));
    probedCount += batch.length;
    batch = [];
    const range = longestRange(freeIps);
    if (probedCount >= MAX_PROBED_IPS || (range !== undefined && sizeOf(range) === MAX_PROPOSED_IPS))
      return range;
  }
  if (batch.length > 0) freeIps.push(...(await probe(batch)));
  return longestRange(freeIps);
}

function* highestFirst(subnet: Prefix): Generator<Ip> {
  const family = familyOf(subnet.network);
  const first = ipToNumber(subnet.network);
  const last = ipToNumber(prefixRange(subnet).last);
  const start = family === 'v6' && last - first > MAX_V6_HOST_NUMBER ? first + MAX_V6_HOST_NUMBER : last;
  for (let value = start; value >= first; value--) yield ipFromNumber(family, value);
}

/** Returns the longest run of consecutive IPs, up to `MAX_PROPOSED_IPS`, preferring the highest. `ips` must be in descending order. */
function longestRange(ips: readonly Ip[]): IpRange | undefined {
  let longestRun: IpRange | undefined;
  let run: IpRange | undefined;
  for (const ip of ips) {
    const extendsRun =
      run !== undefined && ipToNumber(run.first) - 1n === ipToNumber(ip) && sizeOf(run) < MAX_PROPOSED_IPS;
    run = { first: ip, last: extendsRun && run !== undefined ? run.last : ip };
    if (longestRun === undefined || sizeOf(run) > sizeOf(longestRun)) longestRun = run;
  }
  return longestRun;
}

function sizeOf({ first, last }: IpRange): number {
  return Number(ipToNumber(last) - ipToNumber(first)) + 1;
}
