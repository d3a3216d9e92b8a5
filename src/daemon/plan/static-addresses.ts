import type { StaticAddressConfig } from '../../config/types.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Ip } from '../../lib/ip.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import type { HostRule } from '../../placement/types.ts';

/** A static VIP, which comes from `[[address]]` in the configuration instead of from a Service. `rule`: which hosts may serve it. */
export type StaticAddress = { readonly name: string; readonly rule: HostRule };

export type StaticAddresses = ReadonlyMap<Ip, StaticAddress>;

const NO_STATIC_VIPS: StaticAddresses = new Map();
const vipsByConfig = new WeakMap<readonly StaticAddressConfig[], StaticAddresses>();

/** The VIPs of all `[[address]]` entries, by IP. Returns the same map for the same configuration. */
export function staticAddresses(configured: readonly StaticAddressConfig[] | undefined): StaticAddresses {
  if (configured === undefined) return NO_STATIC_VIPS;
  const byIp = vipsByConfig.get(configured) ?? new Map(configured.flatMap(entriesOf));
  vipsByConfig.set(configured, byIp);
  return byIp;
}

function entriesOf({ name, ips, hosts }: StaticAddressConfig): readonly (readonly [Ip, StaticAddress])[] {
  const allows = hosts.length === 0 ? () => true : nameMatcher(hosts);
  const rule = { allows, name };
  return ips.map((ip) => [ip, { name, rule }] as const);
}

/** Adds the static VIPs to those of Services. The name of an `[[address]]` is listed in `services` like a Service key. */
export function withStaticVips(
  desired: readonly DesiredAddress[],
  statics: StaticAddresses,
): readonly DesiredAddress[] {
  if (statics.size === 0) return desired;
  const shared = desired.map((address) => {
    const name = statics.get(address.ip)?.name;
    return name === undefined ? address : { ...address, services: [...address.services, name] };
  });
  const serviceIps = new Set(desired.map(({ ip }) => ip));
  const staticOnly = statics.entries().filter(([ip]) => !serviceIps.has(ip));
  return [...shared, ...staticOnly.map(([ip, { name }]) => ({ ip, services: [name] }))];
}
