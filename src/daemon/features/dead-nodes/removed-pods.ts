/** Remembers dead pods after they leave their EndpointSlices: kube-proxy uses them until it syncs, and their flows may need a reset. */

import type { EndpointSlice, NodeName } from '../../../kube/types.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import type { AffectedService } from './redirects.ts';

/** A pod on a dead node. `slice` is a copy of its EndpointSlice with only this pod. `removedAtMs`: wall-clock time of its removal. */
type DeadPod = { readonly node: NodeName; readonly slice: EndpointSlice; removedAtMs?: number };

export class RemovedPods {
  /** The dead pods, keyed by EndpointSlice and pod IP, because Kubernetes removes pods and updates slices one at a time. */
  readonly #deadPods = new Map<string, DeadPod>();

  get nodes(): ReadonlySet<NodeName> {
    return new Set(this.#deadPods.values().map(({ node }) => node));
  }

  get hasNoRemovedPods(): boolean {
    return this.#deadPods.values().every(({ removedAtMs }) => removedAtMs === undefined);
  }

  /** Returns EndpointSlices for the dead pods that Kubernetes has removed but kube-proxy may still use. `isApplied`: kube-proxy synced. */
  *update(
    candidates: readonly AffectedService[],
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
        this.#deadPods.set(key, { node, slice: { ...slice, endpoints: [endpoint], ready: [{ ip, node }] } });
        listedKeys.add(key);
      }
    });
    const removed: EndpointSlice[] = [];
    yield* eachInSteps(this.#deadPods, ([key, entry]) => {
      if (listedKeys.has(key)) return;
      entry.removedAtMs ??= nowMs;
      if (isApplied(entry.removedAtMs) || !dead.has(entry.node)) this.#deadPods.delete(key);
      else removed.push(entry.slice);
    });
    return removed;
  }
}
