import type { EbpfProxy } from '../../../election/types.ts';

/** Why lbd's rules have no effect where these CNIs replace kube-proxy. */
export const EBPF_PROXIES = {
  cilium: "Cilium handles Services with eBPF, before lbd's rules see a packet",
  calico: "Calico's eBPF dataplane handles Services before lbd's rules see a packet",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

const NAMES = {
  cilium: 'Cilium',
  calico: "Calico's eBPF dataplane",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

/** Why the move of a layer 2 VIP resets its connections there, and what else it causes. */
export const EBPF_MOVES = {
  cilium: `${EBPF_PROXIES.cilium}. With DSR and without maglev, many hang instead of being reset. Cilium also reloads all endpoints of both nodes`,
  calico: EBPF_PROXIES.calico,
} as const satisfies Readonly<Record<EbpfProxy, string>>;

/** What serves Services on a host, for texts. */
export function proxyName(proxy: EbpfProxy | undefined): string {
  return proxy === undefined ? 'kube-proxy' : NAMES[proxy];
}
