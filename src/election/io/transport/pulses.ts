import { createHash, randomBytes } from 'node:crypto';
import type { Ip } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { PULSE_KEY_BYTES, PULSE_PEERS_LIMIT, Pulse, type PulsePeer } from '../../../sys/sockets/pulse.ts';
import type { RawSocket } from '../../../sys/sockets/socket.ts';
import type { PulseNeighbour } from '../../effects.ts';
import type { PulseTiming } from '../../failure-detector/watch-timing.ts';
import type { PulseHeard } from '../../failure-detector/watch-types.ts';
import type { Endpoint, PulseKey, SegmentKey } from '../../types.ts';

/** Generates the key that signs this process's pulse packets for as long as it runs. */
export function newPulseKey(): PulseKey {
  return randomBytes(PULSE_KEY_BYTES).toString('hex') as PulseKey;
}

export type PulsesOptions = PulseTiming & {
  readonly key: PulseKey;
  /** The first bytes of each pulse packet. */
  readonly header: Uint8Array;
  /** Returns this host's IP in a subnet. */
  readonly addressIn: (segment: SegmentKey) => Ip | undefined;
  readonly socketOf: (ip: Ip) => RawSocket | undefined;
  readonly addressOf: (to: Endpoint) => Uint8Array;
  /** Called when `poll()` has an urgent change to report. */
  readonly onNews: () => void;
};

type Listened = Pick<PulseHeard, 'name' | 'segment'> & { heardAt: Instant | undefined; isLost: boolean };

/** Exchanges pulse packets (native heartbeats) with the neighbours in every subnet, and reports their liveness to the election. */
export class Pulses {
  readonly #options: PulsesOptions;
  readonly #pulse: Pulse;
  #neighbours: ReadonlyMap<SegmentKey, readonly PulseNeighbour[]> = new Map();
  /** The monitored neighbours, in the order of the peers of `#pulse`. */
  #listened: readonly Listened[] = [];
  /** Neighbours that can no longer be monitored because their socket was closed. The next `poll()` reports them as lost. */
  #unheard: readonly Listened[] = [];
  #reportedDueAt: Instant | undefined;
  #isClosed = false;

  constructor(options: PulsesOptions) {
    this.#options = options;
    const { header, key, everyMs, silentMs, lateMs, onNews } = options;
    this.#pulse = new Pulse({
      header,
      key: Buffer.from(key, 'hex'),
      everyMs,
      silentMs,
      lateMs,
      onNews,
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

  /** Rebuilds the peer list after sockets or addresses changed. Skips neighbours without a pulse key, which do not support pulse packets. */
  refresh(): void {
    const { addressIn, socketOf, addressOf } = this.#options;
    const peers: PulsePeer[] = [];
    const listened: Listened[] = [];
    for (const [segment, neighbours] of this.#neighbours) {
      const ip = addressIn(segment);
      const socket = ip === undefined ? undefined : socketOf(ip);
      if (socket === undefined) continue;
      const subnet = numberOf(segment);
      for (const { name, to, key } of neighbours) {
        if (key === undefined || peers.length === PULSE_PEERS_LIMIT) continue;
        peers.push({ socket, address: addressOf(to), subnet, key: Buffer.from(key, 'hex') });
        listened.push({ name, segment, heardAt: undefined, isLost: false });
      }
    }
    this.#pulse.setPeers(peers);
    this.#unheard = [...this.#unheard, ...this.#listened].filter(
      (one) => this.#isNeighbour(one) && !listened.some((other) => isSame(one, other)),
    );
    this.#listened = listened;
    // Defer the callback, because the caller may be in the middle of a state machine step.
    if (this.#unheard.length > 0) setImmediate(() => this.#isClosed || this.#options.onNews());
  }

  #isNeighbour({ segment, name }: Listened): boolean {
    return this.#neighbours.get(segment)?.some((neighbour) => neighbour.name === name) === true;
  }

  /**
   * Returns the neighbours' changes since the last call, and when this host's next packets are due; undefined if nothing changed. A
   * `dueAt` well before `readAt` means that this process stalled. Each stall is reported only once.
   */
  take():
    | { readonly readAt: Instant; readonly dueAt: Instant; readonly heard: readonly PulseHeard[] }
    | undefined {
    this.#pulse.read();
    const readAt = bootTimeMs();
    const heard: PulseHeard[] = this.#unheard.map(({ name, segment }) => {
      return { name, segment, at: undefined, gapMs: 0, isLost: true };
    });
    this.#unheard = [];
    for (const [place, listened] of this.#listened.entries()) {
      const reading = this.#pulse.peer(place);
      if (reading === undefined) continue;
      const { heardAt, gapMs, isSilent } = reading;
      if (heardAt === listened.heardAt && isSilent === listened.isLost) continue;
      listened.heardAt = heardAt;
      listened.isLost = isSilent;
      heard.push({ name: listened.name, segment: listened.segment, at: heardAt, gapMs, isLost: isSilent });
    }
    const { dueAt } = this.#pulse;
    const isLate = readAt - dueAt > this.#options.lateMs;
    if (heard.length === 0 && dueAt === this.#reportedDueAt && !isLate) return undefined;
    this.#reportedDueAt = dueAt;
    return { readAt, dueAt, heard };
  }

  /** The packet counters as of the last `poll()`. */
  get counters(): Pulse['counters'] {
    return this.#pulse.counters;
  }

  close(): void {
    this.#isClosed = true;
    this.#pulse.stop();
  }
}

/** A subnet's 24-bit ID in pulse packets. It is part of the protocol, so all neighbours must compute the same value. */
function numberOf(segment: SegmentKey): number {
  return createHash('sha256').update(segment).digest().readUIntBE(0, 3);
}

function isSame(one: Listened, other: Listened): boolean {
  return one.name === other.name && one.segment === other.segment;
}
