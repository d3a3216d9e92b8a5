/**
 * Sends and receives raw Ethernet frames, with one packet socket per NIC and protocol. Packet sockets see all frames from neighbours,
 * not only those that the kernel acts on, and can send frames that the kernel would not.
 *
 * The sockets survive a NIC going down and up (packet(7)), but not its removal. lbd then keeps trying to reopen them until `unwatch()`.
 */

import { close } from 'node:fs';
import { errorText } from '../../lib/errors.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Mac } from '../../lib/mac.ts';
import type { Result } from '../../lib/result.ts';
import type { Instant } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import {
  AF_PACKET,
  IPPROTO_ICMPV6,
  PACKET_IGNORE_OUTGOING,
  PACKET_OTHERHOST,
  SO_RCVBUF,
  SOCK_RAW,
  SOL_PACKET,
  SOL_SOCKET,
} from '../../sys/constants.ts';
import {
  assemble,
  DROP,
  type Instruction,
  JUMP_EQUAL,
  KEEP_ALL,
  LOAD_BYTE,
  PACKET_TYPE,
  RETURN,
} from '../../sys/sockets/bpf.ts';
import { sockaddrPacket } from '../../sys/sockets/sockaddr.ts';
import { type Datagram, type OutgoingDatagram, RawSocket } from '../../sys/sockets/socket.ts';
import { isSystemError } from '../../sys/system-error.ts';
import type { IfIndex } from '../types.ts';

/** The longest Ethernet frame that lbd accepts. An ARP frame has 42 bytes, and a neighbour advertisement 86 plus options. */
const MAX_FRAME_BYTES = 1518;
/** The packet socket's receive buffer. During a broadcast storm, the kernel drops the frames that do not fit. */
const RECEIVE_BUFFER_BYTES = 512 * 1024;
const REOPEN_INTERVAL_MS = 1_000;
/** Low-priority frames that arrive closer together than this count as a burst. lbd then reads them in batches, to save wake-ups. */
const BURST_GAP_MS = 5;
const READ_DELAY_MS = 20;
/** The most frames that a socket delivers at once (native/receive.c). A full batch means that more are queued. */
const MAX_FRAMES_PER_READ = 64;
/** The number of reads that drain a full receive buffer. The kernel doubles the buffer size, and charges over 512 bytes per frame. */
const MAX_BACKLOG_READS = (2 * RECEIVE_BUFFER_BYTES) / 512 / MAX_FRAMES_PER_READ;
const ETHERTYPE_OFFSET = 12;

/** Describes one kind of packet socket: which frames it receives, and how to decode them. */
export type FrameProtocol<Message> = {
  /** The protocol's name in messages for the operator. */
  readonly name: string;
  readonly etherType: number;
  /** The socket's BPF filter, which must start with `DROP_OTHER_HOST`. */
  readonly filter: Uint8Array;
  readonly decode: (frame: Uint8Array) => Result<Message, { readonly code: string }>;
  /** Set for a low-priority, receive-only socket, whose frames may be read up to `READ_DELAY_MS` late. */
  readonly isLowPriority?: true;
};

export type FrameSocketsOptions<Message> = {
  readonly logger: Logger;
  /** The packet sockets to open on each NIC. Their filters must not overlap, and only one socket per EtherType may send. */
  readonly protocols: readonly FrameProtocol<Message>[];
  /** Called for each valid frame from another machine. `at` is when lbd read it; with `wasDelayed`, it may have arrived 20 ms earlier. */
  readonly onFrame: (ifIndex: IfIndex, message: Message, at: Instant, wasDelayed: boolean) => void;
};

export type SendResult = {
  readonly sent: number;
  /** The indexes of the frames that could not be sent. */
  readonly unsent: readonly number[];
  readonly error?: string;
};

export type FrameCounters = {
  readonly received: number;
  readonly sent: number;
  readonly unsent: number;
  /** The number of rejected frames, by reason. `own` counts frames that this NIC itself had sent. */
  readonly refused: Readonly<Record<string, number>>;
};

