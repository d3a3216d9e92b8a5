/** Detects configuration changes that can break the control plane VIP through which this host reads the ConfigMap. */

import { isDeepStrictEqual } from 'node:util';
import type { Config, StaticAddressConfig } from '../../../config/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import { type Ip, isInRanges, parseIp } from '../../../lib/ip.ts';
import { nicRules } from '../../controllers/network/nic-rules.ts';
import { hostOfUrl } from '../../state/protected-addresses/configured-hosts.ts';

export type LockoutRisk = {
  readonly vip: Ip;
  /** The VIP's `[[address]]` table after the change, or undefined if the change removes it. */
  readonly table: StaticAddressConfig | undefined;
};

/** The API server's IPs. For a DNS name, this is the IP that lbd connected to. Until it connects, the last run's IP is used. */
export function apiServerIps(
  { server, proxyUrl, address }: ApiContact,
  lastRunIp: Ip | undefined,
): readonly Ip[] {
  const literalIps = [server, proxyUrl].flatMap((url) =>
    hostOfUrl(url, '').flatMap(({ host }) => parseIp(host) ?? []),
  );
  const connectedIp = address ?? (literalIps.length === 0 ? lastRunIp : undefined);
  return connectedIp === undefined ? literalIps : [...new Set([...literalIps, connectedIp])];
}

/** Finds a control plane VIP whose settings differ between two configurations. Only `[[address]]` VIPs among `ips` count. */
export function riskOf(
  good: Config,
  next: Config,
  ips: readonly Ip[],
  isRouted: (vip: Ip) => boolean,
): LockoutRisk | undefined {
  const vip = ips.find(
    (ip) =>
      addressTableOf(good, ip) !== undefined &&
      !isDeepStrictEqual(settingsOf(good, ip, isRouted(ip)), settingsOf(next, ip, isRouted(ip))),
  );
  return vip && { vip, table: addressTableOf(next, vip) };
}

function addressTableOf({ addresses }: Config, vip: Ip): StaticAddressConfig | undefined {
  return addresses?.find(({ ips }) => ips.includes(vip));
}

/** The settings that decide whether a host has the VIP and whether clients can reach it. */
function settingsOf(config: Config, vip: Ip, isRouted: boolean): readonly unknown[] {
  const table = addressTableOf(config, vip);
  const { local, virtual, bgp } = config;
  const network = nicRules(config).vipNetworks?.find(({ ranges }) => isInRanges(vip, ranges));
  return [
    table && [table.name, table.hosts, table.check, table.spread],
    [local.interfaces, local.prefixByVip?.[vip] ?? local.prefix],
    network && [network.subnet, network.gateway, network.interfaces],
    isRouted && [virtual, bgp],
  ];
}
