import type { Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { RELEASE_MS } from '../probing/probing.ts';
import type { AddressStatus, IfIndex } from '../types.ts';
import { isRivalThere, MEMBER_SHOWN_MS, RIVAL_ADVICE } from './address-defence.ts';
import type { Entry, Held, WireVerdict } from './layer2-types.ts';
import type { LocalAddresses } from './layer2-vips.ts';

/** Read-only views of the layer 2 VIPs, for status and for the allocator. */

/**
 * Whether a Service may get `ip`, according to this host's probes. It is `usable` if the probes got no reply, or if no NIC here can
 * probe it. It is `unknown` if lbd has yet to probe, or if a member is about to release it.
 */
export function wireVerdict(local: LocalAddresses, ip: Ip, now: Instant): WireVerdict {
  const entry = local.entries().get(ip);
  if (entry?.status === 'held' || entry?.status === 'adding') return { kind: 'usable' };
  const selection = local.select(ip);
  if (selection.kind === 'blocked') return { kind: 'blocked', reason: selection.reason };
  if (selection.kind === 'none') return { kind: 'usable' };
  if (local.isPresumedFree(ip)) return { kind: 'usable' };
  const evidence = local.evidence(ip, now);
  if (evidence === undefined) return { kind: 'unknown' };
  if (evidence.kind === 'silent') return { kind: 'usable' };
  const { releasingSince } = evidence;
  if (releasingSince !== undefined && evidence.at < after(releasingSince, RELEASE_MS))
    return { kind: 'unknown' };
  return { kind: 'blocked', reason: `${evidence.mac} answers for ${ip} on ${selection.nic.name}` };
}

/** The status of every layer 2 VIP that this host should hold. */
export function addressStatuses(
  local: LocalAddresses,
  now: Instant,
  nameOf: NameOf = (mac) => mac,
): readonly AddressStatus[] {
  return [...local.entries()].map(([ip, entry]) => addressStatus(local, ip, entry, nameOf, now));
}

/** Counts the VIPs that `addressStatuses()` would report as `held`, without building their statuses. */
export function heldCount(local: LocalAddresses): number {
  let count = 0;
  for (const entry of local.entries().values())
    if (entry.status === 'held' && !isRivalThere(entry)) count += 1;
  return count;
}

/** Returns a display name for the machine with this MAC. */
type NameOf = (mac: Mac) => string;

/** Two members that answer for a VIP for less than this are not reported. That is normal during a hand-over or a host's return. */
const DISPUTE_MS = 500;

function addressStatus(
  local: LocalAddresses,
  ip: Ip,
  entry: Entry,
  nameOf: NameOf,
  now: Instant,
): AddressStatus {
  const target = 'target' in entry ? entry.target : undefined;
  const common = {
    ip,
    kind: 'local' as const,
    services: local.desired(ip)?.services ?? [],
    interface: target === undefined ? undefined : interfaceName(local, target.ifIndex),
    prefixLength: target?.prefixLength,
    lifetimeLeftMs: undefined,
    heldSinceMs: undefined,
    ...local.announcements(ip),
    repairs: entry.status === 'held' ? entry.repairs : 0,
    reason: undefined,
  };
  switch (entry.status) {
    case 'held':
      return {
        ...common,
        state: rivalReason(entry, nameOf) === undefined ? 'held' : 'conflict',
        lifetimeLeftMs: entry.validUntil === NEVER ? 'permanent' : Math.max(0, entry.validUntil - now),
        heldSinceMs: now - entry.since,
        disputed: disputed(entry, now),
        reason: rivalReason(entry, nameOf) ?? disputed(entry, now) ?? entry.aside ?? entry.failure,
      };
    case 'waiting':
      return { ...common, state: entry.why, reason: entry.reason };
    case 'conflict':
      return {
        ...common,
        state: 'conflict',
        reason: `${nameOf(entry.mac)} answers for it; lbd probes again in ${seconds(entry.retryAt - now)}`,
      };
    case 'failed':
      return { ...common, state: 'failed', reason: entry.reason };
    case 'probing':
      return { ...common, state: 'probing', reason: takeOverReason(local, ip, now) };
    case 'adding':
      return { ...common, state: 'adding' };
    default:
      return entry satisfies never;
  }
}

function rivalReason(entry: Held, nameOf: NameOf): string | undefined {
  if (entry.rival === undefined || !isRivalThere(entry)) return undefined;
  return `${nameOf(entry.rival.mac)} claims it too; this host keeps it and defends it: ${RIVAL_ADVICE}`;
}

/** A message for the operator if another member has answered for the VIP for longer than a hand-over takes. */
function disputed({ member }: Held, now: Instant): string | undefined {
  if (member === undefined || now - member.heardAt > MEMBER_SHOWN_MS) return undefined;
  if (member.heardAt - member.since < DISPUTE_MS) return undefined;
  return `${member.mac} answers for it too, for ${seconds(now - member.since)}: both hosts are members, and gossip decides which one keeps the VIP`;
}

/** Explains why a failed owner's VIP has not failed over to this host yet. */
function takeOverReason(local: LocalAddresses, ip: Ip, now: Instant): string | undefined {
  const takeOver = local.takeOver(ip);
  if (takeOver === undefined) return undefined;
  const { predecessor, servedSince, fabricUntil } = takeOver;
  const { name, mac } = predecessor;
  if (servedSince === undefined) return `this host is probing it before the failover from ${name} (${mac})`;
  const since = seconds(now - servedSince);
  if (fabricUntil === undefined) {
    return `${name} (${mac}) still answers for it after ${since}; this host takes over when that stops`;
  }
  const until = fabricUntil === NEVER ? 'when that stops' : `in ${seconds(fabricUntil - now)}`;
  return `${name} sends no heartbeats, but something (probably a switch) has answered with the MAC address ${mac} of ${name} for ${since}; this host takes over ${until}`;
}

function seconds(ms: number): string {
  return `${(Math.max(0, ms) / 1000).toFixed(1)} s`;
}

export function interfaceName(local: LocalAddresses, ifIndex: IfIndex): string {
  return local.host().nics.find((nic) => nic.ifIndex === ifIndex)?.name ?? `interface ${ifIndex}`;
}
