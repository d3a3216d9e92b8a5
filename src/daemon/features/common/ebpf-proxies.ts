import type { EbpfProxy } from '../../../election/types.ts';

/** For each CNI that can replace kube-proxy, a message that says why lbd's nftables rules have no effect. */
export const EBPF_PROXIES = {
  cilium: "Cilium handles Services with eBPF, before lbd's rules see a packet",
  calico: "Calico's eBPF dataplane handles Services before lbd's rules see a packet",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

const NAMES = {
  cilium: 'Cilium',
  calico: "Calico's eBPF dataplane",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

/** For each eBPF proxy, a message that says why moving a layer 2 VIP resets its connections, with any side effects. */
export const EBPF_MOVES = {
  cilium: `${EBPF_PROXIES.cilium}. With DSR and without maglev, many hang instead of being reset. Cilium also reloads all endpoints of both nodes`,
  calico: EBPF_PROXIES.calico,
} as const satisfies Readonly<Record<EbpfProxy, string>>;

/** The name of a host's service proxy, for messages. */
export function proxyName(proxy: EbpfProxy | undefined): string {
  return proxy === undefined ? 'kube-proxy' : NAMES[proxy];
}
