/** Compares the hosts through which the daemon has probed a port, and renders a row for each. Pure. */

import type { HostProbeResult, PortProbeResult } from '../../daemon/types.ts';

/** A host is worse than the best one if chance explains the difference less often than this. A dead pod hits all hosts alike. */
const SIGNIFICANCE = 0.001;

export function probedHosts({ hosts }: PortProbeResult): readonly HostProbeResult[] {
  return hosts.filter(({ sent }) => sent > 0);
}

/** Whether a host answers clients but no probes, and none fails both. Probes are then no evidence for this port. */
export function refusesOnlyProbes({ hosts }: PortProbeResult): boolean {
  const results = new Set(hosts.map(({ clients }) => clients));
  return results.has('answered') && !results.has('failing');
}

/** The hosts through which clearly fewer probes were answered than through another. */
export function failingHosts(result: PortProbeResult): readonly HostProbeResult[] {
  const hosts = refusesOnlyProbes(result) ? [] : probedHosts(result);
  return hosts.filter((host) => hosts.some((other) => chanceOfSoFew(host, other) < SIGNIFICANCE));
}

/** Fisher's exact test: how likely `host` is to get at most its answers, if the answers of both fall on their probes at random. */
function chanceOfSoFew(host: HostProbeResult, other: HostProbeResult): number {
  const answers = host.answered + other.answered;
  let ways = 0;
  for (let own = 0; own <= host.answered; own++)
    ways += binomial(host.sent, own) * binomial(other.sent, answers - own);
  return ways / binomial(host.sent + other.sent, answers);
}

function binomial(all: number, chosen: number): number {
  let ways = chosen > all ? 0 : 1;
  for (let index = 0; index < chosen; index++) ways *= (all - index) / (index + 1);
  return ways;
}

/** One row per host, or a single one if all have the same reason for getting no probes. `prefix` tells several ports or VIPs apart. */
export function hostRows({ hosts, skipped }: PortProbeResult, prefix: string): readonly string[] {
  const reasons = new Set(hosts.map((host) => host.skipped));
  const [commonReason] = skipped === undefined && reasons.size === 1 ? reasons : [skipped];
  if (commonReason !== undefined) return [`cannot tell for each host: ${commonReason}`];
  const width = Math.max(...hosts.map((host) => labelOf(host).length));
  return hosts.map((host) => `${prefix} through ${labelOf(host).padEnd(width)}  ${resultText(host)}`);
}

function labelOf({ host, isOwner }: HostProbeResult): string {
  return isOwner ? `${host} (owner)` : host;
}

function resultText({ sent, answered, refused, passedTo, clients, skipped }: HostProbeResult): string {
  if (skipped !== undefined) return `cannot tell: ${skipped}`;
  const parts = [
    `${answered} of ${sent} probes answered`,
    clients === 'answered' && 'but it answers clients, so a NetworkPolicy may refuse the nodes',
    refused > 0 && `${refused} refused`,
    passedTo !== undefined && `it has no rules, and routes probes on to ${passedTo}`,
  ];
  return parts.filter(Boolean).join(', ');
}
