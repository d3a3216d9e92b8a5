import type { EndpointSlice, NodeName } from '../../../kube/types.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { Candidate } from './redirects.ts';

/**
 * Remembers the pods of dead nodes after Kubernetes has removed them from the endpoints. kube-proxy sends connections to them until it
 * has synced, and connections to them may still have to be reset. Pure.
 */

/** `slices`: with only the pods on that node. `removedAtMs`: a time of day, as in kube-proxy's metrics. */
type Entry = { readonly node: NodeName; readonly slices: readonly EndpointSlice[]; removedAtMs?: number };

export class RemovedPods {
  /** One for each Service and dead node on which it had pods: Kubernetes removes those of each node at another time. */
  readonly #entries = new Map<string, Entry>();

  /** The nodes that have such pods. */
  get nodes(): ReadonlySet<NodeName> {
    return new Set(this.#entries.values().map(({ node }) => node));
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
    const listed = new Set<string>();
    yield* eachInSteps(candidates, ({ service, slices }) => {
      const nodes = new Set(slices.flatMap(({ endpoints }) => endpoints.flatMap(({ node }) => node ?? [])));
      for (const node of nodes.intersection(dead)) {
        const [key, onDead] = [`${service.key} ${node}`, onNode(slices, node)];
        if (onDead.length === 0) continue;
        this.#entries.set(key, { node, slices: onDead });
        listed.add(key);
      }
    });
    const removed: EndpointSlice[] = [];
    yield* eachInSteps(this.#entries, ([key, entry]) => {
      if (listed.has(key)) return;
      entry.removedAtMs ??= nowMs;
      if (isApplied(entry.removedAtMs) || !dead.has(entry.node)) this.#entries.delete(key);
      else removed.push(...entry.slices);
    });
    return removed;
  }
}

function onNode(slices: readonly EndpointSlice[], name: NodeName): readonly EndpointSlice[] {
  const isThere = ({ node }: { readonly node: NodeName | undefined }) => node === name;
  return slices.flatMap((slice) => {
    const endpoints = slice.endpoints.filter((endpoint) => endpoint.ready && isThere(endpoint));
    return endpoints.length === 0 ? [] : { ...slice, endpoints, ready: slice.ready?.filter(isThere) ?? [] };
  });
}
