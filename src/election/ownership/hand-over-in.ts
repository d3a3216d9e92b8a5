/**
 * The receiving side of a planned hand-over. An accepted VIP is granted at once. When it has been added and announced, this host
 * repeats `taken` until the previous owner replies `released`.
 *
 *   waiting ──tested──► accepted ──held──► taken ──"released", or MAX_TAKEN_SENDS──► (nothing)
 *                          └──timeout, conflict or kernel error──► declined
 *
 * While this host repeats its forwarding test, it does not reply. The owner repeats the offer, and each copy is decided anew.
 *
 * A decline is final for that offer. The owner tries the next standby at once, while copies of the offer may still be queued in our
 * socket. Accepting one would let two hosts claim the VIP with the same epoch.
 */

import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import { MAX_TEST_WAIT_MS } from '../../placement/move-gate.ts';
import type { VipConstraints } from '../../placement/types.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Claim, Endpoint, MemberName } from '../types.ts';
import type { HandOver } from '../wire/message.ts';

/** The most times that the new owner sends `taken`. Retries are quick, because both hosts answer ARP until the message arrives. */
const MAX_TAKEN_SENDS = 20;
const TAKEN_RETRY_MS = 15;
/** How long to wait for more VIPs of the same offer to be added, so that one `taken` message confirms them all. */
const TAKEN_BATCH_DELAY_MS = 2;
/** The most VIPs that are accepted but not added yet. Further offers are declined, and the owner repeats them later. */
const MAX_PENDING_VIPS = 4_096;
/** How many offers that were declined or had to wait are remembered. Each owner has at most two open offers to this host. */
const MAX_UNACCEPTED_OFFERS = 256;
/** The share of the owner's timeout after which an offer expires here. The owner then tries another standby, and only one may acquire the VIP. */
const EXPIRY_SHARE = 0.8;
/** The share of the owner's timeout within which a test must end. A VIP that is accepted later might expire before it is added. */
export const TEST_SHARE = 0.6;

/** How long a forced move of a `Local` Service's VIP waits for the target's test. Its pod on the owner may be about to exit. */
const MAX_LOCAL_TEST_WAIT_MS = 250;

/** How long the target of a forced move waits for its forwarding test. The owner waits no longer for a target that does not reply. */
export function forcedTestWaitMs(vip: Pick<VipConstraints, 'nodes'> | undefined): number {
  return vip?.nodes === undefined ? MAX_TEST_WAIT_MS : MAX_LOCAL_TEST_WAIT_MS;
}

/** A claim confirms that this host owns the VIP already. */
export type OfferDecision = 'accept' | 'decline' | 'wait' | Claim;

type AcceptedOffer = {
  readonly seq: number;
  readonly from: MemberName;
  readonly endpoint: Endpoint;
  readonly pending: Set<Ip>;
  readonly taken: Map<Ip, Claim>;
  readonly expiresAt: Instant;
  resendAt: Instant;
  takenSends: number;
};

export class IncomingHandOvers {
  readonly #self: MemberName;
  readonly #settings: ElectionSettings;
  readonly #send: (to: Endpoint, message: HandOver) => void;
  readonly #offers = new Map<string, AcceptedOffer>();
  readonly #offerByVip = new Map<Ip, AcceptedOffer>();
  /** The offers with VIPs that were declined or had to wait, oldest first. A later copy does not extend an offer. */
  readonly #unaccepted = new Map<string, { readonly declined: Set<Ip>; readonly expiresAt: Instant }>();

  constructor(self: MemberName, settings: ElectionSettings, send: (to: Endpoint, message: HandOver) => void) {
    this.#self = self;
    this.#settings = settings;
    this.#send = send;
  }

  /** The number of hand-over offers that this host has accepted and not finished. */
  get size(): number {
    return this.#offers.size;
  }

