/**
 * Decides which authentic packets are new: neither replayed nor delayed by somebody on the path.
 *
 * Each process seals its packets in a session of its own, which is a random number, and numbers them. This host holds the first
 * packets of an unknown session until that session has proven that it is live, by sending back a random number (the challenge):
 *
 *   unknown ──packet──► held, challenged ──its echo──► proven ──late packet──► held, challenged
 *
 * In a proven session each packet number counts once, within a window. Each packet also has the sender's time since the
 * session began. The echo was sent after its challenge, which bounds the difference between both clocks, and so the age
 * of each packet. If a packet may be older than LATE_MS, somebody has delayed it, or one of the hosts was paused. Then
 * the session has to prove itself again, which measures the difference anew. It also does so every PROOF_MS, because
 * clocks drift.
 * No clock is ever compared with another host's. It is always safe to forget a session: that costs a round trip.
 */

export const REPLAY_WINDOW = 1_024;
/** A packet that may be older than this says nothing about now. */
export const LATE_MS = 500;
/**
 * How long a proof counts. In this time clocks that differ by 800 ppm drift apart by less than LATE_MS. Sessions with
 * worse clocks prove themselves more often.
 */
export const PROOF_MS = 600_000;
/** An echo that takes longer proves nothing, because all packets would be late. This host then sends a new challenge. */
const CHALLENGE_VALID_MS = LATE_MS;
const CHALLENGE_PAUSE_MS = 50;
/** One for each member that there can be. */
export const MAX_PROVEN = 4_096;
export const MAX_UNPROVEN = 1_024;
/** Limits of packets that wait for a proof: for one session, which drops its oldest, and for all, where the new one is dropped. */
export const MAX_HELD_PER_SESSION = 8;
export const MAX_HELD = 2_048;

export type Arrival =
  | { readonly kind: 'fresh' | 'replayed' }
  /** Held until the session proves itself. Send it the challenge; undefined when one was just sent. */
  | { readonly kind: 'held'; readonly challenge: Uint8Array | undefined };

type Session<Item> = {
  proven: boolean;
  heardAtMs: number;
  /** The highest packet number, and a bit for each of the REPLAY_WINDOW numbers up to it. */
  highest: number;
  readonly window: Uint32Array;
  provenAtMs: number;
  /** The least difference that this host's clock and the sender's can have. It shows how old a packet can be at most. */
  differenceMs: number;
  challenge: Uint8Array | undefined;
  /** The challenge that it answered last. It may have been sent more than once, and each copy gets an echo. */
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

  /** `randomBytes` gives a number that nobody can guess. */
  constructor(randomBytes: () => Uint8Array) {
    this.#randomBytes = randomBytes;
  }

  get size(): { readonly proven: number; readonly unproven: number; readonly held: number } {
    return { proven: this.#proven.size, unproven: this.#unproven.size, held: this.#held };
  }

  /** Packets that were held and turned out to be late, or had no room. */
  get lateCount(): number {
    return this.#lateCount;
  }

  /** Whether a packet of that number has come already. Ask this before decrypting the packet. */
  isReplay(id: string, number: number): boolean {
    const session = this.#find(id);
    return session !== undefined && isSeen(session, number);
  }

  /** Whether the number has left the window, so that this host no longer knows whether such a packet has come. */
  isOutdated(id: string, number: number): boolean {
    const session = this.#find(id);
    return session !== undefined && number <= session.highest - REPLAY_WINDOW;
  }

  /** Whether this host waits for an echo of the session, or may get another copy of its last one. */
  isChallenged(id: string): boolean {
    const session = this.#find(id);
    return session?.challenge !== undefined || session?.answered !== undefined;
  }

  /** Takes an authentic packet. Its number counts as used from now on. */
  arrive(id: string, number: number, sentAtMs: number, item: Item, nowMs: number): Arrival {
    const session = this.#find(id) ?? this.#add(id, number);
    if (isSeen(session, number)) return REPLAYED;
    mark(session, number);
    session.heardAtMs = nowMs;
    const isProven = session.proven && nowMs - session.provenAtMs <= PROOF_MS;
    if (isProven && oldestMs(session, sentAtMs, nowMs) <= LATE_MS) return FRESH;
    session.proven = false;
    this.#hold(session, sentAtMs, item);
    return { kind: 'held', challenge: this.#challenge(session, nowMs) };
  }

  /**
   * The session sent back `echo`. Returns the held packets that are not late, in their order; undefined
   * when the echo proves nothing.
   */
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
      // Count all earlier numbers as used: this host may have known the session before, and forgotten it.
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

  /** Repeats the same challenge while it is valid, so that a slow echo to an earlier copy counts. */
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

/** How old the packet can be at most, in ms. */
function oldestMs<Item>(session: Session<Item>, sentAtMs: number, nowMs: number): number {
  const differenceMs = nowMs - sentAtMs;
  // A smaller difference than the least one means that the clocks have drifted.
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
    // The numbers in between enter the window in place of those that leave it. No packet of theirs has come yet.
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
