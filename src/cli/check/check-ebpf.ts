/** The section of `lbctl check` that says whether connections beside Cilium survive a drain and avoid dead nodes. Pure. */

import type { Config } from '../../config/types.ts';
import type { EbpfStatus } from '../../daemon/types.ts';
import type { AgentSettings } from '../../features/ebpf/agent-settings.ts';
import { MIN_KERNEL, whyNotBeside } from '../../features/ebpf/messages.ts';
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
  const title = 'eBPF program';
  if (config.ebpf.enabled === true) return { title, remarks: [describeEnabled(facts)] };
  const describe = config.ebpf.enabled === 'auto' ? describeDefault : describeDisabled;
  return { title, remarks: describe(config, facts) };
}

export function ebpfStatusText({ state, nics, reason }: EbpfStatus): string {
  const texts = {
    attached: `is attached to ${nics.join(', ')}`,
    detaching: `stays on ${nics.join(', ')} until its connections have ended`,
    off: `is off: ${reason}`,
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
  const obstacle = obstacleOf(cilium.value, kernelRelease, true);
  return obstacle === undefined
    ? willAttach(cilium.value)
    : warning(`lbd's eBPF program is unavailable: ${obstacle}.`);
}

/** Without the key, nothing is a warning, and a host that has no use for the program hears nothing about it. */
function describeDefault(config: Config, { cilium, kernelRelease, status }: EbpfFacts): readonly Remark[] {
  const agent = cilium?.ok ? cilium.value : undefined;
  if (agent?.replacesKubeProxy === false) return [];
  if (status !== undefined)
    return [
      note(`${ebpfStatusText(status)}.`),
      ...(status.state === 'attached' ? [] : describeLosses(config, agent)),
    ];
  if (agent === undefined) return [];
  const obstacle = obstacleOf(agent, kernelRelease, 'auto');
  if (obstacle === undefined) return [willAttach(agent)];
  return [note(`lbd's eBPF program stays off: ${obstacle}.`), ...describeLosses(config, agent)];
}

function describeDisabled(config: Config, { cilium, status }: EbpfFacts): readonly Remark[] {
  if (status?.state === 'attached' || status?.state === 'detaching')
    return [note(`This configuration turns it off. ${ebpfStatusText(status)}.`)];
  return cilium?.ok && config.gossip !== undefined ? describeLosses(config, cilium.value) : [];
}

/** What this host loses without the program. */
function describeLosses(config: Config, agent: AgentSettings | undefined): readonly Remark[] {
  const losses = [
    ...(config.local.keepConnections ? ['a drain breaks connections'] : []),
    ...(config.deadNodes.enabled ? ['new connections still go to pods on a dead node'] : []),
  ];
  if (agent?.replacesKubeProxy !== true || losses.length === 0) return [];
  return [
    note(
      agent.usesDsr && agent.usesMaglev
        ? 'With DSR and Maglev, Cilium itself keeps the connections of Services with policy Cluster when a VIP moves.'
        : `Cilium replaces kube-proxy, so without the program ${losses.join(', and ')}.`,
    ),
  ];
}

function willAttach({ devices }: AgentSettings): Remark {
  return note(
    `lbd will attach its eBPF program to ${devices.join(', ')} when it runs with this configuration.`,
  );
}

function obstacleOf(agent: AgentSettings, kernelRelease: string, enabled: true | 'auto'): string | undefined {
  if (!isKernelAtLeast(kernelRelease, MIN_KERNEL))
    return `it needs Linux ${MIN_KERNEL.major}.${MIN_KERNEL.minor}, and this host runs ${kernelRelease}`;
  return whyNotBeside(agent, enabled);
}
