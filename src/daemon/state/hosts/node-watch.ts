import {
  type ClusterIdentity,
  identityFields,
  isSameCluster,
  NO_CLUSTER,
  parseIdentity,
} from '../../../kube/cluster-identity.ts';
import { recordOf, shortTextOf } from '../../../kube/raw.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { DeadlineTimer } from '../../../sys/deadline-timer.ts';
import { recordText, type StateDocument, StateRecord } from '../../../sys/files/state-record.ts';
import {
  DELETED,
  MAX_REMEMBERED_NODES,
  type NodeView,
  type SavedNode,
  UnhealthyNodes,
} from '../unhealthy-nodes.ts';

const MAX_FILE_BYTES = 1 << 22;
const MAX_NAME_LENGTH = 253;

export type NodeWatchOptions = {
  readonly node: string;
  readonly stateDirectory: string;
  /** The identity of the cluster that the kubeconfig currently points to. */
  readonly cluster: () => ClusterIdentity;
  /** Whether lbd runs on another host that has this Node. */
  readonly hasRunningHost: (node: string) => boolean;
  readonly logger: Logger;
  /** Called when a Node's fault has lasted long enough to be confirmed, so that `update()` must run again. */
  readonly onChange: () => void;
};

/** Tracks which Nodes are deleted or not ready. Adds a timer, logging and a state file to the pure `UnhealthyNodes`. */
export class NodeWatch {
  readonly #options: NodeWatchOptions;
  readonly #stateFile: StateRecord<SavedNodes>;
  #nodes: UnhealthyNodes;
  /** The Nodes saved by an earlier run of lbd. Kept until the cluster's UID shows whether they are from the same cluster. */
  #savedNodes: SavedNodes | undefined;
  readonly #confirmTimer: DeadlineTimer;
  #unhealthyReasons: ReadonlyMap<string, string> = new Map();
  /** The unhealthy Nodes that this process has warned about. */
  readonly #loggedNodes = new Set<string>();
  /** The revision of the Node list that was last saved. Undefined forces a write, because the file is from another cluster. */
  #savedRevision: number | undefined = 0;

  constructor(options: NodeWatchOptions) {
    this.#options = options;
    const { stateDirectory: directory, cluster, logger } = options;
    this.#stateFile = nodeRecord({ directory, cluster, nodes: () => this.#nodes.remembered(), logger });
    this.#savedNodes = this.#stateFile.load() ?? { nodes: [], cluster: NO_CLUSTER };
    this.#nodes = restoreNodes(this.#savedNodes, cluster());
    this.#confirmTimer = new DeadlineTimer(options.onChange);
  }

  /** Returns the reason for each unhealthy Node, by name. The hosts of these Nodes hand their VIPs over. */
  update(view: NodeView): ReadonlyMap<string, string> {
    this.#compareClusters();
    this.#nodes.update(view, bootTimeMs());
    this.#unhealthyReasons = this.#nodes.confirmed();
    return this.#unhealthyReasons;
  }

  /** Saves the list of unhealthy Nodes, and logs its changes. Call after `update()`. */
  apply(): void {
    this.#confirmTimer.set(this.#nodes.deadline());
    const { revision } = this.#nodes;
    if (revision !== this.#savedRevision) this.#stateFile.changed();
    this.#savedRevision = revision;
    this.#logChanges();
  }

  /** Once the cluster's UID is known, keeps the Nodes from the state file only if they were saved for the same cluster. */
  #compareClusters(): void {
    const saved = this.#savedNodes;
    if (saved === undefined) return;
    const { cluster: clusterNow } = this.#options;
    const cluster = clusterNow();
    if (cluster.uid === undefined) return;
    this.#savedNodes = undefined;
    const wasRestored = isSameCluster(saved.cluster, { ...cluster, uid: undefined });
    if (isSameCluster(saved.cluster, cluster) !== wasRestored) this.#nodes = restoreNodes(saved, cluster);
    const [previous, now] = [saved.cluster, cluster].map((each) => JSON.stringify(identityFields(each)));
    if (previous !== now) this.#savedRevision = undefined;
  }

  /** The result of the last `update()`. */
  get reasons(): ReadonlyMap<string, string> {
    return this.#unhealthyReasons;
  }

  /** Why this host's Node counts as unhealthy; undefined if it does not. */
  get ownReason(): string | undefined {
    return this.#unhealthyReasons.get(this.#options.node);
  }

  /** Whether the Node once existed and has been missing from the API server for `UNHEALTHY_AFTER_MS`. */
  isDeleted(node: string): boolean {
    return this.#unhealthyReasons.get(node) === DELETED;
  }

  /** Whether lbd ever saw this host's Node. */
  get hadNode(): boolean {
    return this.#nodes.hasSeen(this.#options.node);
  }

  /** Writes pending changes and stops the timer. Never rejects. */
  close(): Promise<void> {
    this.#confirmTimer.close();
    return this.#stateFile.close();
  }

  #logChanges(): void {
    const { logger, node: ownNode, hasRunningHost } = this.#options;
    for (const [node, reason] of this.#unhealthyReasons) {
      // A deleted Node stays on record in case its host returns. Until then, it affects no VIP.
      if (this.#loggedNodes.has(node) || (node !== ownNode && !hasRunningHost(node))) continue;
      this.#loggedNodes.add(node);
      logger.warn({ node, reason }, 'node.yielding');
    }
    for (const node of this.#loggedNodes) {
      if (this.#unhealthyReasons.has(node)) continue;
      this.#loggedNodes.delete(node);
      logger.info({ node }, 'node.well');
    }
  }
}

function restoreNodes({ nodes, cluster }: SavedNodes, ownCluster: ClusterIdentity): UnhealthyNodes {
  return new UnhealthyNodes(isSameCluster(cluster, ownCluster) ? nodes : [], bootTimeMs());
}

type NodeRecordOptions = {
  readonly directory: string;
  readonly cluster: () => ClusterIdentity;
  readonly nodes: () => readonly SavedNode[];
  readonly logger: Logger;
};

type SavedNodes = { readonly nodes: readonly SavedNode[]; readonly cluster: ClusterIdentity };

/** Persists the hosts' Nodes in `nodes.json`, so that after a restart lbd can distinguish a deleted Node from one that never existed. */
export function nodeRecord(options: NodeRecordOptions): StateRecord<SavedNodes> {
  const { directory, cluster, nodes, logger } = options;
  return new StateRecord({
    directory,
    name: 'nodes',
    maxBytes: MAX_FILE_BYTES,
    read: (document) => ({ nodes: toNodes(document), cluster: parseIdentity(document) }),
    text: () => {
      const entries = nodes().map(({ name, isDeleted }) => [name, isDeleted ? 'deleted' : 'there']);
      const unready = nodes().flatMap(({ name, whyUnready }) => (whyUnready ? [[name, whyUnready]] : []));
      return recordText({
        ...identityFields(cluster()),
        nodes: Object.fromEntries(entries),
        ...(unready.length > 0 && { unready: Object.fromEntries(unready) }),
      });
    },
    logger,
  });
}

function toNodes({ nodes, unready }: StateDocument): readonly SavedNode[] {
  return Object.entries(recordOf(nodes))
    .filter(([name, state]) => name.length <= MAX_NAME_LENGTH && (state === 'there' || state === 'deleted'))
    .slice(0, MAX_REMEMBERED_NODES)
    .map(([name, state]) => {
      const whyUnready = shortTextOf(recordOf(unready)[name], MAX_NAME_LENGTH);
      return { name, isDeleted: state === 'deleted', ...(whyUnready && { whyUnready }) };
    });
}
