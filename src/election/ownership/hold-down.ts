/**
 * Decides when this host may acquire unserved VIPs. It waits, on each segment separately, while its view may be incomplete:
 * - After startup, and on a new segment, for the other hosts' first packets.
 * - After an isolation, for other isolated hosts. Otherwise a switch that starts port by port would give all VIPs to its first port.
 * - After a stall, until a peer has confirmed this host's claims.
 *
 * In a cluster of three or more hosts, a starting host neither renews nor claims VIPs in a subnet until it has heard another host there.
 * If it hears none for `settle`, it is isolated in that subnet, and reports that over another one, so that nobody waits for it.
 */

import { after, earliest, type Instant, latest, NEVER, skipStall } from '../../lib/time.ts';
import { detectionMs } from '../failure-detector/detector-timing.ts';
import type { StaleReason } from '../failure-detector/detector-types.ts';
import type { ElectionSettings } from '../settings.ts';
import type { MemberName, SegmentKey } from '../types.ts';

/** After an isolation, the longest that this host waits for the other members to return before it acquires their VIPs. */
const MAX_RECONNECT_HOLD_DOWN_MS = 10_000;
/** One of two hosts does not wait after a shorter isolation. Its gateway may just have been slow to answer when the peer died. */
const MIN_SHARED_OUTAGE_MS = 800;
const MAX_SEGMENT_STATES = 64;

/** A subnet in which this host may not acquire VIPs yet: it waits for other hosts, or for a peer to confirm its claims. */
type SegmentHoldDown = {
  /** When this host may acquire other hosts' VIPs. */
  endsAt: Instant;
  /** The limit for postponing `endsAt` while other members return. */
  latestEndsAt: Instant;
  isOver: boolean;
  /** The subnet appeared after lbd started, and this host is still waiting for the other hosts there. */
  isNew: boolean;
  staleReason: StaleReason | undefined;
  staleSince: Instant;
  /** Members that were alive when this host became isolated, and have not returned yet. */
  readonly awaitedMembers: Set<MemberName>;
  /** The members to await once the present isolation ends, if this host keeps its VIPs during it. */
  readonly missedMembers: Set<MemberName>;
  /** This host kept its VIPs while isolated and awaits a single member, whose first heartbeat ends the wait. */
  awaitsOnlyPeer: boolean;
};

export class HoldDown {
  readonly #settings: ElectionSettings;
  readonly #startupEndsAt: Instant;
  #isStartupOver = false;
  /** The subnets that this host has had since lbd started. After MAX_SEGMENT_STATES, further subnets get no startup wait. */
  readonly #seenSegments: Set<SegmentKey>;
  /** The subnets with a restriction. In all others, this host may acquire VIPs once the startup hold-down is over. */
  readonly #holdDowns = new Map<SegmentKey, SegmentHoldDown>();

  constructor(settings: ElectionSettings, segments: Iterable<SegmentKey>, startedAt: Instant) {
    this.#settings = settings;
    this.#seenSegments = new Set(segments);
    this.#startupEndsAt = after(startedAt, settings.settleMs);
  }

  /** Whether the wait for other hosts after startup is over, so that this host may add VIPs that are not in its kernel yet. */
  get isStartupOver(): boolean {
    return this.#isStartupOver;
  }

  /** Whether the wait for other hosts, after startup or on a new subnet, is over in at least one of these subnets. */
  isStartupOverOn(keys: readonly SegmentKey[]): boolean {
    return this.#isStartupOver && keys.some((key) => this.#holdDowns.get(key)?.isNew !== true);
  }

