import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { MIN_SEGMENT_SLOTS, type WatchTiming } from './watch-timing.ts';

/**
 * Detects that this host receives nothing on a segment, from any peer or reference address (such as a gateway).
 *
 *   alone ──first peer──► receiving ──silence──► probing ──isolationMs──► isolated
 *                            ▲ ◄──any packet───────┘                       │  ▲
 *                            ├──────────────any packet─────────────────────┘  │
 *                         unheard ──────────firstPeerTimeoutMs────────────────┘
 *
 * alone: there has never been a peer, so silence is normal. unheard: peers are expected but none was seen, so this host probes its gateways.
 */

/** How often a host that has not seen any peer yet probes its gateways. */
const GREET_EVERY_MS = 200;

export class Isolation {
  readonly #timing: WatchTiming;
  #heardAt: Instant;
  /** When the silence began, including this host's own stalls; undefined if it predates this object. */
  #silentSince: Instant | undefined;
  #hadPeers = false;
  #isolated = false;
  /** Since when this host has waited for its first peer. Kept if that wait ends in isolation. */
  #expectedSince: Instant | undefined;
  #greetAt: Instant = NEVER;
  #askAt: Instant = NEVER;
  #slots = 0;
  /** Whether the decision for isolation has been postponed, which happens once per silence. */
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

  /** Whether peers are expected, but no packet has arrived yet. */
  get isNeverHeard(): boolean {
    return this.#expectedSince !== undefined;
  }

  get hadPeers(): boolean {
    return this.#hadPeers;
  }

  get heardAt(): Instant {
    return this.#heardAt;
  }

  /** Records a packet. If it ends an isolation, returns the length of the silence in ms; infinite if that is unknown. */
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

  /** Enters the isolated state at once, as when the NIC had no carrier. */
  begin(): void {
    this.#hadPeers = true;
    this.#isolated = true;
    this.#silentSince = undefined;
  }

  /** Makes `advance()` return `greet` until the first packet arrives. */
  expectPeers(now: Instant): void {
    this.#expectedSince = now;
    this.#greetAt = now;
  }

  /** This host stalled, so restart the silence timer. */
  woke(now: Instant): void {
    if (this.#isolated) return;
    this.#heardAt = now;
    this.#askNobody();
  }

  /** The last peer has left, so silence is normal from now on. */
  leftAlone(): void {
    this.#expectedSince = undefined;
    this.#hadPeers = false;
    this.#isolated = false;
  }

  /** Makes `advance()` return `seek` once at that time, if this host is still isolated. */
  seekAt(at: Instant): void {
    this.#seekAt = at;
  }

  /**
   * The action that is due. `ask`: probe all peers. `isolated`: isolation begins. `seek`: probe peers that may be back. `greet`:
   * probe the gateways.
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
    // If this timer is late, a reply may be queued in a socket. Wait one more round, before which the sockets are read.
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

  /** The deadline while this host is probing; NEVER otherwise. */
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

  /** When the silence counts as isolation, provided that MIN_ISOLATION_ROUNDS rounds of probes were sent. */
  get #endsAt(): Instant {
    return this.#hasWaited ? this.#askAt : after(this.#heardAt, this.#timing.isolationMs);
  }

  #askNobody(): void {
    this.#slots = 0;
    this.#askAt = NEVER;
    this.#hasWaited = false;
  }
}
