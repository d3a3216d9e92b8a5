import { selectsNamespaces } from '../../config/pool-rules.ts';
import type { Config } from '../../config/types.ts';
import { findProtectedAddresses } from '../../daemon/state/protected-addresses/find-protected-addresses.ts';
import type { Allocation } from '../../ipam/types.ts';
import { ClusterIps } from '../../kube/cluster-ips.ts';
import { listedService } from '../../kube/io/credentials/access-check.ts';
import { nodeItem } from '../../kube/objects.ts';
import type { Node } from '../../kube/types.ts';
import type { Remark, Section } from '../check/check-report.ts';
import { describeServices } from '../check/describe-services.ts';
import { ApiReader, type Client } from '../import/api-reader.ts';
import type { Resource } from '../import/types.ts';

type Placer = (allocations: readonly Allocation[], nodes: readonly Node[]) => readonly (readonly Remark[])[];

/**
 * Says what a configuration would do to the Services among `resources`, without looking at the machine that runs lbctl. `server` is
 * the API server's URL. `place` adds groups of remarks. Rejects with an LbdError if a request fails.
 */
export async function describeWithoutHost(
  config: Config,
  resources: readonly Resource[],
  { client, server }: { readonly client: Client; readonly server: string },
  place: Placer = () => [],
): Promise<Section> {
  const bodiesOf = (wanted: string) =>
    resources.filter(({ type }) => type === wanted).map(({ body }) => body);
  const nodes = bodiesOf('Node').flatMap((body) => nodeItem(body)?.value ?? []);
  const services = bodiesOf('Service').flatMap((body) => listedService(body) ?? []);
  const namespaces = selectsNamespaces(config.pools)
    ? await new ApiReader(client).list('Namespace')
    : undefined;
  const clusterIps = new ClusterIps();
  for (const body of bodiesOf('Service')) clusterIps.observeService(body);
  const protectedIps = await findProtectedAddresses({
    config,
    server,
    proxyUrl: undefined,
    services: services.flatMap(({ service }) => service ?? []),
    clusterIps: clusterIps.ranges,
    nodes,
    serverEndpoints: undefined,
    isOffline: true,
  });
  return describeServices(config, {
    services,
    namespaces: namespaces && new Map(namespaces.map(({ name, labels }) => [name, labels])),
    nodes,
    host: undefined,
    protectedIps,
    placeWithoutHost: (allocations) => place(allocations, nodes),
  });
}
