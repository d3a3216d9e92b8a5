import { isDeepStrictEqual } from 'node:util';
import type { LabelsByName } from '../../lib/label-selector.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { recordText, type StateDocument, StateRecord } from '../../sys/files/state-record.ts';
import { type ClusterIdentity, identityFields, isSameCluster, parseIdentity } from '../cluster-identity.ts';
import { NO_NODES, NodeMemory, type SavedNodes } from '../node-memory.ts';
import { labelsOf } from '../objects.ts';
import { recordOf, wholeListOf } from '../raw.ts';
import type { Node, RememberedNode } from '../types.ts';

/** Enough for 1,000 nodes with 100 labels each. Overflow: the file has no labels, so a start needs the API server for them. */
export const LARGEST_LABEL_FILE_BYTES = 8 * 1_024 * 1_024;

export type NodeLabelsOptions = {
  readonly directory: string;
  /** The cluster that the kubeconfig names, at the time of the call. */
  readonly cluster: () => ClusterIdentity;
  readonly logger: Logger;
  /** Time has passed: call `update()` again. */
  readonly onDue?: () => void;
};

type Saved = SavedNodes & { readonly cluster: ClusterIdentity };

/**
 * Runs `NodeMemory` with a clock and a file. `node-labels.json` keeps the labels, so that selectors work after a boot without the API
 * server (safety rule 7), and after a Node was deleted.
 */
export class NodeLabels {
  readonly #cluster: () => ClusterIdentity;
  readonly #record: StateRecord<Saved>;
  readonly #timer: DeadlineTimer;
  #memory = new NodeMemory(NO_NODES);
  /** The cluster that the file names. */
  #savedCluster: ClusterIdentity | undefined;

  constructor({ directory, cluster, logger, onDue }: NodeLabelsOptions) {
    this.#cluster = cluster;
    this.#timer = new DeadlineTimer(() => onDue?.());
    this.#record = new StateRecord({
      directory,
      name: 'node-labels',
      bytesMax: LARGEST_LABEL_FILE_BYTES,
      read,
      text: () => this.#text(),
      logger,
    });
    const saved = this.#record.load();
    if (saved === undefined || !isSameCluster(saved.cluster, cluster())) return;
    this.#memory = new NodeMemory(saved);
    this.#savedCluster = saved.cluster;
  }

  get labels(): LabelsByName | undefined {
    return this.#memory.labels;
  }

  remembered(): readonly RememberedNode[] {
    return this.#memory.remembered();
  }

  update(nodes: ReadonlyMap<string, Node>, isCurrent = true): void {
    const [cluster, savedCluster] = [this.#cluster(), this.#savedCluster];
    const { labels, ...before } = this.#memory.saved();
    // The Nodes of another cluster were not deleted.
    if (savedCluster !== undefined && !isSameCluster(savedCluster, cluster))
      this.#memory = new NodeMemory(NO_NODES);
    this.#memory.update(nodes, isCurrent, bootTimeMs());
    this.#timer.set(this.#memory.deadline());
    const { labels: now, ...after } = this.#memory.saved();
    const isSame =
      now === labels &&
      isDeepStrictEqual(before, after) &&
      isDeepStrictEqual(savedCluster && identityFields(savedCluster), identityFields(cluster));
    if (!isSame) this.#record.changed();
    this.#savedCluster = cluster;
  }

  keepDeleted(names: ReadonlySet<string>): void {
    if (this.#memory.keepDeleted(names)) this.#record.changed();
  }

  /** Writes pending changes. Never rejects. */
  close(): Promise<void> {
    this.#timer.close();
    return this.#record.close();
  }

  #text(): string {
    const cluster = identityFields(this.#cluster());
    const { labels, ...lists } = this.#memory.saved();
    const filled = Object.fromEntries(Object.entries(lists).filter(([, names]) => names.length > 0));
    // Kubernetes allows only ASCII in labels and in names of Nodes.
    const text = recordText({ ...cluster, nodes: Object.fromEntries(labels ?? []), ...filled });
    return text.length <= LARGEST_LABEL_FILE_BYTES ? text : recordText(cluster);
  }
}

function read(document: StateDocument): Saved {
  const nodes = Object.entries(recordOf(document['nodes']));
  const labels = new Map(nodes.map(([name, raw]) => [name, labelsOf(raw) ?? {}]));
  const namesIn = (field: string) =>
    wholeListOf(document[field]).flatMap((name) =>
      typeof name === 'string' && labels.has(name) ? name : [],
    );
  return {
    labels: 'nodes' in document ? labels : undefined,
    networkUnavailable: namesIn('networkUnavailable'),
    deleted: namesIn('deleted'),
    cluster: parseIdentity(document),
  };
}
