import type { PulseNeighbour } from '../../src/election/effects.ts';
import { detectorTiming } from '../../src/election/failure-detector/detector-timing.ts';
import type { PulseUpdate } from '../../src/election/failure-detector/detector-types.ts';
import type { ElectionSettings } from '../../src/election/settings.ts';
import type { MemberName, PulseKey, SegmentKey } from '../../src/election/types.ts';
import { after, earliest, type Instant, NEVER, skipStall } from '../../src/lib/time.ts';

/**
 * The pulse of a process as in native/pulse.c and `src/election/io/transport/pulses.ts`, but with a simulated clock. The
 * simulation calls `fire()` at `nextAt()`, but only while the process runs.
 */

/** A pulse on the network: the beat of its sender, and the last beat that the sender received from the receiver. */
export type PulseBeat = { readonly beat: number; readonly heardBeat: number | undefined };

type Peer = PulseNeighbour & {
  readonly segment: SegmentKey;
  /** The peer's last pulse, or when this process began to monitor it. Stalls move it forward. */
  since: Instant;
  /** This process's own beat when it began to monitor the peer. */
  readonly sinceBeat: number;
  heardBeat: number | undefined;
  heardAt: Instant | undefined;
  gapMs: number;
  isSilent: boolean;
  isNews: boolean;
};

export type PulseModelOptions = {
  readonly key: PulseKey;
  readonly settings: ElectionSettings;
  readonly clock: () => Instant;
  readonly send: (to: PulseNeighbour, segment: SegmentKey, pulse: PulseBeat) => void;
  readonly onNews: () => void;
};

export class PulseModel {
  readonly key: PulseKey;
  readonly #options: PulseModelOptions;
  readonly #everyMs: number;
  readonly #silentMs: number;
  readonly #lateMs: number;
  readonly #answerBeats: number;
  #beat = 0;
  #peers: Peer[] = [];
  #dueAt: Instant;
  #toldDueAt: Instant | undefined;
  #isHeardAgain = false;

  constructor(options: PulseModelOptions) {
    const { key, settings, clock } = options;
    this.key = key;
    this.#options = options;
    this.#everyMs = settings.heartbeatMs;
    this.#silentMs = detectorTiming(settings).directProbeAfterMs;
    this.#lateMs = settings.overrunMs;
    this.#answerBeats = 1 + Math.ceil(this.#silentMs / this.#everyMs);
    this.#dueAt = after(clock(), this.#everyMs);
  }

  set(segment: SegmentKey, neighbours: readonly PulseNeighbour[]): void {
    const before = this.#peers;
    const there = neighbours.flatMap((neighbour): Peer[] => {
      if (neighbour.key === undefined) return [];
      const known = before.find(
        (peer) => peer.segment === segment && peer.name === neighbour.name && peer.key === neighbour.key,
      );
      const { since = this.#options.clock(), sinceBeat = this.#beat, heardBeat } = known ?? {};
      const { heardAt, gapMs = 0, isSilent = false } = known ?? {};
      const isNews = isSilent || heardAt !== undefined;
      return [{ ...neighbour, segment, since, sinceBeat, heardBeat, heardAt, gapMs, isSilent, isNews }];
    });
    this.#peers = [...before.filter((peer) => peer.segment !== segment), ...there];
  }

  /**
   * Receives a pulse of `from` while the process runs. Returns whether that is news. A pulse before the peer's key is known
   * is ignored.
   */
  arrived(from: MemberName, segment: SegmentKey, key: PulseKey, pulse: PulseBeat): boolean {
    const peer = this.#peers.find((one) => one.name === from && one.segment === segment && one.key === key);
    if (peer === undefined || pulse.beat <= (peer.heardBeat ?? 0)) return false;
    peer.heardBeat = pulse.beat;
    if (this.#beat - (pulse.heardBeat ?? peer.sinceBeat) > this.#answerBeats) return false;
    const now = this.#options.clock();
    if (peer.heardAt !== undefined && now - peer.heardAt > peer.gapMs) peer.gapMs = now - peer.heardAt;
    peer.since = peer.heardAt = now;
    peer.isNews = true;
    if (peer.isSilent) this.#isHeardAgain = true;
    peer.isSilent = false;
    return true;
  }

  nextAt(): Instant {
    let next = this.#dueAt;
    for (const peer of this.#peers) next = earliest(next, this.#silentFrom(peer));
    return next;
  }

  fire(): void {
    let now = this.#options.clock();
    if (this.#isLate(now)) {
      this.#options.onNews();
      this.#wakeUp(now);
      now = this.#options.clock();
    }
    if (now >= this.#dueAt) {
      this.#beat += 1;
      for (const peer of this.#peers)
        this.#options.send(peer, peer.segment, { beat: this.#beat, heardBeat: peer.heardBeat });
      this.#dueAt = earliest(after(this.#dueAt, this.#everyMs), after(now, this.#everyMs));
      if (this.#dueAt < now) this.#dueAt = now;
    }
    const silent = this.#peers.filter((peer) => now >= this.#silentFrom(peer));
    for (const peer of silent) peer.isSilent = peer.isNews = true;
    const isNews = this.#isHeardAgain || silent.length > 0;
    this.#isHeardAgain = false;
    if (isNews) this.#options.onNews();
  }

  /** Returns the news; undefined when there is none and the process was not paused. */
  take(): { readonly dueAt: Instant; readonly updates: readonly PulseUpdate[] } | undefined {
    const dueAt = this.#dueAt;
    let heard: PulseUpdate[] | undefined;
    for (const peer of this.#peers) {
      if (!peer.isNews) continue;
      const { name, segment, heardAt: at, gapMs, isSilent: isLost } = peer;
      heard ??= [];
      heard.push({ name, segment, at, gapMs, isLost });
      peer.isNews = false;
      peer.gapMs = 0;
    }
    const now = this.#options.clock();
    const isLate = this.#isLate(now);
    this.#wakeUp(now);
    if (heard === undefined && dueAt === this.#toldDueAt && !isLate) return undefined;
    this.#toldDueAt = dueAt;
    return { dueAt, updates: heard ?? [] };
  }

  #isLate(now: Instant): boolean {
    return now - this.#dueAt > this.#lateMs;
  }

  #wakeUp(now: Instant): void {
    if (!this.#isLate(now)) return;
    for (const peer of this.#peers) peer.since = skipStall(peer.since, now - this.#dueAt, now);
    this.#dueAt = now;
  }

  #silentFrom({ isSilent, since }: Peer): Instant {
    return isSilent ? NEVER : after(since, this.#silentMs);
  }
}
