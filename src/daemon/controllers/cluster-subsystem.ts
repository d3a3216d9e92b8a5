import { KubeCluster } from '../../kube/io/cluster.ts';
import type { NodeName } from '../../kube/types.ts';
import { bootId } from '../../sys/boot-id.ts';
import { EndpointCounts } from '../state/endpoint-counts.ts';
import { EndpointRecord } from '../state/endpoint-record.ts';
import { FormerAddressFile } from '../state/hosts/former-address-file.ts';
import { NodeWatch } from '../state/hosts/node-watch.ts';
import { clusterNetworksOf } from '../state/protected-addresses/cluster-addresses.ts';
import { PodNetworks } from '../state/protected-addresses/pod-networks.ts';
import { SavedEndpoints } from '../state/saved-endpoints.ts';
import type { Context } from './context.ts';

export type ClusterSubsystem = ReturnType<typeof buildCluster>;

/** Builds the Kubernetes client, and the state that lbd derives from its objects. */
export function buildCluster(context: Context) {
  const { config, logger, now, changes, onChange } = context;
  const { name: hostName, node } = config.host;
  const stateDirectory = config.state.directory;
  const formerAddresses = new FormerAddressFile(stateDirectory, logger);
  const client: KubeCluster = new KubeCluster({
    config: config.kubernetes,
    stateDirectory,
    hostName,
    node,
    logger,
    onChange: changes.emitter('cluster'),
    onConfigMap: changes.emitter('config-map'),
    onRecovered: changes.emitter('api-recovered'),
    // Reconcile when the API server is lost or back, because the election must know whether this host's cluster data is current.
    onReachability: changes.emitter('plan-input'),
    shouldDefer: () => formerAddresses.mayBeIncomplete(client.services()),
    isOutvoted: context.isOutvoted,
    // A kubeconfig is optional if there are `[[address]]` entries, because their VIPs work without Kubernetes.
    mayLackKubeconfig: config.addresses !== undefined,
    random: Math.random,
    now,
  });
  changes.on('member-missed', (name) => client.hostLost(name));
  const nodeWatch = new NodeWatch({
    node,
    stateDirectory,
    cluster: () => client.identity(),
    hasRunningHost: (name) => context.peers().running.some((peer) => peer.node === name),
    logger,
    onChange,
  });
  const endpoints = new EndpointCounts(node, (key) => context.isForEgress(client.services().get(key)));
  const endpointRecord = new EndpointRecord(stateDirectory, logger);
  const savedEndpoints = new SavedEndpoints({
    host: config.host,
    boot: bootId(),
    record: endpointRecord,
    services: () => client.services(),
    aliveMembers: () =>
      context
        .peers()
        .running.values()
        .filter(({ state }) => state === 'alive'),
    onChange: context.onOwnMetaChange,
  });
  changes.on('members', () => savedEndpoints.membersChanged());
  const podNetworks = new PodNetworks();
  return {
    client,
    formerAddresses,
    nodeWatch,
    endpointRecord,
    savedEndpoints,
    controllers: [nodeWatch, savedEndpoints],
    /** Returns a lookup of each Service's endpoint counts, or undefined until the EndpointSlices are listed. */
    endpointsOf: () => (client.endpointsSynced() ? endpoints.count(client.endpointSlices()) : undefined),
    /** The cluster's Nodes; undefined until the API server has listed them. */
    nodes: () => (client.nodesSynced() ? client.nodes() : undefined),
    /** The networks of Services and pods, as far as they are known. */
    networks: () => clusterNetworksOf(client.clusterIpRanges(), podNetworks.of(client.nodes().values())),
    /** Whether this host is a Kubernetes Node. Without permission to read Nodes, assume that it is. */
    isNode: (): boolean => {
      if (!client.nodesSynced()) return nodeWatch.hadNode || client.areNodesListedOrDenied();
      return client.nodes().size === 0 || client.nodes().has(node as NodeName);
    },
    start: () => client.start(),
    close: () => Promise.all([client.stop(), formerAddresses.close()]),
  };
}
