import { connect, createServer, type Server, type Socket } from 'node:net';
import { familyOf, type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import type { Endpoint, MemberName, SegmentKey } from '../../types.ts';
import { decodeMessage, encodeMessage } from '../../wire/codec.ts';
import type { Hello, Message, StateMessage } from '../../wire/message.ts';
import {
  decodeReportFrame,
  encodeReportFrame,
  type ReportFrame,
  type ReportTopic,
} from '../../wire/report-frame.ts';
import type { Envelope } from '../crypto/envelope.ts';
import type { StreamFailure } from '../crypto/sealed-stream.ts';
import { type ConnectionEnd, GossipConnection } from './link.ts';
import { Listeners } from './listeners.ts';
import type { SourceFilter } from './source-filter.ts';

/** The most inbound TCP connections, in total and per IP. Enough for two neighbours per subnet, and for all hosts to join at once. */
const MAX_INBOUND = 1_024;
const MAX_INBOUND_PER_IP = 32;
const MAX_EXCHANGES = 32;
/** The timeout for the peer's handshake or, on an inbound connection, for its first authenticated message. */
const HANDSHAKE_TIMEOUT_MS = 2_000;
/** The timeout for a full state exchange over TCP. The idle connections between neighbours have no timeout. */
const EXCHANGE_TIMEOUT_MS = 10_000;
const REPORT_TIMEOUT_MS = 4_000;
/** The TCP keep-alive delay, which cleans up idle inbound connections from neighbours that have died. */
const KEEP_ALIVE_MS = 60_000;
const LISTEN_BACKLOG = 256;

export type GossipConnectionsOptions = {
  readonly port: number;
  /** The IPs to listen on; empty for all. */
  readonly bind: readonly Ip[];
  readonly envelope: Envelope;
  readonly filter: SourceFilter;
  readonly logger: Logger;
  readonly nowMs: () => Instant;
  /** Returns this host's full gossip state, which is the first message of a state exchange. */
  readonly state: () => StateMessage;
  readonly hello: () => Hello;
  readonly onMessage: (message: Message, link: GossipConnection) => void;
  readonly onReportFrame?: ((frame: ReportFrame) => void) | undefined;
  /** Called when this host has rejected and closed a connection. */
  readonly onRefused: (why: StreamFailure | 'source', from: Ip) => void;
  /** Called for each outbound connection. `isRefused` says whether the peer rejected this host's gossip key. */
  readonly onKeyResult: (peerIp: Ip, isRefused: boolean) => void;
  readonly onWatchOpened: (peer: MemberName, segment: SegmentKey) => void;
  readonly onWatchClosed: (peer: MemberName, segment: SegmentKey, how: ConnectionEnd) => void;
};

type Watch = {
  readonly peer: MemberName;
  readonly segment: SegmentKey;
  readonly link: GossipConnection;
  isOpened: boolean;
};

/** Gossip over TCP: push/pull state exchanges, watch connections (idle connections whose close reveals a neighbour's exit), and listening. */
export class GossipConnections {
  readonly #options: GossipConnectionsOptions;
  readonly #listeners: Listeners<Server>;
  #sourceIps: readonly Ip[];
  readonly #connections = new Map<number, GossipConnection>();
  readonly #inbound = new Set<GossipConnection>();
  readonly #inboundPerIp = new Map<string, number>();
  /** Inbound connections without an authenticated message yet, oldest first. A handshake proves nothing, because it can be replayed. */
  readonly #unauthenticated = new Set<GossipConnection>();
  /** Idle connections that neighbours keep open to notice this host's exit. The key is the neighbour's name and our IP. */
  readonly #inboundWatches = new Map<string, GossipConnection>();
  readonly #exchanges = new Map<string, GossipConnection>();
  readonly #outboundWatches = new Map<string, Watch>();
  readonly #counters = { accepted: 0, turnedAway: 0, failed: 0, malformed: 0, undelivered: 0, exchanges: 0 };
  #nextId = 1;

  constructor(options: GossipConnectionsOptions) {
    const { port, bind, logger } = options;
    this.#options = options;
    this.#sourceIps = bind;
    this.#listeners = new Listeners({
      protocol: 'TCP',
      port,
      logger,
      open: (ip) => this.#listen(ip),
      close: (server) => server.close(),
    });
  }

  get counters(): Readonly<
    Record<'accepted' | 'turnedAway' | 'failed' | 'malformed' | 'undelivered', number>
  > & { readonly open: number } {
    return { ...this.#counters, open: this.#connections.size };
  }

  /** Starts listening for TCP. Rejects with an `LbdError` if the port cannot be bound. Skips an address family that the host lacks. */
  start(): Promise<void> {
    const { bind } = this.#options;
    return bind.length === 0 ? this.#listeners.startOnWildcards() : this.#listeners.start(bind);
  }

  /** Sets the IPs to listen on. Does nothing if this host listens on all addresses. */
  setAddresses(addresses: readonly Ip[]): void {
    if (this.#options.bind.length === 0) return;
    this.#sourceIps = addresses;
    this.#listeners.set(new Set(addresses));
  }

  /** Starts a push/pull: sends this host's state to a member, which replies with its own. At most one runs per member. */
  exchange(to: Endpoint): void {
    const key = `${to.ip} ${to.port}`;
    if (this.#exchanges.has(key)) return;
    if (this.#exchanges.size >= MAX_EXCHANGES) {
      this.#counters.undelivered++;
      return;
    }
    const link = this.#connect(to, undefined, {
      onMessage: (message) => {
        this.#options.onMessage(message, link);
        if (message.kind === 'state') this.#closeExchange(key, link);
      },
      onOpen: () => {
        link.setTimeoutFor(EXCHANGE_TIMEOUT_MS, 'state');
        link.send(encodeMessage(this.#options.state()));
      },
      onEnd: () => this.#exchanges.delete(key),
    });
    this.#exchanges.set(key, link);
    this.#counters.exchanges++;
  }

  /** Sends a report frame on a connection of its own. Resolves with whether the peer confirmed it. The election learns nothing of it. */
  sendReport(to: Endpoint, body: Uint8Array, topic: ReportTopic = 'status'): Promise<boolean> {
    const { promise, resolve } = Promise.withResolvers<boolean>();
    const link = this.#addConnection(to.ip, this.#openSocket(to, undefined), {
      onOpen: () => {},
      onMessage: () => link.refuse('expected a confirmation'),
      onReportFrame: () => {
        this.#connections.delete(link.id);
        link.close();
        resolve(true);
      },
      onEnd: () => resolve(false),
    });
    link.setTimeoutFor(REPORT_TIMEOUT_MS, 'confirmation');
    link.send(encodeReportFrame({ from: this.#options.hello().from, body, topic }));
    return promise;
  }

  #closeExchange(key: string, link: GossipConnection): void {
    if (this.#exchanges.get(key) === link) this.#exchanges.delete(key);
    this.#connections.delete(link.id);
    link.close();
  }

  /** Opens an idle connection from our IP `from`, to notice when the neighbour exits. Calls `onWatchOpened` and `onWatchClosed`. */
  openWatch(peer: MemberName, segment: SegmentKey, to: Endpoint, from: Ip | undefined): void {
    const key = watchKey(peer, segment);
    this.closeWatch(peer, segment);
    const { hello, onMessage, onWatchOpened, onWatchClosed } = this.#options;
    const link = this.#connect(to, from, {
      onMessage: (message) => {
        if (message.from !== peer) return link.refuse(`it is ${message.from}, expected ${peer}`);
        if (!watch.isOpened) {
          watch.isOpened = true;
          link.setTimeoutFor(undefined, '');
          onWatchOpened(peer, segment);
        }
        onMessage(message, link);
      },
      onOpen: () => link.setTimeoutFor(HANDSHAKE_TIMEOUT_MS, 'hello'),
      onEnd: (how) => {
        this.#outboundWatches.delete(key);
        onWatchClosed(peer, segment, how);
      },
    });
    const watch: Watch = { peer, segment, link, isOpened: false };
    this.#outboundWatches.set(key, watch);
    link.send(encodeMessage(hello()));
  }

  closeWatch(peer: MemberName, segment: SegmentKey): void {
    const key = watchKey(peer, segment);
    const watch = this.#outboundWatches.get(key);
    if (watch === undefined) return;
    this.#outboundWatches.delete(key);
    this.#connections.delete(watch.link.id);
    watch.link.close();
  }

  /** Sends a message over the connection that `openWatch()` made to this neighbour, or drops it if that is not open. */
  sendOnWatch(peer: MemberName, segment: SegmentKey, message: Message): void {
    const watch = this.#outboundWatches.get(watchKey(peer, segment));
    const sent = watch?.isOpened === true && watch.link.send(encodeMessage(message));
    if (!sent) this.#counters.undelivered++;
  }

  /** Replies on the connection on which a message arrived, or drops the reply if that connection has ended. */
  reply(connectionId: number, message: Message): void {
    const sent = this.#connections.get(connectionId)?.send(encodeMessage(message)) ?? false;
    if (!sent) this.#counters.undelivered++;
  }

  close(): void {
    this.#listeners.close();
    for (const link of this.#connections.values()) link.close();
    this.#connections.clear();
    this.#outboundWatches.clear();
    this.#exchanges.clear();
    this.#inboundWatches.clear();
  }

  #connect(
    to: Endpoint,
    from: Ip | undefined,
    events: {
      readonly onMessage: (message: Message) => void;
      readonly onOpen: () => void;
      readonly onEnd: (how: ConnectionEnd) => void;
    },
  ): GossipConnection {
    const { logger, nowMs, onKeyResult } = this.#options;
    const startedAt = nowMs();
    let isOpen = false;
    let hasReply = false;
    const link = this.#addConnection(to.ip, this.#openSocket(to, from), {
      onMessage: (message) => {
        if (!hasReply) onKeyResult(to.ip, false);
        hasReply = true;
        events.onMessage(message);
      },
      onOpen: () => {
        isOpen = true;
        events.onOpen();
      },
      onEnd: (how, failure) => {
        logger.debug({ to: to.ip, how, failure }, 'gossip.connection.ended');
        // A peer that rejects our key sends its handshake and closes at once. A later close may just be a timeout after a stall.
        const isImmediate = nowMs() - startedAt < HANDSHAKE_TIMEOUT_MS / 2;
        // A peer that exits right after its handshake also closes at once. If its handshake used our key, it did not reject the key.
        if (!hasReply) onKeyResult(to.ip, isOpen && how !== 'timeout' && isImmediate && !link.sharesKey);
        events.onEnd(how);
      },
    });
    link.setTimeoutFor(HANDSHAKE_TIMEOUT_MS, 'answer');
    return link;
  }

  #openSocket(to: Endpoint, from: Ip | undefined): Socket {
    const family = familyOf(to.ip);
    // Connect from an IP that the other hosts know and allow.
    const sourceIp = [from, ...this.#sourceIps].find((ip) => ip !== undefined && familyOf(ip) === family);
    return connect({
      host: to.ip,
      port: to.port,
      ...(sourceIp === undefined ? {} : { localAddress: sourceIp }),
    });
  }

  #listen(ip: Ip): Promise<Server> {
    const server = createServer((socket) => this.#accept(socket));
    return new Promise((resolve, reject) => {
      server.once('error', reject);
      server.listen({ host: ip, port: this.#options.port, ipv6Only: true, backlog: LISTEN_BACKLOG }, () => {
        server.removeListener('error', reject);
        server.on('error', (error) =>
          this.#options.logger.warn({ ip, error: error.message }, 'gossip.listen.failed'),
        );
        resolve(server);
      });
    });
  }

  #accept(socket: Socket): void {
    const remoteIp = parseIp(socket.remoteAddress ?? '');
    if (remoteIp === undefined || !this.#mayAccept(remoteIp)) {
      this.#counters.turnedAway++;
      socket.destroy();
      return;
    }
    let inboundKey: string | undefined;
    const link = this.#addConnection(remoteIp, socket, {
      onOpen: () => {},
      onMessage: (message) => {
        if (this.#unauthenticated.delete(link)) link.setTimeoutFor(EXCHANGE_TIMEOUT_MS, 'end');
        if (message.kind === 'hello') inboundKey = this.#acceptWatch(message, link);
        this.#options.onMessage(message, link);
      },
      onReportFrame: (frame) => {
        if (this.#unauthenticated.delete(link)) link.setTimeoutFor(REPORT_TIMEOUT_MS, 'end');
        link.send(encodeReportFrame({ from: this.#options.hello().from, body: new Uint8Array() }));
        this.#options.onReportFrame?.(frame);
      },
      onEnd: (how, failure) => {
        this.#untrackInbound(link);
        if (inboundKey !== undefined && this.#inboundWatches.get(inboundKey) === link)
          this.#inboundWatches.delete(inboundKey);
        if (failure === undefined) return;
        this.#counters.failed++;
        this.#options.logger.debug({ from: remoteIp, how, failure }, 'gossip.connection.failed');
      },
    });
    this.#inbound.add(link);
    this.#unauthenticated.add(link);
    this.#inboundPerIp.set(remoteIp, (this.#inboundPerIp.get(remoteIp) ?? 0) + 1);
    this.#counters.accepted++;
    link.setTimeoutFor(HANDSHAKE_TIMEOUT_MS, 'message');
  }

  /** Whether to accept a connection. At the limit, the oldest unauthenticated one is closed, so that outsiders cannot block members. */
  #mayAccept(remoteIp: Ip): boolean {
    if (!this.#options.filter.allows(remoteIp)) {
      this.#options.onRefused('source', remoteIp);
      return false;
    }
    const isAddressFull = (this.#inboundPerIp.get(remoteIp) ?? 0) >= MAX_INBOUND_PER_IP;
    if (!isAddressFull && this.#inbound.size < MAX_INBOUND) return true;
    const oldest = this.#unauthenticated
      .values()
      .find((link) => !isAddressFull || link.remoteIp === remoteIp);
    if (oldest === undefined) return false;
    oldest.refuse('closed to make room for another connection');
    this.#untrackInbound(oldest);
    return true;
  }

  #untrackInbound(link: GossipConnection): void {
    this.#unauthenticated.delete(link);
    if (!this.#inbound.delete(link)) return;
    const count = (this.#inboundPerIp.get(link.remoteIp) ?? 1) - 1;
    if (count > 0) this.#inboundPerIp.set(link.remoteIp, count);
    else this.#inboundPerIp.delete(link.remoteIp);
  }

  /** Accepts a neighbour's idle connection: replies with this host's name, and closes an older one from the same neighbour. */
  #acceptWatch(message: Hello, link: GossipConnection): string {
    const inboundKey = `${message.from} ${link.localIp ?? ''}`;
    const olderLink = this.#inboundWatches.get(inboundKey);
    if (olderLink !== undefined && olderLink !== link) {
      this.#untrackInbound(olderLink);
      this.#connections.delete(olderLink.id);
      olderLink.close();
    }
    this.#inboundWatches.set(inboundKey, link);
    link.setTimeoutFor(undefined, '');
    link.keepAlive(KEEP_ALIVE_MS);
    link.send(encodeMessage(this.#options.hello()));
    return inboundKey;
  }

  #addConnection(
    remoteIp: Ip,
    socket: Socket,
    events: {
      readonly onMessage: (message: Message) => void;
      readonly onOpen: () => void;
      readonly onReportFrame?: (frame: ReportFrame) => void;
      readonly onEnd: (how: ConnectionEnd, failure: string | undefined) => void;
    },
  ): GossipConnection {
    const id = this.#nextId++;
    const link = new GossipConnection(id, remoteIp, socket, this.#options.envelope, {
      onOpen: events.onOpen,
      onBytes: (bytes) => {
        const frame = events.onReportFrame && decodeReportFrame(bytes);
        if (frame !== undefined) return events.onReportFrame?.(frame);
        const decoded = decodeMessage(bytes);
        if (decoded.ok) return events.onMessage(decoded.value);
        this.#counters.malformed++;
        link.refuse(`${decoded.error.code}: ${decoded.error.detail}`);
      },
      onEnd: (how, failure) => {
        this.#connections.delete(id);
        if (link.rejectReason !== undefined) this.#options.onRefused(link.rejectReason, remoteIp);
        events.onEnd(how, failure);
      },
    });
    this.#connections.set(id, link);
    return link;
  }
}

function watchKey(peer: MemberName, segment: SegmentKey): string {
  return `${peer} ${segment}`;
}