type WatchedNic<Message> = {
  readonly ifIndex: IfIndex;
  mac: Mac;
  readonly sockets: Map<FrameProtocol<Message>, RawSocket>;
  /** Why one of the NIC's sockets could not be opened. It is stored so that the same error is logged only once. */
  failure: string | undefined;
};

export class FrameSockets<Message extends { readonly ethernetSource: Mac }> {
  readonly #logger: Logger;
  readonly #protocols: readonly FrameProtocol<Message>[];
  readonly #onFrame: FrameSocketsOptions<Message>['onFrame'];
  readonly #watchedNics = new Map<IfIndex, WatchedNic<Message>>();
  /** Sockets whose last read returned the maximum number of frames, so that more may be queued. */
  readonly #backloggedSockets = new WeakSet<RawSocket>();
  #reopenTimer: NodeJS.Timeout | undefined;
  #receivedCount = 0;
  #sentCount = 0;
  #unsentCount = 0;
  readonly #rejectedCounts: Record<string, number> = {};

  constructor(options: FrameSocketsOptions<Message>) {
    this.#logger = options.logger;
    this.#protocols = options.protocols;
    this.#onFrame = options.onFrame;
  }

  /** Starts listening on a NIC. Call again to update its MAC. */
  watch(ifIndex: IfIndex, mac: Mac): void {
    const existing = this.#watchedNics.get(ifIndex);
    if (existing !== undefined) existing.mac = mac;
    const nic: WatchedNic<Message> = existing ?? { ifIndex, mac, sockets: new Map(), failure: undefined };
    this.#watchedNics.set(ifIndex, nic);
    this.#open(nic);
  }

  unwatch(ifIndex: IfIndex): void {
    const nic = this.#watchedNics.get(ifIndex);
    if (nic === undefined) return;
    this.#watchedNics.delete(ifIndex);
    for (const socket of nic.sockets.values()) closeInBackground(socket);
  }

  /** Sends Ethernet frames in order. Frames that the NIC cannot accept at once are dropped and reported, because late ones are useless. */
  send(ifIndex: IfIndex, frames: readonly Uint8Array[]): SendResult {
    const nic = this.#watchedNics.get(ifIndex);
    const unsent: number[] = [];
    let error: string | undefined;
    for (const protocol of this.#protocols) {
      if (protocol.isLowPriority) continue;
      const group = frames.flatMap((bytes, index) =>
        etherTypeOf(bytes) === protocol.etherType ? [{ bytes, index }] : [],
      );
      if (group.length === 0) continue;
      const outcome = sendGroup(nic?.sockets.get(protocol), group);
      for (const { index } of group.slice(outcome.sent)) unsent.push(index);
      error ??= outcome.error;
    }
    const sent = frames.length - unsent.length;
    this.#sentCount += sent;
    this.#unsentCount += unsent.length;
    if (unsent.length === 0) return { sent, unsent };
    return { sent, unsent, error: nic?.failure ?? error ?? `interface ${ifIndex} is not watched` };
  }