  /** Whether this host accepted a hand-over of `ip` from the member `from`, and has not added the VIP yet. */
  isPending(ip: Ip, from: MemberName): boolean {
    return this.#offerByVip.get(ip)?.from === from;
  }

  /** The deadline for adding an accepted VIP. */
  deadlineOf(ip: Ip): Instant | undefined {
    return this.#offerByVip.get(ip)?.expiresAt;
  }

  /** Handles a new or repeated hand-over offer. Returns the newly accepted VIPs. Confirms VIPs that we own, and declines the rest. */
  receiveOffer(
    offer: HandOver,
    endpoint: Endpoint,
    now: Instant,
    decide: (claim: Claim) => OfferDecision,
    arrivedAt = now,
  ): readonly Ip[] {
    const key = keyOf(offer);
    const existing = this.#offers.get(key);
    const batch = existing ?? this.#newOffer(offer, endpoint, arrivedAt);
    const testEndsBy = after(batch.expiresAt, this.#settings.handOverTimeoutMs * (TEST_SHARE - EXPIRY_SHARE));
    const accepted: Ip[] = [];
    const declined: Claim[] = [];
    for (const claim of offer.claims) {
      if (batch.pending.has(claim.ip) || batch.taken.has(claim.ip)) continue;
      const decision = this.#offerByVip.size >= MAX_PENDING_VIPS ? 'decline' : decide(claim);
      const earlier = this.#unaccepted.get(key);
      const isLate = now >= batch.expiresAt;
      // A VIP whose test ends too late for this offer gets no reply either, so that the owner makes a new one.
      const isTestedLate = earlier?.declined.size === 0 && now > testEndsBy;
      if (decision === 'wait' || (decision === 'accept' && isTestedLate)) this.#remember(batch);
      else if (
        decision === 'decline' ||
        (decision === 'accept' && (isLate || earlier?.declined.has(claim.ip)))
      )
        declined.push(claim);
      else if (decision === 'accept') {
        this.#offerByVip.get(claim.ip)?.pending.delete(claim.ip);
        batch.pending.add(claim.ip);
        this.#offerByVip.set(claim.ip, batch);
        accepted.push(claim.ip);
      } else {
        batch.taken.set(claim.ip, decision);
        batch.resendAt = now;
      }
    }
    if (declined.length > 0) this.#sendDeclined(batch, declined);
    if (batch.taken.size > 0 && existing !== undefined) batch.resendAt = now;
    if (batch.pending.size + batch.taken.size > 0) this.#offers.set(key, batch);
    return accepted;
  }

  /** The VIPs in a repeated offer that this host has already acquired. The repeat means that our `taken` message was lost. */
  unacknowledgedVips(offer: HandOver): readonly Ip[] {
    const batch = this.#offers.get(keyOf(offer));
    if (batch === undefined || batch.takenSends === 0) return [];
    return offer.claims.map(({ ip }) => ip).filter((ip) => batch.taken.has(ip));
  }

  /** This host has added and claimed an offered VIP. Schedules the `taken` message to the previous owner. */
  confirmHeld(claim: Claim, now: Instant): void {
    const batch = this.#offerByVip.get(claim.ip);
    if (batch === undefined) return;
    this.#offerByVip.delete(claim.ip);
    batch.pending.delete(claim.ip);
    batch.taken.set(claim.ip, claim);
    batch.takenSends = 0;
    const sendAt = batch.pending.size === 0 ? now : after(now, TAKEN_BATCH_DELAY_MS);
    if (sendAt < batch.resendAt) batch.resendAt = sendAt;
  }

  /** Declines a VIP that this host accepted but could not add. The owner keeps its claim, and tries the next standby. */
  decline(ip: Ip, currentClaim: Claim | undefined): void {
    const batch = this.#offerByVip.get(ip);
    this.forget(ip);
    if (batch === undefined || currentClaim === undefined) return;
    this.#sendDeclined(batch, [currentClaim]);
  }

  #sendDeclined(batch: AcceptedOffer, claims: readonly Claim[]): void {
    const { declined } = this.#remember(batch);
    for (const { ip } of claims) declined.add(ip);
    this.#send(batch.endpoint, this.#message('declined', batch.seq, claims));
  }

