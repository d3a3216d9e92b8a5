import { after, type Instant, NEVER } from '../../lib/time.ts';
import type { Effect } from '../effects.ts';
import type { Endpoint, MemberName, PulseKey, SegmentKey } from '../types.ts';
import { type AdvertisedLifetime, isAsAdvertised } from '../wire/lifetime.ts';
import type { Heartbeat, PingRequest } from '../wire/message.ts';
import type { ClaimDigests, DetectorOptions } from './detector-types.ts';

/** The first sequence number of the failure detector's ping-requests. It is above all of SWIM's, so that acks are unambiguous. */
export const FIRST_PING_SEQ = 2 ** 40;

/** Builds and sends this host's heartbeats, with one sequence number space for all subnets. */
export class HeartbeatSender {
  readonly name: MemberName;
  readonly #out: Effect[];
  readonly #digests: ClaimDigests;
  readonly #lifetimeLeftMs: DetectorOptions['lifetimeLeftMs'];
  readonly #lifetimeMs: () => number;
  readonly #incarnation: () => number;
  readonly #pulseKey: PulseKey | undefined;
  /** The last heartbeat's sequence number. Starts at random, so that replies to an earlier lbd process do not match. */
  #lastSeq: number;
  #lastPingSeq = FIRST_PING_SEQ;
  /** This host's incarnation, as sent in its last heartbeat. */
  #advertisedIncarnation = 0;
  #advertisedLifetime: AdvertisedLifetime | undefined;
  /** The first heartbeat that carried this host's current incarnation and VIP expiry time. */
  #advertisedSinceSeq = 0;

  constructor(options: DetectorOptions) {
    this.name = options.name;
    this.#out = options.out;
    this.#digests = options.digests;
    this.#lifetimeLeftMs = options.lifetimeLeftMs;
    this.#lifetimeMs = options.lifetimeMs;
    this.#incarnation = options.incarnation;
    this.#pulseKey = options.pulseKey;
    this.#lastSeq = 1 + Math.floor(options.random() * 2 ** 30);
  }

  get seq(): number {
    return this.#lastSeq;
  }

  /** The hash of all VIP claims known here, which heartbeats carry. */
  get tableDigest(): number {
    return this.#digests.table();
  }

  /** Whether `seq` belongs to one of the failure detector's ping-requests, pending or not. */
  isOwnPingSeq(seq: number): boolean {
    return seq > FIRST_PING_SEQ && seq <= this.#lastPingSeq;
  }

  nextPingSeq(): number {
    this.#lastPingSeq += 1;
    return this.#lastPingSeq;
  }

  /** Whether a peer that has acknowledged heartbeat `seq` knows this host's current incarnation, and when its VIPs expire. */
  hasAdvertised(seq: number, now: Instant): boolean {
    this.#noteUnsentChanges(now);
    return seq >= this.#advertisedSinceSeq;
  }

  #noteUnsentChanges(now: Instant): void {
    const isLifetimeKnown = isAsAdvertised(
      this.#lifetimeEndsAt(now),
      this.#advertisedLifetime,
      this.#lifetimeMs(),
      now,
    );
    if (this.#incarnation() !== this.#advertisedIncarnation || !isLifetimeKnown)
      this.#advertisedSinceSeq = this.#lastSeq + 1;
  }

  #lifetimeEndsAt(now: Instant): Instant | undefined {
    const leftMs = this.#lifetimeLeftMs(now);
    return leftMs === 0 ? undefined : after(now, leftMs ?? NEVER);
  }

  /** Builds the next heartbeat to `peer`. `peerSeq`, `gapMs` and `peerClaimsDigest` describe the peer's last heartbeat to this host. */
  build(
    segment: SegmentKey,
    peer: MemberName,
    peerSeq: number,
    gapMs: number,
    peerClaimsDigest: number | undefined,
    urgent: boolean,
    isolated: boolean,
    now: Instant,
  ): Heartbeat {
    this.#noteUnsentChanges(now);
    const endsAt = this.#lifetimeEndsAt(now);
    this.#advertisedIncarnation = this.#incarnation();
    this.#advertisedLifetime = endsAt && { endsAt, at: now };
    this.#lastSeq += 1;
    return {
      kind: 'heartbeat',
      from: this.name,
      incarnation: this.#incarnation(),
      segment,
      seq: this.#lastSeq,
      ackSeq: peerSeq,
      gapMs,
      urgent,
      isolated,
      claimsMatch: peerClaimsDigest !== undefined && this.#digests.of(peer) === peerClaimsDigest,
      ownDigest: this.#digests.own(),
      tableDigest: this.#digests.table(),
      lifetimeLeftMs: this.#lifetimeLeftMs(now),
    };
  }

  send(to: Endpoint, segment: SegmentKey, message: Heartbeat | PingRequest): void {
    this.#out.push({ kind: 'send', to, message, segment });
  }

  /** Sends the key that signs our pulse (liveness) packets, if there is one. `wantsReply` requests the peer's key in return. */
  sendPulseKey(to: Endpoint, segment: SegmentKey, wantsReply: boolean): void {
    if (this.#pulseKey === undefined) return;
    const message = { kind: 'pulse-key', from: this.name, key: this.#pulseKey, wantsReply } as const;
    this.#out.push({ kind: 'send', to, message, segment });
  }

  emit(effect: Effect): void {
    this.#out.push(effect);
  }
}
