import type {
  BgpPeerConfig,
  ExternalIpamConfig,
  GossipConfig,
  SeedConfig,
  StaticAddressConfig,
} from '../../../config/types.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import type { ApiContact } from '../../../kube/io/cluster.ts';
import { hostPrefixOf, type Ip, parseIp, unusableReason } from '../../../lib/ip.ts';

/** A machine that lbd or this host is configured to use. `host` is an IP address or a DNS name. */
export type ProtectedHost = Omit<ProtectedAddress, 'prefix'> & { readonly host: string };

/** The parts of the configuration that refer to other machines. */
export type MachinesConfig = {
  readonly addresses?: readonly Pick<StaticAddressConfig, 'name' | 'ips'>[];
  readonly bgp: { readonly peers: readonly Pick<BgpPeerConfig, 'address'>[] } | undefined;
  readonly externalIpams?: readonly Pick<ExternalIpamConfig, 'name' | 'url'>[];
  readonly gossip:
    | (Pick<GossipConfig, 'reference'> & { readonly seeds: readonly Pick<SeedConfig, 'host'>[] })
    | undefined;
};

export function configuredHosts(config: MachinesConfig): readonly ProtectedHost[] {
  const { bgp, externalIpams = [], gossip, addresses = [] } = config;
  const staticVips = addresses.flatMap(({ name, ips }) => ips.map((host) => ({ host, name })));
  const routers = bgp?.peers.flatMap(({ address }) => address ?? []) ?? [];
  return [
    ...staticVips.map(({ host, name }) => possibleService(host, `"${name}" in [[address]]`)),
    ...routers.map((host) => ({ host, why: 'a router in [[bgp.peer]]' })),
    ...externalIpams.flatMap(({ name, url }) => hostOfUrl(url, `the external IPAM ${name} ([[ipam]])`)),
    ...(gossip?.seeds ?? []).map(({ host }) => possibleService(host, 'a seed in [gossip]')),
    ...(gossip?.reference ?? []).map((host) => possibleService(host, 'a reference in [gossip]')),
  ];
}

function possibleService(host: string, why: string): ProtectedHost {
  return { host, why, mayBeService: true };
}

/** The host of a URL; empty if the text is not a URL. */
export function hostOfUrl(url: string | undefined, why: string): readonly ProtectedHost[] {
  if (url === undefined || !URL.canParse(url)) return [];
  const host = new URL(url).hostname.replace(/^\[|\]$/g, '');
  return host === '' ? [] : [{ host, why, mayBeService: true }];
}

/** Converts machines to the addresses that must not be allocated as VIPs. `addressesOf` resolves a DNS name. */
export function protectedAddressesOf(
  hosts: readonly ProtectedHost[],
  addressesOf: (name: string) => readonly Ip[],
): readonly ProtectedAddress[] {
  return hosts.flatMap(({ host, ...entry }) => {
    const ip = parseIp(host);
    const addresses = ip === undefined ? addressesOf(host) : [ip];
    // Skip addresses such as 127.0.0.1, which every host has for itself.
    const usable = addresses.filter((each) => unusableReason(each) === undefined);
    return usable.map((each) => ({ ...entry, prefix: hostPrefixOf(each) }));
  });
}

/** The API server or its proxy: both the configured host and the address that lbd is connected to. */
export function apiServerHosts({ server, proxyUrl, address }: ApiContact): readonly ProtectedHost[] {
  const why = "the API server of this host's kubeconfig";
  const proxyReason = 'the proxy to the API server';
  const connected = { why: proxyUrl === undefined ? why : proxyReason, mayBeService: true } as const;
  return [
    ...hostOfUrl(server, why),
    ...hostOfUrl(proxyUrl, proxyReason),
    ...(address === undefined ? [] : [{ host: address, ...connected }]),
  ];
}

/** This host's next hops: `gateways` of default routes, and `others` of more specific routes. */
export type Routers = { readonly gateways: Iterable<Ip>; readonly others: Iterable<Ip> };

/** Lists this host's routers. The next hop of a non-default route may itself be a Service's VIP, such as a VPN gateway. */
export function gatewayHosts({ gateways, others }: Routers): readonly ProtectedHost[] {
  const why = "the gateway of one of this host's routes";
  const defaultGateways = new Set(gateways);
  return [
    ...[...defaultGateways].map((host) => ({ host, why })),
    ...[...others]
      .filter((ip) => !defaultGateways.has(ip))
      .map((host) => ({ host, why, mayBeService: true as const })),
  ];
}

/** The DHCP servers that leased VIPs. The leases would expire if the servers became unreachable. */
export function dhcpServerHosts(servers: Iterable<Ip>): readonly ProtectedHost[] {
  const why = 'the DHCP server that leased a VIP';
  return [...servers].map((host) => ({ host, why, mayBeService: true }));
}
