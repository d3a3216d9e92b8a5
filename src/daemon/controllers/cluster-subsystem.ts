import { KubeCluster } from '../../kube/io/cluster.ts';
import type { NodeName } from '../../kube/types.ts';
import { EndpointCounts } from '../state/endpoint-counts.ts';
import { FormerAddressFile } from '../state/hosts/former-address-file.ts';
import { NodeWatch } from '../state/hosts/node-watch.ts';
import type { Context } from './context.ts';

export type ClusterSubsystem = ReturnType<typeof buildCluster>;

/** The client of the API server, and what lbd derives from its objects. */
export function buildCluster(context: Context) {
  const { config, logger, now, changes, onChange } = context;
  const { name: hostName, node } = config.host;
  const stateDirectory = config.state.directory;
  const former = new FormerAddressFile(stateDirectory, logger);
  const client: KubeCluster = new KubeCluster({
    config: config.kubernetes,
    stateDirectory,
    hostName,
    node,
    logger,
    onChange: changes.emitter('cluster'),
    onConfigMap: changes.emitter('config-map'),
    onRecovered: changes.emitter('api-recovered'),
    // The plan tells the election whether this host's view of the cluster is current.
    onReachability: changes.emitter('plan-input'),
    shouldDefer: () => former.mayBeIncomplete(client.services()),
    isOutvoted: context.isOutvoted,
    // VIPs of [[address]] need no cluster.
    mayLackKubeconfig: config.addresses !== undefined,
    random: Math.random,
    now,
  });
  changes.on('member-missed', (name) => client.hostLost(name));
  const nodeWatch = new NodeWatch({
    node,
    stateDirectory,
    cluster: () => client.identity(),
    logger,
    onChange,
  });
  const endpoints = new EndpointCounts(node, (key) => context.isForEgress(client.services().get(key)));
  return {
    client,
    former,
    nodeWatch,
    parts: [nodeWatch],
    /** Undefined until lbd knows the endpoints. */
    endpointsOf: () =>
      client.endpointsSynced() ? endpoints.count(client.endpointSlices().values()) : undefined,
    /** Undefined until the API server has listed them. */
    nodes: () => (client.nodesSynced() ? client.nodes() : undefined),
    /** Without the permission to read Nodes, every host counts as one. */
    isNode: (): boolean => {
      if (!client.nodesSynced()) return nodeWatch.hadNode || client.areNodesListedOrDenied();
      return client.nodes().size === 0 || client.nodes().has(node as NodeName);
    },
    start: () => client.start(),
    close: () => Promise.all([client.stop(), former.close()]),
  };
}
