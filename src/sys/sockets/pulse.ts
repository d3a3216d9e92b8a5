import type { Instant } from '../../lib/time.ts';
import { loadNative, type NativeAddon, type PulseHandle } from '../native.ts';
import type { RawSocket } from './socket.ts';

/** The sizes and limits of heartbeat packets. They must match native/pulse.c. */
export const PULSE_BYTES = 20;
export const PULSE_KEY_BYTES = 16;
export const MAX_PULSE_PEERS = 128;

/** `readPulse()` fills a Float64Array with this many totals, followed by `VALUES_PER_PEER` values for each peer. */
const SUMMARY_VALUES = 5;
const VALUES_PER_PEER = 3;

export type PulseOptions = {
  /** The first four bytes of each heartbeat packet: its type and a hash of the cluster's label. */
  readonly header: Uint8Array;
  /** The key with which this process signs its heartbeat packets. Peers receive it through gossip. */
  readonly key: Uint8Array;
  readonly everyMs: number;
  /** A peer is reported as silent when no heartbeat packet has arrived from it for this long. */
  readonly silentMs: number;
  /** If the timer that sends heartbeats fires more than this late, this process is reported as having stalled. */
  readonly lateMs: number;
  /** Called after this process has stalled, or when a peer's heartbeats stop or resume. Call `read()` for the details. */
  readonly onChange: () => void;
  readonly onThrow: (thrown: unknown) => void;
};

export type PulsePeer = {
  /** The socket for heartbeat packets to and from the peer. It needs SO_TIMESTAMPNS. */
  readonly socket: RawSocket;
  /** The peer's address, as sockaddr bytes. */
  readonly address: Uint8Array;
  /** An ID of the shared subnet, up to 2^24 and equal on both hosts. Heartbeats relayed from another subnet fail the check against it. */
  readonly subnet: number;
  /** The key that verifies the peer's heartbeats. Without a key, this host ignores the peer's heartbeats but still sends its own. */
  readonly key: Uint8Array | undefined;
};

/** What the heartbeats from one peer show about its liveness. */
export type PulseReading = {
  /** When the peer's last heartbeat packet arrived; undefined if none has arrived yet. */
  readonly lastReceivedAt: Instant | undefined;
  /** The longest gap between the peer's heartbeat packets since the last `read()`. */
  readonly gapMs: number;
  readonly isSilent: boolean;
};

/**
 * Exchanges pulse packets (small, authenticated heartbeats) with each peer. Native code does this on the event loop, so no JavaScript
 * runs while nothing changes, and the packets stop if the event loop hangs.
 */
export class Pulse {
  readonly #native: NativeAddon;
  #nativeHandle: PulseHandle | undefined;
  readonly #readings = new Float64Array(SUMMARY_VALUES + VALUES_PER_PEER * MAX_PULSE_PEERS);
  #peerCount = 0;

  constructor(options: PulseOptions, native: NativeAddon = loadNative()) {
    const { header, key, everyMs, silentMs, lateMs, onChange, onThrow } = options;
    this.#native = native;
    const headerAndKey = Buffer.concat([header, key]);
    this.#nativeHandle = native.startPulse(headerAndKey, everyMs, silentMs, lateMs, onChange, onThrow);
  }

  /** Replaces the peers to exchange heartbeats with, at most `MAX_PULSE_PEERS`. Peers that remain keep their state. */
  setPeers(peers: readonly PulsePeer[]): void {
    if (this.#nativeHandle === undefined) return;
    this.#native.setPulsePeers(
      this.#nativeHandle,
      peers.map((peer) => ({ ...peer, socket: peer.socket.handle })),
    );
    this.#peerCount = peers.length;
  }

  /** Reads queued heartbeats and refreshes this object's readings. It does not call `onChange` for a stall: the caller checks `dueAt`. */
  read(): void {
    if (this.#nativeHandle !== undefined) this.#native.readPulse(this.#nativeHandle, this.#readings);
  }

  /** When the next heartbeats are due to be sent, as of the last `read()`. In the past if this process has stalled. */
  get dueAt(): Instant {
    return this.#readingAt(0) as Instant;
  }

  /** Heartbeat counts. `refused`: invalid or replayed. `late`: delayed, or from a peer that does not receive this host's heartbeats. */
  get counters(): Readonly<Record<'sent' | 'received' | 'refused' | 'late', number>> {
    const [sent, received, refused, late] = [
      this.#readingAt(1),
      this.#readingAt(2),
      this.#readingAt(3),
      this.#readingAt(4),
    ];
    return { sent, received, refused, late };
  }

  peer(peerIndex: number): PulseReading | undefined {
    const at = SUMMARY_VALUES + VALUES_PER_PEER * peerIndex;
    if (peerIndex >= this.#peerCount) return undefined;
    const lastReceivedAt = this.#readingAt(at);
    return {
      lastReceivedAt: Number.isNaN(lastReceivedAt) ? undefined : (lastReceivedAt as Instant),
      gapMs: this.#readingAt(at + 1),
      isSilent: this.#readingAt(at + 2) === 1,
    };
  }

  /** Stops sending and monitoring heartbeats. Afterwards all methods, including this one, do nothing. */
  stop(): void {
    if (this.#nativeHandle !== undefined) this.#native.stopPulse(this.#nativeHandle);
    this.#nativeHandle = undefined;
  }

  #readingAt(at: number): number {
    return this.#readings[at] ?? Number.NaN;
  }
}