  /** Reads all queued frames now, so that a reply that is still in a socket buffer is not mistaken for an unanswered probe. */
  readBacklog(): void {
    for (const { sockets } of this.#watchedNics.values())
      for (const [{ isLowPriority }, socket] of sockets)
        if (!isLowPriority && this.#backloggedSockets.has(socket)) socket.deliverNow(MAX_BACKLOG_READS);
  }

  counters(): FrameCounters {
    return {
      received: this.#receivedCount,
      sent: this.#sentCount,
      unsent: this.#unsentCount,
      refused: { ...this.#rejectedCounts },
    };
  }

  close(): void {
    clearTimeout(this.#reopenTimer);
    for (const ifIndex of [...this.#watchedNics.keys()]) this.unwatch(ifIndex);
  }

  #open(nic: WatchedNic<Message>): void {
    for (const protocol of this.#protocols) {
      if (nic.sockets.has(protocol)) continue;
      try {
        nic.sockets.set(protocol, this.#openSocket(nic, protocol));
      } catch (thrown) {
        if (!isSystemError(thrown)) throw thrown;
        return this.#onOpenFailure(nic, errorText(thrown));
      }
    }
    nic.failure = undefined;
  }

  #openSocket(nic: WatchedNic<Message>, protocol: FrameProtocol<Message>): RawSocket {
    // With protocol 0, the socket receives nothing until it is bound, so no frame bypasses the filter or comes from another NIC.
    const socket = new RawSocket(AF_PACKET, SOCK_RAW, 0);
    try {
      socket.setOption(SOL_SOCKET, SO_RCVBUF, RECEIVE_BUFFER_BYTES);
      socket.setOption(SOL_PACKET, PACKET_IGNORE_OUTGOING, 1);
      socket.attachFilter(protocol.filter);
      socket.bind(sockaddrPacket(nic.ifIndex, protocol.etherType));
      this.#startReading(nic, protocol, socket, false);
      return socket;
    } catch (thrown) {
      socket.close();
      throw thrown;
    }
  }

  #startReading(
    nic: WatchedNic<Message>,
    protocol: FrameProtocol<Message>,
    socket: RawSocket,
    wasPaused: boolean,
  ): void {
    let lastReadAt = Number.NEGATIVE_INFINITY;
    let wasDelayed = wasPaused;
    // Frames that were queued while the socket was paused are read before this callback runs. Do not mark later frames as delayed.
    if (wasPaused) setImmediate(() => (wasDelayed &&= lastReadAt !== Number.NEGATIVE_INFINITY));
    const onDatagrams = (datagrams: readonly Datagram[]): void => {
      const at = bootTimeMs();
      const isBurst = datagrams.length > 1 || at - lastReadAt < BURST_GAP_MS;
      lastReadAt = at;
      const isDrained = datagrams.length < MAX_FRAMES_PER_READ;
      if (isDrained) this.#backloggedSockets.delete(socket);
      else this.#backloggedSockets.add(socket);
      if (protocol.isLowPriority && isBurst && isDrained) this.#pauseReading(nic, protocol, socket);
      this.#receive(nic, protocol, datagrams, at, wasDelayed);
      if (isDrained) wasDelayed = false;
    };
    socket.startPolling(
      {
        onDatagrams,
        onError: (error) => this.#onSocketError(nic, protocol, socket, error.code, error.stopped),
        onThrow: (thrown) => {
          throw thrown;
        },
      },
      { maxDatagramBytes: MAX_FRAME_BYTES },
    );
  }

  #pauseReading(nic: WatchedNic<Message>, protocol: FrameProtocol<Message>, socket: RawSocket): void {
    socket.stopPolling();
    setTimeout(() => {
      if (this.#watchedNics.get(nic.ifIndex)?.sockets.get(protocol) !== socket) return;
      try {
        this.#startReading(nic, protocol, socket, true);
      } catch (thrown) {
        if (!isSystemError(thrown)) throw thrown;
        this.#onSocketError(nic, protocol, socket, thrown.code, true);
      }
    }, READ_DELAY_MS).unref();
  }

  #receive(
    nic: WatchedNic<Message>,
    protocol: FrameProtocol<Message>,
    datagrams: readonly Datagram[],
    at: Instant,
    wasDelayed: boolean,
  ): void {
    for (const { bytes } of datagrams) {
      // Stop if `onFrame` has called `unwatch()` for this NIC.
      if (this.#watchedNics.get(nic.ifIndex) !== nic) return;
      const decoded = protocol.decode(bytes);
      if (!decoded.ok) {
        this.#rejectedCounts[decoded.error.code] = (this.#rejectedCounts[decoded.error.code] ?? 0) + 1;
        continue;
      }
      // Ignore this NIC's own frames, which a loop in the network can return.
      if (decoded.value.ethernetSource === nic.mac) {
        this.#rejectedCounts['own'] = (this.#rejectedCounts['own'] ?? 0) + 1;
        continue;
      }
      this.#receivedCount += 1;
      this.#onFrame(nic.ifIndex, decoded.value, at, wasDelayed);
    }
  }

  /** Handles a socket error. ENETDOWN means that the NIC went down or was removed, and only a removal breaks the socket. */
  #onSocketError(
    nic: WatchedNic<Message>,
    protocol: FrameProtocol<Message>,
    socket: RawSocket,
    errno: string,
    stopped: boolean,
  ): void {
    if (errno === 'ENETDOWN' && !stopped && boundIndex(socket) === nic.ifIndex) return;
    if (errno === 'ENOBUFS' && !stopped) return;
    closeInBackground(socket);
    if (nic.sockets.get(protocol) === socket) nic.sockets.delete(protocol);
    this.#onOpenFailure(nic, `the ${protocol.name} socket of interface ${nic.ifIndex} failed: ${errno}`);
  }

  #onOpenFailure(nic: WatchedNic<Message>, failure: string): void {
    if (nic.failure !== failure) {
      this.#logger.warn({ ifIndex: nic.ifIndex, error: failure }, 'wire.unavailable');
    }
    nic.failure = failure;
    this.#reopenTimer ??= setTimeout(() => this.#reopen(), REOPEN_INTERVAL_MS);
  }

  #reopen(): void {
    this.#reopenTimer = undefined;
    for (const nic of this.#watchedNics.values()) if (nic.failure !== undefined) this.#open(nic);
  }
}

function sendGroup(
  socket: RawSocket | undefined,
  frames: readonly OutgoingDatagram[],
): { readonly sent: number; readonly error: string | undefined } {
  if (socket === undefined) return { sent: 0, error: undefined };
  const { sent, failure } = socket.sendMany(frames);
  return { sent, error: failure === undefined ? undefined : `sendmmsg: ${failure}` };
}

function etherTypeOf(frame: Uint8Array): number {
  return ((frame[ETHERTYPE_OFFSET] ?? 0) << 8) | (frame[ETHERTYPE_OFFSET + 1] ?? 0);
}

/** The index of the NIC that the socket is bound to (sll_ifindex); -1 after the NIC was removed. */
function boundIndex(socket: RawSocket): number {
  const address = socket.localAddress();
  return new DataView(address.buffer, address.byteOffset).getInt32(4, true);
}

/**
 * BPF instructions that drop frames of VLANs that the host has no interface for. They arrive on the trunk NIC untagged and marked as
 * PACKET_OTHERHOST (__netif_receive_skb_core in net/core/dev.c). arp_rcv() and ip6_rcv_core() drop them too.
 */
export const DROP_OTHER_HOST: readonly Instruction[] = [
  [LOAD_BYTE, 0, 0, PACKET_TYPE],
  [JUMP_EQUAL, 0, 1, PACKET_OTHERHOST],
  [RETURN, 0, 0, DROP],
];

/** A BPF filter for Ethernet frames that carry an ICMPv6 message of one of two types. */
export function icmpv6Filter(firstType: number, secondType: number): Uint8Array {
  return assemble([
    ...DROP_OTHER_HOST,
    [LOAD_BYTE, 0, 0, 14 + 6],
    [JUMP_EQUAL, 0, 4, IPPROTO_ICMPV6],
    [LOAD_BYTE, 0, 0, 14 + 40],
    [JUMP_EQUAL, 1, 0, firstType],
    [JUMP_EQUAL, 0, 1, secondType],
    [RETURN, 0, 0, KEEP_ALL],
    [RETURN, 0, 0, DROP],
  ]);
}

/** Closes a packet socket off the event loop, because close(2) blocks for 10 ms (synchronize_net()). It frees the fd even on error. */
function closeInBackground(socket: RawSocket): void {
  close(socket.release(), () => {});
}
