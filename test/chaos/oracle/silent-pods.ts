/** When new connections must keep away from the pods of a broken node, although those pods stay ready. */

import type { Model } from '../plan/model.ts';

/** Whether clients must be served although the pods on `broken` do not answer. Only for the policy `Cluster`. */
export function survivesSilentPods(model: Model, service: string, broken: string): boolean {
  return (
    !model.backends(service).includes(broken) ||
    (avoidsSilentPods(model, service) && hasOtherPod(model, service, broken))
  );
}

/** A UDP port only follows a TCP port of the same pod. The last release avoids only the pods of dead nodes. */
export function avoidsSilentPods(model: Model, service: string): boolean {
  return model.service(service).protocols !== 'UDP' && !model.hosts.some(({ isReleased }) => isReleased);
}

function hasOtherPod(model: Model, service: string, broken: string): boolean {
  return model
    .pods(service)
    .some(({ host, state }) => state === 'ready' && host !== broken && model.host(host).state !== 'off');
}
