/** Says whether lbd runs beside the load balancer that it replaces, and what is missing before that one can be silenced. Pure. */

import type { Member } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { Node } from '../../kube/types.ts';
import { PREDECESSOR_WARNING_MS } from '../../lib/compat.ts';
import type { Ip } from '../../lib/ip.ts';
import { isInRanges } from '../../lib/ip.ts';
import { listed } from '../messages/migration-text.ts';
import { problem, problemList } from '../messages/problems/problem.ts';
import type { ProblemCode } from '../messages/problems/problem-codes.ts';
import type { PredecessorStatus, Problem, StatusDocument } from '../types.ts';
import { awaitsPredecessor, predecessorPlace } from './predecessor-status.ts';

const BLOCKING_WARNINGS: ReadonlySet<Problem['code']> = new Set<ProblemCode>([
  'not-advertised',
  'config-differs',
]);

export type PredecessorVip = PredecessorStatus & { readonly ip: Ip };

export type MigrationSources = {
  readonly predecessor: string;
  readonly vips: readonly PredecessorVip[];
  /** Whether no host is eligible for the layer 2 VIP. */
  readonly isUnplaced: (ip: Ip) => boolean;
  /** The hosts on which the predecessor has a BGP session. */
  readonly bgpHosts: readonly string[];
  readonly hasBgp: boolean;
  /** Whether this host has yet to list the Services and Nodes, or to join the election. */
  readonly isStarting: boolean;
  /** The other live members. */
  readonly members: readonly (Pick<Member, 'name' | 'state'> & {
    readonly meta: Pick<Member['meta'], 'facts'>;
  })[];
  /** The Nodes that have no live member. */
  readonly otherNodes: readonly Pick<Node, 'name' | 'isExcluded'>[];
  readonly gossipPort: number | undefined;
  readonly host: Pick<HostView, 'nics' | 'vipNetworks'>;
  /** The Services that lbd leaves alone because their VIPs are in no pool. */
  readonly outsidePools: readonly string[];
  readonly problems: readonly Problem[];
};

/** `migration` is absent if there is no sign of the predecessor. */
export function migrationStatus(
  sources: MigrationSources,
): Pick<StatusDocument, 'migration' | 'switchBlockers'> {
  const { predecessor, vips, bgpHosts } = sources;
  const switchBlockers = { here: ownBlockers(sources), elsewhere: unconfirmedHosts(sources) };
  if (vips.length + bgpHosts.length === 0) return { switchBlockers };
  const missing = [...switchBlockers.here, ...switchBlockers.elsewhere];
  const hosts = [...new Set([...vips.flatMap(({ host }) => host ?? []), ...bgpHosts])].sort();
  return { migration: { from: predecessor, hosts, isReady: missing.length === 0, missing }, switchBlockers };
}

function unconfirmedHosts({ members }: MigrationSources): readonly string[] {
  const unready = members.filter(({ state, meta }) => state !== 'alive' || !meta.facts.isReadyForSwitch);
  return listed('lbd is not ready on', namesOf(unready)).map((text) => `${text}: see "lbctl status" there`);
}

function namesOf(items: readonly { readonly name: string }[]): readonly string[] {
  return items.map(({ name }) => name).sort();
}

function ownBlockers(sources: MigrationSources): readonly string[] {
  const { predecessor, vips, isUnplaced, bgpHosts, otherNodes, outsidePools, problems, gossipPort } = sources;
  const ipsIn = (...states: readonly PredecessorStatus['state'][]) =>
    vips.flatMap(({ ip, state }) => (states.includes(state) ? ip : []));
  const withoutLbd = ipsIn('unknown-machine', 'lbd-stopped');
  const blocking = problems.filter(
    ({ severity, code }) => severity === 'error' || BLOCKING_WARNINGS.has(code),
  );
  // A node without lbd may have a BGP session too, and its connections would be lost.
  const absent = otherNodes.filter(
    ({ isExcluded }) => withoutLbd.length > 0 || ((sources.hasBgp || bgpHosts.length > 0) && !isExcluded),
  );
  const advice =
    gossipPort === undefined
      ? ': without [gossip], check each host yourself'
      : `: if ${predecessor} runs there, start lbd or open port ${gossipPort}`;
  return [
    ...listed('no gossip from', namesOf(absent)).map((text) => text + advice),
    ...(sources.isStarting ? ['lbd is starting'] : []),
    ...listed('set "interfaces" to the NIC on which clients reach the pool', poolsWithGuessedNic(sources)),
    ...listed('no lbd is known on the machine that serves', withoutLbd),
    ...listed('lbd has not adopted', ipsIn('probing', 'adopting')),
    ...listed('no host is eligible for', ipsIn('ineligible', 'on-interface', 'unlisted').filter(isUnplaced)),
    ...listed('no pool has the VIP of', outsidePools),
    ...listed('status reports', [...new Set(blocking.flatMap(({ code }) => code ?? []))]),
  ];
}

/** A speaker answers on all NICs, so its reply does not show that the default NIC is the right one for a network without host addresses. */
function poolsWithGuessedNic({
  host: { nics, vipNetworks = [] },
  vips,
}: MigrationSources): readonly string[] {
  if (!nics.some(({ up, subnets }) => up && subnets.length === 0)) return [];
  const guessed = vipNetworks.filter(
    ({ interfaces, gateway, ranges }) =>
      interfaces.length === 0 && gateway === undefined && vips.some(({ ip }) => isInRanges(ip, ranges)),
  );
  return [...new Set(guessed.flatMap(({ pools }) => pools))];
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
