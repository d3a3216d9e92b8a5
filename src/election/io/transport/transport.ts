import type { Ip, Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { PULSE_BYTES } from '../../../sys/sockets/pulse.ts';
import type { Effect } from '../../effects.ts';
import type { PulseTiming } from '../../failure-detector/detector-timing.ts';
import { segmentKey } from '../../segment-key.ts';
import type { Endpoint, MemberName, Segment, SegmentKey } from '../../types.ts';
import { MISMATCHES } from '../../types.ts';
import { decodeMessage, encodeMessage } from '../../wire/codec.ts';
import { type Hello, MAX_PACKET_BYTES, type Message, type StateMessage } from '../../wire/message.ts';
import type { ReportFrame, ReportTopic } from '../../wire/report-frame.ts';
import { decodeReportFrame, encodeReportFrame } from '../../wire/report-frame.ts';
import { Envelope } from '../crypto/envelope.ts';
import type { GossipKey } from '../crypto/key-ring.ts';
import type { StreamFailure } from '../crypto/sealed-stream.ts';
import { Sealer } from '../crypto/sealer.ts';
import type { ConnectionEnd, GossipConnection } from './link.ts';
import { GossipConnections } from './links.ts';
import { Pulses, type PulsesOptions } from './pulses.ts';
import { SourceFilter } from './source-filter.ts';
import { type PacketSource, UdpSockets } from './udp-sockets.ts';

/** Rejected packets are logged at most once per reason in this time. The counters include all of them. */
const REJECT_LOG_INTERVAL_MS = 60_000;
/** The limit on senders that are recorded for each reject reason. The least recently rejected sender is evicted. */
const MAX_REJECTED_SENDERS = 64;
/** The most hosts that are remembered as rejecting this host's gossip key, equal to the maximum number of members. */
const MAX_KEY_REJECTERS = 4_096;

export type TransportOptions = {
  readonly port: number;
  /** The IPs to listen on initially. If empty, this host always listens on all addresses. */
  readonly bind: readonly Ip[];
  readonly label: string;
  /** The gossip encryption keys; undefined with `insecure = true`, which disables encryption. */
  readonly keys: readonly GossipKey[] | undefined;
  /** The source prefixes to accept; empty accepts all. */
  readonly allow: readonly Prefix[];
  readonly logger: Logger;
  /** Returns all members and claims that this host knows, to start a full state exchange (push/pull). */
  readonly state: () => StateMessage;
  readonly hello: () => Hello;
  /** Returns all IPs of the member that has this IP. */
  readonly memberIpsOf?: (ip: Ip) => readonly Ip[];
  /** Whether the host with this IP should belong to this cluster, as a seed does. Members always should. */
  readonly isSeed?: (ip: Ip) => boolean;
  readonly onMessage: (message: Message, arrival: Arrival, at: Instant) => void;
  readonly onReportFrame?: ((frame: ReportFrame) => void) | undefined;
  /** The settings for pulse packets, the small liveness packets that the native addon sends; undefined disables them. */
  readonly pulse?: PulseOptions | undefined;
  /** Called when the idle TCP connection to a neighbour is up, and the neighbour has replied with the expected name. */
  readonly onWatchOpened: (peer: MemberName, segment: SegmentKey) => void;
  /** Called when the idle TCP connection to a neighbour ends or fails to open, unless this host closed it (`watch-close`). */
  readonly onWatchClosed: (peer: MemberName, segment: SegmentKey, how: ConnectionEnd) => void;
  /** A monotonic clock; `bootTimeMs()` by default. */
  readonly nowMs?: () => Instant;
};

export type PulseOptions = PulseTiming & Pick<PulsesOptions, 'key' | 'onChange'>;

/** Where and how a gossip message arrived. */
export type Arrival = {
  /** The sender. For TCP, the port is this host's gossip port, because the peer does not listen on its source port. */
  readonly from: Endpoint;
  /** This host's subnet that contains the message's destination IP, if there is one. */
  readonly segment: SegmentKey | undefined;
  /** The ID of the TCP connection, for a reply; undefined for UDP. */
  readonly connectionId: number | undefined;
};

/** The I/O requests of the election that `Transport` performs. */
export type NetworkEffect = Extract<
  Effect,
  { readonly kind: 'send' | 'pulse' | 'exchange' | 'reply' | 'watch-open' | 'watch-close' | 'watch-send' }
>;

/** Where and when a packet arrived. Stored with the packet while it waits for its sender to echo an anti-replay challenge. */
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
  readonly #tcp: GossipConnections;
  readonly #pulses: Pulses | undefined;
  readonly #nowMs: () => Instant;
  #ipBySegment: ReadonlyMap<SegmentKey, Ip> = new Map();
  #segmentByIp: ReadonlyMap<Ip, SegmentKey> = new Map();
  readonly #rejectCounts = new Map<string, number>();
  /** For each reject reason, when a packet or connection from each source IP was last rejected. */
  readonly #rejectedSenders = new Map<string, Map<string, number>>();
  /** The IPs of hosts that rejected this host's gossip key on its last connection to them. */
  readonly #keyRejecters = new Set<Ip>();
  readonly #rejectLoggedAtMs = new Map<string, number>();
  #sentPackets = 0;
  #sentBytes = 0;
  #oversizedPackets = 0;
  #receivedPackets = 0;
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
        addressIn: (segment) => this.#ipBySegment.get(segment),
        socketOf: (ip) => this.#udp.pulseSocket(ip),
        addressOf: (to) => this.#udp.addressOf(to),
      });
    this.#tcp = new GossipConnections({
      ...options,
      envelope: this.#envelope,
      filter: this.#filter,
      nowMs: this.#nowMs,
      onMessage: (message, link) => this.#deliverFromTcp(message, link),
      onRefused: (why, from) => this.#reject(why, from),
      onKeyResult: (by, isRefused) => this.#recordKeyResult(by, isRefused),
    });
  }

  /** Opens the UDP and TCP sockets. Rejects with an `LbdError` if the gossip port cannot be bound. */
  async start(): Promise<void> {
    try {
      await this.#udp.start();
      await this.#tcp.start();
    } catch (thrown) {
      this.close();
      throw thrown;
    }
  }

  /** Sets this host's source IP in each subnet. `listenOn` lists all IPs to listen on, and matters only if `bind` is set. */
  setSegments(segments: readonly Segment[], listenOn?: readonly Ip[]): void {
    const segmentIps = segments.map(({ ip }) => ip);
    const listenIps = listenOn ?? [...this.#options.bind, ...segmentIps];
    this.#ipBySegment = new Map(segments.map((segment) => [segmentKey(segment.subnet), segment.ip]));
    this.#segmentByIp = new Map(segments.map((segment) => [segment.ip, segmentKey(segment.subnet)]));
    this.#udp.setAddresses(listenIps);
    this.#tcp.setAddresses(listenIps);
    this.#pulses?.refresh();
  }

  /** Replaces the keys without closing connections. The first key encrypts, and any key may decrypt. */
  setKeys(keys: readonly GossipKey[]): void {
    this.#envelope.setKeys(keys);
  }

  /** Returns changes in the neighbours' liveness since the last call; undefined if nothing changed or pulse packets are disabled. */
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
        return this.#tcp.exchange(effect.with);
      case 'reply':
        return this.#tcp.reply(effect.connectionId, effect.message);
      case 'watch-open': {
        const { peer, segment, to } = effect;
        return this.#tcp.openWatch(peer, segment, to, this.#addressIn(segment));
      }
      case 'watch-close':
        return this.#tcp.closeWatch(effect.peer, effect.segment);
      case 'watch-send':
        return this.#tcp.sendOnWatch(effect.peer, effect.segment, effect.message);
    }
  }

  /** Sends a report frame over TCP, and resolves with whether the peer confirmed it. A datagram must be small, and counts as confirmed. */
  async sendReport(
    to: Endpoint,
    body: Uint8Array,
    topic: ReportTopic = 'status',
    isDatagram = false,
  ): Promise<boolean> {
    if (!isDatagram) return await this.#tcp.sendReport(to, body, topic);
    this.#sendPacket(
      this.#sealer.seal(encodeReportFrame({ from: this.#options.hello().from, body, topic })),
      to,
      undefined,
    );
    return true;
  }

  /** The senders that this host rejected within the last `withinMs`, with the reasons. */
  refusals(withinMs: number): readonly RecentRejection[] {
    const sinceMs = this.#nowMs() - withinMs;
    return [...this.#rejectedSenders].flatMap(([why, senders]) =>
      [...senders].flatMap(([from, atMs]) => (atMs >= sinceMs ? [{ why, from }] : [])),
    );
  }

  /** The IPs of hosts that rejected this host's gossip key on its last connection to them. */
  get keyRejecters(): ReadonlySet<Ip> {
    return this.#keyRejecters;
  }

  /** Totals since startup, for metrics. `refused` counts packets and connections together, by reason. */
  counters(): TransportCounters {
    const { send, overflow } = this.#udp.failures;
    const pulses = this.#pulses?.counters ?? { sent: 0, received: 0, refused: 0, late: 0 };
    return {
      sent: this.#sentPackets + pulses.sent,
      sentBytes: this.#sentBytes + PULSE_BYTES * pulses.sent,
      oversized: this.#oversizedPackets,
      received: this.#receivedPackets + pulses.received,
      receivedBytes: this.#receivedBytes + PULSE_BYTES * pulses.received,
      sendFailures: send,
      sendOverflows: overflow,
      late: this.#sealer.droppedCount + pulses.late,
      refused: {
        ...Object.fromEntries(this.#rejectCounts),
        ...(pulses.refused > 0 ? { pulse: pulses.refused } : {}),
      },
      sessions: this.#sealer.sessions,
      connections: this.#tcp.counters,
    };
  }

  /** Flushes and closes all connections. No callback is called afterwards. */
  close(): void {
    this.#pulses?.close();
    this.#udp.close();
    this.#tcp.close();
  }

  #addressIn(segment: SegmentKey | undefined): Ip | undefined {
    return segment === undefined ? undefined : this.#ipBySegment.get(segment);
  }

  #sendPacket(packet: Uint8Array, to: Endpoint, from: Ip | undefined): void {
    this.#sentPackets++;
    this.#sentBytes += packet.length;
    if (packet.length > MAX_PACKET_BYTES) this.#oversizedPackets++;
    this.#udp.send(packet, to, from);
  }

  #receive(packet: Buffer, { address, port, localIp, at }: PacketSource): void {
    this.#receivedPackets++;
    this.#receivedBytes += packet.length;
    // Drop link-local senders, as gossip cannot carry IPv6 zones. Do not log it: a member sends from one while its IP is tentative.
    if (address.includes('%')) return void this.#countRejection('source');
    if (!this.#filter.allows(address)) return this.#reject('source', address);
    const origin = { ip: address as Ip, port, localIp, at };
    const opened = this.#sealer.open(packet, origin);
    switch (opened.kind) {
      case 'refused':
        return this.#reject(opened.why, address);
      case 'fresh':
        return this.#deliver(opened.body, origin);
      case 'queued':
      case 'challenged':
        if (opened.reply !== undefined) this.#sendPacket(opened.reply, origin, localIp);
        return;
      case 'proven':
        // The sender has echoed our anti-replay challenge. Deliver its queued packets as if they had been received now.
        for (const { body, context } of opened.queued) this.#deliver(body, { ...context, at });
    }
  }

  #deliver(body: Uint8Array, { ip, port, localIp, at }: Origin): void {
    const report = decodeReportFrame(body);
    if (report !== undefined) return this.#options.onReportFrame?.(report);
    const decoded = decodeMessage(body);
    if (!decoded.ok) return this.#reject(`malformed-${decoded.error.code}`, ip);
    // The sender now has a valid key. Clear the wrong-key warning for all its IPs, because it rarely sends from some of them.
    const refused = this.#rejectedSenders.get('key');
    if (refused?.delete(ip)) for (const other of this.#options.memberIpsOf?.(ip) ?? []) refused.delete(other);
    const segment = localIp === undefined ? undefined : this.#segmentByIp.get(localIp);
    this.#options.onMessage(decoded.value, { from: { ip, port }, segment, connectionId: undefined }, at);
  }

  #deliverFromTcp(message: Message, link: GossipConnection): void {
    const { localIp } = link;
    const from = { ip: link.remoteIp, port: this.#options.port };
    const segment = localIp === undefined ? undefined : this.#segmentByIp.get(localIp);
    this.#options.onMessage(message, { from, segment, connectionId: link.id }, this.#nowMs());
  }

  #countRejection(why: string): number {
    const count = (this.#rejectCounts.get(why) ?? 0) + 1;
    this.#rejectCounts.set(why, count);
    return count;
  }

  #reject(why: StreamFailure | 'source' | `malformed-${string}`, address: string): void {
    const count = this.#countRejection(why);
    // Do not log these harmless reasons: duplicates, our own packets, and replies to challenges that an outage or stall delayed.
    if (why === 'replayed' || why === 'own' || why === 'unasked') return;
    // Discovery contacts every Node, also those of an lbd cluster with another label, and those where another program has the port.
    if ((why === 'label' || why === 'version') && !this.#isExpected(address as Ip)) return;
    const nowMs = this.#nowMs();
    this.#recordRejection(why, address, nowMs);
    const loggedAtMs = this.#rejectLoggedAtMs.get(why);
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < REJECT_LOG_INTERVAL_MS) return;
    this.#rejectLoggedAtMs.set(why, nowMs);
    if (MISMATCHES.some((each) => each === why)) this.#options.logger.problemsChanged();
    else this.#options.logger.warn({ why, from: address, count }, 'gossip.packet.invalid');
  }

  #isExpected(ip: Ip): boolean {
    const { isSeed, memberIpsOf } = this.#options;
    return isSeed?.(ip) !== false || memberIpsOf?.(ip).includes(ip) === true;
  }

  #recordKeyResult(by: Ip, isRefused: boolean): void {
    if (!isRefused) this.#keyRejecters.delete(by);
    else if (!this.#keyRejecters.has(by) && this.#keyRejecters.size < MAX_KEY_REJECTERS) {
      this.#keyRejecters.add(by);
      this.#options.logger.problemsChanged();
    }
  }

  #recordRejection(why: string, address: string, nowMs: number): void {
    const senders = this.#rejectedSenders.get(why) ?? new Map<string, number>();
    this.#rejectedSenders.set(why, senders);
    // Re-insert the sender, so that the map stays ordered from oldest to newest.
    senders.delete(address);
    senders.set(address, nowMs);
    const [oldest] = senders.keys();
    if (senders.size > MAX_REJECTED_SENDERS && oldest !== undefined) senders.delete(oldest);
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
  readonly connections: GossipConnections['counters'];
};
