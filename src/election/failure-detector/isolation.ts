import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { MIN_SEGMENT_SLOTS, type WatchTiming } from './watch-timing.ts';

/**
 * Whether this host still hears anybody on one segment: any peer, or a reference address.
 *
 *   alone ──first peer──► hearing ──silence──► asking ──isolationMs──► isolated
 *                            ▲ ◄──anybody────────┘                      │  ▲
 *                            ├──────────────anybody─────────────────────┘  │
 *                         unheard ──────────────patienceMs─────────────────┘
 *
 * alone: there has never been a peer, so hearing nobody means nothing.
 * unheard: the same, but others should be there. This host may be cut off, and asks its gateways.
 */

/** How often a host that has heard nobody asks its gateways. */
const GREET_EVERY_MS = 200;

export class Isolation {
  readonly #timing: WatchTiming;
  #heardAt: Instant;
  /** Since when nothing was heard, pauses of this host included; undefined when the silence is older than this object. */
  #silentSince: Instant | undefined;
  #hadPeers = false;
  #isolated = false;
  /** Since when this host expects others that it has never heard. Kept when it becomes isolated because of that. */
  #expectedSince: Instant | undefined;
  #greetAt: Instant = NEVER;
  #askAt: Instant = NEVER;
  #slots = 0;
  /** Whether this host has already put off calling itself isolated. It does so once per silence. */
  #hasWaited = false;
  #seekAt: Instant = NEVER;

  constructor(timing: WatchTiming, now: Instant) {
    this.#timing = timing;
    this.#heardAt = now;
    this.#silentSince = now;
  }

  get isolated(): boolean {
    return this.#isolated;
  }

  /** Whether nobody was ever heard, although somebody should have been. */
  get isNeverHeard(): boolean {
    return this.#expectedSince !== undefined;
  }

  get hadPeers(): boolean {
    return this.#hadPeers;
  }

  get heardAt(): Instant {
    return this.#heardAt;
  }

  /** If this ends an isolation, returns how long nothing was heard; infinite when that is unknown. */
  heard(peer: boolean, now: Instant): number | undefined {
    const silentMs = this.#silentSince === undefined ? Number.POSITIVE_INFINITY : now - this.#silentSince;
    this.#heardAt = now;
    this.#silentSince = now;
    this.#expectedSince = undefined;
    if (peer) this.#hadPeers = true;
    if (this.#slots > 0) this.#askNobody();
    if (!this.#isolated) return undefined;
    this.#isolated = false;
    return silentMs;
  }

  /** Isolated from the start, as the NIC had no carrier. */
  begin(): void {
    this.#hadPeers = true;
    this.#isolated = true;
    this.#silentSince = undefined;
  }

  /** Others should be there: `advance()` returns `greet` until one is heard. */
  expectPeers(now: Instant): void {
    this.#expectedSince = now;
    this.#greetAt = now;
  }

  /** This host was paused: count the silence from now. */
  woke(now: Instant): void {
    if (this.#isolated) return;
    this.#heardAt = now;
    this.#askNobody();
  }

  /** The last peer has left: silence is normal from now on. */
  leftAlone(): void {
    this.#expectedSince = undefined;
    this.#hadPeers = false;
    this.#isolated = false;
  }

  /** While isolated, `advance()` returns `seek` once, at that time. */
  seekAt(at: Instant): void {
    this.#seekAt = at;
  }

  /**
   * What to do now. `ask`: probe everybody who might answer. `isolated`, once: this host has become isolated. `seek`:
   * probe everybody who may be back. `greet`: ask the gateways.
   */
  advance(now: Instant): 'ask' | 'isolated' | 'seek' | 'greet' | undefined {
    if (this.#isolated) {
      if (now < this.#seekAt) return undefined;
      this.#seekAt = NEVER;
      return 'seek';
    }
    if (this.#expectedSince !== undefined) {
      if (now < this.#greetAt) return undefined;
      this.#greetAt = after(now, GREET_EVERY_MS);
      if (now - this.#expectedSince < this.#timing.patienceMs) return 'greet';
      this.begin();
      return 'isolated';
    }
    if (!this.#hadPeers) return undefined;
    if (now < after(this.#heardAt, this.#timing.isolationAskMs)) return undefined;
    // If this call comes late, an answer may still wait in a socket. Wait one more round: sockets are read before that.
    const isLate = now >= after(this.#askAt, this.#timing.everyMs);
    const isOver = now >= this.#endsAt && this.#slots >= MIN_SEGMENT_SLOTS;
    if (isOver && (this.#hasWaited || !isLate)) {
      this.#isolated = true;
      this.#askNobody();
      return 'isolated';
    }
    if (isOver) this.#hasWaited = true;
    if (this.#slots > 0 && now < this.#askAt) return undefined;
    this.#slots += 1;
    this.#askAt = after(now, this.#timing.everyMs);
    return 'ask';
  }

  /** When to ask again or to give up, once this host has begun to ask; NEVER before that. */
  get askedAt(): Instant {
    return this.#slots === 0 && this.#expectedSince === undefined ? NEVER : this.deadline();
  }

  deadline(): Instant {
    if (this.#isolated) return this.#seekAt;
    if (this.#expectedSince !== undefined) return this.#greetAt;
    if (!this.#hadPeers) return NEVER;
    if (this.#slots === 0) return after(this.#heardAt, this.#timing.isolationAskMs);
    return this.#slots >= MIN_SEGMENT_SLOTS ? earliest(this.#endsAt, this.#askAt) : this.#askAt;
  }

  /** When silence counts as isolation, if this host has asked at least MIN_SEGMENT_SLOTS times. */
  get #endsAt(): Instant {
    return this.#hasWaited ? this.#askAt : after(this.#heardAt, this.#timing.isolationMs);
  }

  #askNobody(): void {
    this.#slots = 0;
    this.#askAt = NEVER;
    this.#hasWaited = false;
  }
}
