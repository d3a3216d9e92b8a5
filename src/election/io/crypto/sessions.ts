/**
 * Replay and delay protection for authentic gossip packets.
 *
 * Each process has a random session ID and numbers its packets. The first packets of an unknown session are queued until the sender
 * proves that it is live, by echoing a random challenge:
 *
 *   unknown ──packet──► queued, challenged ──echo──► proven ──late packet──► queued, challenged
 *
 * A proven session may use each packet number once, within a window. Each packet also carries the sender's time since the session
 * began. The echo was sent after the challenge, which bounds the offset between the two clocks, and so each packet's age. A packet
 * that may be older than `MAX_PACKET_AGE_MS` was delayed, or a host stalled, so the session is challenged again to re-measure the
 * offset. That also happens after `RECHALLENGE_AFTER_MS`, because clocks drift. The hosts' clocks need not be synchronised, and forgetting
 * a session is always safe: it costs one round trip.
 */

export const REPLAY_WINDOW = 1_024;
/** The age limit for gossip packets. An older packet is not delivered, because it could misstate the sender's current state. */
export const MAX_PACKET_AGE_MS = 500;
/** How often a sender's clock offset is measured again. In this time, a drift of 800 ppm stays below `MAX_PACKET_AGE_MS`. */
export const RECHALLENGE_AFTER_MS = 600_000;
/** The timeout for the reply to an anti-replay challenge. A slower reply would make all of the sender's packets seem too old. */
const CHALLENGE_VALID_MS = MAX_PACKET_AGE_MS;
const MIN_CHALLENGE_INTERVAL_MS = 50;
/** The most senders' sessions that have passed the anti-replay challenge: one for each member of the largest cluster. */
export const MAX_PROVEN_SESSIONS = 4_096;
export const MAX_UNPROVEN_SESSIONS = 1_024;
/** Limits on packets queued until their sender passes the anti-replay challenge. A full session queue drops its oldest packet. */
export const MAX_QUEUED_PER_SESSION = 8;
export const MAX_QUEUED_PACKETS = 2_048;

export type PacketFreshness =
  | { readonly kind: 'fresh' | 'replayed' }
  /** The packet is queued until its sender echoes a challenge. Send `challenge`, which is undefined if one was sent recently. */
  | { readonly kind: 'queued'; readonly challenge: Uint8Array | undefined };

type Session<Item> = {
  proven: boolean;
  lastSeenMs: number;
  /** The highest packet number received in this session. */
  highestNumber: number;
  readonly window: Uint32Array;
  provenAtMs: number;
  /** A lower bound on this host's clock minus the sender's session time. It gives an upper bound on a packet's age. */
  clockOffsetMs: number;
  challenge: Uint8Array | undefined;
  /** The last challenge that the sender echoed. It may have been sent several times, and each copy gets an echo. */
  lastEchoed: Uint8Array | undefined;
  challengedAtMs: number;
  challengeSentAtMs: number;
  held: { readonly sentAtMs: number; readonly item: Item }[];
};

const FRESH = { kind: 'fresh' } as const;
const REPLAYED = { kind: 'replayed' } as const;

export class Sessions<Item> {
  readonly #randomBytes: () => Uint8Array;
  readonly #proven = new Map<string, Session<Item>>();
  readonly #unproven = new Map<string, Session<Item>>();
  #queuedCount = 0;
  #droppedFromQueueCount = 0;

  /** `randomBytes` must be unpredictable. */
  constructor(randomBytes: () => Uint8Array) {
    this.#randomBytes = randomBytes;
  }

