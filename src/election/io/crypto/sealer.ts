/**
 * Encrypts (seals) and decrypts (opens) gossip datagrams. The payload is the sender's session time (4 bytes, ms) and the message. An
 * anti-replay challenge instead has 8 random bytes and a session ID, and its echo returns the random bytes. See `Sessions`.
 */

import { randomBytes } from 'node:crypto';
import { RecentSet } from '../../../lib/recent-set.ts';
import {
  additionalDataOf,
  type Envelope,
  HEADER_BYTES,
  nonceOf,
  type PacketKind,
  type RejectReason,
  SESSION_BYTES,
  SESSION_OFFSET,
  TAG_BYTES,
} from './envelope.ts';
import { Sessions } from './sessions.ts';

const TIME_BYTES = 4;
/** The bytes that encryption adds to a gossip message: header, timestamp and authentication tag. */
export const PACKET_OVERHEAD_BYTES = HEADER_BYTES + TIME_BYTES + TAG_BYTES;
/** The longest payload that fits into one UDP datagram. */
const MAX_PACKET_BYTES = 65_507;
const ECHO_BYTES = 8;
/** This host switches to a new session ID before its 32-bit packet number or timestamp overflows. */
const MAX_PACKET_NUMBER = 0xffff_fff0;
const MAX_SESSION_MS = 2 ** 31;
/** The rate limit for replies (echoes) to anti-replay challenges. It allows all members to start at once. */
const MAX_ECHOES_PER_SECOND = 2_000;
/** How many received challenges are remembered, to reject replays of them. Twice as many as all members can send in a second. */
const MAX_CACHED_CHALLENGES = 4_096;

export type OpenResult<Context> =
  | { readonly kind: 'fresh'; readonly body: Uint8Array }
  /** The packet could be a replay, so it is queued until its sender echoes a random challenge. `reply` is that challenge. */
  | { readonly kind: 'queued'; readonly reply: Uint8Array | undefined }
  /** The sender asks this host to prove that its packets are not replays. `reply` is the echo of the challenge, to send back. */
  | { readonly kind: 'challenged'; readonly reply: Uint8Array }
  /** The sender has echoed our challenge, so its packets are not replays. `queued` has those that were waiting, in order. */
  | { readonly kind: 'proven'; readonly queued: readonly QueuedMessage<Context>[] }
  | { readonly kind: 'refused'; readonly why: RejectReason };

export type QueuedMessage<Context> = { readonly body: Uint8Array; readonly context: Context };

const REFUSED: Readonly<Record<RejectReason, OpenResult<never>>> = {
  size: { kind: 'refused', why: 'size' },
  version: { kind: 'refused', why: 'version' },
  sealing: { kind: 'refused', why: 'sealing' },
  label: { kind: 'refused', why: 'label' },
  key: { kind: 'refused', why: 'key' },
  forged: { kind: 'refused', why: 'forged' },
  own: { kind: 'refused', why: 'own' },
  replayed: { kind: 'refused', why: 'replayed' },
  unasked: { kind: 'refused', why: 'unasked' },
  flood: { kind: 'refused', why: 'flood' },
};

export class Sealer<Context> {
  readonly #envelope: Envelope;
  readonly #nowMs: () => number;
  readonly #sessions = new Sessions<QueuedMessage<Context>>(() => randomBytes(ECHO_BYTES));
  #session = randomBytes(SESSION_BYTES);
  #sessionId = sessionIdOf(this.#session, 0);
  #sessionStartMs: number;
  #packetNumber = 0;
  /** Recently received anti-replay challenges, by session ID and packet number, so that each gets only one reply. */
  readonly #seenChallenges = new RecentSet<string>(MAX_CACHED_CHALLENGES);
  #echoWindowStartMs = 0;
  #echoesInWindow = 0;

  /** `nowMs` must be a monotonic clock. */
  constructor(envelope: Envelope, nowMs: () => number) {
    this.#envelope = envelope;
    this.#nowMs = nowMs;
    this.#sessionStartMs = nowMs();
  }

  get sessions(): { readonly proven: number; readonly unproven: number; readonly held: number } {
    return this.#sessions.size;
  }

  /** The number of authentic packets that were dropped as too old. */
  get droppedCount(): number {
    return this.#sessions.droppedCount;
  }

  seal(body: Uint8Array): Uint8Array {
    return this.#seal('data', body);
  }

