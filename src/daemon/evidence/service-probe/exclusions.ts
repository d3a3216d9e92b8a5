/**
 * Where lbd sends no probe, because it cannot tell anything there, or is not known to be right. All such rules are here. The daemon's
 * check and `lbctl doctor` both obey them, and doctor prints the reason.
 */

import type { Peer } from '../../../election/peers.ts';
import type { EbpfProxy } from '../../../election/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import { hasProxyMode, isIgnoredByKubeProxy } from '../../../kube/proxy-labels.ts';
import type { Service } from '../../../kube/types.ts';
import { type Ip, prefixContains } from '../../../lib/ip.ts';
import { proxyName } from '../../features/common/ebpf-proxies.ts';
import type { Target } from './types.ts';

/** The IPVS schedulers that choose a pod by a hash of the client's IP. */
const SOURCE_HASH_SCHEDULERS: readonly string[] = ['sh', 'mh'];

/** The probe is tested with all modes of kube-proxy. This host's dataplane stands for that of the cluster. */
export function whyNotInCluster(
  { isCiliumNode, hasIpvs }: Pick<HostView, 'isCiliumNode' | 'hasIpvs'>,
  ebpfProxy: EbpfProxy | undefined,
  ipvsSchedulers: () => readonly string[],
): string | undefined {
  // Cilium may handle Services even while kube-proxy runs.
  const proxy = isCiliumNode ? 'cilium' : ebpfProxy;
  if (proxy !== undefined) return untestedWith(proxyName(proxy));
  const scheduler = hasIpvs
    ? ipvsSchedulers().find((name) => SOURCE_HASH_SCHEDULERS.includes(name))
    : undefined;
  return scheduler && reachSamePodWith(`the IPVS scheduler ${scheduler}`);
}

export function whyNotService(service: Service, vip: Ip): string | undefined {
  if (service.isSticky) return reachSamePodWith('sessionAffinity');
  if (isIgnoredByKubeProxy(service.labels) || hasProxyMode(service, vip))
    return 'kube-proxy has no rules for this Service';
  return undefined;
}

/** Why a host neither sends probes for the daemon's check, nor gets any. */
export function whyNotHost({ liveness, facts }: Pick<Peer, 'liveness' | 'facts'>): string | undefined {
  if (liveness !== 'runs') return 'its lbd does not answer';
  if (facts.isNonNode) return 'it is not a node';
  if (facts.hasCiliumProxy) return untestedWith(proxyName('cilium'));
  // The forwarding test gossips this fact, so `verify_forwarding = false` removes it.
  if (facts.kubeProxy === undefined)
    return 'lbd has found no kube-proxy there, or verify_forwarding is false';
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

export function whyNotFrom(source: Ip, { sourceRanges }: Service): string | undefined {
  const isAdmitted = sourceRanges?.some((range) => prefixContains(range, source)) ?? true;
  return isAdmitted ? undefined : `loadBalancerSourceRanges exclude ${source}`;
}

function reachSamePodWith(cause: string): string {
  return `with ${cause}, all probes through a host would reach the same pod`;
}

function untestedWith(proxy: string): string {
  return `the probe is not tested with ${proxy}`;
}
