import { isKernelAtLeast } from '../../../lib/kernel-release.ts';
import type { AgentSettings } from './agent-settings.ts';

/** The first version of Linux with tcx. */
export const MIN_KERNEL = { major: 6, minor: 6 };

export const NO_CILIUM = 'Cilium does not run on this host';

/** Why the gate would be of no use beside this agent, if so. */
export function whyUseless({ replacesKubeProxy, usesXdp }: AgentSettings): string | undefined {
  if (!replacesKubeProxy) return 'Cilium does not replace kube-proxy, so the program is not needed';
  return usesXdp
    ? "Cilium's XDP acceleration (loadBalancer.acceleration) handles packets before the program"
    : undefined;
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
