/**
 * Beside a silent fault, no VIP that worked stays dead.
 *
 * These are the exceptions. None applies to a broken tunnel if lbd can choose a pod at each end.
 *
 *   fault               a VIP may stay dead if
 *   any                 no other host is eligible
 *   tunnel              its Service has a pod on the broken node, and lbd cannot avoid it (silent-pods.ts)
 *   tunnel, not-ready   the broken host already served it, or joins its other hosts after an undrain
 *   tunnel              a failover or a drain had to use the broken host, and lbd has no witness
 *   not-ready           a failover or a drain had to use the broken host
 */

import type { Model } from '../plan/model.ts';
import type { Step } from '../plan/steps.ts';
import { avoidsSilentPods, survivesSilentPods } from './silent-pods.ts';
import type { Vip } from './types.ts';
import { forService } from './view.ts';

/** Whether the Service must answer although a host has a silent fault. `vip` has the hosts of this Service's ports. */
export function survivesSilentFault(model: Model, vip: Vip, service: string): boolean {
  const fault = model.silentFault;
  if (fault === undefined || !affects(model, fault, service)) return true;
  const broken = fault.target;
  const isTunnel = fault.detail === 'tunnel';
  if (isTunnel && !survivesSilentPods(model, service, broken)) return false;
  // Wherever the VIP is, its host has a pod to choose that answers it.
  const hasOwnPod = model.pods(service).some(({ host, state }) => host === broken && state === 'ready');
  if (isTunnel && hasOwnPod && avoidsSilentPods(model, service)) return true;
  const others = vip.eligible.filter((host) => host !== broken);
  if (others.length === 0 || vip.before === undefined) return false;
  // lbd notices a dead kube-proxy by itself, wherever the VIP is.
  if (fault.detail === 'kube-proxy') return true;
  const { holders, allowed, isSpread } = forService(vip.before, service);
  const former = isSpread ? [...holders, ...allowed] : holders;
  // Such a VIP stopped working with the fault, and not with the operation.
  if (former.includes(broken)) return false;
  const joins =
    (isSpread || vip.pool === 'routed') &&
    model.stepsAfter(fault).some(({ verb, target }) => verb === 'undrain' && target === broken) &&
    vip.allowed.includes(broken) &&
    former.some((host) => vip.allowed.includes(host));
  if (joins) return false;
  const hasChoice =
    former.some((host) => others.includes(host)) && others.some((host) => !model.host(host).isDrained);
  return hasChoice || (isTunnel && hasWitness(model, service));
}

/** A `Local` Service needs no tunnel, and stale rules are right until the pods change. */
function affects(model: Model, fault: Step, service: string): boolean {
  if (fault.detail === 'tunnel') return !model.service(service).policy;
  return model.stepsAfter(fault).some(({ target }) => target === service);
}

/** Besides the broken host, a failed test needs a node with a ready TCP pod, and a third host that reaches it. */
function hasWitness(model: Model, service: string): boolean {
  return (
    model.running.length >= 3 &&
    model.service(service).protocols !== 'UDP' &&
    model.pods(service).some(({ host, state }) => state === 'ready' && model.host(host).state === 'running')
  );
}
