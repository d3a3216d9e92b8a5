/** Describes the layer 2 VIPs that the predecessor serves, the load balancer that lbd replaces. Pure. */

import type { OwnershipState } from '../../election/ownership/ownership-state.ts';
import type { MemberName } from '../../election/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { PredecessorStatus } from '../types.ts';

/** If no host has probed a VIP within this time, none can, and status shows why the VIP has no owner. */
const PROBING_TIMEOUT_MS = 15_000;

/** What the predecessor does with the VIP; undefined if there is no sign of it. */
export function predecessorStatusOf(
  state: OwnershipState,
  ip: Ip,
  now: Instant,
): PredecessorStatus | undefined {
  const { adoption, ownClaims, vipStates } = state;
  if (adoption === undefined) return undefined;
  const name = adoption.predecessor;
  if (!vipStates.has(ip)) return withheldStatus(state, ip, name, now);
  const [sighting, wait] = [adoption.sightingOf(ip), adoption.waitOf(ip)];
  const owner = wait === undefined ? ownClaims.claims.get(ip)?.owner : undefined;
  if (owner !== undefined) {
    if (sighting?.by === owner && sighting.host !== undefined && isDuplicate(state, ip, now))
      return { name, state: 'duplicate', host: sighting.host };
    const isBeside =
      adoption.speakerHosts.has(owner) &&
      !state.ownerHealth.isGoneOrUnknown(owner) &&
      vipStates.get(ip)?.vip.rule === undefined;
    return isBeside ? { name, state: 'adopted', host: owner } : undefined;
  }
  const waitedMs = wait && Math.round(now - wait.since);
  if (sighting !== undefined) {
    const { by, host, mac } = sighting;
    if (host === undefined) return { name, state: 'unknown-machine', mac, waitedMs };
    return { name, state: by === host ? 'on-interface' : stateOnMember(state, ip, host), host, waitedMs };
  }
  if (adoption.hasUnlistedSightings && wait !== undefined) return { name, state: 'unlisted', waitedMs };
  const isProbing = wait?.verdict !== undefined && now - wait.reportedAt < PROBING_TIMEOUT_MS;
  return isProbing ? { name, state: 'probing' } : undefined;
}

/** A VIP on another member's NIC counts as that host's address, so it is not in this host's election. */
function withheldStatus(
  state: OwnershipState,
  ip: Ip,
  name: string,
  now: Instant,
): PredecessorStatus | undefined {
  if (!state.adoption?.addsVipsToNics) return undefined;
  const member = state
    .members()
    .values()
    .find(({ meta }) => meta.others?.some((other) => other.ip === ip));
  if (member === undefined || state.ownerHealth.of(member.name).isGone) return undefined;
  return { name, state: 'on-interface', host: member.name, waitedMs: Math.round(now - member.since) };
}

/** A new owner's report from before its claim takes a moment to disappear. */
function isDuplicate({ ownClaims }: OwnershipState, ip: Ip, now: Instant): boolean {
  return now - (ownClaims.claims.since(ip) ?? now) > 2_000;
}

function stateOnMember(
  { vipStates, eligibility, ownerHealth, name }: OwnershipState,
  ip: Ip,
  host: MemberName,
): PredecessorStatus['state'] {
  const vip = vipStates.get(ip)?.vip;
  if (host !== name && ownerHealth.of(host).isGone) return 'lbd-stopped';
  return vip !== undefined && eligibility.isCandidate(host, vip) ? 'adopting' : 'ineligible';
}

/** Returns `on node1`, or what is known about the machine on which the predecessor answers. */
export function predecessorPlace({ state, host, mac }: PredecessorStatus): string {
  if (host !== undefined) return `on ${host}`;
  return state === 'unlisted' ? 'on one of the nodes' : `on a machine without lbd${mac ? ` (${mac})` : ''}`;
}

const REMARKS: Readonly<Partial<Record<PredecessorStatus['state'], string>>> = {
  adopting: '; lbd there is adopting it',
  ineligible: ', which is not eligible; it moves at the switch',
  'lbd-stopped': ', where lbd is not running',
  duplicate: ', which is not its owner',
};

/** Says that the predecessor serves the VIP only if a member's NIC has answered for this very VIP without lbd. */
export function predecessorText(status: PredecessorStatus): string {
  const { name, state } = status;
  const place = predecessorPlace(status);
  if (state === 'probing') return `probing whether ${name} serves it`;
  if (state === 'unlisted') return `${name} may serve it ${place}`;
  if (state === 'adopted') return `served by lbd beside ${name} ${place}`;
  if (state === 'unknown-machine') return `in use ${place}, possibly by ${name}`;
  if (state === 'on-interface')
    return `already ${place}, possibly from ${name}; lbd adds it once it is removed from the NIC`;
  return `served by ${name} ${place}${REMARKS[state] ?? ''}`;
}

/** Whether the VIP has no owner only because of the predecessor. That is not a fault. */
export function awaitsPredecessor(status: PredecessorStatus | undefined): boolean {
  return status !== undefined && status.state !== 'adopted' && status.state !== 'duplicate';
}
