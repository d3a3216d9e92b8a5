/**
 * Where lbd sends no probe, because it cannot tell anything there, or is not known to be right. All such rules are here. The daemon's
 * check and `lbctl doctor` both obey them, and doctor prints the reason.
 */

import type { Peer } from '../../election/peers.ts';
import type { EbpfProxy } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { hasProxyMode, isIgnoredByKubeProxy } from '../../kube/proxy-labels.ts';
import type { Service } from '../../kube/types.ts';
import { type Ip, prefixContains } from '../../lib/ip.ts';
import { proxyName } from '../common/ebpf-proxies.ts';
import type { Gate } from '../common/gate.ts';
import type { Target } from './types.ts';

/** The IPVS schedulers that choose a pod by a hash of the client's IP. */
const SOURCE_HASH_SCHEDULERS: readonly string[] = ['sh', 'mh'];

const NO_GATE = "beside Cilium, only lbd's eBPF program shows what clients get, and it is not in effect";

/** The probe is tested with Cilium and all modes of kube-proxy. This host's dataplane stands for that of the cluster. */
export function whyNotInCluster(
  { isCiliumNode, hasIpvs }: Pick<HostView, 'isCiliumNode' | 'hasIpvs'>,
  ebpfProxy: EbpfProxy | undefined,
  gate: Pick<Gate, 'isProxyReplaced' | 'isForwarding'>,
  ipvsSchedulers: () => readonly string[],
): string | undefined {
  // Cilium may handle Services even while kube-proxy runs, unless its agent says otherwise.
  if (ebpfProxy === 'cilium' || (isCiliumNode && gate.isProxyReplaced !== false))
    return gate.isForwarding ? undefined : NO_GATE;
  if (ebpfProxy !== undefined) return `the probe is not tested with ${proxyName(ebpfProxy)}`;
  const scheduler = hasIpvs
    ? ipvsSchedulers().find((name) => SOURCE_HASH_SCHEDULERS.includes(name))
    : undefined;
  return scheduler && reachSamePodWith(`the IPVS scheduler ${scheduler}`);
}

export function whyNotService(service: Service, vip: Ip, usesDsr: boolean): string | undefined {
  if (service.isSticky) return reachSamePodWith('sessionAffinity');
  if (isIgnoredByKubeProxy(service.labels) || hasProxyMode(service, vip))
    return 'kube-proxy has no rules for this Service';
  if (usesDsr && service.externalTrafficPolicy !== 'Local')
    return "with Cilium's DSR, the answer comes from the pod's node, which may be the sender itself";
  return undefined;
}

/** Why a host neither sends probes for the daemon's check, nor gets any. */
export function whyNotHost({ liveness, facts }: Pick<Peer, 'liveness' | 'facts'>): string | undefined {
  if (liveness !== 'runs') return 'its lbd does not answer';
  if (facts.isNonNode) return 'it is not a node';
  if (facts.hasCiliumProxy && !facts.hasEbpfGate) return NO_GATE;
  // The forwarding test gossips this fact, so `verify_forwarding = false` removes it.
  if (facts.kubeProxy === undefined)
    return 'lbd has found no kube-proxy or cilium-agent there, or verify_forwarding is false';
  return undefined;
}

/** Why probes of one port do not go through a host that could get others. */
export function whyNotThrough(
  { name, node }: Pick<Peer, 'name' | 'node'>,
  { vip, service, nodes }: Target,
  keepsConnections: boolean,
): string | undefined {
  if (service.externalTrafficPolicy === 'Local' && !nodes.has(node))
    return 'it has no ready pod of this Local Service';
  // Operators turn connection forwarding off on networks that forbid asymmetric traffic.
  if (!keepsConnections && vip.kind === 'layer2' && name !== vip.owner)
    return 'with keep_connections = false, only the owner may send from the VIP';
  return undefined;
}

/**
 * Why the probes that a host loses do not count against it. Cilium's policies take a probe for a node's packet if the pod is on the
 * probed node, but for one from `world` after the tunnel. Under a policy that admits only `world`, a sound node with a pod then depends
 * on the pods of other nodes, whereas the control also reaches that pod. The fault of one other node must not be enough.
 */
export function whyNoVerdict(
  { node, facts }: Pick<Peer, 'node' | 'facts'>,
  { service, nodes }: Target,
): string | undefined {
  const dependsOnOwnPods = service.externalTrafficPolicy !== 'Local' && nodes.has(node) && nodes.size <= 2;
  return facts.hasEbpfGate && dependsOnOwnPods
    ? "a policy of Cilium's may refuse only the probes to its own pods, and at most one other node has any"
    : undefined;
}

export function whyNotFrom(source: Ip, { sourceRanges }: Service): string | undefined {
  const isAdmitted = sourceRanges?.some((range) => prefixContains(range, source)) ?? true;
  return isAdmitted ? undefined : `loadBalancerSourceRanges exclude ${source}`;
}

function reachSamePodWith(cause: string): string {
  return `with ${cause}, all probes through a host would reach the same pod`;
}