  get size(): { readonly proven: number; readonly unproven: number; readonly held: number } {
    return { proven: this.#proven.size, unproven: this.#unproven.size, held: this.#queuedCount };
  }

  /** The number of packets dropped while their sender's anti-replay challenge was pending: too old, or the queue was full. */
  get droppedCount(): number {
    return this.#droppedFromQueueCount;
  }

  /** Whether this packet number has already been received. Check this before decrypting. */
  isReplay(id: string, number: number): boolean {
    const session = this.#findSession(id);
    return session !== undefined && isSeen(session, number);
  }

  /** Whether the packet number is older than the replay window. Such a packet may or may not be a replay. */
  isOutdated(id: string, number: number): boolean {
    const session = this.#findSession(id);
    return session !== undefined && number <= session.highestNumber - REPLAY_WINDOW;
  }

  /** Whether this host has sent the session an anti-replay challenge. Stays true after the echo, because duplicates may follow. */
  isChallenged(id: string): boolean {
    const session = this.#findSession(id);
    return session?.challenge !== undefined || session?.lastEchoed !== undefined;
  }

  /** Records an authentic packet's number, and decides whether the packet is fresh, a replay, or must wait for a challenge. */
  recordPacket(id: string, number: number, sentAtMs: number, item: Item, nowMs: number): PacketFreshness {
    const session = this.#findSession(id) ?? this.#addSession(id, number);
    if (isSeen(session, number)) return REPLAYED;
    markSeen(session, number);
    session.lastSeenMs = nowMs;
    const isProven = session.proven && nowMs - session.provenAtMs <= RECHALLENGE_AFTER_MS;
    if (isProven && maxAgeMs(session, sentAtMs, nowMs) <= MAX_PACKET_AGE_MS) return FRESH;
    session.proven = false;
    this.#enqueue(session, sentAtMs, item);
    return { kind: 'queued', challenge: this.#challengeToSend(session, nowMs) };
  }

  /** Handles the echo of a challenge. Returns the session's queued packets that are still recent; undefined if the echo is invalid. */
  receiveEcho(
    id: string,
    number: number,
    sentAtMs: number,
    echo: Uint8Array,
    nowMs: number,
  ): Item[] | undefined {
    const session = this.#findSession(id);
    if (session === undefined || isSeen(session, number)) return undefined;
    markSeen(session, number);
    if (nowMs - session.challengedAtMs > CHALLENGE_VALID_MS) return undefined;
    const { challenge, lastEchoed } = session;
    if (lastEchoed !== undefined && isSame(lastEchoed, echo)) return [];
    if (challenge === undefined || !isSame(challenge, echo)) return undefined;
    session.challenge = undefined;
    session.lastEchoed = challenge;
    session.proven = true;
    session.lastSeenMs = nowMs;
    session.provenAtMs = nowMs;
    session.clockOffsetMs = session.challengedAtMs - sentAtMs;
    if (this.#unproven.delete(id)) this.#addProven(id, session);
    return this.#releaseQueued(session, nowMs);
  }

  #findSession(id: string): Session<Item> | undefined {
    return this.#proven.get(id) ?? this.#unproven.get(id);
  }

  #addSession(id: string, number: number): Session<Item> {
    if (this.#unproven.size >= MAX_UNPROVEN_SESSIONS) this.#evictOldestUnproven();
    const session: Session<Item> = {
      proven: false,
      lastSeenMs: 0,
      highestNumber: number - 1,
      // Treat all earlier packet numbers as received, because this host may have seen the session before and evicted it.
      window: new Uint32Array(REPLAY_WINDOW / 32).fill(0xffff_ffff),
      provenAtMs: 0,
      clockOffsetMs: Number.POSITIVE_INFINITY,
      challenge: undefined,
      lastEchoed: undefined,
      challengedAtMs: 0,
      challengeSentAtMs: 0,
      held: [],
    };
    this.#unproven.set(id, session);
    return session;
  }

  #evictOldestUnproven(): void {
    for (const [id, session] of this.#unproven) {
      this.#dropQueued(session);
      this.#unproven.delete(id);
      return;
    }
  }

  #addProven(id: string, session: Session<Item>): void {
    if (this.#proven.size >= MAX_PROVEN_SESSIONS) this.#evictLeastRecent();
    this.#proven.set(id, session);
  }

  #evictLeastRecent(): void {
    let leastRecentId: string | undefined;
    let lastSeenMs = Number.POSITIVE_INFINITY;
    for (const [id, session] of this.#proven) {
      if (session.lastSeenMs >= lastSeenMs) continue;
      leastRecentId = id;
      lastSeenMs = session.lastSeenMs;
    }
    if (leastRecentId === undefined) return;
    const session = this.#proven.get(leastRecentId);
    if (session !== undefined) this.#dropQueued(session);
    this.#proven.delete(leastRecentId);
  }

