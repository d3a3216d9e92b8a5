import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import { segmentKey } from '../segment-key.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Member, MemberName, Predecessor, Segment, SegmentKey, Silence } from '../types.ts';
import { removalLateMs } from '../wire/lifetime.ts';
import { sameUnready } from '../wire/member-tags.ts';
import { sameSilence } from '../wire/silence.ts';
import { isUsable } from './eligibility.ts';

/** Whether a member serves the addresses that it owns, and what its heirs need to know if it does not. */
export type Standing = {
  /** Undefined: never heard of, or forgotten. */
  readonly member: Member | undefined;
  readonly silence: Silence | undefined;
  /** Dead, left, or judged by a watcher. */
  readonly isGone: boolean;
  /** Whether this host itself has heard it since lbd started here; updated only when the member changes. */
  readonly wasHeard: boolean;
  /** The subnets that it had before they last changed, and when they did. */
  readonly formerSegments: readonly Segment[];
  readonly movedAt: Instant;
  /** When it last came back, or got a subnet. */
  readonly backAt: Instant;
};

export type StandingNews = {
  readonly standing: Standing;
  /** It is back, or back in a subnet. */
  readonly isBack: boolean;
  /** Something changed that may move its addresses. */
  readonly concernsClaims: boolean;
};

export class OwnerHealth {
  readonly #members: () => ReadonlyMap<MemberName, Member>;
  readonly #silence: (name: MemberName) => Silence | undefined;
  readonly #isHeard: (name: MemberName) => boolean;
  /** Only members in the member table, which bounds this map. */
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

  /** Whether a host is no member any more, or is gone. False for this host. */
  isAway(name: MemberName): boolean {
    const member = this.#members().get(name);
    return member === undefined || this.of(name).isGone;
  }

  /**
   * Whether there is more than silence: the member itself said that it ends, leaves or has let go, or its
   * kernel closed its connection.
   */
  hasEnded(name: MemberName): boolean {
    const { member, silence } = this.of(name);
    return member?.state === 'left' || (silence !== undefined && silence.why !== 'silent');
  }

  /** Living members that are in the subnet `key`, or were until a moment ago: all may have been cut off together with this host. */
  *livingIn(key: SegmentKey, now: Instant): Iterable<MemberName> {
    for (const [name, standing] of this.#known) {
      const { isGone, formerSegments, movedAt } = standing;
      const wasThere = now - movedAt < MOVED_LATELY_MS && hasSegment(formerSegments, key);
      if (!isGone && (wasThere || this.serves(name, key))) yield name;
    }
  }

  /** Whether it lives and is in the subnet `key`. A host that is cut off there may still live on another network. */
  serves(name: MemberName, key: SegmentKey): boolean {
    const { member, isGone } = this.of(name);
    return member !== undefined && !isGone && hasSegment(member.meta.segments, key);
  }

  /** Updates what is known of a member. */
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

  /**
   * What an heir has to know of the former owner of an address in one of the segments `keys`; undefined when nothing is
   * known of that owner there.
   */
  predecessor(
    name: MemberName,
    keys: readonly SegmentKey[],
    settings: ElectionSettings,
  ): Predecessor | undefined {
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
    // There is no verdict. A member that left or lost its subnet said so itself, and one that died without a watcher has
    // been silent for long: count from that news.
    const notBefore = current === undefined ? standing.movedAt : member.since;
    const lifetimeEndsAt = lifetimeMs === 0 ? NEVER : after(notBefore, lifetimeMs);
    return { ...known, notBefore, lifetimeEndsAt };
  }
}

function hasSegment(segments: readonly Segment[], key: SegmentKey): boolean {
  return segments.some(({ subnet }) => segmentKey(subnet) === key);
}

export function samePredecessor(left: Predecessor, right: Predecessor): boolean {
  return (
    left.name === right.name &&
    left.mac === right.mac &&
    left.ip === right.ip &&
    left.notBefore === right.notBefore &&
    left.lifetimeEndsAt === right.lifetimeEndsAt
  );
}

/** Hosts on a switch that dies notice it within this time of each other. */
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
