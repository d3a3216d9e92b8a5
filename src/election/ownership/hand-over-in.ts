import type { Ip } from '../../lib/ip.ts';
import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { ElectionSettings } from '../settings.ts';
import type { Claim, Endpoint, MemberName } from '../types.ts';
import type { HandOver } from '../wire/message.ts';

/**
 * The taking side of a planned move. An accepted address is granted at once. When the kernel has it and it was announced,
 * this host sends `taken` to the old owner until that one answers `released`.
 *
 *   accepted ──held──► taken ──"released", or TAKEN_TRIES──► (nothing)
 *      └──too late, or the wire or the kernel refused──► declined
 *
 * A decline is final for that offer. The owner asks the next standby at once, while copies of the offer may still wait in this
 * host's socket. If this host accepted one of them, two hosts would take the VIP with the same epoch.
 */

/** How often and how fast `taken` is repeated: both hosts have the address until it arrives. */
const TAKEN_TRIES = 20;
const TAKEN_RETRY_MS = 15;
/** How long to collect held addresses of a batch for one `taken`: most of them follow each other within this. */
const TAKEN_GATHER_MS = 2;
/** Addresses accepted at a time; what is offered beyond is declined, and offered again later. */
const INCOMING_LIMIT = 4_096;
/** Offers whose declines this host remembers. Each owner has at most two open offers for it. */
const DECLINED_LIMIT = 256;

type Batch = {
  readonly seq: number;
  readonly from: MemberName;
  readonly endpoint: Endpoint;
  readonly pending: Set<Ip>;
  readonly taken: Map<Ip, Claim>;
  readonly expiresAt: Instant;
  resendAt: Instant;
  tries: number;
};

export class IncomingHandOvers {
  readonly #self: MemberName;
  readonly #settings: ElectionSettings;
  readonly #send: (to: Endpoint, message: HandOver) => void;
  readonly #batches = new Map<string, Batch>();
  readonly #pending = new Map<Ip, Batch>();
  /** By offer, the oldest first. */
  readonly #declined = new Map<string, Set<Ip>>();

  constructor(self: MemberName, settings: ElectionSettings, send: (to: Endpoint, message: HandOver) => void) {
    this.#self = self;
    this.#settings = settings;
    this.#send = send;
  }

  /** Batches that are not yet finished with their old owner. */
  get size(): number {
    return this.#batches.size;
  }

  /** Whether `ip` was accepted from `from` and is not yet held. */
  isPending(ip: Ip, from: MemberName): boolean {
    return this.#pending.get(ip)?.from === from;
  }

  /** Until when this host may take an address that it has accepted and does not hold yet. */
  patientUntil(ip: Ip): Instant | undefined {
    return this.#pending.get(ip)?.expiresAt;
  }

  /**
   * Handles an offer and returns the accepted addresses, which are to be granted. If this host already owns some, it
   * sends `taken` for them again. It declines the rest. A repeated offer changes nothing while its batch is under way.
   */
  offered(
    offer: HandOver,
    endpoint: Endpoint,
    now: Instant,
    judge: (claim: Claim) => 'accept' | 'decline' | Claim,
    arrivedAt = now,
  ): readonly Ip[] {
    const key = keyOf(offer);
    const known = this.#batches.get(key);
    const batch = known ?? this.#newBatch(offer, endpoint, arrivedAt);
    const accepted: Ip[] = [];
    const declined: Claim[] = [];
    for (const claim of offer.claims) {
      if (batch.pending.has(claim.ip) || batch.taken.has(claim.ip)) continue;
      const verdict = this.#pending.size >= INCOMING_LIMIT ? 'decline' : judge(claim);
      const isOver = now >= batch.expiresAt || this.#declined.get(key)?.has(claim.ip) === true;
      if (verdict === 'decline' || (verdict === 'accept' && isOver)) declined.push(claim);
      else if (verdict === 'accept') {
        this.#pending.get(claim.ip)?.pending.delete(claim.ip);
        batch.pending.add(claim.ip);
        this.#pending.set(claim.ip, batch);
        accepted.push(claim.ip);
      } else {
        batch.taken.set(claim.ip, verdict);
        batch.resendAt = now;
      }
    }
    if (declined.length > 0) this.#sendDeclined(batch, declined);
    if (batch.taken.size > 0 && known !== undefined) batch.resendAt = now;
    if (batch.pending.size + batch.taken.size > 0) this.#batches.set(key, batch);
    return accepted;
  }

