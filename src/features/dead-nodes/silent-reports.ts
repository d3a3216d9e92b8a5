/** What lbd says about the silent pods that it avoids. The avoidance must not hide their fault. */

import { problem } from '../../daemon/messages/problems/problem.ts';
import type { Metric } from '../../daemon/status/metrics-text.ts';
import type { Problem, ServiceSilentPods } from '../../daemon/types.ts';
import type { ServiceKey } from '../../kube/types.ts';
import { fairOrder, namespaceOf } from '../../lib/fair-share.ts';
import { listNames } from '../../lib/text/list-names.ts';
import type { RedirectPlan, SilentPod } from './types.ts';

/** The most pods that `lbctl explain` lists for a Service, and the most series of the metric. */
export const MAX_NAMED_PODS = 100;

export type SilentPodsByService = ReadonlyMap<ServiceKey, readonly SilentPod[]>;

export function avoidedSilentPods({ outcomes }: RedirectPlan): SilentPodsByService {
  const avoided = new Map<ServiceKey, readonly SilentPod[]>();
  for (const [key, { silentPods, blocker }] of outcomes)
    if (silentPods !== undefined && blocker === undefined) avoided.set(key, silentPods);
  return avoided;
}

/** The Services that avoid a pod or a port that they did not avoid `before`. */
export function withNewPods(before: SilentPodsByService, now: SilentPodsByService): readonly ServiceKey[] {
  const keysOf = (pods: readonly SilentPod[] = []) =>
    new Set(pods.map(({ ip, silentPort }) => `${ip} ${silentPort}`));
  return [...now].flatMap(([key, pods]) => (keysOf(pods).isSubsetOf(keysOf(before.get(key))) ? [] : key));
}

export function describeSilentPods(pods: readonly SilentPod[]): ServiceSilentPods {
  const listed = pods.slice(0, MAX_NAMED_PODS).map(({ name, ip, silentPort: port, node }) => ({
    ...(name !== undefined && { name }),
    ip,
    port,
    ...(node !== undefined && { node }),
  }));
  const [node, ...others] = new Set(pods.map((pod) => pod.node));
  return { count: pods.length, pods: listed, ...(node !== undefined && others.length === 0 && { node }) };
}

function silentFields(service: ServiceKey, pods: readonly SilentPod[]) {
  const names = [...new Set(pods.map(({ name, ip }) => name ?? ip))].sort();
  const ports = [...new Set(pods.map(({ silentPort }) => silentPort))].sort((left, right) => left - right);
  const { node } = describeSilentPods(pods);
  return {
    service,
    pods: listNames(names),
    ports: listNames(ports.map(String)),
    ...(node !== undefined && { node }),
  };
}

export function silentProblem(service: ServiceKey, pods: readonly SilentPod[], host: string): Problem {
  return problem('pods-avoided', { ...silentFields(service, pods), host });
}

export function silentPodMetric(avoided: SilentPodsByService): Metric {
  const labelled = [...avoided].flatMap(([name, pods]) =>
    Map.groupBy(pods.slice(0, MAX_NAMED_PODS), (pod) => pod.name ?? pod.ip)
      .entries()
      .map(([backend, ports]) => ({
        labels: { name, backend, backend_node: ports[0]?.node ?? '' },
        value: ports.length,
      }))
      .toArray(),
  );
  return {
    type: 'gauge',
    name: 'lbd_avoided_pod_ports',
    help: `TCP ports of the ready pod in \`backend\` that accept no connection from this host, so that new connections to the Service in \`name\` avoid them. At most ${MAX_NAMED_PODS} pods are listed.`,
    samples: fairOrder(labelled, ({ labels }) => namespaceOf(labels.name)).slice(0, MAX_NAMED_PODS),
  };
}
