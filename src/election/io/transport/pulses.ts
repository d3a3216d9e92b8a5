import { createHash, randomBytes } from 'node:crypto';
import type { Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { MAX_PULSE_PEERS, PULSE_KEY_BYTES, Pulse, type PulsePeer } from '../../../sys/sockets/pulse.ts';
import type { RawSocket } from '../../../sys/sockets/socket.ts';
import type { PulseNeighbour } from '../../effects.ts';
import type { PulseTiming } from '../../failure-detector/detector-timing.ts';
import type { PulseUpdate } from '../../failure-detector/detector-types.ts';
import type { Endpoint, PulseKey, SegmentKey } from '../../types.ts';

/** Generates the key that signs this process's pulse (liveness) packets. The key lasts until lbd exits. */
export function newPulseKey(): PulseKey {
  return randomBytes(PULSE_KEY_BYTES).toString('hex') as PulseKey;
}

export type PulsesOptions = PulseTiming & {
  readonly key: PulseKey;
  /** The first bytes of each pulse (liveness) packet: its kind and the hash of the cluster label. */
  readonly header: Uint8Array;
  readonly addressIn: (segment: SegmentKey) => Ip | undefined;
  readonly socketOf: (ip: Ip) => RawSocket | undefined;
  readonly addressOf: (to: Endpoint) => Uint8Array;
  /** Called when `poll()` has an urgent change to report, such as a neighbour whose packets have stopped. */
  readonly onChange: () => void;
};

type MonitoredNeighbour = Pick<PulseUpdate, 'name' | 'segment'> & {
  heardAt: Instant | undefined;
  isLost: boolean;
};

/** Exchanges pulse packets (small liveness packets, sent by the native addon) with the neighbours, and reports to the election. */
export class Pulses {
  readonly #options: PulsesOptions;
  readonly #addon: Pulse;
  #neighbours: ReadonlyMap<SegmentKey, readonly PulseNeighbour[]> = new Map();
  /** The monitored neighbours, at the same indices as in the native addon (`#addon`). */
  #monitored: readonly MonitoredNeighbour[] = [];
  /** Neighbours that can no longer be monitored because their socket was closed. The next `poll()` reports them as lost. */
  #unmonitored: readonly MonitoredNeighbour[] = [];
  #reportedDueAt: Instant | undefined;
  #isClosed = false;

  constructor(options: PulsesOptions) {
    this.#options = options;
    const { header, key, everyMs, silentMs, lateMs, onChange } = options;
    this.#addon = new Pulse({
      header,
      key: Buffer.from(key, 'hex'),
      everyMs,
      silentMs,
      lateMs,
      onChange,
      onThrow: (thrown) => {
        throw thrown;
      },
    });
  }

  set(segment: SegmentKey, neighbours: readonly PulseNeighbour[]): void {
    const others = [...this.#neighbours].filter(([key]) => key !== segment);
    this.#neighbours = new Map(neighbours.length === 0 ? others : [...others, [segment, neighbours]]);
    this.refresh();
  }

  /** Gives the native addon the current neighbours and sockets. Skips neighbours that have sent no key for their pulse packets. */
  refresh(): void {
    const { addressIn, socketOf, addressOf } = this.#options;
    const peers: PulsePeer[] = [];
    const monitored: MonitoredNeighbour[] = [];
    for (const [segment, neighbours] of this.#neighbours) {
      const ip = addressIn(segment);
      const socket = ip === undefined ? undefined : socketOf(ip);
      if (socket === undefined) continue;
      const subnet = subnetIdOf(segment);
      for (const { name, to, key } of neighbours) {
        if (key === undefined || peers.length === MAX_PULSE_PEERS) continue;
        peers.push({ socket, address: addressOf(to), subnet, key: Buffer.from(key, 'hex') });
        monitored.push({ name, segment, heardAt: undefined, isLost: false });
      }
    }
    this.#addon.setPeers(peers);
    this.#unmonitored = [...this.#unmonitored, ...this.#monitored].filter(
      (one) => this.#isNeighbour(one) && !monitored.some((other) => isSameNeighbour(one, other)),
    );
    this.#monitored = monitored;
    // Report the lost neighbours on a later event loop turn, because the caller may be in the middle of an election step.
    if (this.#unmonitored.length > 0) setImmediate(() => this.#isClosed || this.#options.onChange());
  }

  #isNeighbour({ segment, name }: MonitoredNeighbour): boolean {
    return this.#neighbours.get(segment)?.some((neighbour) => neighbour.name === name) === true;
  }

  /**
   * Returns changes in the neighbours' liveness since the last call, and when our next pulse packets are due; undefined if nothing
   * changed. A `dueAt` well before `readAt` means that this process stalled. Each stall is reported only once.
   */
  poll():
    | { readonly readAt: Instant; readonly dueAt: Instant; readonly updates: readonly PulseUpdate[] }
    | undefined {
    this.#addon.read();
    const readAt = bootTimeMs();
    const updates: PulseUpdate[] = this.#unmonitored.map(({ name, segment }) => {
      return { name, segment, at: undefined, gapMs: 0, isLost: true };
    });
    this.#unmonitored = [];
    for (const [peerIndex, monitored] of this.#monitored.entries()) {
      const reading = this.#addon.peer(peerIndex);
      if (reading === undefined) continue;
      const { lastReceivedAt, gapMs, isSilent } = reading;
      if (lastReceivedAt === monitored.heardAt && isSilent === monitored.isLost) continue;
      monitored.heardAt = lastReceivedAt;
      monitored.isLost = isSilent;
      updates.push({
        name: monitored.name,
        segment: monitored.segment,
        at: lastReceivedAt,
        gapMs,
        isLost: isSilent,
      });
    }
    const { dueAt } = this.#addon;
    const isLate = readAt - dueAt > this.#options.lateMs;
    if (updates.length === 0 && dueAt === this.#reportedDueAt && !isLate) return undefined;
    this.#reportedDueAt = dueAt;
    return { readAt, dueAt, updates };
  }

  /** The counts of sent, received and rejected pulse (liveness) packets, as of the last `poll()`. */
  get counters(): Pulse['counters'] {
    return this.#addon.counters;
  }

  close(): void {
    this.#isClosed = true;
    this.#addon.stop();
  }
}

/** A subnet's 24-bit ID in pulse packets. It is part of the protocol, so all neighbours must compute the same value. */
function subnetIdOf(segment: SegmentKey): number {
  return createHash('sha256').update(segment).digest().readUIntBE(0, 3);
}

function isSameNeighbour(one: MonitoredNeighbour, other: MonitoredNeighbour): boolean {
  return one.name === other.name && one.segment === other.segment;
}
