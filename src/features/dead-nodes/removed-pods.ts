/** Remembers avoided pods after they leave their EndpointSlices: kube-proxy uses them until it syncs, and their flows may need a reset. */

import type { NodeName, ReadyPod } from '../../kube/types.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { AffectedService, KnownSlice } from './types.ts';

/** `slice` is a copy of the pod's EndpointSlice with only this pod. `removedAtMs`: wall-clock time of its removal. */
type DeadPod = { readonly pod: ReadyPod; readonly slice: KnownSlice; removedAtMs?: number };

export class RemovedPods {
  /** The dead pods, keyed by EndpointSlice and pod IP, because Kubernetes removes pods and updates slices one at a time. */
  readonly #deadPods = new Map<string, DeadPod>();

  get nodes(): ReadonlySet<NodeName> {
    return new Set(
      this.#deadPods.values().flatMap(({ pod: { node } }) => (node === undefined ? [] : [node])),
    );
  }

  get hasNoRemovedPods(): boolean {
    return this.#deadPods.values().every(({ removedAtMs }) => removedAtMs === undefined);
  }

  /** Returns EndpointSlices for the dead pods that Kubernetes has removed but kube-proxy may still use. `isApplied`: kube-proxy synced. */
  *update(
    candidates: readonly AffectedService[],
    isAvoided: (pod: ReadyPod, namespace: string) => boolean,
    isApplied: (removedAtMs: number) => boolean,
    nowMs: number,
  ): Steps<readonly KnownSlice[]> {
    const listedKeys = new Set<string>();
    const slices = candidates.values().flatMap((candidate) => candidate.slices);
    yield* eachInSteps(slices, (slice) => {
      for (const pod of slice.ready ?? []) {
        if (!isAvoided(pod, slice.namespace)) continue;
        const key = `${slice.namespace}/${slice.name} ${pod.ip}`;
        const endpoint = { node: pod.node, ready: true, serving: true, terminating: false };
        this.#deadPods.set(key, {
          pod,
          slice: { ...slice, endpoints: [endpoint], ready: [pod], isRemoved: true },
        });
        listedKeys.add(key);
      }
    });
    const removed: KnownSlice[] = [];
    yield* eachInSteps(this.#deadPods, ([key, entry]) => {
      if (listedKeys.has(key)) return;
      entry.removedAtMs ??= nowMs;
      if (isApplied(entry.removedAtMs) || !isAvoided(entry.pod, entry.slice.namespace))
        this.#deadPods.delete(key);
      else removed.push(entry.slice);
    });
    return removed;
  }
}
