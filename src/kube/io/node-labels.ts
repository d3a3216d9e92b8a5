import type { LabelsByName } from '../../lib/label-selector.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { recordText, type StateDocument, StateRecord } from '../../sys/files/state-record.ts';
import { type ClusterIdentity, identityFields, isSameCluster, parseIdentity } from '../cluster-identity.ts';
import { labelsOf } from '../objects.ts';
import { recordOf } from '../raw.ts';
import type { Node } from '../types.ts';
import { labelsByName } from './label-copy.ts';

/** Enough for 1,000 nodes with 100 labels each. Overflow: the file has no labels, so a start needs the API server for them. */
export const LARGEST_LABEL_FILE_BYTES = 8 * 1_024 * 1_024;

export type NodeLabelsOptions = {
  readonly directory: string;
  /** The cluster that the kubeconfig names, at the time of the call. */
  readonly cluster: () => ClusterIdentity;
  readonly logger: Logger;
};

type Saved = { readonly labels: LabelsByName | undefined; readonly cluster: ClusterIdentity };

/** The labels of all Nodes. `node-labels.json` keeps them, so that selectors work after a boot without the API server (safety rule 7). */
export class NodeLabels {
  readonly #cluster: () => ClusterIdentity;
  readonly #record: StateRecord<Saved>;
  #labels: LabelsByName | undefined;
  /** The cluster that the file names, as JSON. */
  #savedCluster: string | undefined;

  constructor({ directory, cluster, logger }: NodeLabelsOptions) {
    this.#cluster = cluster;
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
    this.#labels = saved.labels;
    this.#savedCluster = JSON.stringify(identityFields(saved.cluster));
  }

  /** The same objects as long as the labels are the same. Undefined until Nodes were listed, in this run or an earlier one. */
  get labels(): LabelsByName | undefined {
    return this.#labels;
  }

  /** `nodes`: all Nodes of the cluster. */
  update(nodes: Iterable<Node>): void {
    const labels = labelsByName(nodes, this.#labels);
    const cluster = JSON.stringify(identityFields(this.#cluster()));
    if (labels !== this.#labels || cluster !== this.#savedCluster) this.#record.changed();
    this.#labels = labels;
    this.#savedCluster = cluster;
  }

  /** Writes pending changes. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }

  #text(): string {
    const cluster = identityFields(this.#cluster());
    // Kubernetes allows only ASCII in labels and in names of Nodes.
    const text = recordText({ ...cluster, nodes: Object.fromEntries(this.#labels ?? []) });
    return text.length <= LARGEST_LABEL_FILE_BYTES ? text : recordText(cluster);
  }
}

function read(document: StateDocument): Saved {
  const nodes = Object.entries(recordOf(document['nodes']));
  const labels = new Map(nodes.map(([name, raw]) => [name, labelsOf(raw) ?? {}]));
  return { labels: 'nodes' in document ? labels : undefined, cluster: parseIdentity(document) };
}
