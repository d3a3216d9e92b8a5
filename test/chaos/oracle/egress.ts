/** Pods have the VIP as their source IP exactly while their Service asks for that, and the condition `Egress` says so. */

import type { ServiceObject } from '../../support/lab/lab-api.ts';
import { FAMILIES, familyOf, nodeIp, podIp } from '../plan/addresses.ts';
import type { Complaint, Probes, View } from './types.ts';
import { conditionOf, vipsOf } from './view.ts';

export async function judgeEgress(
  view: View,
  service: ServiceObject,
  probes: Probes,
): Promise<readonly Complaint[]> {
  const { model } = view;
  const { name } = service.metadata;
  if (!model.history.some(({ target, settings }) => target === name && settings['egress'])) return [];
  const pods = await Promise.all(
    expectedSources(view, name).map(async (pod) => ({
      ...pod,
      source: await probes.sourceOfPod(pod.host, pod.ip),
    })),
  );
  const complaints = pods
    .filter(({ source, expected }) => source !== expected)
    .map(({ host, source = 'no connection', expected }) => ({
      kind: 'egress',
      text: `the pod of ${name} on ${host} has ${source} instead of ${expected}`,
    }));
  const condition = conditionOf(service, 'Egress');
  const uses = pods
    .filter(({ wanted }) => wanted !== undefined)
    .map(({ source, wanted }) => source === wanted);
  const isKnown =
    uses.length > 0 && model.pods(name).every(({ host }) => model.host(host).state === 'running');
  const isWrong = model.service(name).egress
    ? isKnown && uses.every(Boolean) !== (condition?.status === 'True')
    : condition !== undefined;
  if (isWrong)
    complaints.push({
      kind: 'condition',
      text: `Egress of ${name} is wrongly ${condition?.status} (${condition?.message})`,
    });
  return complaints;
}

/** Includes the pods that are not endpoints, which shows rules that lbd has failed to remove. */
function expectedSources(view: View, service: string) {
  const { model } = view;
  return FAMILIES.flatMap((family) => {
    const vip = vipsOf(view, service).find(({ ip }) => familyOf(ip) === family);
    // lbd then expects another program to advertise the VIP, and the lab has none.
    if (vip?.pool === 'routed' && model.config.noBgp) return [];
    const isPossible = vip !== undefined && model.hasEgress && vip.pool !== 'dmz' && vip.holders.length > 0;
    return model.running.map(({ name: host }) => {
      const wanted =
        model.service(service).egress && model.pods(service).some((pod) => pod.host === host)
          ? vip?.ip
          : undefined;
      return {
        host,
        ip: podIp(host, service, family),
        wanted,
        expected: (isPossible && wanted) || nodeIp(host, family),
      };
    });
  });
}
