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
 * offset. That also happens after `PROOF_VALID_MS`, because clocks drift. The hosts' clocks need not be synchronised, and forgetting
 * a session is always safe: it costs one round trip.
 */

export const REPLAY_WINDOW = 1_024;
/** A packet that may be older than this is not evidence of the sender's current state. */
export const LATE_MS = 500;
/** In this time, clocks that differ by 800 ppm drift by less than `MAX_PACKET_AGE_MS`. Worse clocks are challenged more often. */
export const PROOF_MS = 600_000;
/** A slower echo is useless, because all of the session's packets would count as too old. A new challenge is sent instead. */
const CHALLENGE_VALID_MS = LATE_MS;
const CHALLENGE_PAUSE_MS = 50;
/** One session for each member of the largest cluster. */
export const MAX_PROVEN = 4_096;
export const MAX_UNPROVEN = 1_024;
/** Limits on packets that await a proof. The per-session limit drops the oldest packet, and the global limit the newest. */
export const MAX_HELD_PER_SESSION = 8;
export const MAX_HELD = 2_048;

export type Arrival =
  | { readonly kind: 'fresh' | 'replayed' }
  /** The packet is queued until its session is proven. `challenge` must be sent, and is undefined if one was sent recently. */
  | { readonly kind: 'queued'; readonly challenge: Uint8Array | undefined };

type Session<Item> = {
  proven: boolean;
  heardAtMs: number;
  /** The highest packet number received. `window` has a bit for each of the last `REPLAY_WINDOW` numbers. */
  highest: number;
  readonly window: Uint32Array;
  provenAtMs: number;
  /** A lower bound on this host's clock minus the sender's session time. It gives an upper bound on a packet's age. */
  differenceMs: number;
  challenge: Uint8Array | undefined;
  /** The last challenge that the sender echoed. It may have been sent several times, and each copy gets an echo. */
  answered: Uint8Array | undefined;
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
  #held = 0;
  #lateCount = 0;

  /** `randomBytes` must be unpredictable. */
  constructor(randomBytes: () => Uint8Array) {
    this.#randomBytes = randomBytes;
  }

  get size(): { readonly proven: number; readonly unproven: number; readonly held: number } {
    return { proven: this.#proven.size, unproven: this.#unproven.size, held: this.#held };
  }

  /** The number of queued packets that were dropped as too old or on overflow. */
  get lateCount(): number {
    return this.#lateCount;
  }

  /** Whether this packet number has already been received. Check this before decrypting. */
  isReplay(id: string, number: number): boolean {
    const session = this.#find(id);
    return session !== undefined && isSeen(session, number);
  }

  /** Whether the packet number has left the replay window, so that a replay can no longer be detected. */
  isOutdated(id: string, number: number): boolean {
    const session = this.#find(id);
    return session !== undefined && number <= session.highest - REPLAY_WINDOW;
  }

  /** Whether an echo from the session is expected: for a pending challenge, or as a duplicate of the last echo. */
  isChallenged(id: string): boolean {
    const session = this.#find(id);
    return session?.challenge !== undefined || session?.answered !== undefined;
  }

  /** Records an authentic packet, and marks its number as used. */
  arrive(id: string, number: number, sentAtMs: number, item: Item, nowMs: number): Arrival {
    const session = this.#find(id) ?? this.#add(id, number);
    if (isSeen(session, number)) return REPLAYED;
    mark(session, number);
    session.heardAtMs = nowMs;
    const isProven = session.proven && nowMs - session.provenAtMs <= PROOF_MS;
    if (isProven && oldestMs(session, sentAtMs, nowMs) <= LATE_MS) return FRESH;
    session.proven = false;
    this.#hold(session, sentAtMs, item);
    return { kind: 'queued', challenge: this.#challenge(session, nowMs) };
  }

  /** Handles an echo. Returns the queued packets that are still recent, in order; undefined if the echo is invalid. */
  prove(id: string, number: number, sentAtMs: number, echo: Uint8Array, nowMs: number): Item[] | undefined {
    const session = this.#find(id);
    if (session === undefined || isSeen(session, number)) return undefined;
    mark(session, number);
    if (nowMs - session.challengedAtMs > CHALLENGE_VALID_MS) return undefined;
    const { challenge, answered } = session;
    if (answered !== undefined && isSame(answered, echo)) return [];
    if (challenge === undefined || !isSame(challenge, echo)) return undefined;
    session.challenge = undefined;
    session.answered = challenge;
    session.proven = true;
    session.heardAtMs = nowMs;
    session.provenAtMs = nowMs;
    session.differenceMs = session.challengedAtMs - sentAtMs;
    if (this.#unproven.delete(id)) this.#remember(id, session);
    return this.#release(session, nowMs);
  }

  #find(id: string): Session<Item> | undefined {
    return this.#proven.get(id) ?? this.#unproven.get(id);
  }

  #add(id: string, number: number): Session<Item> {
    if (this.#unproven.size >= MAX_UNPROVEN) this.#forgetOldestUnproven();
    const session: Session<Item> = {
      proven: false,
      heardAtMs: 0,
      highest: number - 1,
      // Mark all earlier numbers as used, because this host may have seen the session before and evicted it.
      window: new Uint32Array(REPLAY_WINDOW / 32).fill(0xffff_ffff),
      provenAtMs: 0,
      differenceMs: Number.POSITIVE_INFINITY,
      challenge: undefined,
      answered: undefined,
      challengedAtMs: 0,
      challengeSentAtMs: 0,
      held: [],
    };
    this.#unproven.set(id, session);
    return session;
  }

  #forgetOldestUnproven(): void {
    for (const [id, session] of this.#unproven) {
      this.#drop(session);
      this.#unproven.delete(id);
      return;
    }
  }

  #remember(id: string, session: Session<Item>): void {
    if (this.#proven.size >= MAX_PROVEN) this.#forgetQuietest();
    this.#proven.set(id, session);
  }

  #forgetQuietest(): void {
    let quietest: string | undefined;
    let heardAtMs = Number.POSITIVE_INFINITY;
    for (const [id, session] of this.#proven) {
      if (session.heardAtMs >= heardAtMs) continue;
      quietest = id;
      heardAtMs = session.heardAtMs;
    }
    if (quietest === undefined) return;
    const session = this.#proven.get(quietest);
    if (session !== undefined) this.#drop(session);
    this.#proven.delete(quietest);
  }

  #drop(session: Session<Item>): void {
    this.#held -= session.held.length;
    this.#lateCount += session.held.length;
    session.held = [];
  }

  #hold(session: Session<Item>, sentAtMs: number, item: Item): void {
    if (session.held.length >= MAX_HELD_PER_SESSION) {
      session.held.shift();
      this.#held--;
      this.#lateCount++;
    }
    if (this.#held >= MAX_HELD) {
      this.#lateCount++;
      return;
    }
    session.held.push({ sentAtMs, item });
    this.#held++;
  }

  /** Repeats the same challenge while it is valid, so that a slow echo of an earlier copy still counts. */
  #challenge(session: Session<Item>, nowMs: number): Uint8Array | undefined {
    if (session.challenge === undefined || nowMs - session.challengedAtMs > CHALLENGE_VALID_MS) {
      session.challenge = this.#randomBytes();
      session.challengedAtMs = nowMs;
    } else if (nowMs - session.challengeSentAtMs < CHALLENGE_PAUSE_MS) return undefined;
    session.challengeSentAtMs = nowMs;
    return session.challenge;
  }

  #release(session: Session<Item>, nowMs: number): Item[] {
    const { held } = session;
    session.held = [];
    this.#held -= held.length;
    const released = held.filter(({ sentAtMs }) => oldestMs(session, sentAtMs, nowMs) <= LATE_MS);
    this.#lateCount += held.length - released.length;
    return released.map(({ item }) => item);
  }
}