  /** Delays acquiring VIPs in a subnet that this host has for the first time since lbd started. */
  segmentAdded(key: SegmentKey, now: Instant): void {
    if (this.#seenSegments.has(key) || this.#seenSegments.size >= MAX_SEGMENT_STATES) return;
    this.#seenSegments.add(key);
    const segment = this.#holdDownOf(key);
    segment.endsAt = segment.latestEndsAt = Math.max(
      this.#startupEndsAt,
      after(now, this.#settings.settleMs),
    ) as Instant;
    segment.isOver = false;
    segment.isNew = true;
  }

  /** Whether this host's VIP ownership is trusted in at least one of these subnets. After a stall, a peer must confirm it first. */
  isConfirmed(keys: readonly SegmentKey[]): boolean {
    return keys.some((key) => this.#holdDowns.get(key)?.staleReason === undefined);
  }

  /** Since when this host has waited, in all these subnets, for a peer to confirm which VIPs it owns; NEVER if it is not waiting. */
  unconfirmedSince(keys: readonly SegmentKey[]): Instant {
    const since = keys
      .map((key) => this.#holdDowns.get(key))
      .map((one) => (one?.staleReason === 'paused' ? one.staleSince : NEVER));
    return keys.length === 0 ? NEVER : (Math.max(...since) as Instant);
  }

  /** Whether this host may acquire unowned VIPs in one of these subnets. `sawOwnerFail` skips the wait after startup. */
  mayAcquire(keys: readonly SegmentKey[], sawOwnerFail = false): boolean {
    return (
      (this.#isStartupOver || sawOwnerFail) && keys.some((key) => isUnrestricted(this.#holdDowns.get(key)))
    );
  }

  /** Like `mayAcquire()`, for a failover that has begun. A stall does not end it: `src/iface` adds no VIP until a peer has confirmed. */
  mayContinue(keys: readonly SegmentKey[], sawOwnerFail: boolean): boolean {
    const isOpen = (segment: SegmentHoldDown | undefined): boolean =>
      segment === undefined || (segment.isOver && segment.staleReason !== 'unheard');
    return (this.#isStartupOver || sawOwnerFail) && keys.some((key) => isOpen(this.#holdDowns.get(key)));
  }

  /** The earliest time at which this host may acquire VIPs in one of these subnets. Lower-ranked hosts add their delay to it. */
  endsAt(keys: readonly SegmentKey[]): Instant {
    let earliestAt: Instant = NEVER;
    for (const key of keys)
      earliestAt = earliest(earliestAt, this.#holdDowns.get(key)?.endsAt ?? this.#startupEndsAt);
    return keys.length === 0 ? this.#startupEndsAt : earliestAt;
  }

  /** Why this host may not acquire VIPs on these segments; undefined if it may. */
  reason(keys: readonly SegmentKey[]): 'cold-start' | 'returning' | StaleReason | undefined {
    if (!this.#isStartupOver) return 'cold-start';
    if (keys.length === 0 || this.mayAcquire(keys)) return undefined;
    if (!this.isStartupOverOn(keys)) return 'cold-start';
    const staleReasons = keys.map((key) => this.#holdDowns.get(key)?.staleReason);
    return staleReasons.includes(undefined) ? 'returning' : staleReasons[0];
  }

  /** Sets the subnets in which this host may have missed VIP moves. `hasRecovered` says that a subnet is no longer among them. */
  setStaleSegments(
    staleReasons: ReadonlyMap<SegmentKey, StaleReason>,
    now: Instant,
  ): { readonly hasChanged: boolean; readonly hasRecovered: boolean } {
    let hasChanged = false;
    let hasRecovered = false;
    for (const [key, staleReason] of staleReasons) {
      const segment = this.#holdDownOf(key);
      if (segment.staleReason === undefined) {
        segment.staleSince = now;
        hasChanged = true;
      }
      segment.staleReason = staleReason;
    }
    for (const [key, segment] of this.#holdDowns) {
      if (segment.staleReason === undefined || staleReasons.has(key)) continue;
      segment.staleReason = undefined;
      hasChanged = true;
      hasRecovered = true;
      // No peer replied for so long that live members may seem dead. Wait for them before acquiring VIPs, as after an isolation.
      if (now - segment.staleSince >= this.#settings.suspicionMinMs && this.#isStartupOver)
        this.reconnected(key, () => false, Number.POSITIVE_INFINITY, now);
      this.#forgetIfIdle(key, segment);
    }
    return { hasChanged, hasRecovered };
  }

  /** Call when this host has stalled for `forMs`. That time does not count as waiting for a peer. */
  resumed(forMs: number, now: Instant): void {
    for (const segment of this.#holdDowns.values())
      segment.staleSince = skipStall(segment.staleSince, forMs, now);
  }

  /** Records that this host is isolated in the subnet. Afterwards it waits for `liveMembers` to return before it acquires their VIPs. */
  isolated(key: SegmentKey, liveMembers: Iterable<MemberName>, now: Instant): void {
    if (this.#holdDowns.size >= MAX_SEGMENT_STATES && !this.#holdDowns.has(key)) return;
    const segment = this.#holdDownOf(key);
    // End any running hold-down in this subnet. `reconnected()` starts a new one when the isolation is over.
    segment.isOver = true;
    segment.isNew = false;
    segment.staleReason = undefined;
    for (const name of liveMembers) segment.awaitedMembers.add(name);
    if (now >= segment.endsAt) this.#forgetIfIdle(key, segment);
  }

  /** Like `isolated()`, for a host that keeps its VIPs. It can still acquire some, so a running hold-down goes on. */
  isolatedKeepingVips(key: SegmentKey, liveMembers: Iterable<MemberName>): void {
    if (this.#holdDowns.size >= MAX_SEGMENT_STATES && !this.#holdDowns.has(key)) return;
    const segment = this.#holdDownOf(key);
    for (const name of [...segment.awaitedMembers, ...liveMembers]) segment.missedMembers.add(name);
  }

  /** Starts the wait before acquiring VIPs, when an isolation of `afterMs` ends in the subnet. Never shortens a running wait. */
  reconnected(
    key: SegmentKey,
    isUnreachable: (name: MemberName) => boolean,
    afterMs: number,
    now: Instant,
  ): void {
    const segment = this.#holdDownOf(key);
    const { returnSettleMs } = this.#settings;
    segment.awaitsOnlyPeer = false;
    for (const name of segment.awaitedMembers) if (!isUnreachable(name)) segment.awaitedMembers.delete(name);
    // After a brief outage, wait only as long as it lasted. It was too short for a host to be declared failed or a switch to restart.
    const isBrief = afterMs < Math.min(detectionMs(this.#settings), returnSettleMs);
    const endsAt = after(now, isBrief ? afterMs : returnSettleMs);
    segment.endsAt = Math.max(segment.endsAt, endsAt) as Instant;
    const latestEndsAt = isBrief ? endsAt : after(now, MAX_RECONNECT_HOLD_DOWN_MS);
    segment.latestEndsAt = Math.max(segment.endsAt, segment.latestEndsAt, latestEndsAt) as Instant;
    segment.isOver = false;
    segment.isNew = false;
  }

  /**
   * Like `reconnected()`, for a host that kept its VIPs. With a single peer, it waits only until that peer is back. Without a gateway,
   * each stall or restart of the peer isolates this host, and must not delay its VIPs.
   */
  reconnectedKeepingVips(
    key: SegmentKey,
    isUnreachable: (name: MemberName) => boolean,
    afterMs: number,
    now: Instant,
  ): void {
    const segment = this.#holdDownOf(key);
    for (const name of segment.missedMembers) segment.awaitedMembers.add(name);
    segment.missedMembers.clear();
    const { size } = segment.awaitedMembers;
    if (size > 1) return this.reconnected(key, isUnreachable, afterMs, now);
    if (size === 1 && afterMs >= Math.max(MIN_SHARED_OUTAGE_MS, 2 * detectionMs(this.#settings)))
      segment.latestEndsAt = after(now, Math.max(MAX_RECONNECT_HOLD_DOWN_MS, this.#settings.returnSettleMs));
    if (now >= segment.latestEndsAt) segment.awaitedMembers.clear();
    segment.awaitsOnlyPeer = true;
    segment.isOver = false;
  }

  /** Whether a heartbeat of this member would end the wait in the subnet. */
  awaitsHeartbeat(name: MemberName, key: SegmentKey): boolean {
    const segment = this.#holdDowns.get(key);
    return segment?.awaitsOnlyPeer === true && segment.awaitedMembers.has(name);
  }

  /** Call when the heartbeat of `awaitsHeartbeat()` has arrived. The hold-down ends `waitMs` later. */
  onlyPeerReturned(key: SegmentKey, waitMs: number, now: Instant): void {
    const segment = this.#holdDownOf(key);
    segment.awaitedMembers.clear();
    segment.endsAt = segment.latestEndsAt = latest(segment.endsAt, after(now, waitMs));
  }

  /** Extends the wait before acquiring VIPs in a returning member's subnets, so that the member can restore its own VIPs first. */
  memberReturned(name: MemberName, isMemberIn: (key: SegmentKey) => boolean, now: Instant): void {
    for (const [key, segment] of this.#holdDowns) {
      if (segment.awaitsOnlyPeer || !isMemberIn(key)) continue;
      segment.awaitedMembers.delete(name);
      if (segment.isOver || !this.#isStartupOver) continue;
      const postponedAt = earliest(segment.latestEndsAt, after(now, this.#settings.returnSettleMs));
      if (postponedAt > segment.endsAt) segment.endsAt = postponedAt;
    }
  }

  /** Returns which hold-down has just ended. After `cold-start`, decide on all VIPs; after `return`, on the unowned ones. */
  advance(now: Instant): 'cold-start' | 'return' | undefined {
    let hasAnyEnded = false;
    let hasStartupEnded = false;
    for (const [key, segment] of this.#holdDowns) {
      if (segment.isOver || now < effectiveEndOf(segment)) continue;
      hasStartupEnded ||= segment.isNew;
      segment.isOver = true;
      segment.isNew = false;
      segment.awaitedMembers.clear();
      hasAnyEnded = true;
      this.#forgetIfIdle(key, segment);
    }
    if (!this.#isStartupOver && now >= this.#startupEndsAt) {
      this.#isStartupOver = true;
      hasStartupEnded = true;
    }
    if (hasStartupEnded) return 'cold-start';
    return hasAnyEnded ? 'return' : undefined;
  }

  deadline(): Instant {
    let earliestAt = this.#isStartupOver ? NEVER : this.#startupEndsAt;
    for (const segment of this.#holdDowns.values())
      if (!segment.isOver) earliestAt = earliest(earliestAt, effectiveEndOf(segment));
    return earliestAt;
  }

  #holdDownOf(key: SegmentKey): SegmentHoldDown {
    const existing = this.#holdDowns.get(key);
    if (existing !== undefined) return existing;
    const at = this.#startupEndsAt;
    const awaitedMembers = new Set<MemberName>();
    const segment = {
      endsAt: at,
      latestEndsAt: at,
      isOver: true,
      isNew: false,
      staleReason: undefined,
      staleSince: at,
      awaitedMembers,
      missedMembers: new Set<MemberName>(),
      awaitsOnlyPeer: false,
    };
    this.#holdDowns.set(key, segment);
    return segment;
  }

  #forgetIfIdle(key: SegmentKey, segment: SegmentHoldDown): void {
    if (isUnrestricted(segment) && segment.awaitedMembers.size + segment.missedMembers.size === 0)
      this.#holdDowns.delete(key);
  }
}

function isUnrestricted(segment: SegmentHoldDown | undefined): boolean {
  return segment === undefined || (segment.isOver && segment.staleReason === undefined);
}

function effectiveEndOf({ awaitedMembers, latestEndsAt, endsAt }: SegmentHoldDown): Instant {
  return awaitedMembers.size > 0 ? latestEndsAt : endsAt;
}
