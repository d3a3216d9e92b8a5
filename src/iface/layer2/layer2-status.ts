/** Read-only views of the layer 2 VIPs, for status and for the allocator. */

import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { MEMBER_RELEASE_MS } from '../probing/probing.ts';
import type { AddressStatus, IfIndex } from '../types.ts';
import { CONFLICT_ADVICE, hasConflict, MEMBER_CLAIM_VALID_MS } from './address-defence.ts';
import type { AddressAvailability, HeldVip, VipState } from './layer2-types.ts';
import type { Layer2Vips } from './layer2-vips.ts';

/**
 * Whether a Service may get `ip`, according to this host's probes. It is `usable` if the probes got no reply, or if no NIC here can
 * probe it. It is `unknown` if lbd has yet to probe, or if a member is about to release it.
 */
export function availabilityOf(vips: Layer2Vips, ip: Ip, now: Instant): AddressAvailability {
  const entry = vips.entries().get(ip);
  if (entry?.status === 'held' || entry?.status === 'adding') return { kind: 'usable' };
  const selection = vips.selectNic(ip);
  if (selection.kind === 'blocked') return { kind: 'blocked', reason: selection.reason };
  if (selection.kind === 'none') return { kind: 'usable' };
  if (vips.isPresumedFree(ip)) return { kind: 'usable' };
  const result = vips.probeResult(ip, now);
  if (result === undefined) return { kind: 'unknown' };
  if (result.kind === 'silent') return { kind: 'usable' };
  const { releasingSince } = result;
  if (releasingSince !== undefined && result.at < after(releasingSince, MEMBER_RELEASE_MS))
    return { kind: 'unknown' };
  return { kind: 'blocked', reason: `${result.mac} answers for ${ip} on ${selection.nic.name}` };
}

/** The status of every layer 2 VIP that this host should hold. */
export function addressStatuses(
  vips: Layer2Vips,
  now: Instant,
  nameOf: NameOf = (mac) => mac,
): readonly AddressStatus[] {
  return [...vips.entries()].map(([ip, entry]) => addressStatus(vips, ip, entry, nameOf, now));
}

/** Counts the VIPs that `addressStatuses()` would report as `held`, without building their statuses. */
export function heldCount(vips: Layer2Vips): number {
  let count = 0;
  for (const entry of vips.entries().values()) if (entry.status === 'held' && !hasConflict(entry)) count += 1;
  return count;
}

/** Returns a display name for the machine with this MAC. */
type NameOf = (mac: Mac) => string;

/** Two members must answer for one VIP this long before status reports it. A brief overlap is normal, as in a hand-over. */
const MIN_DISPUTE_MS = 500;

function addressStatus(
  vips: Layer2Vips,
  ip: Ip,
  entry: VipState,
  nameOf: NameOf,
  now: Instant,
): AddressStatus {
  const target = 'target' in entry ? entry.target : undefined;
  const common = {
    ip,
    kind: 'local' as const,
    services: vips.desired(ip)?.services ?? [],
    interface: target === undefined ? undefined : interfaceName(vips, target.ifIndex),
    prefixLength: target?.prefixLength,
    lifetimeLeftMs: undefined,
    heldSinceMs: undefined,
    ...vips.announcements(ip),
    repairs: entry.status === 'held' ? entry.repairs : 0,
    reason: undefined,
  };
  switch (entry.status) {
    case 'held':
      return {
        ...common,
        state: conflictReason(entry, nameOf) === undefined ? 'held' : 'conflict',
        lifetimeLeftMs: entry.validUntil === NEVER ? 'permanent' : Math.max(0, entry.validUntil - now),
        heldSinceMs: now - entry.since,
        disputed: disputed(entry, now),
        reason:
          conflictReason(entry, nameOf) ?? disputed(entry, now) ?? entry.suspendReason ?? entry.renewError,
      };
    case 'waiting':
      return { ...common, state: entry.why, reason: entry.reason };
    case 'conflict':
      return {
        ...common,
        state: 'conflict',
        reason: `${nameOf(entry.mac)} answers for it; lbd probes again in ${formatSeconds(entry.retryAt - now)}`,
      };
    case 'failed':
      return { ...common, state: 'failed', reason: entry.reason };
    case 'probing':
      return { ...common, state: 'probing', reason: failoverWaitReason(vips, ip, now) };
    case 'adding':
      return { ...common, state: 'adding' };
    default:
      return entry satisfies never;
  }
}

function conflictReason(entry: HeldVip, nameOf: NameOf): string | undefined {
  if (entry.conflict === undefined || !hasConflict(entry)) return undefined;
  return `${nameOf(entry.conflict.mac)} claims it too; this host keeps it and defends it: ${CONFLICT_ADVICE}`;
}

/** A message for the operator if another member has answered for the VIP for longer than a hand-over takes. */
function disputed({ memberClaim }: HeldVip, now: Instant): string | undefined {
  if (memberClaim === undefined || now - memberClaim.lastSeenAt > MEMBER_CLAIM_VALID_MS) return undefined;
  if (memberClaim.lastSeenAt - memberClaim.since < MIN_DISPUTE_MS) return undefined;
  return `${memberClaim.mac} answers for it too, for ${formatSeconds(now - memberClaim.since)}: both hosts are members, and gossip decides which one keeps the VIP`;
}

/** Explains why a failed owner's VIP has not failed over to this host yet. */
function failoverWaitReason(vips: Layer2Vips, ip: Ip, now: Instant): string | undefined {
  const failover = vips.failoverState(ip);
  if (failover === undefined) return undefined;
  const { previousOwner, servedSince, proxyDeadline } = failover;
  const { name, mac } = previousOwner;
  if (servedSince === undefined) return `this host is probing it before the failover from ${name} (${mac})`;
  const since = formatSeconds(now - servedSince);
  if (proxyDeadline === undefined) {
    return `${name} (${mac}) still answers for it after ${since}; this host takes over when that stops`;
  }
  const until = proxyDeadline === NEVER ? 'when that stops' : `in ${formatSeconds(proxyDeadline - now)}`;
  return `${name} sends no heartbeats, but something (probably a switch) has answered with the MAC address ${mac} of ${name} for ${since}; this host takes over ${until}`;
}

function formatSeconds(ms: number): string {
  return `${(Math.max(0, ms) / 1000).toFixed(1)} s`;
}

export function interfaceName(vips: Layer2Vips, ifIndex: IfIndex): string {
  return vips.host().nics.find((nic) => nic.ifIndex === ifIndex)?.name ?? `interface ${ifIndex}`;
}
