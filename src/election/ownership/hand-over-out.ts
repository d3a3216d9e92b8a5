/**
 * The sending side of a planned hand-over, make-before-break. This host offers VIPs to their standbys, in batches.
 *
 *   queued ──room──► offered ──taken──► overlapping ──handOverOverlapMs──► removed, "released"
 *     ▲                 │
 *     └──declined, or no reply in handOverTimeoutMs: the next standby; none left: abandoned
 *
 * A VIP with one fixed recipient is offered again if there is no reply, because that host may still be testing its forwarding.
 *
 * This host answers ARP until the overlap ends. Urgent moves (a drain, the last endpoint gone) and others have separate limits.
 */

import type { Ip } from '../../lib/ip.ts';
import type { MoveReason } from '../../lib/text/move-reasons.ts';
import { after, type Instant, instant, NEVER } from '../../lib/time.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Claim, Endpoint, MemberName } from '../types.ts';
import type { HandOver, HandOverDone } from '../wire/message.ts';
import { MAX_HANDOVER_CLAIMS } from '../wire/message.ts';

/** Why a VIP is handed over. `leave`: this host is ineligible, so any standby will do. `rebalance` and `request` name one recipient. */
export type HandOverKind = 'leave' | 'rebalance' | 'request';

/** The most VIPs offered at a time because this host is ineligible, as in a drain. */
export const MAX_URGENT_HAND_OVERS = 512;
/** The most VIPs offered at a time for a rebalance or on another host's request. */
export const MAX_NORMAL_HAND_OVERS = 16;
/** The interval at which an unanswered offer is repeated. It is short: if the reply was lost, both hosts have the VIP. */
const OFFER_RETRY_MS = 15;
/** How long a fixed recipient is given to reply. Its forwarding test takes about 2 s if connections time out. */
const MAX_REPLY_WAIT_MS = 4_000;

export type OutgoingCallbacks = {
  readonly standbyOf: (ip: Ip, triedMembers: ReadonlySet<MemberName>) => MemberName | undefined;
  /** Whether this host has become ineligible for the VIP. If so, it tries one standby after another. */
  readonly mustMoveAway: (ip: Ip) => boolean;
  /** Whether the VIP must not be handed over for now. */
  readonly isPinned: (ip: Ip) => boolean;
  readonly endpointOf: (name: MemberName) => Endpoint | undefined;
  /** The current claim, if this host still owns the VIP. */
  readonly ownClaim: (ip: Ip) => Claim | undefined;
  readonly send: (to: Endpoint, message: HandOver | HandOverDone) => void;
};

type PendingMove = {
  readonly ip: Ip;
  readonly reason: HandOverKind;
  readonly why: MoveReason;
  readonly lane: Lane;
  readonly triedMembers: Set<MemberName>;
  to: MemberName;
  offer: Offer | undefined;
  firstOfferedAt?: Instant;
};

type Offer = {
  readonly seq: number;
  readonly to: MemberName;
  readonly endpoint: Endpoint;
  readonly lane: Lane;
  readonly moves: Map<Ip, PendingMove>;
  readonly startedAt: Instant;
  readonly deadline: Instant;
  resendAt: Instant;
};

type Lane = {
  readonly limit: number;
  readonly queues: Map<MemberName, Set<PendingMove>>;
  readonly openOffers: Set<MemberName>;
  offeredCount: number;
};

type Overlap = { readonly at: Instant; readonly seq: number; readonly endpoint: Endpoint };

export type OutgoingRound = {
  /** VIPs that the new owner has had for `handOverOverlapMs`. The caller now removes them from this host. */
  readonly overlapEnded: readonly Ip[];
  /** VIPs that no standby accepted. The caller requests their hand-over again later, if they still have to move. */
  readonly abandoned: readonly Ip[];
};

export class OutgoingHandOvers {
  readonly #self: MemberName;
  readonly #settings: ElectionSettings;
  readonly #callbacks: OutgoingCallbacks;
  readonly #moves = new Map<Ip, PendingMove>();
  readonly #offers = new Map<number, Offer>();
  readonly #overlaps = new Map<Ip, Overlap>();
  readonly #urgentLane: Lane = newLane(MAX_URGENT_HAND_OVERS);
  readonly #normalLane: Lane = newLane(MAX_NORMAL_HAND_OVERS);
  #lastSeq: number;
  #mayOpenOffers = false;
  #abandonedVips: Ip[] = [];

  constructor(self: MemberName, settings: ElectionSettings, firstSeq: number, callbacks: OutgoingCallbacks) {
    this.#self = self;
    this.#settings = settings;
    this.#lastSeq = firstSeq;
    this.#callbacks = callbacks;
  }

  /** The number of VIPs with an unfinished hand-over from this host. */
  get size(): number {
    return this.#moves.size + this.#overlaps.size;
  }

  moveOf(
    ip: Ip,
  ): { readonly reason: HandOverKind; readonly to: MemberName; readonly isOffered: boolean } | undefined {
    const move = this.#moves.get(ip);
    return move && { reason: move.reason, to: move.to, isOffered: move.offer !== undefined };
  }

