/** Says whether lbd runs beside the load balancer that it replaces, and what is missing before that one can be silenced. Pure. */

import { PREDECESSOR_WARNING_MS } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { problem, problemList } from '../messages/problems/problem.ts';
import type { MigrationStatus, PredecessorStatus, Problem } from '../types.ts';
import { awaitsPredecessor, predecessorPlace } from './predecessor-status.ts';

const MAX_NAMES = 5;

export type PredecessorVip = PredecessorStatus & { readonly ip: Ip };

export type MigrationSources = {
  readonly predecessor: string;
  readonly vips: readonly PredecessorVip[];
  /** Whether no host is eligible for the layer 2 VIP. */
  readonly isUnplaced: (ip: Ip) => boolean;
  /** The hosts on which the predecessor has a BGP session. */
  readonly bgpHosts: readonly string[];
  readonly nodesWithoutLbd: readonly string[];
  /** The Services that lbd leaves alone because their VIPs are in no pool. */
  readonly outsidePools: readonly string[];
  readonly problems: readonly Problem[];
};

/** Undefined if there is no sign of the predecessor. */
export function migrationStatus(sources: MigrationSources): MigrationStatus | undefined {
  const { predecessor, vips, isUnplaced, bgpHosts, nodesWithoutLbd, outsidePools, problems } = sources;
  if (vips.length + bgpHosts.length === 0) return undefined;
  const ipsIn = (...states: readonly PredecessorStatus['state'][]) =>
    vips.flatMap(({ ip, state }) => (states.includes(state) ? ip : []));
  const withoutLbd = ipsIn('unknown-machine', 'lbd-stopped');
  const blocking = problems.filter(({ severity, code }) => severity === 'error' || code === 'not-advertised');
  const missing = [
    // A node without lbd may have a BGP session too, and its connections would be lost.
    ...listed('lbd is not running on', withoutLbd.length + bgpHosts.length > 0 ? nodesWithoutLbd : []),
    ...listed('a machine without lbd serves', withoutLbd),
    ...listed('lbd has not adopted', ipsIn('probing', 'adopting')),
    ...listed('no host is eligible for', ipsIn('ineligible', 'on-interface', 'unlisted').filter(isUnplaced)),
    ...listed('no pool has the VIP of', outsidePools),
    ...listed('status reports', [...new Set(blocking.flatMap(({ code }) => code ?? []))]),
  ];
  const hosts = [...new Set([...vips.flatMap(({ host }) => host ?? []), ...bgpHosts])].sort();
  return { from: predecessor, hosts, isReady: missing.length === 0, missing };
}

/** The line for `lbctl status` and the status ConfigMap. */
export function migrationText({ from, hosts, isReady, missing }: MigrationStatus): string {
  const [beside = `running beside ${from}`] = listed(`running beside ${from} on`, hosts);
  return `${beside}: ${isReady ? 'ready for the switch' : `do not switch yet: ${missing.join('; ')}`}`;
}

export function predecessorProblems(vips: readonly PredecessorVip[]): readonly Problem[] {
  const duplicates = vips.filter(({ state }) => state === 'duplicate');
  const overdue = vips.filter(
    (vip) => awaitsPredecessor(vip) && (vip.waitedMs ?? 0) >= PREDECESSOR_WARNING_MS,
  );
  const argsOf = (vip: PredecessorVip) => ({ address: vip.ip, name: vip.name, place: predecessorPlace(vip) });
  return [
    ...problemList(duplicates, (vip) => problem('address-served-twice', argsOf(vip))),
    ...problemList(overdue, (vip) => problem('address-not-adopted', argsOf(vip))),
  ];
}

function listed(text: string, names: readonly string[]): readonly string[] {
  const more = names.length > MAX_NAMES ? ` and ${names.length - MAX_NAMES} more` : '';
  return names.length === 0 ? [] : [`${text} ${names.slice(0, MAX_NAMES).join(', ')}${more}`];
}