  #dropQueued(session: Session<Item>): void {
    this.#queuedCount -= session.held.length;
    this.#droppedFromQueueCount += session.held.length;
    session.held = [];
  }

  #enqueue(session: Session<Item>, sentAtMs: number, item: Item): void {
    if (session.held.length >= MAX_QUEUED_PER_SESSION) {
      session.held.shift();
      this.#queuedCount--;
      this.#droppedFromQueueCount++;
    }
    if (this.#queuedCount >= MAX_QUEUED_PACKETS) {
      this.#droppedFromQueueCount++;
      return;
    }
    session.held.push({ sentAtMs, item });
    this.#queuedCount++;
  }

  /** Returns the anti-replay challenge to send now, if any. Retries reuse it until it expires, so that a slow echo still counts. */
  #challengeToSend(session: Session<Item>, nowMs: number): Uint8Array | undefined {
    if (session.challenge === undefined || nowMs - session.challengedAtMs > CHALLENGE_VALID_MS) {
      session.challenge = this.#randomBytes();
      session.challengedAtMs = nowMs;
    } else if (nowMs - session.challengeSentAtMs < MIN_CHALLENGE_INTERVAL_MS) return undefined;
    session.challengeSentAtMs = nowMs;
    return session.challenge;
  }

  #releaseQueued(session: Session<Item>, nowMs: number): Item[] {
    const { held } = session;
    session.held = [];
    this.#queuedCount -= held.length;
    const released = held.filter(({ sentAtMs }) => maxAgeMs(session, sentAtMs, nowMs) <= MAX_PACKET_AGE_MS);
    this.#droppedFromQueueCount += held.length - released.length;
    return released.map(({ item }) => item);
  }
}

/** An upper bound on the packet's age. */
function maxAgeMs<Item>(session: Session<Item>, sentAtMs: number, nowMs: number): number {
  const clockOffsetMs = nowMs - sentAtMs;
  // If this packet seems to have a negative age, the clocks have drifted. Lower the offset so that its age is 0.
  session.clockOffsetMs = Math.min(session.clockOffsetMs, clockOffsetMs);
  return clockOffsetMs - session.clockOffsetMs;
}

function isSame(left: Uint8Array, right: Uint8Array): boolean {
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}

function isSeen<Item>(session: Session<Item>, number: number): boolean {
  if (number > session.highestNumber) return false;
  if (number <= session.highestNumber - REPLAY_WINDOW) return true;
  const word = session.window[(number % REPLAY_WINDOW) >>> 5] ?? 0;
  return (word & (1 << (number & 31))) !== 0;
}

function markSeen<Item>(session: Session<Item>, number: number): void {
  const { window } = session;
  if (number > session.highestNumber) {
    // Slide the window. The skipped packet numbers have not been received yet, so clear their bits.
    if (number - session.highestNumber >= REPLAY_WINDOW) window.fill(0);
    else for (let next = session.highestNumber + 1; next < number; next++) markUnseen(window, next);
    session.highestNumber = number;
  }
  const at = (number % REPLAY_WINDOW) >>> 5;
  window[at] = (window[at] ?? 0) | (1 << (number & 31));
}

function markUnseen(window: Uint32Array, number: number): void {
  const at = (number % REPLAY_WINDOW) >>> 5;
  window[at] = (window[at] ?? 0) & ~(1 << (number & 31));
}
