import type { PoolConfig } from '../../../config/types.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import { CLUSTER_SERVICE } from '../../../kube/cluster-identity.ts';
import type { EndpointSlice, Node, Service } from '../../../kube/types.ts';
import type { ServedClasses } from '../../../lib/compat.ts';
import type { Prefix } from '../../../lib/ip.ts';
import type { MachinesConfig } from './configured-hosts.ts';
import { ProtectedAddressWatch } from './protected-address-watch.ts';
import type { ProtectedAddresses } from './protected-addresses.ts';

/** Timeout for DNS lookups, because a DNS server may be unreachable. */
const DNS_TIMEOUT_MS = 3_000;
const NO_ADDRESSES: readonly ProtectedAddress[] = [];

export type FindProtectedOptions = {
  readonly config: MachinesConfig & {
    readonly kubernetes: ServedClasses;
    readonly pools?: readonly PoolConfig[];
  };
  /** The API server's URL; undefined if the kubeconfig has none. */
  readonly server: string | undefined;
  readonly proxyUrl: string | undefined;
  readonly services: readonly Service[];
  readonly clusterIps: readonly Prefix[];
  readonly nodes: readonly Node[];
  /** The API servers' addresses: the EndpointSlice of the Service `default/kubernetes`. */
  readonly serverEndpoints: EndpointSlice | undefined;
  /** Skip DNS lookups. */
  readonly isOffline: boolean;
};

/** Lists the addresses that the cluster depends on, for a CLI command. It omits gateways and DHCP servers; the daemon does not. */
export async function findProtectedAddresses(options: FindProtectedOptions): Promise<ProtectedAddresses> {
  const { config, server = '', proxyUrl, services, clusterIps, serverEndpoints, isOffline } = options;
  const nodes = new Map(options.nodes.map((node) => [node.name, node]));
  const watch = new ProtectedAddressWatch({
    config: () => config,
    contact: () => ({ server, proxyUrl, address: undefined }),
    routers: () => ({ gateways: [], others: [] }),
    dhcpServers: () => [],
    cluster: () => ({
      services,
      served: config.kubernetes,
      pools: config.pools,
      clusterIps,
      nodes,
      endpointSlices: new Map(serverEndpoints && [[CLUSTER_SERVICE, serverEndpoints]]),
    }),
    clusterIpsAnswered: () => true,
    memberAddresses: () => NO_ADDRESSES,
    onChange: () => {},
    ...(isOffline ? { resolve: async () => [] } : {}),
  });
  const timeout = AbortSignal.timeout(DNS_TIMEOUT_MS);
  await Promise.race([watch.refresh(), new Promise((resolve) => timeout.addEventListener('abort', resolve))]);
  return watch.list();
}
