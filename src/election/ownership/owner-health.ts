import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import { segmentKey } from '../segment-key.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Member, MemberName, PreviousOwner, Segment, SegmentKey, Silence } from '../types.ts';
import { removalLateMs } from '../wire/lifetime.ts';
import { sameUnready } from '../wire/member-tags.ts';
import { sameSilence } from '../wire/silence.ts';
import { isUsable } from './eligibility.ts';

/** Whether a member serves its VIPs, and what its standbys need to know if it does not. */
export type Standing = {
  /** Undefined if the member is unknown or forgotten. */
  readonly member: Member | undefined;
  readonly silence: Silence | undefined;
  /** The member is dead, has left, or has been reported as failed. */
  readonly isGone: boolean;
  /** Whether this process has received a packet from the member. Updated only when the member changes. */
  readonly wasHeard: boolean;
  /** The member's segments before their last change, at `segmentsChangedAt`. */
  readonly formerSegments: readonly Segment[];
  readonly movedAt: Instant;
  /** When the member last returned or gained a subnet. */
  readonly backAt: Instant;
};

export type StandingNews = {
  readonly standing: Standing;
  /** The member has returned, or gained a subnet. */
  readonly isBack: boolean;
  /** The change may move the member's VIPs. */
  readonly concernsClaims: boolean;
};

export class OwnerHealth {
  readonly #members: () => ReadonlyMap<MemberName, Member>;
  readonly #silence: (name: MemberName) => Silence | undefined;
  readonly #isHeard: (name: MemberName) => boolean;
  /** Bounded by the member table. */
  readonly #known = new Map<MemberName, Standing>();

  constructor(
    members: () => ReadonlyMap<MemberName, Member>,
    silence: (name: MemberName) => Silence | undefined,
    isHeard: (name: MemberName) => boolean,
  ) {
    this.#members = members;
    this.#silence = silence;
    this.#isHeard = isHeard;
  }

  of(name: MemberName): Standing {
    return this.#known.get(name) ?? UNKNOWN;
  }

  /** Whether a host is gone or no longer a member. False for this host. */
  isAway(name: MemberName): boolean {
    const member = this.#members().get(name);
    return member === undefined || this.of(name).isGone;
  }

  /** Whether there is more evidence than missing heartbeats: the member announced its exit or isolation, or its TCP connection closed. */
  hasEnded(name: MemberName): boolean {
    const { member, silence } = this.of(name);
    return member?.state === 'left' || (silence !== undefined && silence.why !== 'silent');
  }

  /** Live members that are in the subnet, or were until just now: all may have been isolated together with this host. */
  *livingIn(key: SegmentKey, now: Instant): Iterable<MemberName> {
    for (const [name, standing] of this.#known) {
      const { isGone, formerSegments, movedAt } = standing;
      const wasThere = now - movedAt < MOVED_LATELY_MS && hasSegment(formerSegments, key);
      if (!isGone && (wasThere || this.serves(name, key))) yield name;
    }
  }

  /** Whether the member is live and in the subnet. A host that is isolated there may still be alive on another network. */
  serves(name: MemberName, key: SegmentKey): boolean {
    const { member, isGone } = this.of(name);
    return member !== undefined && !isGone && hasSegment(member.meta.segments, key);
  }

  update(name: MemberName, now: Instant): StandingNews {
    const before = this.of(name);
    const member = this.#members().get(name);
    if (member === undefined) {
      this.#known.delete(name);
      return { standing: UNKNOWN, isBack: false, concernsClaims: before.member !== undefined };
    }
    const silence = this.#silence(name);
    const isGone = !isUsable(member, silence !== undefined);
    const segments = before.member?.meta.segments ?? [];
    const isMoved = segments !== member.meta.segments;
    const formerSegments = isMoved ? segments : before.formerSegments;
    const movedAt = isMoved ? now : before.movedAt;
    const wasHeard = before.wasHeard || this.#isHeard(name);
    const isGrown = isMoved && member.meta.segments.length > segments.length;
    const isBack = !isGone && (before.isGone || before.member === undefined || isGrown);
    const backAt = isBack ? now : before.backAt;
    const standing: Standing = { member, silence, isGone, wasHeard, formerSegments, movedAt, backAt };
    this.#known.set(name, standing);
    const concernsClaims =
      isBack ||
      isGone !== before.isGone ||
      isMoved ||
      before.member?.meta.node !== member.meta.node ||
      !sameUnready(before.member.meta.unready, member.meta.unready) ||
      (isGone && !sameSilence(silence, before.silence));
    return { standing, isBack, concernsClaims };
  }

  /** What a standby needs to know about a VIP's previous owner on one of these segments; undefined if it was on none of them. */
  previousOwner(
    name: MemberName,
    keys: readonly SegmentKey[],
    settings: ElectionSettings,
  ): PreviousOwner | undefined {
    const standing = this.of(name);
    const { member, silence, isGone } = standing;
    if (member === undefined) return undefined;
    const isHere = ({ subnet }: Segment): boolean => keys.includes(segmentKey(subnet));
    const current = member.meta.segments.find(isHere);
    const segment = current ?? standing.formerSegments.find(isHere);
    if (segment === undefined) return undefined;
    const { mac, ip } = segment;
    const floorMs = settings.takeoverFloorMs;
    const { lifetimeMs } = member.meta;
    const known = { name, mac, ip, floorMs, lifetimeLateMs: removalLateMs(lifetimeMs) };
    if (isGone && silence !== undefined && member.state !== 'left') {
      const notBefore = after(silence.lastHeardAt, floorMs);
      return { ...known, notBefore, lifetimeEndsAt: silence.lifetimeEndsAt };
    }
    // Without a failure report, the member announced the change itself or has long been unreachable, so count from that update.
    const notBefore = current === undefined ? standing.movedAt : member.since;
    const lifetimeEndsAt = lifetimeMs === 0 ? NEVER : after(notBefore, lifetimeMs);
    return { ...known, notBefore, lifetimeEndsAt };
  }
}

function hasSegment(segments: readonly Segment[], key: SegmentKey): boolean {
  return segments.some(({ subnet }) => segmentKey(subnet) === key);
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

/** Hosts on a failing switch notice the failure within this time of each other. */
const MOVED_LATELY_MS = 1_000;
const UNKNOWN: Standing = {
  member: undefined,
  silence: undefined,
  isGone: false,
  wasHeard: false,
  formerSegments: [],
  movedAt: instant(0),
  backAt: instant(0),
};
