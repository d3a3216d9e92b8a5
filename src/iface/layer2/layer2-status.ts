/** Read-only views of the layer 2 VIPs, for status and for the allocator. */

import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { MEMBER_RELEASE_MS } from '../probing/probing.ts';
import type { AddressStatus, IfIndex } from '../types.ts';
import { CONFLICT_ADVICE, hasConflict, MEMBER_CONFLICT_VALID_MS } from './address-defence.ts';
import type { AddressAvailability, HeldVip, Layer2VipState } from './layer2-types.ts';
import type { Layer2Vips } from './layer2-vips.ts';

/**
 * Whether a Service may get `ip`, according to this host's probes. `usable`: the probes got no reply, or no NIC here can probe the
 * IP. `unknown`: lbd has not probed it yet, or a member is about to release it.
 */
export function availabilityOf(vips: Layer2Vips, ip: Ip, now: Instant): AddressAvailability {
  const vip = vips.entries().get(ip);
  if (vip?.status === 'held' || vip?.status === 'adding') return { kind: 'usable' };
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
  return [...vips.entries()].map(([ip, vip]) => addressStatus(vips, ip, vip, nameOf, now));
}

/** Counts the VIPs that this host holds without a conflict. Cheaper than building every VIP's status. */
export function heldCount(vips: Layer2Vips): number {
  let count = 0;
  for (const vip of vips.entries().values()) if (vip.status === 'held' && !hasConflict(vip)) count += 1;
  return count;
}

type NameOf = (mac: Mac, vip: Ip) => string;

const MEMBER_ADVICE = 'another load balancer may run there, and lbd takes over when it stops answering';

const TURN_REASON = 'the allocator does not gossip with this host, and may take it first';

/** Two members must answer for one VIP this long before status reports it. A brief overlap is normal, as in a hand-over. */
const MIN_MEMBER_CONFLICT_MS = 500;

function addressStatus(
  vips: Layer2Vips,
  ip: Ip,
  vip: Layer2VipState,
  nameOf: NameOf,
  now: Instant,
): AddressStatus {
  const target = 'target' in vip ? vip.target : undefined;
  const common = {
    ip,
    kind: 'local' as const,
    services: vips.desired(ip)?.services ?? [],
    interface: target === undefined ? undefined : interfaceName(vips, target.ifIndex),
    prefixLength: target?.prefixLength,
    lifetimeLeftMs: undefined,
    heldSinceMs: undefined,
    ...vips.announcements(ip),
    repairs: vip.status === 'held' ? vip.repairs : 0,
    reason: undefined,
  };
  switch (vip.status) {
    case 'held':
      return {
        ...common,
        state: conflictReason(ip, vip, nameOf) === undefined ? 'held' : 'conflict',
        lifetimeLeftMs: vip.validUntil === NEVER ? 'permanent' : Math.max(0, vip.validUntil - now),
        heldSinceMs: now - vip.since,
        disputed: disputed(vip, now),
        otherMac: hasConflict(vip) ? vip.conflict?.mac : disputed(vip, now) && vip.conflictingMember?.mac,
        reason:
          conflictReason(ip, vip, nameOf) ??
          disputed(vip, now) ??
          vip.suspendReason ??
          vip.renewError ??
          carrierReason(vips, vip),
      };
    case 'waiting':
      return { ...common, state: vip.why, reason: vip.reason };
    case 'conflict':
      return {
        ...common,
        state: 'conflict',
        otherMac: vip.mac,
        reason: `${nameOf(vip.mac, ip)} answers for it; ${vips.isPolled(ip) ? MEMBER_ADVICE : `lbd probes again in ${formatSeconds(vip.retryAt - now)}`}`,
      };
    case 'failed':
      return { ...common, state: 'failed', reason: vip.reason };
    case 'probing':
      return {
        ...common,
        state: 'probing',
        reason: vips.awaitsTurn(ip, now) ? TURN_REASON : failoverWaitReason(vips, ip, now),
      };
    case 'adding':
      return { ...common, state: 'adding' };
    default:
      return vip satisfies never;
  }
}

function carrierReason(vips: Layer2Vips, { target }: HeldVip): string | undefined {
  const nic = vips.host().nics.find(({ ifIndex }) => ifIndex === target.ifIndex);
  return nic?.keepsVips && `${nic.name} has no carrier, so only this host reaches it`;
}

function conflictReason(ip: Ip, vip: HeldVip, nameOf: NameOf): string | undefined {
  if (vip.conflict === undefined || !hasConflict(vip)) return undefined;
  return `${nameOf(vip.conflict.mac, ip)} uses it too; this host keeps it and defends it: ${CONFLICT_ADVICE}`;
}

/** A message for the operator if another member has answered for the VIP for longer than a hand-over takes. */
function disputed({ conflictingMember }: HeldVip, now: Instant): string | undefined {
  if (conflictingMember === undefined || now - conflictingMember.lastSeenAt > MEMBER_CONFLICT_VALID_MS)
    return undefined;
  if (conflictingMember.lastSeenAt - conflictingMember.since < MIN_MEMBER_CONFLICT_MS) return undefined;
  return `${conflictingMember.mac} answers for it too, for ${formatSeconds(now - conflictingMember.since)}: gossip settles that if it is lbd, but not if it is another load balancer on that host`;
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
