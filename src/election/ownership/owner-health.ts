import { prefixContains } from '../../lib/ip.ts';
import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import { sameFacts } from '../../placement/facts/facts.ts';
import {
  type Attachment,
  attachmentsOf,
  linkAttachment,
  linkOf,
  networkKey,
  REACH,
  witnessIpOf,
} from '../attachments.ts';
import { livenessOf } from '../member-segments.ts';
import { segmentKey } from '../segment-key.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Member, MemberFailure, MemberMeta, MemberName, PreviousOwner, SegmentKey } from '../types.ts';
import { isSameFailure } from '../wire/failure.ts';
import { maxRemovalDelayMs } from '../wire/lifetime.ts';
import type { VipPlacement } from './subnet-index.ts';

/** Whether a member serves its VIPs, and what its standbys need to know if it does not. */
export type MemberHealth = {
  /** Undefined if the member is unknown or forgotten. */
  readonly member: Member | undefined;
  readonly failure: MemberFailure | undefined;
  /** The member is dead, has left, or has been reported as failed. */
  readonly isGone: boolean;
  /** Whether this process has received a packet from the member. Updated only when the member changes. */
  readonly wasSeen: boolean;
  /** The member's subnets and VIP networks before they last changed, at `segmentsChangedAt`. */
  readonly formerSegments: readonly Attachment[];
  readonly segmentsChangedAt: Instant;
  /** When the member last joined, became reachable again or gained a subnet. */
  readonly returnedAt: Instant;
};

export type HealthChange = {
  readonly health: MemberHealth;
  /** The member has just joined, become reachable again or gained a subnet. */
  readonly hasReturned: boolean;
  /** Whether the member changed in a way that may move its VIPs. */
  readonly affectsClaims: boolean;
};

export class OwnerHealth {
  readonly #members: () => ReadonlyMap<MemberName, Member>;
  readonly #failureOf: (name: MemberName) => MemberFailure | undefined;
  readonly #wasSeen: (name: MemberName) => boolean;
  /** One entry for each other member in the gossip member table. */
  readonly #healthByMember = new Map<MemberName, MemberHealth>();

  constructor(
    members: () => ReadonlyMap<MemberName, Member>,
    failure: (name: MemberName) => MemberFailure | undefined,
    wasSeenDirectly: (name: MemberName) => boolean,
  ) {
    this.#members = members;
    this.#failureOf = failure;
    this.#wasSeen = wasSeenDirectly;
  }

  of(name: MemberName): MemberHealth {
    return this.#healthByMember.get(name) ?? UNKNOWN_MEMBER;
  }

  /** Whether a host is dead, has left, was reported as failed or is not a member. False for this host. */
  isGoneOrUnknown(name: MemberName): boolean {
    const member = this.#members().get(name);
    return member === undefined || this.of(name).isGone;
  }

  /** Whether the member is known to be down: it announced an exit or isolation, or closed its connection. False if just unreachable. */
  hasConfirmedExit(name: MemberName): boolean {
    const { member, failure } = this.of(name);
    return member?.state === 'left' || (failure !== undefined && failure.why !== 'silent');
  }

  /** Whether a member misses its heartbeats, but is not dead yet. */
  hasStalledMember(): boolean {
    return this.#healthByMember
      .values()
      .some(({ member, failure }) => member?.state === 'suspect' && failure?.why === 'silent');
  }

  /** Live members that are in the subnet, or were until just now. They may have been isolated together with this host. */
  *liveMembersIn(key: SegmentKey, now: Instant): Iterable<MemberName> {
    for (const [name, health] of this.#healthByMember) {
      const { isGone, formerSegments, segmentsChangedAt } = health;
      const wasThere = now - segmentsChangedAt < SHARED_OUTAGE_WINDOW_MS && hasSegment(formerSegments, key);
      if (!isGone && (wasThere || this.isLiveIn(name, key))) yield name;
    }
  }

  /** Whether the member is alive, and gossips this subnet or reaches this VIP network. It may be alive on another network only. */
  isLiveIn(name: MemberName, key: SegmentKey): boolean {
    const { member, isGone } = this.of(name);
    return member !== undefined && !isGone && connectedKeysOf(member.meta).includes(key);
  }

  /** Records a return that gossip does not show, because the member stayed alive on another network. */
  recordReturn(name: MemberName, now: Instant): void {
    this.#healthByMember.set(name, { ...this.of(name), returnedAt: now });
  }

