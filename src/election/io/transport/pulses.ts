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

/** A new key for the pulse of this process, which keeps it until it ends. */
export function newPulseKey(): PulseKey {
  return randomBytes(PULSE_KEY_BYTES).toString('hex') as PulseKey;
}

export type PulsesOptions = PulseTiming & {
  readonly key: PulseKey;
  /** The first bytes of each packet. */
  readonly header: Uint8Array;
  /** This host's own address on a segment. */
  readonly addressIn: (segment: SegmentKey) => Ip | undefined;
  readonly socketOf: (ip: Ip) => RawSocket | undefined;
  readonly addressOf: (to: Endpoint) => Uint8Array;
  /** `take()` has news that cannot wait. */
  readonly onNews: () => void;
};

type Listened = Pick<PulseHeard, 'name' | 'segment'> & { heardAt: Instant | undefined; isLost: boolean };

/** Sends the pulse of this process on all segments, and reports those of its neighbours to the election. */
export class Pulses {
  readonly #options: PulsesOptions;
  readonly #pulse: Pulse;
  #neighbours: ReadonlyMap<SegmentKey, readonly PulseNeighbour[]> = new Map();
  /** In the order of the peers of `#pulse`. */
  #listened: readonly Listened[] = [];
  /** Neighbours whose pulses this host listened for until the socket was closed. */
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

  /**
   * Sockets or addresses changed. A neighbour without a key has no pulse of its own and would not understand
   * this one, so it gets none.
   */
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
    // Not at once: the caller may be in the middle of a step.
    if (this.#unheard.length > 0) setImmediate(() => this.#isClosed || this.#options.onNews());
  }

  #isNeighbour({ segment, name }: Listened): boolean {
    return this.#neighbours.get(segment)?.some((neighbour) => neighbour.name === name) === true;
  }

  /**
   * Returns what was heard since the last call, and when this process's own next beat is or was due. Undefined when
   * neither is new and this process is running. Compare `dueAt` with `readAt` to see whether the beat was late: a beat
   * that was late then is not reported again.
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

  /** As of the last `take()`. */
  get counters(): Pulse['counters'] {
    return this.#pulse.counters;
  }

  close(): void {
    this.#isClosed = true;
    this.#pulse.stop();
  }
}

/** The number of a segment in pulses. It is part of the protocol: all neighbours must compute the same. */
function numberOf(segment: SegmentKey): number {
  return createHash('sha256').update(segment).digest().readUIntBE(0, 3);
}

function isSame(one: Listened, other: Listened): boolean {
  return one.name === other.name && one.segment === other.segment;
}