/** An upper bound on the packet's age. */
function oldestMs<Item>(session: Session<Item>, sentAtMs: number, nowMs: number): number {
  const differenceMs = nowMs - sentAtMs;
  // An offset below the lower bound means that the clocks have drifted, so lower the bound.
  session.differenceMs = Math.min(session.differenceMs, differenceMs);
  return differenceMs - session.differenceMs;
}

function isSame(left: Uint8Array, right: Uint8Array): boolean {
  return left.length === right.length && left.every((byte, index) => byte === right[index]);
}

function isSeen<Item>(session: Session<Item>, number: number): boolean {
  if (number > session.highest) return false;
  if (number <= session.highest - REPLAY_WINDOW) return true;
  const word = session.window[(number % REPLAY_WINDOW) >>> 5] ?? 0;
  return (word & (1 << (number & 31))) !== 0;
}

function mark<Item>(session: Session<Item>, number: number): void {
  const { window } = session;
  if (number > session.highest) {
    // Slide the window. The skipped packet numbers have not been received yet, so clear their bits.
    if (number - session.highest >= REPLAY_WINDOW) window.fill(0);
    else for (let next = session.highest + 1; next < number; next++) clear(window, next);
    session.highest = number;
  }
  const at = (number % REPLAY_WINDOW) >>> 5;
  window[at] = (window[at] ?? 0) | (1 << (number & 31));
}

function clear(window: Uint32Array, number: number): void {
  const at = (number % REPLAY_WINDOW) >>> 5;
  window[at] = (window[at] ?? 0) & ~(1 << (number & 31));
}
