/** The lab's address plan. The subnets are those of `VipNetworkLab`. */

import { type Family, parseIp, parseRange, rangeContains } from '../../../src/lib/ip.ts';
import type { ConfigSettings } from './settings.ts';

export const FAMILIES = ['v4', 'v6'] as const;
export const POD_PORT = 8080;

/** Ordinary layer 2 VIPs, a VIP network, and routed VIPs. */
export const POOLS = ['lan', 'dmz', 'routed'] as const;
export type Pool = (typeof POOLS)[number];

/** Of the `[[address]]`. */
export const STATIC_VIPS = { v4: '10.77.0.250', v6: 'fd77::250' };

/** The route of `add-route`. No machine answers for its gateway, which is in most ranges of the pool `lan`. */
export const STATIC_ROUTE = { destination: '172.30.0.0/24', gateway: '10.77.0.219' };

export const SOURCE_RANGES: Readonly<Record<string, readonly string[]>> = {
  client: ['198.51.100.0/24', '2001:db8:9::/64'],
  hosts: ['10.77.0.0/24', 'fd77::/64'],
};

const RANGES: Readonly<Record<Pool, Readonly<Record<string, readonly string[]>>>> = {
  lan: {
    usual: ['10.77.0.200-10.77.0.219', 'fd77::200-fd77::219'],
    low: ['10.77.0.200-10.77.0.202', 'fd77::200-fd77::219'],
    high: ['10.77.0.204-10.77.0.219', 'fd77::204-fd77::219'],
    wide: ['10.77.0.100-10.77.0.249', 'fd77::1:0/112'],
  },
  dmz: {
    usual: ['203.0.113.2-203.0.113.29', '2001:db8:5::10-2001:db8:5::2f'],
    high: ['203.0.113.10-203.0.113.29', '2001:db8:5::20-2001:db8:5::2f'],
  },
  routed: { usual: ['192.0.2.0/24', '2001:db8:7::/112'], high: ['192.0.2.128/25', '2001:db8:7::8000/113'] },
};

export function rangesOf(pool: Pool, config: ConfigSettings): readonly string[] {
  return RANGES[pool][config[`${pool}Range`] ?? 'usual'] ?? [];
}

/** `range` may also be a prefix. */
export function contains(range: string, ip: string): boolean {
  const [parsed, address] = [parseRange(range), parseIp(ip)];
  return parsed.ok && address !== undefined && rangeContains(parsed.value, address);
}

/** Undefined if the address cannot be a VIP. The `[[address]]` counts as `lan`. */
export function poolOf(ip: string): Pool | undefined {
  if (Object.values(STATIC_VIPS).includes(ip)) return 'lan';
  return POOLS.find((pool) =>
    Object.values(RANGES[pool])
      .flat()
      .some((range) => contains(range, ip)),
  );
}

export function familyOf(ip: string): Family {
  return ip.includes(':') ? 'v6' : 'v4';
}

export function nodeIp(host: string, family: Family): string {
  return `${family === 'v4' ? '10.77.0.' : 'fd77::'}1${host.slice(1)}`;
}

export function inPodSubnet(host: string, family: Family, last: string): string {
  return family === 'v4' ? `10.244.${host.slice(1)}.${last}` : `fd24:${host.slice(1)}::${last}`;
}

export function podCidr(host: string, family: Family): string {
  return inPodSubnet(host, family, family === 'v4' ? '0/24' : '/64');
}

export function podIp(host: string, service: string, family: Family): string {
  return inPodSubnet(host, family, `1${Number.parseInt(service.slice(1), 10)}`);
}

/** Each host has one pod of kube-system. */
export function dnsIp(host: string, family: Family): string {
  return inPodSubnet(host, family, '53');
}

/** The host that has this node IP or pod IP. */
export function hostAt(ip: string): string | undefined {
  const number = /^(?:10\.77\.0\.1|fd77::1|10\.244\.|fd24:)(\d)\b/.exec(ip)?.[1];
  return number && `h${number}`;
}
