import type { EndpointSlice, NodeName, ServiceKey } from '../../../kube/types.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { Candidate } from './redirects.ts';

/**
 * Remembers the pods of dead nodes after Kubernetes has removed them from the endpoints. kube-proxy sends connections to them until it
 * has synced, and connections to them may still have to be reset. Pure.
 */

/** `slices`: with only the pods on dead nodes. `removedAtMs`: a time of day, as in kube-proxy's metrics. */
type Entry = { readonly slices: readonly EndpointSlice[]; removedAtMs?: number };

export class RemovedPods {
  /** Bounded by the Services that had pods on a node that is dead now. */
  readonly #entries = new Map<ServiceKey, Entry>();

  /** The nodes that have such pods. */
  get nodes(): ReadonlySet<NodeName> {
    const endpoints = this.#entries
      .values()
      .flatMap(({ slices }) => slices.flatMap((slice) => slice.endpoints));
    return new Set(endpoints.flatMap(({ node }) => (node === undefined ? [] : [node])));
  }

  get isEmpty(): boolean {
    return this.#entries.values().every(({ removedAtMs }) => removedAtMs === undefined);
  }

  /** Returns slices with the removed pods. `isApplied`: whether kube-proxy has applied a removal of that time. */
  *update(
    candidates: readonly Candidate[],
    dead: ReadonlySet<NodeName>,
    isApplied: (removedAtMs: number) => boolean,
    nowMs: number,
  ): Steps<readonly EndpointSlice[]> {
    const listed = new Set<ServiceKey>();
    yield* eachInSteps(candidates, ({ service, slices }) => {
      const onDead = onNodes(slices, dead);
      if (onDead.length === 0) return;
      this.#entries.set(service.key, { slices: onDead });
      listed.add(service.key);
    });
    const removed: EndpointSlice[] = [];
    yield* eachInSteps(this.#entries, ([key, entry]) => {
      if (listed.has(key)) return;
      entry.removedAtMs ??= nowMs;
      const slices = isApplied(entry.removedAtMs) ? [] : onNodes(entry.slices, dead);
      if (slices.length === 0) this.#entries.delete(key);
      for (const slice of slices) removed.push(slice);
    });
    return removed;
  }
}

function onNodes(slices: readonly EndpointSlice[], nodes: ReadonlySet<NodeName>): readonly EndpointSlice[] {
  const isThere = ({ node }: { readonly node: NodeName | undefined }) =>
    node !== undefined && nodes.has(node);
  return slices.flatMap((slice) => {
    const endpoints = slice.endpoints.filter((endpoint) => endpoint.ready && isThere(endpoint));
    return endpoints.length === 0 ? [] : { ...slice, endpoints, ready: slice.ready?.filter(isThere) ?? [] };
  });
}
