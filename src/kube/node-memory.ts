/**
 * Remembers the labels and network condition of each Node, even after its deletion. Otherwise node selectors would stop matching the
 * host: it would lose VIPs and advertise routes that it must not (safety rule 15). Pure.
 *
 *   listed ──missing from the list──► deleted ──no host uses it───► forgotten
 *     ▲                                  │ listed again
 *     └──has its former labels again, ── recreated
 *        or RELABEL_MS has passed
 */

import type { Labels, LabelsByName } from '../lib/label-selector.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import { labelsByName } from './label-copy.ts';
import { isExcludedBy } from './objects.ts';
import type { Node, RememberedNode } from './types.ts';

/** How long a recreated Node keeps its former labels in lbd. An operator has this long to restore labels that kubelet does not set. */
export const RELABEL_MS = 30_000;
/** The most deleted Nodes whose labels lbd remembers. */
export const MAX_DELETED_NODES = 4_096;

export type SavedNodes = {
  readonly labels: LabelsByName | undefined;
  readonly networkUnavailable: readonly string[];
  readonly deleted: readonly string[];
};

export const NO_NODES: SavedNodes = { labels: undefined, networkUnavailable: [], deleted: [] };

type RecreatedNode = { readonly missingLabels: Labels; readonly until: Instant };

export class NodeMemory {
  #labels: LabelsByName | undefined;
  #networkUnavailable: ReadonlySet<string>;
  #deleted: ReadonlySet<string>;
  #recreated: ReadonlyMap<string, RecreatedNode> = new Map();
  #isListed = false;

  constructor({ labels, networkUnavailable, deleted }: SavedNodes) {
    this.#labels = labels;
    this.#networkUnavailable = new Set(networkUnavailable);
    this.#deleted = new Set(deleted);
  }

  /** The labels of each Node. The object changes only if the labels do. Undefined if lbd has never listed the Nodes. */
  get labels(): LabelsByName | undefined {
    return this.#labels;
  }

  /** Stores the current list of Nodes. `isCurrent` is false if the list may be stale; recreated Nodes then keep their former labels. */
  update(nodes: ReadonlyMap<string, Node>, isCurrent: boolean, now: Instant): void {
    const recreated = new Map<string, RecreatedNode>();
    const listed = Array.from(nodes.values(), ({ name, labels = {} }) => {
      const previous = this.#deleted.has(name)
        ? { missingLabels: this.#labels?.get(name) ?? {}, until: after(now, RELABEL_MS) }
        : this.#recreated.get(name);
      if (previous === undefined || (isCurrent && now >= previous.until)) return { name, labels };
      const missingLabels = Object.entries(previous.missingLabels).filter(
        ([key]) => !Object.hasOwn(labels, key),
      );
      const until = now < previous.until ? previous.until : after(now, RELABEL_MS);
      if (missingLabels.length > 0)
        recreated.set(name, { missingLabels: Object.fromEntries(missingLabels), until });
      return { name, labels: { ...Object.fromEntries(missingLabels), ...labels } };
    });
    const missing = [...(this.#labels ?? [])].filter(([name]) => !nodes.has(name));
    const deleted = missing.slice(0, MAX_DELETED_NODES).map(([name, labels]) => ({ name, labels }));
    this.#deleted = new Set(deleted.map(({ name }) => name));
    this.#networkUnavailable = new Set([
      ...this.#networkUnavailable.intersection(this.#deleted),
      ...nodes.values().flatMap(({ name, networkUnavailable }) => (networkUnavailable ? [name] : [])),
    ]);
    // Keep deleted Nodes at the front. At the limit, lbd then still remembers the earliest deletions and drops the newest.
    this.#labels = labelsByName([...deleted, ...listed], this.#labels);
    this.#recreated = recreated;
    this.#isListed = true;
  }

  /** Forgets the deleted Nodes that are not in `names`. Returns whether it forgot any. */
  keepDeleted(names: ReadonlySet<string>): boolean {
    const unused = this.#deleted.difference(names);
    if (unused.size === 0) return false;
    this.#labels = this.#labels && new Map(this.#labels.entries().filter(([name]) => !unused.has(name)));
    this.#networkUnavailable = this.#networkUnavailable.difference(unused);
    this.#deleted = this.#deleted.difference(unused);
    return true;
  }

  /** Returns the Nodes for which lbd relies on remembered data instead of the API server's. */
  remembered(): readonly RememberedNode[] {
    const names = this.#isListed ? [...this.#deleted, ...this.#recreated.keys()] : this.#labels?.keys();
    return Array.from(names ?? [], (name) => ({
      name,
      state: this.#recreated.has(name) ? 'recreated' : this.#deleted.has(name) ? 'deleted' : 'unlisted',
      isExcluded: isExcludedBy(this.#labels?.get(name) ?? {}),
      networkUnavailable: this.#networkUnavailable.has(name),
    }));
  }

  /** Returns the state to save. A recreated Node is saved as deleted, so that it still gets its former labels after a restart. */
  saved(): SavedNodes {
    const deleted = [...this.#deleted, ...this.#recreated.keys()].sort();
    return { labels: this.#labels, networkUnavailable: [...this.#networkUnavailable].sort(), deleted };
  }

  /** Returns when `update()` must run again even if no Node changes. */
  deadline(): Instant {
    return this.#recreated.values().reduce((first, { until }) => earliest(first, until), NEVER);
  }
}