  /** Why this host has offered `ip` to the member `to`; undefined if it has not. */
  whyOffered(ip: Ip, to: MemberName): MoveReason | undefined {
    const move = this.#moves.get(ip);
    return move?.offer?.to === to ? move.why : undefined;
  }

  /** Whether the new owner has the VIP while this host briefly still answers for it. */
  isOverlapping(ip: Ip): boolean {
    return this.#overlaps.has(ip);
  }

  /** Queues a hand-over of `ip`. An urgent one (`leave`) replaces a queued one of another kind. */
  request(ip: Ip, reason: HandOverKind, to: MemberName, why: MoveReason): void {
    if (this.#callbacks.isPinned(ip)) return;
    const existing = this.#moves.get(ip);
    if (
      existing !== undefined &&
      (existing.offer !== undefined || existing.reason === 'leave' || reason !== 'leave')
    ) {
      return;
    }
    if (existing !== undefined) this.#dequeue(existing);
    const lane = reason === 'leave' ? this.#urgentLane : this.#normalLane;
    // Put this host in `triedMembers`, so that it never offers the VIP to itself. A drained host still ranks as a last resort.
    const move: PendingMove = {
      ip,
      reason,
      why,
      lane,
      triedMembers: new Set([this.#self]),
      to,
      offer: undefined,
    };
    this.#moves.set(ip, move);
    this.#enqueue(move);
  }

  /** Cancels a queued hand-over when this host is eligible again. An offer that was sent stays: the standby may have added the VIP. */
  cancelLeave(ip: Ip): void {
    const move = this.#moves.get(ip);
    if (move?.reason === 'leave' && move.offer === undefined) this.forget(ip);
  }

  /** Drops the queued or offered hand-over of a VIP. If both hosts already answer for the VIP, that overlap runs to its end. */
  forget(ip: Ip): void {
    const move = this.#moves.get(ip);
    if (move === undefined) return;
    this.#moves.delete(ip);
    if (move.offer === undefined) this.#dequeue(move);
    else this.#removeFromOffer(move, move.offer);
  }

  /** Moves the VIPs queued for a member that is gone or unfit to the next standby. Open offers stay, because the member may have accepted them. */
  memberGone(name: MemberName): void {
    for (const { queues } of [this.#urgentLane, this.#normalLane]) {
      for (const move of [...(queues.get(name) ?? [])]) this.#tryNextStandby(move);
    }
  }

  /** Handles another host's claim on our VIP. If that completes our hand-over, returns its duration in ms; we answer ARP a bit longer. */
  superseded(claim: Claim, now: Instant): number | undefined {
    const move = this.#moves.get(claim.ip);
    const offer = move?.offer;
    this.forget(claim.ip);
    if (offer === undefined || offer.to !== claim.owner) return undefined;
    const { seq, endpoint } = offer;
    this.#overlaps.set(claim.ip, { at: after(now, this.#settings.handOverOverlapMs), seq, endpoint });
    return now - offer.startedAt;
  }

  /** Replies `released` to the new owner's `taken`, once this host has removed all those VIPs. Merge the message's claims first. */
  receiveTaken(message: HandOver, from: Endpoint): void {
    if (message.claims.some(({ ip }) => this.#overlaps.has(ip) || this.#callbacks.ownClaim(ip) !== undefined))
      return;
    this.#sendReleased(message.seq, from);
  }

  receiveDeclined(message: HandOver): void {
    const offer = this.#offers.get(message.seq);
    if (offer === undefined || offer.to !== message.from) return;
    for (const { ip } of message.claims) {
      const move = offer.moves.get(ip);
      if (move !== undefined) this.#tryNextStandby(move);
    }
  }

  advance(now: Instant): OutgoingRound {
    for (const offer of [...this.#offers.values()]) {
      if (now >= offer.deadline)
        for (const move of [...offer.moves.values()]) this.#onTimeout(move, offer, now);
      else if (now >= offer.resendAt) this.#sendOffer(offer, now);
    }
    const overlapEnded = this.#endOverlaps(now);
    if (this.#mayOpenOffers) {
      this.#mayOpenOffers = false;
      this.#openOffers(this.#urgentLane, now);
      this.#openOffers(this.#normalLane, now);
    }
    const abandoned = this.#abandonedVips;
    this.#abandonedVips = [];
    return { overlapEnded, abandoned };
  }

  deadline(): Instant {
    if (this.#mayOpenOffers || this.#abandonedVips.length > 0) return instant(0);
    let earliestAt: Instant = NEVER;
    for (const { resendAt, deadline } of this.#offers.values()) {
      if (resendAt < earliestAt) earliestAt = resendAt;
      if (deadline < earliestAt) earliestAt = deadline;
    }
    for (const { at } of this.#overlaps.values()) if (at < earliestAt) earliestAt = at;
    return earliestAt;
  }

  #endOverlaps(now: Instant): readonly Ip[] {
    if (this.#overlaps.size === 0) return [];
    const overlapEnded: Ip[] = [];
    const released = new Map<number, Endpoint>();
    for (const [ip, { at, seq, endpoint }] of this.#overlaps) {
      if (at > now) continue;
      overlapEnded.push(ip);
      released.set(seq, endpoint);
    }
    for (const ip of overlapEnded) this.#overlaps.delete(ip);
    for (const { seq } of this.#overlaps.values()) released.delete(seq);
    for (const [seq, endpoint] of released) if (!this.#offers.has(seq)) this.#sendReleased(seq, endpoint);
    return overlapEnded;
  }

  #sendReleased(seq: number, to: Endpoint): void {
    this.#callbacks.send(to, { kind: 'released', from: this.#self, seq });
  }

  /** Offers the queued VIPs, with one offer per standby, so that a slow standby delays no other. */
  #openOffers(lane: Lane, now: Instant): void {
    for (const [to, queue] of lane.queues) {
      if (lane.offeredCount >= lane.limit) return;
      if (lane.openOffers.has(to)) continue;
      const endpoint = this.#callbacks.endpointOf(to);
      if (endpoint === undefined) {
        for (const move of [...queue]) this.#tryNextStandby(move);
        continue;
      }
      this.#openOffer(lane, to, endpoint, queue, now);
    }
  }

  #openOffer(
    lane: Lane,
    to: MemberName,
    endpoint: Endpoint,
    queue: ReadonlySet<PendingMove>,
    now: Instant,
  ): void {
    const deadline = after(now, this.#settings.handOverTimeoutMs);
    const seq = this.#nextSeq();
    const moves = new Map<Ip, PendingMove>();
    const offer: Offer = { seq, to, endpoint, lane, moves, startedAt: now, deadline, resendAt: now };
    for (const move of [...queue]) {
      if (moves.size >= MAX_HANDOVER_CLAIMS || lane.offeredCount >= lane.limit) break;
      this.#dequeue(move);
      move.offer = offer;
      move.firstOfferedAt ??= now;
      moves.set(move.ip, move);
      lane.offeredCount += 1;
    }
    if (moves.size === 0) return;
    lane.openOffers.add(to);
    this.#offers.set(seq, offer);
    this.#sendOffer(offer, now);
  }

  #sendOffer(offer: Offer, now: Instant): void {
    const claims: Claim[] = [];
    for (const ip of offer.moves.keys()) {
      const claim = this.#callbacks.ownClaim(ip);
      if (claim !== undefined) claims.push(claim);
    }
    offer.resendAt = after(now, OFFER_RETRY_MS);
    this.#callbacks.send(offer.endpoint, { kind: 'offer', from: this.#self, seq: offer.seq, claims });
  }

  #onTimeout(move: PendingMove, offer: Offer, now: Instant): void {
    const isPatient = move.reason !== 'leave' && now < after(move.firstOfferedAt ?? now, MAX_REPLY_WAIT_MS);
    if (!isPatient || this.#callbacks.mustMoveAway(move.ip)) return this.#tryNextStandby(move);
    this.#removeFromOffer(move, offer);
    this.#enqueue(move);
  }

  /** Queues the VIP for the next standby. Abandons the hand-over if none is left, or if it had one fixed recipient. */
  #tryNextStandby(move: PendingMove): void {
    this.forget(move.ip);
    move.triedMembers.add(move.to);
    const mayMove = move.reason === 'leave' && this.#callbacks.mustMoveAway(move.ip);
    const standby = mayMove ? this.#callbacks.standbyOf(move.ip, move.triedMembers) : undefined;
    if (standby === undefined) {
      this.#abandonedVips.push(move.ip);
      return;
    }
    move.to = standby;
    this.#moves.set(move.ip, move);
    this.#enqueue(move);
  }

  #removeFromOffer(move: PendingMove, offer: Offer): void {
    move.offer = undefined;
    offer.moves.delete(move.ip);
    offer.lane.offeredCount -= 1;
    this.#mayOpenOffers = true;
    if (offer.moves.size > 0) return;
    this.#offers.delete(offer.seq);
    offer.lane.openOffers.delete(offer.to);
  }

  #enqueue(move: PendingMove): void {
    const { queues } = move.lane;
    const queue = queues.get(move.to);
    if (queue === undefined) queues.set(move.to, new Set([move]));
    else queue.add(move);
    this.#mayOpenOffers = true;
  }

  #dequeue(move: PendingMove): void {
    const queue = move.lane.queues.get(move.to);
    queue?.delete(move);
    if (queue?.size === 0) move.lane.queues.delete(move.to);
  }

  #nextSeq(): number {
    this.#lastSeq = this.#lastSeq >= 0xffff_ffff ? 1 : this.#lastSeq + 1;
    return this.#lastSeq;
  }
}

function newLane(limit: number): Lane {
  return { limit, queues: new Map(), openOffers: new Set(), offeredCount: 0 };
}
