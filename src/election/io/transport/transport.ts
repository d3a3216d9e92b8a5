import type { Ip, Prefix } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { PULSE_BYTES } from '../../../sys/sockets/pulse.ts';
import type { Effect } from '../../effects.ts';
import type { PulseTiming } from '../../failure-detector/watch-timing.ts';
import { segmentKey } from '../../segment-key.ts';
import type { Endpoint, MemberName, Segment, SegmentKey } from '../../types.ts';
import { decodeMessage, encodeMessage } from '../../wire/codec.ts';
import { type Hello, MAX_PACKET_BYTES, type Message, type State } from '../../wire/message.ts';
import { Envelope } from '../crypto/envelope.ts';
import type { GossipKey } from '../crypto/key-ring.ts';
import type { StreamFailure } from '../crypto/sealed-stream.ts';
import { Sealer } from '../crypto/sealer.ts';
import type { Link, LinkEnd } from './link.ts';
import { Links } from './links.ts';
import { Pulses, type PulsesOptions } from './pulses.ts';
import { SourceFilter } from './source-filter.ts';
import { type PacketSource, UdpSockets } from './udp-sockets.ts';

/** Refused packets are logged at most once per reason in this time; the counters have them all. */
const REFUSALS_LOGGED_EVERY_MS = 60_000;
/** Limit of remembered senders for each reason; the one that was refused longest ago is forgotten. */
const MAX_REFUSED_SENDERS = 64;
/** Limit of remembered hosts that refuse this host's key: as many as there can be members. */
const MAX_REFUSING = 4_096;

export type TransportOptions = {
  readonly port: number;
  /** Addresses to listen on at first. Empty: this host always listens on every address. */
  readonly bind: readonly Ip[];
  readonly label: string;
  /** Undefined: nothing is sealed, because the configuration says `insecure = true`. */
  readonly keys: readonly GossipKey[] | undefined;
  /** Source addresses to accept; empty: all. */
  readonly allow: readonly Prefix[];
  readonly logger: Logger;
  /** This host's state at the start of a push/pull; it asks for a reply. */
  readonly state: () => State;
  readonly hello: () => Hello;
  /** All addresses of the member that has this one. */
  readonly addressesWith?: (ip: Ip) => readonly Ip[];
  readonly onMessage: (message: Message, arrival: Arrival, at: Instant) => void;
  /** Undefined: this process has none. */
  readonly pulse?: PulseOptions | undefined;
  /** The peer answered on a watch connection, under its own name. */
  readonly onWatchOpened: (peer: MemberName, segment: SegmentKey) => void;
  /** A watch connection ended or could not be made. Not called after `watch-close`. */
  readonly onWatchClosed: (peer: MemberName, segment: SegmentKey, how: LinkEnd) => void;
  /** A clock that never goes back; default: the boot-time clock. */
  readonly nowMs?: () => Instant;
};

export type PulseOptions = PulseTiming & Pick<PulsesOptions, 'key' | 'onNews'>;

/** How a message came. */
export type Arrival = {
  /** Over TCP, the port is this host's own gossip port, because nobody listens on the peer's source port. */
  readonly from: Endpoint;
  /** The segment of this host's address that it came to. */
  readonly segment: SegmentKey | undefined;
  /** For a reply over TCP. */
  readonly connection: number | undefined;
};

/** The effects of the election that go over the network. */
export type NetworkEffect = Extract<
  Effect,
  { readonly kind: 'send' | 'pulse' | 'exchange' | 'reply' | 'watch-open' | 'watch-close' | 'watch-send' }
>;

/** Where an authentic packet came from, while it waits for its session's proof. */
type Origin = {
  readonly ip: Ip;
  readonly port: number;
  readonly localIp: Ip | undefined;
  readonly at: Instant;
};

