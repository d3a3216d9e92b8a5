import { EBPF_PROXIES } from '../forwarding/ebpf-proxies.ts';

/** Why hosts do not share connections, although they are to. */
export const SPREAD_REFUSALS = {
  'no-gossip': 'this host has no [gossip], so it knows no other one',
  'proxy-mode': 'with ipMode Proxy, kube-proxy on other hosts has no rule for the address',
  cilium: `${EBPF_PROXIES.cilium}; use its own loadBalancer.algorithm: maglev`,
  calico: EBPF_PROXIES.calico,
} as const;

export type SpreadRefusal = keyof typeof SPREAD_REFUSALS;
