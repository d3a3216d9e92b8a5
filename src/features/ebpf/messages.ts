import type { Config } from '../../config/types.ts';
import { isKernelAtLeast } from '../../lib/kernel-release.ts';
import type { AgentSettings } from './agent-settings.ts';

/** The first version of Linux with tcx. */
export const MIN_KERNEL = { major: 6, minor: 6 };

export const NO_CILIUM = 'Cilium does not run on this host';

/** Why the gate must not run beside this agent, if so. Only `enabled = true` lets it bypass the host firewall. */
export function whyNotBeside(agent: AgentSettings, enabled: Config['ebpf']['enabled']): string | undefined {
  if (!agent.replacesKubeProxy) return 'Cilium does not replace kube-proxy, so the program is not needed';
  if (agent.usesXdp)
    return "Cilium's XDP acceleration (loadBalancer.acceleration) handles packets before the program";
  if (enabled === true || agent.hasHostFirewall === false) return undefined;
  return agent.hasHostFirewall === true
    ? "it would bypass Cilium's host firewall"
    : 'cilium-agent does not say whether it has a host firewall, which the program would bypass';
}

/** The version only explains a failure, because some distributions have backported tcx. */
export function loadFailureText(
  error: { readonly code: string; readonly message: string },
  kernelRelease: string,
): string {
  if (!isKernelAtLeast(kernelRelease, MIN_KERNEL))
    return `it needs Linux 6.6 or later, and this host runs ${kernelRelease}`;
  return error.code === 'EPERM'
    ? 'the helper lacks the privilege to load it: lbd-ebpf@.service needs CAP_BPF, CAP_NET_ADMIN and the bpf system call, and cannot work in an unprivileged container'
    : `the kernel rejected it (${error.message})`;
}