  /** The addresses in a repeated offer for which this host has sent `taken`: the owner did not receive that. */
  missed(offer: HandOver): readonly Ip[] {
    const batch = this.#batches.get(keyOf(offer));
    if (batch === undefined || batch.tries === 0) return [];
    return offer.claims.map(({ ip }) => ip).filter((ip) => batch.taken.has(ip));
  }

  /** This host holds the address and has claimed it: tells the old owner. */
  held(claim: Claim, now: Instant): void {
    const batch = this.#pending.get(claim.ip);
    if (batch === undefined) return;
    this.#pending.delete(claim.ip);
    batch.pending.delete(claim.ip);
    batch.taken.set(claim.ip, claim);
    batch.tries = 0;
    const soon = batch.pending.size === 0 ? now : after(now, TAKEN_GATHER_MS);
    if (soon < batch.resendAt) batch.resendAt = soon;
  }

  /** This host cannot hold the address after all. It declines, and the owner, whose claim stands, asks the next heir. */
  decline(ip: Ip, standing: Claim | undefined): void {
    const batch = this.#pending.get(ip);
    this.forget(ip);
    if (batch === undefined || standing === undefined) return;
    this.#sendDeclined(batch, [standing]);
  }

  #sendDeclined(batch: Batch, claims: readonly Claim[]): void {
    const key = keyOf(batch);
    this.#declined.set(key, new Set([...(this.#declined.get(key) ?? []), ...claims.map(({ ip }) => ip)]));
    const [oldest] = this.#declined.size > DECLINED_LIMIT ? this.#declined.keys() : [];
    if (oldest !== undefined) this.#declined.delete(oldest);
    this.#send(batch.endpoint, this.#message('declined', batch.seq, claims));
  }

  /** Ends the hand-over of an address without a message: the owner knows, or is gone. */
  forget(ip: Ip): void {
    const batch = this.#pending.get(ip);
    if (batch === undefined) return;
    this.#pending.delete(ip);
    batch.pending.delete(ip);
    this.#forgetIfDone(batch);
  }

  /** The old owner has let go of all addresses taken with this batch. Returns them. */
  released(from: MemberName, seq: number): readonly Ip[] {
    const batch = this.#batches.get(keyOf({ from, seq }));
    if (batch === undefined) return [];
    const taken = [...batch.taken.keys()];
    batch.taken.clear();
    batch.resendAt = NEVER;
    this.#forgetIfDone(batch);
    return taken;
  }

  /** Returns accepted addresses that took too long: the owner is about to ask somebody else. */
  advance(now: Instant): readonly Ip[] {
    const late: Ip[] = [];
    for (const batch of [...this.#batches.values()]) {
      if (now >= batch.expiresAt) late.push(...batch.pending);
      if (now >= batch.resendAt) this.#sendTaken(batch, now);
    }
    return late;
  }

  deadline(): Instant {
    let first: Instant = NEVER;
    for (const { resendAt, expiresAt, pending } of this.#batches.values()) {
      if (resendAt < first) first = resendAt;
      if (pending.size > 0 && expiresAt < first) first = expiresAt;
    }
    return first;
  }

  #sendTaken(batch: Batch, now: Instant): void {
    batch.tries += 1;
    batch.resendAt = after(now, TAKEN_RETRY_MS);
    this.#send(batch.endpoint, this.#message('taken', batch.seq, [...batch.taken.values()]));
    if (batch.tries < TAKEN_TRIES) return;
    // Give up: gossip brings the claims as well, and failure detection handles an owner that hears nothing.
    batch.taken.clear();
    batch.resendAt = NEVER;
    this.#forgetIfDone(batch);
  }

  #forgetIfDone(batch: Batch): void {
    if (batch.pending.size + batch.taken.size === 0) this.#batches.delete(keyOf(batch));
  }

  #newBatch({ seq, from }: HandOver, endpoint: Endpoint, arrivedAt: Instant): Batch {
    // Expire before the owner's own timeout, so that two heirs never take the same address.
    const expiresAt = after(arrivedAt, this.#settings.handOverTimeoutMs * 0.8);
    const pending = new Set<Ip>();
    return { seq, from, endpoint, pending, taken: new Map(), expiresAt, resendAt: NEVER, tries: 0 };
  }

  #message(kind: HandOver['kind'], seq: number, claims: readonly Claim[]): HandOver {
    return { kind, from: this.#self, seq, claims };
  }
}

function keyOf({ from, seq }: { readonly from: MemberName; readonly seq: number }): string {
  return `${seq} ${from}`;
}
