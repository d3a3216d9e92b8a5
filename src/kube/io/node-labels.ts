import { isDeepStrictEqual } from 'node:util';
import type { LabelsByName } from '../../lib/label-selector.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { recordText, type StateDocument, StateRecord } from '../../sys/files/state-record.ts';
import { type ClusterIdentity, identityFields, isSameCluster, parseIdentity } from '../cluster-identity.ts';
import { NO_NODES, NodeMemory, type SavedNodes } from '../node-memory.ts';
import { labelsOf } from '../objects.ts';
import { fullListOf, recordOf } from '../raw.ts';
import type { Node, RememberedNode } from '../types.ts';

/** The size limit of the Node label file, enough for 1,000 Nodes with 100 labels each. Above it, no labels are saved at all. */
export const MAX_LABEL_FILE_BYTES = 8 * 1_024 * 1_024;

export type NodeLabelsOptions = {
  readonly directory: string;
  /** Returns the identity of the cluster in the current kubeconfig. */
  readonly cluster: () => ClusterIdentity;
  readonly logger: Logger;
  /** Called when a timer expires and `update()` must run again. */
  readonly onDue?: () => void;
};

type SavedFile = SavedNodes & { readonly cluster: ClusterIdentity };

/** Saves the Nodes' labels in `node-labels.json`, so that node selectors work while the API server is down or a Node is deleted. */
export class NodeLabels {
  readonly #getCluster: () => ClusterIdentity;
  readonly #stateFile: StateRecord<SavedFile>;
  readonly #timer: DeadlineTimer;
  #nodeMemory = new NodeMemory(NO_NODES);
  /** The cluster from which the file was saved. */
  #savedCluster: ClusterIdentity | undefined;

  constructor({ directory, cluster, logger, onDue }: NodeLabelsOptions) {
    this.#getCluster = cluster;
    this.#timer = new DeadlineTimer(() => onDue?.());
    this.#stateFile = new StateRecord({
      directory,
      name: 'node-labels',
      maxBytes: MAX_LABEL_FILE_BYTES,
      read,
      text: () => this.#fileText(),
      logger,
    });
    const saved = this.#stateFile.load();
    if (saved === undefined || !isSameCluster(saved.cluster, cluster())) return;
    this.#nodeMemory = new NodeMemory(saved);
    this.#savedCluster = saved.cluster;
  }

  get labels(): LabelsByName | undefined {
    return this.#nodeMemory.labels;
  }

  remembered(): readonly RememberedNode[] {
    return this.#nodeMemory.remembered();
  }

  update(nodes: ReadonlyMap<string, Node>, isCurrent = true): void {
    const [cluster, savedCluster] = [this.#getCluster(), this.#savedCluster];
    const { labels, ...before } = this.#nodeMemory.saved();
    // If the kubeconfig now points to another cluster, forget the saved Nodes, which would otherwise be remembered as deleted.
    if (savedCluster !== undefined && !isSameCluster(savedCluster, cluster))
      this.#nodeMemory = new NodeMemory(NO_NODES);
    this.#nodeMemory.update(nodes, isCurrent, bootTimeMs());
    this.#timer.set(this.#nodeMemory.deadline());
    const { labels: newLabels, ...after } = this.#nodeMemory.saved();
    const isSame =
      newLabels === labels &&
      isDeepStrictEqual(before, after) &&
      isDeepStrictEqual(savedCluster && identityFields(savedCluster), identityFields(cluster));
    if (!isSame) this.#stateFile.changed();
    this.#savedCluster = cluster;
  }

  keepDeleted(names: ReadonlySet<string>): void {
    if (this.#nodeMemory.keepDeleted(names)) this.#stateFile.changed();
  }

  /** Writes pending changes. Never rejects. */
  close(): Promise<void> {
    this.#timer.close();
    return this.#stateFile.close();
  }

  #fileText(): string {
    const cluster = identityFields(this.#getCluster());
    const { labels, ...lists } = this.#nodeMemory.saved();
    const nonEmptyLists = Object.fromEntries(Object.entries(lists).filter(([, names]) => names.length > 0));
    // The string length equals the size in bytes, because labels and Node names are ASCII.
    const text = recordText({ ...cluster, nodes: Object.fromEntries(labels ?? []), ...nonEmptyLists });
    return text.length <= MAX_LABEL_FILE_BYTES ? text : recordText(cluster);
  }
}

function read(document: StateDocument): SavedFile {
  const nodes = Object.entries(recordOf(document['nodes']));
  const labels = new Map(nodes.map(([name, raw]) => [name, labelsOf(raw) ?? {}]));
  const namesIn = (field: string) =>
    fullListOf(document[field]).flatMap((name) => (typeof name === 'string' && labels.has(name) ? name : []));
  return {
    labels: 'nodes' in document ? labels : undefined,
    networkUnavailable: namesIn('networkUnavailable'),
    deleted: namesIn('deleted'),
    cluster: parseIdentity(document),
  };
}
