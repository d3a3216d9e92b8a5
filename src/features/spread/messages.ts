import { EBPF_BYPASS_TEXT } from '../common/ebpf-proxies.ts';
import { VIP_NETWORK_TEXT } from '../common/vip-network-vips.ts';

/** Maximum number of ports of one active-active Service. This is more than the default NodePort range has. */
export const MAX_SERVICE_PORTS = 4_096;
/** Maximum number of ports of all active-active VIPs, so that each table fits one netlink batch. Namespaces share it fairly. */
export const MAX_PORTS = 65_536;

/** Why a VIP that requests active-active cannot have it. */
export const SPREAD_REFUSALS = {
  'no-gossip': 'this host has no [gossip], so it knows no other hosts',
  'vip-network': `${VIP_NETWORK_TEXT}, and active-active requires one on each host; turn spread off for it`,
  'proxy-mode': 'with ipMode Proxy, kube-proxy on other hosts has no rule for the VIP',
  forbidden: '[local] allow_spread_annotation is false, so lbd ignores lbd.io/spread: "true"',
  'too-many-ports': `a Service of the VIP has more than ${MAX_SERVICE_PORTS} ports`,
  'ports-exhausted': `active-active VIPs have more than ${MAX_PORTS} ports in total, and this namespace has used its share`,
  cilium: `${EBPF_BYPASS_TEXT.cilium}; use its own loadBalancer.algorithm: maglev`,
  calico: EBPF_BYPASS_TEXT.calico,
} as const;

export type SpreadRefusal = keyof typeof SPREAD_REFUSALS;
