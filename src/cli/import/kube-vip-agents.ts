/** Reads the mode and the interface from the DaemonSets and static pods of kube-vip. Its allocator's ConfigMap has neither. */

import { interfaceName } from './interfaces.ts';
import { servesServices, variablesOf } from './kube-vip-programs.ts';
import type { NicGroup } from './node-interfaces.ts';
import { HOST_NAME_LABEL, labelsIn } from './selector-fields.ts';
import type { Resource } from './types.ts';
import { type FieldReader, type ImportWarnings, titleOf, valueAt } from './warnings.ts';
import { containersOf, isTrue } from './workloads.ts';

/** A kube-vip container that serves Services. */
export type KubeVipAgent = NicGroup & {
  readonly origin: string;
  /** Undefined if the input does not show the mode. */
  readonly usesArp: boolean | undefined;
};

/** kube-vip's name for "the NIC whose subnet contains the VIP, or else `vip_interface`". */
const AUTO = 'auto';
/** Holds the VIPs in the routed modes. No ARP request arrives there. */
const LOOPBACK = 'lo';
const ROUTED_MODES = ['bgp_enable', 'vip_routingtable', 'vip_wireguard'];

export function kubeVipAgents(
  resources: readonly Resource[],
  warnings: ImportWarnings,
): readonly KubeVipAgent[] {
  return resources
    .flatMap(containersOf)
    .filter(servesServices)
    .flatMap((container) => {
      const { resource, pod } = container;
      const variables = variablesOf(container);
      const origin = titleOf(resource);
      const env = warnings.fieldsOf(variables, origin, 'env');
      env.markRead(...Object.keys(variables));
      const { usesArp, note } = modeOf(env);
      if (note !== undefined) warnings.add(origin, '', note);
      // In the other modes, the interface only holds the VIPs, and is usually lo.
      const nic =
        usesArp === false
          ? undefined
          : (kubeVipNic(env, 'vip_servicesinterface') ?? kubeVipNic(env, 'vip_interface'));
      const placement = warnings.fieldsOf({ nodeSelector: nodeLabelsOf(pod, resources) }, origin, '');
      const nodes = [labelsIn(placement, 'nodeSelector')];
      return [{ origin, usesArp, nodes, interfaces: nic === undefined ? undefined : [nic] }];
    });
}

function modeOf(env: FieldReader): { readonly usesArp: boolean | undefined; readonly note?: string } {
  const isOn = (name: string) => isTrue(env.text(name));
  const routedMode = ROUTED_MODES.find(isOn);
  const isOnLoopback = (env.text('vip_servicesinterface') || env.text('vip_interface')) === LOOPBACK;
  const notImported = 'its routing is not imported: add [bgp] with a peer, or a routing daemon';
  if (!isOn('vip_arp'))
    return routedMode === undefined && !isOnLoopback
      ? { usesArp: undefined }
      : { usesArp: false, note: `it does not use ARP, and ${notImported}` };
  if (routedMode === undefined) return { usesArp: true };
  if (isOnLoopback)
    return { usesArp: false, note: `vip_arp has no effect on ${LOOPBACK}, and ${notImported}` };
  return {
    usesArp: true,
    note: `it sets both vip_arp and ${routedMode}, but only ARP is imported: to keep the routes, add [bgp] with a peer, and a [[bgp.advertise]] rule with local = true`,
  };
}

/** Reads an interface setting of kube-vip. Returns undefined for "auto" and "lo". */
export function kubeVipNic(fields: FieldReader, key: string): string | undefined {
  const name = interfaceName(fields, key);
  if (name !== AUTO && name !== LOOPBACK) return name;
  fields.warn(
    key,
    name === AUTO
      ? 'lbd does not search all NICs: if a pool is in the subnet of another NIC, add that NIC to "interfaces"'
      : `lbd cannot announce VIPs on ${LOOPBACK}: for a layer 2 pool, check that "interfaces" selects its NIC`,
  );
  return undefined;
}

/** The labels of the nodes on which a pod runs. Node affinity is ignored. */
function nodeLabelsOf(pod: unknown, resources: readonly Resource[]): unknown {
  const nodeName = valueAt(pod, ['nodeName']);
  if (typeof nodeName !== 'string') return valueAt(pod, ['nodeSelector']);
  const node = resources.find(({ type, name }) => type === 'Node' && name === nodeName);
  return { [HOST_NAME_LABEL]: node?.labels[HOST_NAME_LABEL] ?? nodeName };
}
