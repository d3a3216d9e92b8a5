/** Adapts the redirects to Cilium, whose packets reach the table only through the gate (`features/ebpf`). */

import type { NodeName } from '../../kube/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import { eachInSteps, mapInSteps, type Steps } from '../../lib/steps.ts';
import type { Gate } from '../common/gate.ts';
import { planRedirects } from './redirects.ts';
import type { AffectedService, Redirect, RedirectPlan } from './types.ts';

/** Plans redirects of TCP ports only, and only to pods that see the same source as they would through Cilium. */
export function* planRedirectsBehindGate(
  candidates: readonly AffectedService[],
  deadNodes: ReadonlySet<NodeName>,
  ownNode: string,
  gate: Pick<Gate, 'whyNotRedirected' | 'mayRedirectToLocalPods'>,
): Steps<RedirectPlan> {
  const ownPods = new Set<Ip>();
  const narrowed: AffectedService[] = [];
  // An endpoint without a node may be a local pod.
  const isUsable = (node: string | undefined) =>
    node !== undefined && (node !== ownNode || gate.mayRedirectToLocalPods);
  yield* eachInSteps(candidates, ({ service, vips, slices }) => {
    if (service.isSticky || gate.whyNotRedirected(service) !== undefined) return;
    for (const { ip, node } of slices.flatMap(({ ready = [] }) => ready))
      if (node === ownNode) ownPods.add(ip);
    const admitsClients = (vip: Ip) =>
      service.sourceRanges?.some(({ network }) => familyOf(network) === familyOf(vip)) ?? true;
    narrowed.push({
      service: { ...service, ports: service.ports.filter(({ protocol }) => protocol === 'TCP') },
      vips: vips.filter(admitsClients),
      slices: slices.map((slice) => ({
        ...slice,
        ready: slice.ready?.filter(({ node }) => isUsable(node)) ?? [],
      })),
    });
  });
  const { redirects, outcomes } = yield* planRedirects(narrowed, deadNodes);
  return {
    outcomes,
    redirects: yield* mapInSteps(redirects, (redirect) => ({
      ...redirect,
      localPods: redirect.targets.flatMap(({ ips }) => ips.filter((ip) => ownPods.has(ip))),
    })),
  };
}

/**
 * The ports of the redirects that `planRedirectsBehindGate()` planned. A port's key changes when another node dies. The gate then gets
 * it anew, and forgets the SYNs that the pods on that node did not answer.
 */
export function gatePortsOf(
  redirects: readonly Redirect[],
): ReadonlyMap<string, Pick<Redirect, 'vip' | 'port'>> {
  const planned = redirects.filter(({ localPods }) => localPods !== undefined);
  return new Map(
    planned.map(({ vip, port, deadPods }) => [
      `${vip} ${port} ${new Set(deadPods.flat().map(({ node }) => node)).size}`,
      { vip, port },
    ]),
  );
}
