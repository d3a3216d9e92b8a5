/** Decides which Services the gate leaves to Cilium, and lists the ports of the others. */

import type { Service, ServiceKey } from '../../kube/types.ts';
import { itemsOverLimit } from '../../lib/fair-share.ts';
import { familyOf, type Ip, type Prefix } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { AgentSettings } from './agent-settings.ts';
import { MAX_PORTS, type VipPlace } from './gate-maps.ts';
import type { TrackedPorts } from './protocol.ts';

const MODE = 'service.cilium.io/forwarding-mode';
const ALGORITHM = 'service.cilium.io/lb-algorithm';
const RANGES_POLICY = 'service.cilium.io/src-ranges-policy';

/** With DSR and Maglev, every node sends a connection to the same pod without rewriting its source. It needs no previous owner. */
export function isKeptByCilium(service: Service, agent: AgentSettings): boolean {
  const algorithm = agent.allowsAlgorithmAnnotation ? annotationOf(service, ALGORITHM) : undefined;
  const usesMaglev = algorithm === 'maglev' || (algorithm !== 'random' && agent.usesMaglev);
  const isForPods = !isHandedToEnvoy(service, agent);
  return service.externalTrafficPolicy === 'Cluster' && usesDsr(service, agent) && usesMaglev && isForPods;
}

/** Why lbd's choice of a pod would not be equivalent to Cilium's. Undefined if it would. */
export function whyNotRedirected(service: Service, agent: AgentSettings): string | undefined {
  if (agent.skipsConntrack)
    return "Cilium's installNoConntrackIptablesRules hides the pods' replies from lbd's rules";
  if (usesDsr(service, agent)) return "Cilium uses DSR, and lbd's rules would hide the client's IP";
  if (agent.envoyServices === 'unknown') return 'cilium-agent does not say which Services it hands to Envoy';
  if (isHandedToEnvoy(service, agent)) return 'Cilium hands the Service to Envoy';
  const unknown = Object.keys(service.ciliumAnnotations ?? {}).find(
    (name) => name !== MODE && name !== ALGORITHM,
  );
  return unknown && `lbd's rules cannot apply the annotation ${unknown}`;
}

/**
 * Network policies see the client's IP if the pod is on the node that got the packet, so lbd must not masquerade it there. That only
 * works if replies pass netfilter. A local pod with `hostNetwork` would also bypass the host firewall.
 */
export function mayRedirectToLocalPods({ usesBpfHostRouting, hasHostFirewall }: AgentSettings): boolean {
  return !usesBpfHostRouting && !hasHostFirewall;
}

export type TrackingInput = {
  readonly addresses: readonly { readonly ip: Ip; readonly services: readonly string[] }[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly agent: AgentSettings;
  readonly placeOf: (vip: Ip) => VipPlace;
};

export type Tracking = {
  readonly services: TrackedPorts['services'];
  /** The Services that do not fit into their namespace's share of `MAX_PORTS`. */
  readonly omitted: ReadonlySet<ServiceKey>;
};

/** Lists the TCP ports of all VIPs, including those of other hosts, so that the gate is ready before a VIP arrives. */
export function* planTracking({ addresses, services, agent, placeOf }: TrackingInput): Steps<Tracking> {
  const all: { readonly service: Service; readonly entry: Tracking['services'][number] }[] = [];
  yield* eachInSteps(addresses, ({ ip: vip, services: keys }) => {
    for (const service of keys.flatMap((key) => services.get(key as ServiceKey) ?? [])) {
      const ports = service.ports.flatMap(({ protocol, port }) => (protocol === 'TCP' ? port : []));
      if (ports.length === 0 || isKeptByCilium(service, agent)) continue;
      all.push({ service, entry: { vip, ports, sources: sourcesOf(service, vip), ...placeOf(vip) } });
    }
  });
  const excess = itemsOverLimit(
    all,
    MAX_PORTS,
    ({ service }) => service.namespace,
    ({ entry }) => entry.ports.length * (entry.sources?.length || 1),
  );
  return {
    services: all.flatMap((item) => (excess.has(item) ? [] : item.entry)),
    omitted: new Set(excess.values().map(({ service }) => service.key)),
  };
}

/** Unlike kube-proxy, Cilium admits no client of a family for which a Service with source ranges lists none. */
function sourcesOf(service: Service, vip: Ip): readonly Prefix[] | undefined {
  if (annotationOf(service, RANGES_POLICY) === 'deny') return [];
  return service.sourceRanges?.filter(({ network }) => familyOf(network) === familyOf(vip));
}

export function usesDsr(service: Service, agent: AgentSettings): boolean {
  const mode = agent.allowsModeAnnotation ? annotationOf(service, MODE) : undefined;
  return mode === 'dsr' || (mode !== 'snat' && agent.usesDsr);
}

function isHandedToEnvoy({ key }: Service, { envoyServices }: AgentSettings): boolean {
  return envoyServices !== 'unknown' && envoyServices.includes(key);
}

function annotationOf({ ciliumAnnotations }: Service, name: string): string | undefined {
  return ciliumAnnotations?.[name]?.toLowerCase();
}
