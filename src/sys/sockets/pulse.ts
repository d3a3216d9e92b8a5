import type { Instant } from '../../lib/time.ts';
import { loadNative, type NativeAddon, type PulseHandle } from '../native.ts';
import type { RawSocket } from './socket.ts';

/** These values must match native/pulse.c. */
export const PULSE_BYTES = 20;
export const PULSE_KEY_BYTES = 16;
export const MAX_PULSE_PEERS = 128;

/** The layout of the array that `readPulse()` fills: a summary, then a row for each peer. */
const SUMMARY_DOUBLES = 5;
const PEER_DOUBLES = 3;

export type PulseOptions = {
  /** The first bytes of each pulse packet. */
  readonly header: Uint8Array;
  /** Authenticates this process's pulse packets. Peers receive the key through gossip. */
  readonly key: Uint8Array;
  readonly everyMs: number;
  /** A peer counts as silent after this long without a pulse packet. */
  readonly silentMs: number;
  /** If the send timer fires more than this late, the process counts as having stalled. */
  readonly lateMs: number;
  /** Called after this process has stalled, or when a peer becomes silent or recovers. Call `read()` for the details. */
  readonly onChange: () => void;
  readonly onThrow: (thrown: unknown) => void;
};

export type PulsePeer = {
  /** The socket for pulse packets to and from the peer. It needs SO_TIMESTAMPNS. */
  readonly socket: RawSocket;
  /** The peer's address, as sockaddr bytes. */
  readonly address: Uint8Array;
  /** A subnet ID of up to 2^24, equal on both hosts. It prevents a packet that is relayed from another subnet from being accepted. */
  readonly subnet: number;
  /** The peer's key. While it is undefined, packets are sent to the peer but not accepted from it. */
  readonly key: Uint8Array | undefined;
};

/** The liveness state of one peer. */
export type PulseReading = {
  /** When the peer's last pulse packet arrived; undefined if none has arrived yet. */
  readonly heardAt: Instant | undefined;
  /** The longest gap between the peer's pulse packets since the last `read()`. */
  readonly gapMs: number;
  readonly isSilent: boolean;
};

/**
 * Exchanges pulse packets (small, authenticated heartbeats) with each peer. Native code does this on the event loop, so no JavaScript
 * runs while nothing changes, and the packets stop if the event loop hangs.
 */
export class Pulse {
  readonly #native: NativeAddon;
  /** Undefined after `stop()`. */
  #handle: PulseHandle | undefined;
  readonly #readings = new Float64Array(SUMMARY_DOUBLES + PEER_DOUBLES * MAX_PULSE_PEERS);
  #peerCount = 0;

  constructor(options: PulseOptions, native: NativeAddon = loadNative()) {
    const { header, key, everyMs, silentMs, lateMs, onChange, onThrow } = options;
    this.#native = native;
    const headerAndKey = Buffer.concat([header, key]);
    this.#handle = native.startPulse(headerAndKey, everyMs, silentMs, lateMs, onChange, onThrow);
  }

  /** Replaces the list of peers, of at most `MAX_PULSE_PEERS`. Peers that remain keep their state. */
  setPeers(peers: readonly PulsePeer[]): void {
    if (this.#handle === undefined) return;
    this.#native.setPulsePeers(
      this.#handle,
      peers.map((peer) => ({ ...peer, socket: peer.socket.handle })),
    );
    this.#peerCount = peers.length;
  }

  /** Reads the sockets and refreshes the getters and `peer()`. If the process has stalled, `dueAt` shows that instead of `onChange`. */
  read(): void {
    if (this.#handle !== undefined) this.#native.readPulse(this.#handle, this.#readings);
  }

  /** When the next packets are due to be sent. In the past if this process has stalled. */
  get dueAt(): Instant {
    return this.#readingAt(0) as Instant;
  }

  /** `late` counts authentic packets that were delayed in transit, or whose sender does not receive this host's packets. */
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
    const at = SUMMARY_DOUBLES + PEER_DOUBLES * peerIndex;
    if (peerIndex >= this.#peerCount) return undefined;
    const heardAt = this.#readingAt(at);
    return {
      heardAt: Number.isNaN(heardAt) ? undefined : (heardAt as Instant),
      gapMs: this.#readingAt(at + 1),
      isSilent: this.#readingAt(at + 2) === 1,
    };
  }

  /** Stops sending and reporting. Afterwards all methods, including this one, do nothing. */
  stop(): void {
    if (this.#handle !== undefined) this.#native.stopPulse(this.#handle);
    this.#handle = undefined;
  }

  #readingAt(at: number): number {
    return this.#readings[at] ?? Number.NaN;
  }
}
