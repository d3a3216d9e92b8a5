import type { EbpfProxy } from '../../../election/types.ts';

/** Why lbd's rules have no effect where these CNIs replace kube-proxy. */
export const EBPF_PROXIES = {
  cilium: "Cilium serves Services by eBPF, before lbd's rules see a packet",
  calico: "Calico's eBPF dataplane serves Services before lbd's rules see a packet",
} as const satisfies Readonly<Record<EbpfProxy, string>>;
