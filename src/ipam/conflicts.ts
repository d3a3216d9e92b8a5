import { ALLOCATED } from '../kube/types.ts';
import { awaitsKeyRename, recordedPorts, sharingTermsFor, sharingTermsIn } from '../lib/allocated-message.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { inOrderOfArrival, isGuestOf } from './deciding-services.ts';
import type { FormerLookup } from './former-addresses.ts';
import { SharedAddress } from './sharing.ts';
import { isGranted, sharingRecordOf } from './status-records.ts';
import { byAge, sharingRecordFor, type VipRequester } from './vip-requester.ts';

/**
 * Ranks Services that conflict over one VIP, the winner first. The Service that was edited ranks last, so that no edit takes a VIP
 * from another Service (safety rule 14). To detect edits, lbd records each Service's ports and sharing key in its status
 * (lib/allocated-message.ts). These faults lower a Service's rank, the worst first:
 *
 * 1. It uses a port that only another Service has recorded.
 * 2. Its sharing key differs from the recorded one, or it has no `Allocated` condition from lbd. Among these, one that was already
 *    waiting for the others to follow its rename (key-renames.ts) changed first, and ranks lower.
 * 3. It has changed since this host last saw it. This check uses local memory, so a status writer cannot forge it.
 * 4. It differs from its record in any other way. This matters when the recorded port lists were truncated.
 * 5. It is newer.
 *
 * There is one exception. The namespace that had the VIP first chooses its sharing key, and guests that lack the key lose.
 */
export function rankConflicting(
  ip: Ip,
  requesters: readonly VipRequester[],
  former: FormerLookup,
): readonly VipRequester[] {
  const portTakers = findPortTakers(requesters);
  const ranked = requesters.map((requester) => ({
    requester,
    takesPort: Number(portTakers.has(requester)),
    hasChangedSharing: hasChangedSharing(requester)
      ? 1 + Number(awaitsKeyRename(requester.service.conditions?.[ALLOCATED]))
      : 0,
    historyRank: historyRank(ip, requester, former),
  }));
  ranked.sort(
    (left, right) =>
      left.takesPort - right.takesPort ||
      left.hasChangedSharing - right.hasChangedSharing ||
      left.historyRank - right.historyRank ||
      Number(left.requester.hasUnrecordedEdit) - Number(right.requester.hasUnrecordedEdit) ||
      byAge(left.requester, right.requester),
  );
  const order = ranked.map(({ requester }) => requester);
  // A forged status must not make its Service the first on the VIP.
  const remembered = ranked.filter(({ historyRank }) => historyRank === UNCHANGED || historyRank === EDITED);
  const credible = remembered.length > 0 ? remembered.map(({ requester }) => requester) : order;
  const keeper = keeperAgainstGuests(
    ip,
    credible.filter(({ service }) => isGranted(service, ip)),
  );
  if (keeper === undefined || portTakers.has(keeper)) return order;
  return [keeper, ...order.filter((each) => each !== keeper)];
}

/** Returns the best Service of the namespace that had the VIP first, if it would lose the VIP to a guest because their keys differ. */
function keeperAgainstGuests(ip: Ip, ranked: readonly VipRequester[]): VipRequester | undefined {
  const [winner] = ranked;
  const [first] = inOrderOfArrival(
    ranked.map(({ service }) => service),
    familyOf(ip),
  );
  if (winner === undefined || !isGuestOf(first, winner.service, familyOf(ip))) return undefined;
  const keeper = ranked.find(
    (each) => !isGuestOf(first, each.service, familyOf(ip)) && wantsToKeep(ip, each),
  );
  return keeper && !new SharedAddress(ip, keeper, false).mayJoin(winner) ? keeper : undefined;
}

function wantsToKeep(ip: Ip, { service, demand }: VipRequester): boolean {
  return !service.deleting && (demand.kind === 'impossible' || demand.keep.some((vip) => vip.ip === ip));
}

/** Returns the Services that have added a port of another Service on the VIP, judging by the ports recorded in their statuses. */
export function findPortTakers(requesters: readonly VipRequester[]): ReadonlySet<VipRequester> {
  const userCountByPort = new Map<string, number>();
  for (const { ports } of requesters)
    for (const name of ports) userCountByPort.set(name, (userCountByPort.get(name) ?? 0) + 1);
  const portRanks = new Map<VipRequester, ReadonlyMap<string, number>>();
  const bestRankByPort = new Map<string, number>();
  for (const requester of requesters) {
    const isRecordedPort = recordedPorts(sharingRecordOf(requester.service));
    const ranksByPort = new Map<string, number>();
    for (const [index, port] of requester.service.ports.entries()) {
      const name = requester.ports[index] ?? '';
      if (userCountByPort.get(name) === 1) continue;
      const rank = PORT_RIGHT_RANKS.indexOf(isRecordedPort(port));
      ranksByPort.set(name, rank);
      bestRankByPort.set(name, Math.max(rank, bestRankByPort.get(name) ?? 0));
    }
    portRanks.set(requester, ranksByPort);
  }
  const isOutranked = ([name, rank]: readonly [string, number]) => rank < (bestRankByPort.get(name) ?? 0);
  return new Set(requesters.filter((requester) => portRanks.get(requester)?.entries().some(isOutranked)));
}

/** The answers to "is this port recorded in the Service's status?", from the weakest right to the port to the strongest. */
const PORT_RIGHT_RANKS = [false, undefined, true];

/**
 * Whether `joining` must wait before it shares the VIP of `holder`. It waits while an edit of the holder's ports or sharing key is
 * not yet in the holder's status. Otherwise the holder could undo the edit, and the Services would conflict while both look unedited.
 */
export function blocksJoining(holder: VipRequester, joining: VipRequester, isHostVip: boolean): boolean {
  if (holder.isRenamingKey) return true;
  const isRecordedPort = recordedPorts(sharingRecordOf(holder.service));
  return (
    joining.service.ports.some((port) => isRecordedPort(port)) || (!isHostVip && hasChangedSharing(holder))
  );
}

/** Whether the Service's sharing key differs from the one in its status, or lbd has not allocated to it. */
export function hasChangedSharing(requester: VipRequester): boolean {
  const { service, current } = requester;
  if (service.conditions?.[ALLOCATED]?.status !== 'True') return true;
  const addresses = current.map(({ ip }) => ip);
  return sharingTermsIn(sharingRecordOf(service)) !== sharingTermsFor(requester, addresses);
}

const [UNCHANGED, NEVER_SEEN, EDITED, HAD_OTHER_VIP] = [0, 1, 2, 3];

/** Scores how a Service's VIPs, ports and sharing key changed since this host last saw it. */
function historyRank(ip: Ip, requester: VipRequester, former: FormerLookup): number {
  const formerVips = former.of(requester.service.key);
  if (formerVips?.uid !== requester.service.uid) return NEVER_SEEN;
  if (!formerVips.addresses.includes(ip)) return HAD_OTHER_VIP;
  return formerVips.sharingRecord === undefined ||
    formerVips.sharingRecord === sharingRecordFor(requester, requester.current).sharingRecord
    ? UNCHANGED
    : EDITED;
}