  #remember(batch: AcceptedOffer) {
    const key = keyOf(batch);
    const entry = this.#unaccepted.get(key) ?? { declined: new Set<Ip>(), expiresAt: batch.expiresAt };
    this.#unaccepted.set(key, entry);
    const [oldest] = this.#unaccepted.size > MAX_UNACCEPTED_OFFERS ? this.#unaccepted.keys() : [];
    if (oldest !== undefined) this.#unaccepted.delete(oldest);
    return entry;
  }

  /** Cancels a VIP's hand-over without notifying the owner, which knows already or is gone. */
  forget(ip: Ip): void {
    const batch = this.#offerByVip.get(ip);
    if (batch === undefined) return;
    this.#offerByVip.delete(ip);
    batch.pending.delete(ip);
    this.#forgetIfDone(batch);
  }

  /** Handles the previous owner's `released` message for the offer `seq`. Returns the VIPs that it has removed. */
  receiveReleased(from: MemberName, seq: number): readonly Ip[] {
    const batch = this.#offers.get(keyOf({ from, seq }));
    if (batch === undefined) return [];
    const taken = [...batch.taken.keys()];
    batch.taken.clear();
    batch.resendAt = NEVER;
    this.#forgetIfDone(batch);
    return taken;
  }

  /** Resends `taken` messages. Returns the accepted VIPs that were not added in time, which the owner will offer elsewhere. */
  advance(now: Instant): readonly Ip[] {
    const expired: Ip[] = [];
    for (const batch of [...this.#offers.values()]) {
      if (now >= batch.expiresAt) expired.push(...batch.pending);
      if (now >= batch.resendAt) this.#sendTaken(batch, now);
    }
    return expired;
  }

  deadline(): Instant {
    let earliestAt: Instant = NEVER;
    for (const { resendAt, expiresAt, pending } of this.#offers.values()) {
      if (resendAt < earliestAt) earliestAt = resendAt;
      if (pending.size > 0 && expiresAt < earliestAt) earliestAt = expiresAt;
    }
    return earliestAt;
  }

  #sendTaken(batch: AcceptedOffer, now: Instant): void {
    batch.takenSends += 1;
    batch.resendAt = after(now, TAKEN_RETRY_MS);
    this.#send(batch.endpoint, this.#message('taken', batch.seq, [...batch.taken.values()]));
    if (batch.takenSends < MAX_TAKEN_SENDS) return;
    // The owner never replied. Stop resending: gossip carries the new claims too, and failure detection handles a dead owner.
    batch.taken.clear();
    batch.resendAt = NEVER;
    this.#forgetIfDone(batch);
  }

  #forgetIfDone(batch: AcceptedOffer): void {
    if (batch.pending.size + batch.taken.size === 0) this.#offers.delete(keyOf(batch));
  }

  #newOffer({ seq, from }: HandOver, endpoint: Endpoint, arrivedAt: Instant): AcceptedOffer {
    const expiresAt =
      this.#unaccepted.get(keyOf({ from, seq }))?.expiresAt ??
      after(arrivedAt, this.#settings.handOverTimeoutMs * EXPIRY_SHARE);
    const pending = new Set<Ip>();
    return { seq, from, endpoint, pending, taken: new Map(), expiresAt, resendAt: NEVER, takenSends: 0 };
  }

  #message(kind: HandOver['kind'], seq: number, claims: readonly Claim[]): HandOver {
    return { kind, from: this.#self, seq, claims };
  }
}

function keyOf({ from, seq }: { readonly from: MemberName; readonly seq: number }): string {
  return `${seq} ${from}`;
}
