import type { Config } from '../../../config/types.ts';
import type { Election } from '../../../election/election.ts';
import type { Peers } from '../../../election/peers.ts';
import type { KubeCluster } from '../../../kube/io/cluster.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';

type ServiceView = Pick<KubeCluster, 'services' | 'synced' | 'namespaceLabels'>;
type EndpointView = Pick<KubeCluster, 'endpointSlices' | 'endpointsSynced'>;
type NodeView = Pick<KubeCluster, 'nodes' | 'areNodesListedOrDenied' | 'nodeLabels' | 'nodesSteadySince'>;
/** What an earlier run of lbd recorded about Nodes. */
type NodeHistory = Pick<KubeCluster, 'rememberedNodes' | 'isLegacyServiceCache'>;
type ApiConnection = Pick<KubeCluster, 'hasKubeconfig' | 'reachable' | 'hasRequestFailed'>;
type AllocatorLease = Pick<KubeCluster, 'isAllocator' | 'mayAllocate'>;
type ApiWriter = Pick<KubeCluster, 'writeStatus' | 'event'>;

/** The dependencies that all stages of a reconciliation share. */
export type CommonDeps = {
  readonly config: () => Config;
  readonly cluster: ServiceView &
    EndpointView &
    NodeView &
    NodeHistory &
    ApiConnection &
    AllocatorLease &
    ApiWriter;
  /** The election of layer 2 VIP owners; undefined on a host without gossip. */
  readonly election: () => Election | undefined;
  readonly peers: () => Peers;
  readonly logger: Logger;
  readonly now: () => Instant;
};
