import type { EbpfProxy } from '../../election/types.ts';

/** For each CNI that can replace kube-proxy, a message that says why lbd's nftables rules have no effect. */
export const EBPF_BYPASS_TEXT = {
  cilium: "Cilium handles Services with eBPF, before lbd's rules see a packet",
  calico: "Calico's eBPF dataplane handles Services before lbd's rules see a packet",
} as const satisfies Readonly<Record<EbpfProxy, string>>;

const PROXY_NAMES = { cilium: 'Cilium', calico: "Calico's eBPF dataplane" } as const satisfies Readonly<
  Record<EbpfProxy, string>
>;

/** For each eBPF proxy, a message that says why moving a layer 2 VIP resets its connections, with any side effects. */
export const EBPF_RESET_TEXT = {
  cilium: `${EBPF_BYPASS_TEXT.cilium}, and lbd's eBPF program is off. They survive if Cilium uses both DSR and Maglev. With DSR alone, many hang`,
  calico: EBPF_BYPASS_TEXT.calico,
} as const satisfies Readonly<Record<EbpfProxy, string>>;

export function gateUnavailableText(reason: string): string {
  return `lbd's eBPF program is unavailable: ${reason}`;
}

/** Why a feature does not work beside this proxy. `whyUnavailable` is the gate's own reason, if it is enabled. */
export function bypassText(proxy: EbpfProxy, whyUnavailable: string | undefined): string {
  if (proxy !== 'cilium') return EBPF_BYPASS_TEXT[proxy];
  return whyUnavailable === undefined
    ? `${EBPF_BYPASS_TEXT.cilium}, and lbd's eBPF program is not in effect`
    : gateUnavailableText(whyUnavailable);
}

export function proxyName(proxy: EbpfProxy | undefined): string {
  return proxy === undefined ? 'kube-proxy' : PROXY_NAMES[proxy];
}
