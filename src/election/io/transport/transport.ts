import type { Ip, Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { PULSE_BYTES } from '../../../sys/sockets/pulse.ts';
import type { Effect } from '../../effects.ts';
import type { PulseTiming } from '../../failure-detector/detector-timing.ts';
import { segmentKey } from '../../segment-key.ts';
import type { Endpoint, MemberName, Segment, SegmentKey } from '../../types.ts';
import { decodeMessage, encodeMessage } from '../../wire/codec.ts';
import { type Hello, MAX_PACKET_BYTES, type Message, type StateMessage } from '../../wire/message.ts';
import { Envelope } from '../crypto/envelope.ts';
import type { GossipKey } from '../crypto/key-ring.ts';
import type { StreamFailure } from '../crypto/sealed-stream.ts';
import { Sealer } from '../crypto/sealer.ts';
import type { Link, LinkEnd } from './link.ts';
import { Links } from './links.ts';
import { Pulses, type PulsesOptions } from './pulses.ts';
import { SourceFilter } from './source-filter.ts';
import { type PacketSource, UdpSockets } from './udp-sockets.ts';

/** Rejected packets are logged at most once per reason in this time. The counters include all of them. */
const REJECT_LOG_INTERVAL_MS = 60_000;
/** The limit on senders that are recorded for each reject reason. The least recently rejected sender is evicted. */
const MAX_REFUSED_SENDERS = 64;
/** The limit on recorded hosts that reject this host's key, equal to the maximum number of members. */
const MAX_KEY_REJECTERS = 4_096;

export type TransportOptions = {
  readonly port: number;
  /** The IPs to listen on initially. If empty, this host always listens on all addresses. */
  readonly bind: readonly Ip[];
  readonly label: string;
  /** Undefined with `insecure = true`, which disables encryption. */
  readonly keys: readonly GossipKey[] | undefined;
  /** The source prefixes to accept; empty accepts all. */
  readonly allow: readonly Prefix[];
  readonly logger: Logger;
  /** Returns this host's state, as the request of a push/pull. */
  readonly state: () => StateMessage;
  readonly hello: () => Hello;
  /** Returns all IPs of the member that has this IP. */
  readonly addressesWith?: (ip: Ip) => readonly Ip[];
  readonly onMessage: (message: Message, arrival: Arrival, at: Instant) => void;
  /** The settings for pulse packets (native heartbeats); undefined disables them. */
  readonly pulse?: PulseOptions | undefined;
  /** Called when the peer has replied on a watch connection with the expected name. */
  readonly onWatchOpened: (peer: MemberName, segment: SegmentKey) => void;
  /** Called when a watch connection ends or fails to open, but not after a `watch-close` effect. */
  readonly onWatchClosed: (peer: MemberName, segment: SegmentKey, how: LinkEnd) => void;
  /** A monotonic clock; `bootTimeMs()` by default. */
  readonly nowMs?: () => Instant;
};

export type PulseOptions = PulseTiming & Pick<PulsesOptions, 'key' | 'onChange'>;

/** Where and how a gossip message arrived. */
export type Arrival = {
  /** The sender. For TCP, the port is this host's gossip port, because the peer does not listen on its source port. */
  readonly from: Endpoint;
  /** The subnet of the local IP on which the message arrived. */
  readonly segment: SegmentKey | undefined;
  /** The ID of the TCP connection, for a reply; undefined for UDP. */
  readonly connection: number | undefined;
};

/** The election's effects that use the network. */
export type NetworkEffect = Extract<
  Effect,
  { readonly kind: 'send' | 'pulse' | 'exchange' | 'reply' | 'watch-open' | 'watch-close' | 'watch-send' }
>;

/** Where an authentic packet came from. It is kept with the packet while that is queued for its session's proof. */
type Origin = {
  readonly ip: Ip;
  readonly port: number;
  readonly localIp: Ip | undefined;
  readonly at: Instant;
};

/** Sends and receives the election's messages: handles the sockets, encryption, source filtering and limits. */
export class Transport {
  readonly #options: TransportOptions;
  readonly #envelope: Envelope;
  readonly #sealer: Sealer<Origin>;
  readonly #filter: SourceFilter;
  readonly #udp: UdpSockets;
  readonly #links: Links;
  readonly #pulses: Pulses | undefined;
  readonly #nowMs: () => Instant;
  #addresses: ReadonlyMap<SegmentKey, Ip> = new Map();
  #segmentOf: ReadonlyMap<Ip, SegmentKey> = new Map();
  readonly #rejectCounts = new Map<string, number>();
  /** When each sender was last rejected, by reason. */
  readonly #rejectedSenders = new Map<string, Map<string, number>>();
  /** Hosts that rejected this host's key on its last connection to them. */
  readonly #keyRejecters = new Set<Ip>();
  readonly #refusalLoggedAtMs = new Map<string, number>();
  #sent = 0;
  #sentBytes = 0;
  #oversized = 0;
  #received = 0;
  #receivedBytes = 0;

  constructor(options: TransportOptions) {
    const { port, bind, label, keys, allow, logger } = options;
    this.#options = options;
    this.#nowMs = options.nowMs ?? bootTimeMs;
    this.#envelope = new Envelope(label, keys);
    this.#sealer = new Sealer(this.#envelope, this.#nowMs);
    this.#filter = new SourceFilter(allow);
    this.#udp = new UdpSockets({
      port,
      bind,
      pulseByte: this.#envelope.firstByte('pulse'),
      logger,
      onPacket: (packet, from) => this.#receive(packet, from),
      onSocketsChanged: () => this.#pulses?.refresh(),
    });
    if (options.pulse !== undefined)
      this.#pulses = new Pulses({
        ...options.pulse,
        header: this.#envelope.headerPrefix('pulse'),
        addressIn: (segment) => this.#addresses.get(segment),
        socketOf: (ip) => this.#udp.pulseSocket(ip),
        addressOf: (to) => this.#udp.addressOf(to),
      });
    this.#links = new Links({
      ...options,
      envelope: this.#envelope,
      filter: this.#filter,
      nowMs: this.#nowMs,
      onMessage: (message, link) => this.#deliverFromLink(message, link),
      onRefused: (why, from) => this.#refuse(why, from),
      onKeyResult: (by, isRefused) => this.#recordKeyResult(by, isRefused),
    });
  }

  /** Rejects with an `LbdError` if the port cannot be bound. */
  async start(): Promise<void> {
    try {
      await this.#udp.start();
      await this.#links.start();
    } catch (thrown) {
      this.close();
      throw thrown;
    }
  }

  /** Sets this host's source IP in each subnet. `listenOn` lists all IPs to listen on, and matters only if `bind` is set. */
  setSegments(segments: readonly Segment[], listenOn?: readonly Ip[]): void {
    const segmentIps = segments.map(({ ip }) => ip);
    const listenIps = listenOn ?? [...this.#options.bind, ...segmentIps];
    this.#addresses = new Map(segments.map((segment) => [segmentKey(segment.subnet), segment.ip]));
    this.#segmentOf = new Map(segments.map((segment) => [segment.ip, segmentKey(segment.subnet)]));
    this.#udp.setAddresses(listenIps);
    this.#links.setAddresses(listenIps);
    this.#pulses?.refresh();
  }

  /** Replaces the keys without closing connections. The first key encrypts, and any key may decrypt. */
  setKeys(keys: readonly GossipKey[]): void {
    this.#envelope.setKeys(keys);
  }

  /** Returns the changes in the neighbours' pulse packets since the last call, if any. */
  pollPulses(): ReturnType<Pulses['poll']> {
    return this.#pulses?.poll();
  }

  perform(effect: NetworkEffect): void {
    switch (effect.kind) {
      case 'send': {
        const packet = this.#sealer.seal(encodeMessage(effect.message));
        return this.#sendPacket(packet, effect.to, this.#addressIn(effect.segment));
      }
      case 'pulse':
        return this.#pulses?.set(effect.segment, effect.neighbours);
      case 'exchange':
        return this.#links.exchange(effect.with);
      case 'reply':
        return this.#links.reply(effect.connection, effect.message);
      case 'watch-open': {
        const { peer, segment, to } = effect;
        return this.#links.openWatch(peer, segment, to, this.#addressIn(segment));
      }
      case 'watch-close':
        return this.#links.closeWatch(effect.peer, effect.segment);
      case 'watch-send':
        return this.#links.sendToWatched(effect.peer, effect.segment, effect.message);
    }
  }

  /** The senders that this host rejected within the last `withinMs`, with the reasons. */
  refusals(withinMs: number): readonly RecentRejection[] {
    const sinceMs = this.#nowMs() - withinMs;
    return [...this.#rejectedSenders].flatMap(([why, senders]) =>
      [...senders].flatMap(([from, atMs]) => (atMs >= sinceMs ? [{ why, from }] : [])),
    );
  }

  /** The hosts that rejected this host's key on its last connection to them. */
  get keyRejecters(): ReadonlySet<Ip> {
    return this.#keyRejecters;
  }

  /** Totals since startup, for metrics. `refused` counts packets and connections together, by reason. */
  counters(): TransportCounters {
    const { send, overflow } = this.#udp.failures;
    const pulses = this.#pulses?.counters ?? { sent: 0, received: 0, refused: 0, late: 0 };
    return {
      sent: this.#sent + pulses.sent,
      sentBytes: this.#sentBytes + PULSE_BYTES * pulses.sent,
      oversized: this.#oversized,
      received: this.#received + pulses.received,
      receivedBytes: this.#receivedBytes + PULSE_BYTES * pulses.received,
      sendFailures: send,
      sendOverflows: overflow,
      late: this.#sealer.lateCount + pulses.late,
      refused: {
        ...Object.fromEntries(this.#rejectCounts),
        ...(pulses.refused > 0 ? { pulse: pulses.refused } : {}),
      },
      sessions: this.#sealer.sessions,
      connections: this.#links.counters,
    };
  }

  /** Flushes and closes all connections. No callback is called afterwards. */
  close(): void {
    this.#pulses?.close();
    this.#udp.close();
    this.#links.close();
  }

  #addressIn(segment: SegmentKey | undefined): Ip | undefined {
    return segment === undefined ? undefined : this.#addresses.get(segment);
  }

  #sendPacket(packet: Uint8Array, to: Endpoint, from: Ip | undefined): void {
    this.#sent++;
    this.#sentBytes += packet.length;
    if (packet.length > MAX_PACKET_BYTES) this.#oversized++;
    this.#udp.send(packet, to, from);
  }

  #receive(packet: Buffer, { address, port, localIp, at }: PacketSource): void {
    this.#received++;
    this.#receivedBytes += packet.length;
    // Drop link-local sources, whose zone no message can carry. Do not log: members use them while their global IP is tentative.
    if (address.includes('%')) return void this.#countRejection('source');
    if (!this.#filter.allows(address)) return this.#refuse('source', address);
    const origin = { ip: address as Ip, port, localIp, at };
    const opened = this.#sealer.open(packet, origin);
    switch (opened.kind) {
      case 'refused':
        return this.#refuse(opened.why, address);
      case 'fresh':
        return this.#deliver(opened.body, origin);
      case 'queued':
      case 'challenged':
        if (opened.reply !== undefined) this.#sendPacket(opened.reply, origin, localIp);
        return;
      case 'proven':
        // Packets that were queued until the proof count as received now.
        for (const { body, context } of opened.queued) this.#deliver(body, { ...context, at });
    }
  }

  #deliver(body: Uint8Array, { ip, port, localIp, at }: Origin): void {
    const decoded = decodeMessage(body);
    if (!decoded.ok) return this.#refuse(`malformed-${decoded.error.code}`, ip);
    // The sender now has a valid key, so clear its key warning, including for its other IPs, from which it rarely sends.
    const refused = this.#rejectedSenders.get('key');
    if (refused?.delete(ip))
      for (const other of this.#options.addressesWith?.(ip) ?? []) refused.delete(other);
    const segment = localIp === undefined ? undefined : this.#segmentOf.get(localIp);
    this.#options.onMessage(decoded.value, { from: { ip, port }, segment, connection: undefined }, at);
  }

  #deliverFromLink(message: Message, link: Link): void {
    const { localIp } = link;
    const from = { ip: link.remoteIp, port: this.#options.port };
    const segment = localIp === undefined ? undefined : this.#segmentOf.get(localIp);
    this.#options.onMessage(message, { from, segment, connection: link.id }, this.#nowMs());
  }

  #countRejection(why: string): number {
    const count = (this.#rejectCounts.get(why) ?? 0) + 1;
    this.#rejectCounts.set(why, count);
    return count;
  }

  #refuse(why: StreamFailure | 'source' | `malformed-${string}`, address: string): void {
    const count = this.#countRejection(why);
    // Do not log these reasons. Most are duplicates or floods, and an echo is `unasked` after an outage or a stall delayed it.
    if (why === 'replayed' || why === 'own' || why === 'unasked') return;
    const nowMs = this.#nowMs();
    this.#recordRejection(why, address, nowMs);
    const loggedAtMs = this.#refusalLoggedAtMs.get(why);
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < REJECT_LOG_INTERVAL_MS) return;
    this.#refusalLoggedAtMs.set(why, nowMs);
    this.#options.logger.warn({ why, from: address, count }, 'gossip.packet.refused');
  }

  #recordKeyResult(by: Ip, isRefused: boolean): void {
    if (!isRefused) this.#keyRejecters.delete(by);
    else if (!this.#keyRejecters.has(by) && this.#keyRejecters.size < MAX_KEY_REJECTERS) {
      this.#keyRejecters.add(by);
      this.#options.logger.warn({ by }, 'gossip.key.refused');
    }
  }

  #recordRejection(why: string, address: string, nowMs: number): void {
    const senders = this.#rejectedSenders.get(why) ?? new Map<string, number>();
    this.#rejectedSenders.set(why, senders);
    // Re-insert the sender, so that the map stays ordered from oldest to newest.
    senders.delete(address);
    senders.set(address, nowMs);
    const [oldest] = senders.keys();
    if (senders.size > MAX_REFUSED_SENDERS && oldest !== undefined) senders.delete(oldest);
  }
}

/** A recently rejected packet or connection. `from` is the sender's IP. */
export type RecentRejection = { readonly why: string; readonly from: string };

export type TransportCounters = {
  readonly sent: number;
  readonly sentBytes: number;
  /** Packets that were large enough to risk IP fragmentation. */
  readonly oversized: number;
  readonly received: number;
  readonly receivedBytes: number;
  readonly sendFailures: number;
  readonly sendOverflows: number;
  /** Authentic packets that were dropped as too old. */
  readonly late: number;
  readonly refused: Readonly<Record<string, number>>;
  readonly sessions: { readonly proven: number; readonly unproven: number; readonly held: number };
  readonly connections: Links['counters'];
};
