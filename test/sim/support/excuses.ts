import { segmentKey } from '../../../src/election/segment-key.ts';
import type { MemberName } from '../../../src/election/types.ts';
import { EXPIRY_MARGIN_MS } from '../../../src/iface/probing/failover-probe-group.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import { after } from '../../../src/lib/time.ts';
import type { SimHost } from './host.ts';
import { SEGMENTS } from './lan-plan.ts';

/** Cases in which a host acts correctly on the information it has, although the simulation knows better. */

/**
 * Whether `other` still has the address from before the last owner held it, and runs no lbd that could remove it. ARP probes
 * for a sample of the last owner's addresses do not show that. Waiting would not help: clients have heard both hosts, and
 * those that cached the last owner would lose service.
 */
export function isLeftOver(host: SimHost, ip: Ip, other: SimHost): boolean {
  const election = host.process?.election;
  const entry = election?.grants().get(ip)?.acquisition;
  if (other.isRunning || election === undefined || entry?.kind === 'first') return false;
  // The grant existed when lbd sent the request to the kernel, and was withdrawn since.
  if (entry === undefined) return (election.ownership.claims().get(ip)?.owner ?? other.name) !== other.name;
  if (entry.kind !== 'take-over' || entry.previousOwner.name !== other.name) return true;
  // After the last lifetime ends, the sample stands for all addresses, though the kernel may remove some a second late.
  // Probing each address would take longer.
  return host.clock() >= after(entry.previousOwner.lifetimeEndsAt, -EXPIRY_MARGIN_MS);
}

/** Whether `host` knows that the lbd of `other` ended, but not yet that it started again a moment ago. */
export function isBackUntold(host: SimHost, other: SimHost): boolean {
  const { world, process } = host;
  const isNew = world.now - (other.process?.startedAt ?? Number.NEGATIVE_INFINITY) < TOLD_BACK_WITHIN_MS;
  return isNew && process?.election.hasExited(other.name as MemberName, host.clock()) === true;
}

/** Whether `other`, as far as `host` knows, last reported that it is not on the segment that carries the addresses. */
export function hasNoPart(other: SimHost, host: SimHost): boolean {
  const member = host.process?.election.swim.member(other.name as MemberName);
  if (member?.state !== 'alive') return false;
  return !member.meta.segments.some(({ subnet }) => segmentKey(subnet) === SEGMENTS.data);
}

/** How long gossip takes to report a restart, also through other hosts when the two share no network. */
const TOLD_BACK_WITHIN_MS = 1_000;
