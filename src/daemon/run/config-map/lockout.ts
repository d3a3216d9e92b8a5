import { isDeepStrictEqual } from 'node:util';
import type { Config, StaticAddressConfig } from '../../../config/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import { hostOfUrl } from '../../state/protected-addresses/configured-hosts.ts';

/** Which changes of the configuration can take away the VIP through which this host reads the ConfigMap. Pure. */

export type Risk = {
  readonly vip: Ip;
  /** Its table after the change; undefined if the change removes it. */
  readonly table: StaticAddressConfig | undefined;
};

/**
 * The IPs that this host connects to for the API server. For a DNS name that is where the last response came from, and before the first one
 * `remembered`, from the previous run.
 */
export function apiServerIps(
  { server, proxyUrl, address }: ApiContact,
  remembered: Ip | undefined,
): readonly Ip[] {
  const named = [server, proxyUrl].flatMap((url) =>
    hostOfUrl(url, '').flatMap(({ host }) => parseIp(host) ?? []),
  );
  const reached = address ?? (named.length === 0 ? remembered : undefined);
  return reached === undefined ? named : [...new Set([...named, reached])];
}

/** Undefined if `good` has none of `ips` as a VIP, or if `next` changes nothing that this VIP depends on. */
export function riskOf(
  good: Config,
  next: Config,
  ips: readonly Ip[],
  isRouted: (vip: Ip) => boolean,
): Risk | undefined {
  const vip = ips.find(
    (ip) =>
      tableOf(good, ip) !== undefined &&
      !isDeepStrictEqual(settingsOf(good, ip, isRouted(ip)), settingsOf(next, ip, isRouted(ip))),
  );
  return vip && { vip, table: tableOf(next, vip) };
}

function tableOf({ addresses }: Config, vip: Ip): StaticAddressConfig | undefined {
  return addresses?.find(({ ips }) => ips.includes(vip));
}

/** What decides whether a host has the VIP, and whether clients reach it there. */
function settingsOf(config: Config, vip: Ip, isRouted: boolean): readonly unknown[] {
  const table = tableOf(config, vip);
  const { local, virtual, bgp } = config;
  return [
    table && [table.name, table.hosts, table.check, table.spread],
    [local.interfaces, local.prefix],
    isRouted && [virtual, bgp],
  ];
}
