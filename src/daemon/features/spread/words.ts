import type { EbpfProxy } from '../../../election/types.ts';

/** Why lbd's rules have no effect where these network plugins are in place of kube-proxy. */
export const EBPF_PROXIES = {
  cilium: "Cilium serves Services by eBPF, before lbd's rules see a packet",
  calico: "Calico's eBPF dataplane serves Services before lbd's rules see a packet",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

/** Why hosts do not share connections, although they are to. */
export const SPREAD_REFUSALS = {
  'no-gossip': 'this host has no [gossip], so it knows no other one',
  'proxy-mode': 'with ipMode Proxy, kube-proxy on other hosts has no rule for the address',
  cilium: `${EBPF_PROXIES.cilium}; use its own loadBalancer.algorithm: maglev`,
  calico: EBPF_PROXIES.calico,
} as const;

export type SpreadRefusal = keyof typeof SPREAD_REFUSALS;