  /** Decrypts a packet; never throws. A packet that may be a replay is queued with `context`, and returned once its sender is verified. */
  open(packet: Buffer, context: Context): OpenResult<Context> {
    if (packet.length > MAX_PACKET_BYTES) return REFUSED.size;
    const header = this.#envelope.readHeader(packet);
    if (typeof header === 'string') return REFUSED[header];
    if (header.kind === 'stream' || header.kind === 'pulse') return REFUSED.version;
    const id = sessionIdOf(packet, SESSION_OFFSET);
    if (id === this.#sessionId) return REFUSED.own;
    const { kind, number } = header;
    const rejectReason = this.#checkBeforeDecrypting(kind, id, number);
    if (rejectReason !== undefined) return REFUSED[rejectReason];
    const key = this.#envelope.keyIndexOf(packet);
    if (key === undefined) return REFUSED.forged;
    const sealed = packet.subarray(HEADER_BYTES);
    const plain = this.#envelope.decrypt(key, nonceOf(packet), additionalDataOf(packet), sealed);
    if (plain === undefined) return REFUSED.forged;
    if (plain.length < TIME_BYTES) return REFUSED.size;
    const sentAtMs = plain.readUInt32BE(0);
    const body = plain.subarray(TIME_BYTES);
    if (kind === 'data') return this.#openData(id, number, sentAtMs, { body, context });
    if (kind === 'challenge') return this.#echoChallenge(challengeKey(id, number), body);
    if (body.length !== ECHO_BYTES) return REFUSED.size;
    const queued = this.#sessions.receiveEcho(id, number, sentAtMs, body, this.#nowMs());
    return queued === undefined ? REFUSED.unasked : { kind: 'proven', queued };
  }

  /** Rejects replays before decryption, so that they cost almost nothing. Returns undefined if the packet should be decrypted. */
  #checkBeforeDecrypting(kind: PacketKind, id: string, number: number): RejectReason | undefined {
    if (kind === 'challenge') {
      // A replayed challenge may have dropped out of the cache, so also reject packet numbers that are older than the replay window.
      const isReplay =
        this.#seenChallenges.has(challengeKey(id, number)) || this.#sessions.isOutdated(id, number);
      return isReplay ? 'replayed' : undefined;
    }
    if (this.#sessions.isReplay(id, number)) return 'replayed';
    return kind === 'echo' && !this.#sessions.isChallenged(id) ? 'unasked' : undefined;
  }

  #openData(id: string, number: number, sentAtMs: number, item: QueuedMessage<Context>): OpenResult<Context> {
    const freshness = this.#sessions.recordPacket(id, number, sentAtMs, item, this.#nowMs());
    switch (freshness.kind) {
      case 'fresh':
        return { kind: 'fresh', body: item.body };
      case 'replayed':
        return REFUSED.replayed;
      case 'queued': {
        const { challenge } = freshness;
        if (challenge === undefined) return { kind: 'queued', reply: undefined };
        const session = Buffer.from(id, 'latin1');
        return { kind: 'queued', reply: this.#seal('challenge', Buffer.concat([challenge, session])) };
      }
    }
  }

  /** Echoes an anti-replay challenge for this host's current session. Remembers the challenge, so that a replay gets no second echo. */
  #echoChallenge(key: string, body: Buffer): OpenResult<Context> {
    if (body.length !== ECHO_BYTES + SESSION_BYTES) return REFUSED.size;
    this.#seenChallenges.add(key);
    if (sessionIdOf(body, ECHO_BYTES) !== this.#sessionId) return REFUSED.replayed;
    const nowMs = this.#nowMs();
    if (nowMs - this.#echoWindowStartMs >= 1_000) {
      this.#echoWindowStartMs = nowMs;
      this.#echoesInWindow = 0;
    }
    if (this.#echoesInWindow >= MAX_ECHOES_PER_SECOND) return REFUSED.flood;
    this.#echoesInWindow++;
    return { kind: 'challenged', reply: this.#seal('echo', body.subarray(0, ECHO_BYTES)) };
  }

  #seal(kind: PacketKind, body: Uint8Array): Uint8Array {
    const nowMs = this.#nowMs();
    if (this.#packetNumber >= MAX_PACKET_NUMBER || nowMs - this.#sessionStartMs >= MAX_SESSION_MS) {
      this.#renewSession(nowMs);
    }
    this.#packetNumber++;
    const header = Buffer.allocUnsafe(HEADER_BYTES);
    this.#envelope.writeHeader(header, kind, this.#session, this.#packetNumber);
    const time = Buffer.allocUnsafe(TIME_BYTES);
    time.writeUInt32BE(Math.floor(nowMs - this.#sessionStartMs), 0);
    const sealed = this.#envelope.encrypt(nonceOf(header), additionalDataOf(header), [time, body]);
    const packet = Buffer.concat([header, ...sealed]);
    this.#envelope.writeChecksum(packet);
    return packet;
  }

  #renewSession(nowMs: number): void {
    this.#session = randomBytes(SESSION_BYTES);
    this.#sessionId = sessionIdOf(this.#session, 0);
    this.#sessionStartMs = nowMs;
    this.#packetNumber = 0;
  }
}

function sessionIdOf(bytes: Buffer, at: number): string {
  return bytes.toString('latin1', at, at + SESSION_BYTES);
}

function challengeKey(id: string, number: number): string {
  return `${id}${number}`;
}
