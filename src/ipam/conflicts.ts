import { ALLOCATED } from '../kube/types.ts';
import type { Ip } from '../lib/ip.ts';
import { byAge, type Claimant, grantFor } from './claimant.ts';
import type { FormerLookup } from './former-addresses.ts';
import { grantedPorts, recordedGrant, sharingTermsFor, sharingTermsIn } from './grant.ts';

/**
 * Ranks Services whose statuses have the same VIP and that cannot all share it, the winner first. The Service that was edited ranks
 * last, so that no edit takes a VIP from another Service (safety rule 14). To detect edits, lbd records each Service's ports and
 * sharing key in its status (grant.ts). What counts against a Service, most important first:
 *
 * 1. It has a port that is recorded for another Service and not for itself.
 * 2. Its sharing key differs from the recorded one, or no condition says that lbd assigned it a VIP.
 * 3. It differs from what this host last saw of it, which a status writer cannot forge: see `historyRank()`.
 * 4. It differs from its record in any way. This decides if the recorded port lists were truncated.
 * 5. It is newer.
 */
export function rankClaims(
  ip: Ip,
  claimants: readonly Claimant[],
  former: FormerLookup,
): readonly Claimant[] {
  const portTakers = findPortTakers(claimants);
  const ranked = claimants.map((claimant) => ({
    claimant,
    takesPort: Number(portTakers.has(claimant)),
    hasChangedSharing: Number(hasChangedSharing(claimant)),
    historyRank: historyRank(ip, claimant, former),
  }));
  ranked.sort(
    (left, right) =>
      left.takesPort - right.takesPort ||
      left.hasChangedSharing - right.hasChangedSharing ||
      left.historyRank - right.historyRank ||
      Number(left.claimant.hasOutdatedGrant) - Number(right.claimant.hasOutdatedGrant) ||
      byAge(left.claimant, right.claimant),
  );
  return ranked.map(({ claimant }) => claimant);
}

/** Returns the Services that have added a port of another Service on the VIP, judging by the ports recorded in their statuses. */
function findPortTakers(claimants: readonly Claimant[]): ReadonlySet<Claimant> {
  const usersByPort = new Map<string, number>();
  for (const { ports } of claimants)
    for (const name of ports) usersByPort.set(name, (usersByPort.get(name) ?? 0) + 1);
  const grantRanks = new Map<Claimant, ReadonlyMap<string, number>>();
  const best = new Map<string, number>();
  for (const claimant of claimants) {
    const isGranted = grantedPorts(recordedGrant(claimant.service));
    const ranksByPort = new Map<string, number>();
    for (const [index, port] of claimant.service.ports.entries()) {
      const name = claimant.ports[index] ?? '';
      if (usersByPort.get(name) === 1) continue;
      const rank = GRANT_STRENGTHS.indexOf(isGranted(port));
      ranksByPort.set(name, rank);
      best.set(name, Math.max(rank, best.get(name) ?? 0));
    }
    grantRanks.set(claimant, ranksByPort);
  }
  const isOutranked = ([name, rank]: readonly [string, number]) => rank < (best.get(name) ?? 0);
  return new Set(claimants.filter((claimant) => grantRanks.get(claimant)?.entries().some(isOutranked)));
}

/** Ranks a Service's right to a port, weakest first: not among the ports recorded in its status, unknown, recorded. */
const GRANT_STRENGTHS = [false, undefined, true];

/**
 * Whether `joining` must wait to share a VIP until the status of `holder` records its edited ports or sharing key. Otherwise `holder`
 * could undo the edit, and the two Services would conflict although both look unchanged.
 */
export function blocksJoining(holder: Claimant, joining: Claimant, isHostVip: boolean): boolean {
  const isGranted = grantedPorts(recordedGrant(holder.service));
  return joining.service.ports.some((port) => isGranted(port)) || (!isHostVip && hasChangedSharing(holder));
}

function hasChangedSharing(claimant: Claimant): boolean {
  const { service, current } = claimant;
  if (service.conditions?.[ALLOCATED]?.status !== 'True') return true;
  const addresses = current.map(({ ip }) => ip);
  return sharingTermsIn(recordedGrant(service)) !== sharingTermsFor(claimant, addresses);
}

/** Ranks a Service by this host's last sight of it. 0: same VIP, ports and key. 1: never seen. 2: other ports or key. 3: another VIP. */
function historyRank(ip: Ip, claimant: Claimant, former: FormerLookup): number {
  const formerVips = former.of(claimant.service.key);
  if (formerVips?.uid !== claimant.service.uid) return 1;
  if (!formerVips.addresses.includes(ip)) return 3;
  return formerVips.grant === undefined || formerVips.grant === grantFor(claimant, claimant.current).grant
    ? 0
    : 2;
}