/** All that is between the election and the network: sockets, sealing, source addresses, limits. It takes and returns messages. */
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
  readonly #refused = new Map<string, number>();
  /** When each sender was refused last, by reason. */
  readonly #refusals = new Map<string, Map<string, number>>();
  /** Hosts that refused this host's key when it connected to them last. */
  readonly #refusing = new Set<Ip>();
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
        header: this.#envelope.beginning('pulse'),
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
      onKeyJudged: (by, isRefused) => this.#keyJudged(by, isRefused),
    });
  }

  /** Rejects with an LbdError when the port cannot be bound. */
  async start(): Promise<void> {
    try {
      await this.#udp.start();
      await this.#links.start();
    } catch (thrown) {
      this.close();
      throw thrown;
    }
  }

  /**
   * Sets this host's own addresses in its segments: packets for a segment leave from there. `listenOn` are the addresses
   * to listen on, including those. Without `bind`, this host listens on every address anyway.
   */
  setSegments(segments: readonly Segment[], listenOn?: readonly Ip[]): void {
    const own = segments.map(({ ip }) => ip);
    const wanted = listenOn ?? [...this.#options.bind, ...own];
    this.#addresses = new Map(segments.map((segment) => [segmentKey(segment.subnet), segment.ip]));
    this.#segmentOf = new Map(segments.map((segment) => [segment.ip, segmentKey(segment.subnet)]));
    this.#udp.setAddresses(wanted);
    this.#links.setAddresses(wanted);
    this.#pulses?.refresh();
  }

  /** From now on the first key seals and each of them opens; connections stay. */
  setKeys(keys: readonly GossipKey[]): void {
    this.#envelope.setKeys(keys);
  }

  /** News of pulses since the last call, if there is any. */
  takePulses(): ReturnType<Pulses['take']> {
    return this.#pulses?.take();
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

  /** The senders that this host refused within the last `withinMs`, and why. */
  refusals(withinMs: number): readonly RefusedLately[] {
    const sinceMs = this.#nowMs() - withinMs;
    return [...this.#refusals].flatMap(([why, senders]) =>
      [...senders].flatMap(([from, atMs]) => (atMs >= sinceMs ? [{ why, from }] : [])),
    );
  }

  /** The hosts that refused this host's key when it connected to them last. */
  get refusing(): ReadonlySet<Ip> {
    return this.#refusing;
  }

  /** Totals since the start, for metrics; `refused` by reason, packets and connections together. */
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
        ...Object.fromEntries(this.#refused),
        ...(pulses.refused > 0 ? { pulse: pulses.refused } : {}),
      },
      sessions: this.#sealer.sessions,
      connections: this.#links.counters,
    };
  }

  /** Ends all connections after sending what is queued. No event follows. */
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
    // No message can carry the zone of a link-local address. That is no problem to report: a member sends from one while its link
    // has just come up and its global address is still tentative.
    if (address.includes('%')) return void this.#count('source');
    if (!this.#filter.allows(address)) return this.#refuse('source', address);
    const origin = { ip: address as Ip, port, localIp, at };
    const opened = this.#sealer.open(packet, origin);
    switch (opened.kind) {
      case 'refused':
        return this.#refuse(opened.why, address);
      case 'fresh':
        return this.#deliver(opened.body, origin);
      case 'held':
      case 'challenged':
        if (opened.answer !== undefined) this.#sendPacket(opened.answer, origin, localIp);
        return;
      case 'proven':
        // Packets that were held until the proof count as received now.
        for (const { body, context } of opened.held) this.#deliver(body, { ...context, at });
    }
  }

  #deliver(body: Uint8Array, { ip, port, localIp, at }: Origin): void {
    const decoded = decodeMessage(body);
    if (!decoded.ok) return this.#refuse(`malformed-${decoded.error.code}`, ip);
    // The packet was sealed with a known key: end the warning about this sender, also for addresses from which it rarely sends.
    const refused = this.#refusals.get('key');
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

  #count(why: string): number {
    const count = (this.#refused.get(why) ?? 0) + 1;
    this.#refused.set(why, count);
    return count;
  }

  #refuse(why: StreamFailure | 'source' | `malformed-${string}`, address: string): void {
    const count = this.#count(why);
    // Only count these: most are duplicates, or come in floods. An echo is unasked when an outage or a pause has delayed it.
    if (why === 'replayed' || why === 'own' || why === 'unasked') return;
    const nowMs = this.#nowMs();
    this.#rememberRefusal(why, address, nowMs);
    const loggedAtMs = this.#refusalLoggedAtMs.get(why);
    if (loggedAtMs !== undefined && nowMs - loggedAtMs < REFUSALS_LOGGED_EVERY_MS) return;
    this.#refusalLoggedAtMs.set(why, nowMs);
    this.#options.logger.warn({ why, from: address, count }, 'gossip.packet.refused');
  }

  #keyJudged(by: Ip, isRefused: boolean): void {
    if (!isRefused) this.#refusing.delete(by);
    else if (!this.#refusing.has(by) && this.#refusing.size < MAX_REFUSING) {
      this.#refusing.add(by);
      this.#options.logger.warn({ by }, 'gossip.key.refused');
    }
  }

  #rememberRefusal(why: string, address: string, nowMs: number): void {
    const senders = this.#refusals.get(why) ?? new Map<string, number>();
    this.#refusals.set(why, senders);
    // Set it anew, so that the oldest is the first.
    senders.delete(address);
    senders.set(address, nowMs);
    const [oldest] = senders.keys();
    if (senders.size > MAX_REFUSED_SENDERS && oldest !== undefined) senders.delete(oldest);
  }
}

/** A packet or connection that this host refused. `from` is an address. */
export type RefusedLately = { readonly why: string; readonly from: string };

export type TransportCounters = {
  readonly sent: number;
  readonly sentBytes: number;
  /** Packets that a path may have to fragment. */
  readonly oversized: number;
  readonly received: number;
  readonly receivedBytes: number;
  readonly sendFailures: number;
  readonly sendOverflows: number;
  /** Authentic packets that came too late to mean anything. */
  readonly late: number;
  readonly refused: Readonly<Record<string, number>>;
  readonly sessions: { readonly proven: number; readonly unproven: number; readonly held: number };
  readonly connections: Links['counters'];
};