  update(name: MemberName, now: Instant): HealthChange {
    const previous = this.of(name);
    const member = this.#members().get(name);
    if (member === undefined) {
      this.#healthByMember.delete(name);
      return { health: UNKNOWN_MEMBER, hasReturned: false, affectsClaims: previous.member !== undefined };
    }
    const failure = this.#failureOf(name);
    const isGone = livenessOf(member, failure) !== 'runs';
    const segments = previous.member === undefined ? [] : attachmentsOf(previous.member.meta);
    const haveSegmentsChanged =
      previous.member?.meta.segments !== member.meta.segments ||
      previous.member.meta.networks !== member.meta.networks;
    const formerSegments = haveSegmentsChanged ? segments : previous.formerSegments;
    const segmentsChangedAt = haveSegmentsChanged ? now : previous.segmentsChangedAt;
    const wasSeen = previous.wasSeen || this.#wasSeen(name);
    const hasNewSubnet =
      haveSegmentsChanged &&
      (attachmentsOf(member.meta).length > segments.length ||
        connectedKeysOf(member.meta).length > connectedKeysOf(previous.member?.meta).length);
    const hasReturned = !isGone && (previous.isGone || previous.member === undefined || hasNewSubnet);
    const returnedAt = hasReturned ? now : previous.returnedAt;
    const health: MemberHealth = {
      member,
      failure,
      isGone,
      wasSeen,
      formerSegments,
      segmentsChangedAt,
      returnedAt,
    };
    this.#healthByMember.set(name, health);
    const affectsClaims =
      hasReturned ||
      isGone !== previous.isGone ||
      haveSegmentsChanged ||
      previous.member?.meta.node !== member.meta.node ||
      !sameFacts(previous.member.meta.facts, member.meta.facts) ||
      (isGone && !isSameFailure(failure, previous.failure));
    return { health, hasReturned, affectsClaims };
  }

  /** The MAC, IP and delays for a failover from the member `name`; undefined if it was in none of the VIP's subnets. */
  previousOwner(name: MemberName, vip: VipPlacement, settings: ElectionSettings): PreviousOwner | undefined {
    const health = this.of(name);
    const { member, failure, isGone } = health;
    if (member === undefined) return undefined;
    const isOfVip = ({ key }: Attachment): boolean => vip.groups.some((group) => group.key === key);
    const current = attachmentsOf(member.meta).find(isOfVip);
    const segment = current ?? health.formerSegments.find(isOfVip) ?? likelyNicOf(member.meta, vip);
    if (segment === undefined) return undefined;
    const { mac, ip } = segment;
    const minDelayMs = settings.takeoverFloorMs;
    const { lifetimeMs } = member.meta;
    const lifetimeLateMs = maxRemovalDelayMs(lifetimeMs);
    const common = {
      name,
      mac,
      ip,
      ...(ip === witnessIpOf(mac) && { isIpOfLbd: true as const }),
      minDelayMs,
      lifetimeLateMs,
    };
    if (isGone && failure !== undefined && member.state !== 'left') {
      const notBefore = after(failure.lastSeenAt, minDelayMs);
      return { ...common, notBefore, lifetimeEndsAt: failure.lifetimeEndsAt };
    }
    // No failure was reported: the member left, dropped the subnet or has long been dead. Time the failover from when we learned that.
    const since = current === undefined ? health.segmentsChangedAt : member.since;
    const lifetimeEndsAt = lifetimeMs === 0 ? NEVER : after(since, lifetimeMs);
    // The ports of a switch that reboots lose their carriers one by one. The delay lets this host notice that its own is among them.
    const hasLostCarrier = vip.network !== undefined && linkOf(member.meta, vip.network.id)?.state === 'down';
    return { ...common, notBefore: hasLostCarrier ? after(since, minDelayMs) : since, lifetimeEndsAt };
  }
}

/** The member's subnets, and the VIP networks on which something answers it. */
function connectedKeysOf({ segments = [], networks = [] }: Partial<MemberMeta> = {}): readonly SegmentKey[] {
  return [
    ...segments.map(({ subnet }) => segmentKey(subnet)),
    ...networks.flatMap(({ id, state }) => (REACH[state] > 0 ? networkKey(id) : [])),
  ];
}

function hasSegment(attachments: readonly Attachment[], key: SegmentKey): boolean {
  return attachments.some((attachment) => attachment.key === key);
}

/**
 * Where an owner that does not report the VIP's network may still hold the VIP. While a changed pool is rolled out, hosts know the
 * network by different ids. A failover waits while the owner answers, whereas a first use would take the VIP from it.
 */
function likelyNicOf(
  meta: MemberMeta,
  { ip, network }: VipPlacement,
): Pick<Attachment, 'ip' | 'mac'> | undefined {
  if (network === undefined) return undefined;
  const link = linkOf(meta, network.id) ?? meta.networks?.[0];
  return meta.segments.find(({ subnet }) => prefixContains(subnet, ip)) ?? (link && linkAttachment(link));
}

export function samePreviousOwner(left: PreviousOwner, right: PreviousOwner): boolean {
  return (
    left.name === right.name &&
    left.mac === right.mac &&
    left.ip === right.ip &&
    left.notBefore === right.notBefore &&
    left.lifetimeEndsAt === right.lifetimeEndsAt
  );
}

/** A member that dropped a subnet within this time may share our outage. Hosts on a failing switch notice it this close together. */
const SHARED_OUTAGE_WINDOW_MS = 1_000;
const UNKNOWN_MEMBER: MemberHealth = {
  member: undefined,
  failure: undefined,
  isGone: false,
  wasSeen: false,
  formerSegments: [],
  segmentsChangedAt: instant(0),
  returnedAt: instant(0),
};
