/** The section of `lbctl check` that says whether connections beside Cilium survive a drain and avoid dead nodes. Pure. */

import type { Config } from '../../config/types.ts';
import type { AgentSettings } from '../../daemon/features/ebpf/agent-settings.ts';
import { MIN_KERNEL, whyUseless } from '../../daemon/features/ebpf/messages.ts';
import type { EbpfStatus } from '../../daemon/types.ts';
import { isKernelAtLeast } from '../../lib/kernel-release.ts';
import type { Result } from '../../lib/result.ts';
import { note, type Remark, type Section, unseen, warning } from './check-report.ts';

export type EbpfFacts = {
  /** Undefined on a host without Cilium. */
  readonly cilium: Result<AgentSettings, string> | undefined;
  readonly kernelRelease: string;
  /** What the running lbd reports, if anything. */
  readonly status: EbpfStatus | undefined;
};

export function checkEbpf(config: Config, facts: EbpfFacts): Section {
  return {
    title: 'eBPF program',
    remarks: config.ebpf.enabled ? [describeEnabled(facts)] : describeDisabled(config, facts),
  };
}

export function ebpfStatusText({ state, nics, reason }: EbpfStatus): string {
  const texts = {
    attached: `is attached to ${nics.join(', ')}`,
    detaching: `stays on ${nics.join(', ')} until its connections have ended`,
    unavailable: reason === undefined ? 'is unavailable' : `is unavailable: ${reason}`,
  };
  return `lbd's eBPF program ${texts[state]}`;
}

/** The daemon's report comes first: it knows about missing privileges, and about older kernels with a backport of tcx. */
function describeEnabled({ cilium, kernelRelease, status }: EbpfFacts): Remark {
  if (status?.state === 'attached') return note(`${ebpfStatusText(status)}.`);
  if (status?.state === 'unavailable') return warning(`${ebpfStatusText(status)}.`);
  if (cilium === undefined) return note('[ebpf] has no effect, because Cilium does not run on this host.');
  if (!cilium.ok) return unseen(`whether lbd can attach its eBPF program: ${cilium.error}.`);
  if (!cilium.value.replacesKubeProxy)
    return note('[ebpf] has no effect, because Cilium does not replace kube-proxy.');
  const obstacle = obstacleOf(cilium.value, kernelRelease);
  return obstacle === undefined
    ? note(
        `lbd will attach its eBPF program to ${cilium.value.devices.join(', ')} when it runs with this configuration.`,
      )
    : warning(`lbd's eBPF program is unavailable: ${obstacle}.`);
}

function describeDisabled(config: Config, { cilium, kernelRelease, status }: EbpfFacts): readonly Remark[] {
  if (status !== undefined && status.state !== 'unavailable')
    return [note(`This configuration turns it off. ${ebpfStatusText(status)}.`)];
  if (cilium?.ok !== true || !cilium.value.replacesKubeProxy || config.gossip === undefined) return [];
  const losses = [
    ...(config.local.keepConnections ? ['a drain breaks connections'] : []),
    ...(config.deadNodes.enabled ? ['new connections still go to pods on a dead node'] : []),
  ];
  if (losses.length === 0) return [];
  if (cilium.value.usesDsr && cilium.value.usesMaglev)
    return [
      note(
        'With DSR and Maglev, Cilium itself keeps the connections of Services with policy Cluster when a VIP moves.',
      ),
    ];
  const intro = `Cilium replaces kube-proxy, so ${losses.join(', and ')}.`;
  const obstacle = obstacleOf(cilium.value, kernelRelease);
  if (obstacle !== undefined)
    return [note(`${intro} lbd's eBPF program cannot prevent that here: ${obstacle}.`)];
  const advice =
    'To prevent that for TCP (see docs/cilium.md), add this on every host and reload lbd, or set config.ebpf.enabled=true with Helm:';
  return [note(intro), { ...note(advice), lines: ['[ebpf]', 'enabled = true'] }];
}

function obstacleOf(agent: AgentSettings, kernelRelease: string): string | undefined {
  if (!isKernelAtLeast(kernelRelease, MIN_KERNEL))
    return `it needs Linux ${MIN_KERNEL.major}.${MIN_KERNEL.minor}, and this host runs ${kernelRelease}`;
  return whyUseless(agent);
}
