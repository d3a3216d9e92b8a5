import type { EndpointSlice, NodeName } from '../../../kube/types.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { Candidate } from './redirects.ts';

/** Remembers dead pods after they leave their EndpointSlices: kube-proxy uses them until it syncs, and their flows may need a reset. */

/** `slice` is a copy with only this pod. `removedAtMs` is wall-clock time, as in kube-proxy's metrics. */
type Entry = { readonly node: NodeName; readonly slice: EndpointSlice; removedAtMs?: number };

export class RemovedPods {
  /** One entry per slice and dead pod, because Kubernetes removes pods and updates slices one at a time. */
  readonly #entries = new Map<string, Entry>();

  /** The nodes that have remembered pods. */
  get nodes(): ReadonlySet<NodeName> {
    return new Set(this.#entries.values().map(({ node }) => node));
  }

  get isEmpty(): boolean {
    return this.#entries.values().every(({ removedAtMs }) => removedAtMs === undefined);
  }

  /** Returns slices with the removed pods. `isApplied`: whether kube-proxy has applied a removal made at the given time. */
  *update(
    candidates: readonly Candidate[],
    dead: ReadonlySet<NodeName>,
    isApplied: (removedAtMs: number) => boolean,
    nowMs: number,
  ): Steps<readonly EndpointSlice[]> {
    const listedKeys = new Set<string>();
    const slices = candidates.values().flatMap((candidate) => candidate.slices);
    yield* eachInSteps(slices, (slice) => {
      for (const { ip, node } of slice.ready ?? []) {
        if (node === undefined || !dead.has(node)) continue;
        const key = `${slice.namespace}/${slice.name} ${ip}`;
        const endpoint = { node, ready: true, serving: true, terminating: false };
        this.#entries.set(key, { node, slice: { ...slice, endpoints: [endpoint], ready: [{ ip, node }] } });
        listedKeys.add(key);
      }
    });
    const removed: EndpointSlice[] = [];
    yield* eachInSteps(this.#entries, ([key, entry]) => {
      if (listedKeys.has(key)) return;
      entry.removedAtMs ??= nowMs;
      if (isApplied(entry.removedAtMs) || !dead.has(entry.node)) this.#entries.delete(key);
      else removed.push(entry.slice);
    });
    return removed;
  }
}
