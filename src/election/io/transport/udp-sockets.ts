import { errorText } from '../../../lib/errors.ts';
import { familyOf, type Ip, ipFromBytes } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Instant } from '../../../lib/time.ts';
import {
  AF_INET,
  AF_INET6,
  IPPROTO_IPV6,
  IPV6_V6ONLY,
  SO_RCVBUF,
  SO_REUSEPORT,
  SO_SNDBUF,
  SO_TIMESTAMPNS,
  SOCK_DGRAM,
  SOL_SOCKET,
} from '../../../sys/constants.ts';
import { assemble, JUMP_EQUAL, KEEP_ALL, LOAD_BYTE, RETURN } from '../../../sys/sockets/bpf.ts';
import { sockaddrOf } from '../../../sys/sockets/sockaddr.ts';
import { type Datagram, RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import type { Endpoint } from '../../types.ts';
import { Listeners, WILDCARD_ADDRESSES } from './listeners.ts';

/** The receive buffer: enough for half a second of traffic from a thousand members. The kernel caps it at net.core.rmem_max. */
const RECEIVE_BUFFER_BYTES = 1 << 20;
/** The receive buffer for pulse (liveness) packets. It holds one or two per possible neighbour, because older ones are useless. */
const PULSE_BUFFER_BYTES = 1 << 17;
/** The send buffer: enough for one message to each of a thousand members. The kernel caps it at net.core.wmem_max. */
const SEND_BUFFER_BYTES = 1 << 20;
/** The size of the caches that convert between IP text and sockaddr bytes. */
const MAX_CACHE_ENTRIES = 2_048;
/**
 * An accept-all filter, which makes the kernel verify UDP checksums on arrival instead of on read. Otherwise bad checksums cause
 * wake-ups without data, and too many of those make lbd treat the socket as broken.
 */
const ACCEPT_ALL_FILTER = assemble([[RETURN, 0, 0, KEEP_ALL]]);
/** Offsets of the port, the address and the scope ID in struct sockaddr_in and sockaddr_in6. */
const PORT_OFFSET = 2;
const V4_OFFSET = 4;
const V6_OFFSET = 8;
const SCOPE_OFFSET = 24;

export type UdpOptions = {
  readonly port: number;
  /** The first byte of a pulse (liveness) packet, by which the kernel steers it to a separate socket. */
  readonly pulseByte: number;
  /** The IPs to listen on; empty for all. */
  readonly bind: readonly Ip[];
  readonly logger: Logger;
  /** Called for each received gossip packet. `packet` is valid only during the call. */
  readonly onPacket: (packet: Buffer, from: PacketSource) => void;
  /** Called when `pulseSocket()` may return a different socket. */
  readonly onSocketsChanged: () => void;
};

/** A packet's sender and our receiving IP. A link-local `address` has a zone suffix; `localIp` is undefined on a wildcard socket. */
export type PacketSource = {
  readonly address: string;
  readonly port: number;
  readonly localIp: Ip | undefined;
  readonly at: Instant;
};

/** The two sockets that share the gossip port on one IP. The kernel steers liveness packets to `pulse`, if it exists. */
type SocketPair = { readonly main: RawSocket; readonly pulse: RawSocket | undefined };

/**
 * The gossip UDP sockets: the configured ones, and one per subnet so that packets leave from this host's IP in that subnet. They
 * share the port with SO_REUSEPORT, which unlike SO_REUSEADDR excludes other users. `node:dgram` would cost twice the CPU time.
 */
export class UdpSockets {
  readonly #options: UdpOptions;
  readonly #listeners: Listeners<SocketPair>;
  /** The source IP for packets that specify none, or whose source IP has no socket yet. */
  #fallbackIps: Readonly<Record<'v4' | 'v6', Ip | undefined>>;
  readonly #sockaddrCache = new Map<Ip, { readonly port: number; readonly bytes: Uint8Array }>();
  readonly #senderTextCache = new Map<string | number, string>();
  #sendFailures = 0;
  #sendOverflows = 0;

  constructor(options: UdpOptions) {
    const { port, logger } = options;
    this.#options = options;
    this.#fallbackIps = firstPerFamily(options.bind.length === 0 ? WILDCARD_ADDRESSES : options.bind);
    this.#listeners = new Listeners({
      protocol: 'UDP',
      port,
      logger,
      open: async (ip) => this.#open(ip),
      close: closePair,
      onOpened: options.onSocketsChanged,
    });
  }

  get failures(): { readonly send: number; readonly overflow: number } {
    return { send: this.#sendFailures, overflow: this.#sendOverflows };
  }

  /** Binds the UDP sockets. Rejects with an `LbdError` if the port cannot be bound. Skips an address family that the host lacks. */
  start(): Promise<void> {
    const { bind } = this.#options;
    return bind.length === 0 ? this.#listeners.startOnWildcards() : this.#listeners.start(bind);
  }

  /** Sets the IPs that get their own socket. */
  setAddresses(addresses: readonly Ip[]): void {
    if (this.#options.bind.length > 0) this.#fallbackIps = firstPerFamily(addresses);
    this.#listeners.set(new Set(addresses));
  }

  /** Sends from the IP `from`, or from the fallback IP while `from` has no socket. Failures are only counted, like packet loss. */
  send(packet: Uint8Array, to: Endpoint, from: Ip | undefined): void {
    const family = familyOf(to.ip);
    const fallback = this.#fallbackIps[family];
    const preferredPair =
      from !== undefined && familyOf(from) === family ? this.#listeners.get(from) : undefined;
    const pair = preferredPair ?? (fallback === undefined ? undefined : this.#listeners.get(fallback));
    if (pair === undefined) {
      this.#sendFailures++;
      return;
    }
    const outcome = pair.main.send(packet, this.addressOf(to));
    // If the send buffer is full, drop the packet, as the network would.
    if (outcome === 'blocked') this.#sendOverflows++;
    else if (outcome !== 'sent') this.#sendFailures++;
  }

  /** The socket for sending and receiving pulse (liveness) packets on this IP; undefined if there is none. */
  pulseSocket(ip: Ip): RawSocket | undefined {
    return this.#listeners.get(ip)?.pulse;
  }

  close(): void {
    this.#listeners.close();
  }

  #open(ip: Ip): SocketPair {
    const main = this.#bind(ip, RECEIVE_BUFFER_BYTES);
    const pair = { main, pulse: this.#bindPulse(ip) };
    main.startPolling({
      onDatagrams: (datagrams) => {
        // Check before each packet that the socket is still in use, because handling the previous packet may have closed it.
        for (const datagram of datagrams) if (this.#listeners.get(ip) === pair) this.#receive(ip, datagram);
      },
      onError: (error) => {
        if (error.stopped && this.#listeners.get(ip) === pair) this.#listeners.reopen(ip, error);
      },
      onThrow: (thrown) => {
        throw thrown;
      },
    });
    return pair;
  }

  #bind(ip: Ip, receiveBufferBytes: number): RawSocket {
    const v6 = familyOf(ip) === 'v6';
    const socket = new RawSocket(v6 ? AF_INET6 : AF_INET, SOCK_DGRAM);
    try {
      if (v6) socket.setOption(IPPROTO_IPV6, IPV6_V6ONLY, 1);
      socket.setOption(SOL_SOCKET, SO_REUSEPORT, 1);
      socket.setOption(SOL_SOCKET, SO_RCVBUF, receiveBufferBytes);
      socket.setOption(SOL_SOCKET, SO_SNDBUF, SEND_BUFFER_BYTES);
      socket.attachFilter(ACCEPT_ALL_FILTER);
      socket.bind(sockaddrOf(ip, this.#options.port));
      return socket;
    } catch (thrown) {
      socket.close();
      throw thrown;
    }
  }

  /**
   * Binds the socket for pulse (liveness) packets. Call after binding the main socket: the kernel filter selects the second one.
   * Returns undefined if the kernel lacks such filters. Wildcard addresses get no socket: pulse packets always go to a subnet IP.
   */
  #bindPulse(ip: Ip): RawSocket | undefined {
    if (WILDCARD_ADDRESSES.includes(ip)) return undefined;
    let socket: RawSocket | undefined;
    try {
      socket = this.#bind(ip, PULSE_BUFFER_BYTES);
      socket.setOption(SOL_SOCKET, SO_TIMESTAMPNS, 1);
      socket.attachReuseportFilter(pulseSteeringFilter(this.#options.pulseByte));
      return socket;
    } catch (thrown) {
      socket?.close();
      if (!isSystemError(thrown)) throw thrown;
      this.#options.logger.debug({ ip, error: errorText(thrown) }, 'gossip.pulse-socket.refused');
      return undefined;
    }
  }

  #receive(ip: Ip, { bytes, sender, receivedAt: at }: Datagram): void {
    // Drop pulse (liveness) packets. They arrive on the main socket only while their own socket is missing or unsupported.
    if (bytes[0] === this.#options.pulseByte) return;
    this.#options.onPacket(Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length), {
      address: this.#senderText(sender),
      port: ((sender[PORT_OFFSET] ?? 0) << 8) | (sender[PORT_OFFSET + 1] ?? 0),
      localIp: WILDCARD_ADDRESSES.includes(ip) ? undefined : ip,
      at,
    });
  }

  /** Formats the sender's IP, with a cache, because formatting would be the most expensive part of receiving a packet. */
  #senderText(sender: Uint8Array): string {
    const key = sender.length > SCOPE_OFFSET ? v6Key(sender) : v4Key(sender);
    const cached = this.#senderTextCache.get(key);
    if (cached !== undefined) return cached;
    const source = formatSender(sender);
    if (this.#senderTextCache.size >= MAX_CACHE_ENTRIES) this.#senderTextCache.clear();
    this.#senderTextCache.set(key, source);
    return source;
  }

  addressOf(to: Endpoint): Uint8Array {
    const cached = this.#sockaddrCache.get(to.ip);
    if (cached !== undefined && cached.port === to.port) return cached.bytes;
    const bytes = sockaddrOf(to.ip, to.port);
    if (this.#sockaddrCache.size >= MAX_CACHE_ENTRIES) this.#sockaddrCache.clear();
    this.#sockaddrCache.set(to.ip, { port: to.port, bytes });
    return bytes;
  }
}

function closePair({ main, pulse }: SocketPair): void {
  main.close();
  pulse?.close();
}

/** A SO_REUSEPORT filter that steers datagrams that begin with `pulseByte` to the second socket. */
function pulseSteeringFilter(pulseByte: number): Uint8Array {
  return assemble([
    [LOAD_BYTE, 0, 0, 0],
    [JUMP_EQUAL, 0, 1, pulseByte],
    [RETURN, 0, 0, 1],
    [RETURN, 0, 0, 0],
  ]);
}

function firstPerFamily(addresses: readonly Ip[]): Readonly<Record<'v4' | 'v6', Ip | undefined>> {
  return {
    v4: addresses.find((ip) => familyOf(ip) === 'v4'),
    v6: addresses.find((ip) => familyOf(ip) === 'v6'),
  };
}

function v4Key(sender: Uint8Array): number {
  return (
    ((sender[V4_OFFSET] ?? 0) << 24) |
    ((sender[V4_OFFSET + 1] ?? 0) << 16) |
    ((sender[V4_OFFSET + 2] ?? 0) << 8) |
    (sender[V4_OFFSET + 3] ?? 0)
  );
}

function v6Key(sender: Uint8Array): string {
  return Buffer.from(sender.buffer, sender.byteOffset + V6_OFFSET, SCOPE_OFFSET + 4 - V6_OFFSET).toString(
    'latin1',
  );
}

function formatSender(sender: Uint8Array): string {
  if (sender.length <= SCOPE_OFFSET) return ipFromBytes(sender.subarray(V4_OFFSET, V4_OFFSET + 4)) ?? '';
  const ip = ipFromBytes(sender.subarray(V6_OFFSET, V6_OFFSET + 16)) ?? '';
  const scope = new DataView(sender.buffer, sender.byteOffset + SCOPE_OFFSET, 4).getUint32(0, true);
  return scope === 0 ? ip : `${ip}%${scope}`;
}
