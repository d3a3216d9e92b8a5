/**
 * Sends and receives the packets of the source filter test. Each is an ACK to a VIP's port, as from the middle of a connection, and its
 * sequence number identifies it. Its TTL is 1, so the receiver's kernel passes it neither to a pod nor to another host.
 */

import { setImmediate } from 'node:timers/promises';
import type { Nic } from '../../../../iface/host/nic.ts';
import { DROP_OTHER_HOST, type FrameProtocol, FrameSockets } from '../../../../iface/io/frame-sockets.ts';
import { MAC_LENGTH, macFromBytes } from '../../../../iface/mac.ts';
import { ByteReader } from '../../../../lib/bytes.ts';
import { BOTH_FAMILIES, type Family, familyOf, type Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import type { Mac } from '../../../../lib/mac.ts';
import { fail, ok } from '../../../../lib/result.ts';
import { ACK, IP_HEADER } from '../../../../nft/fields.ts';
import { ETH_P_ALL } from '../../../../sys/constants.ts';
import {
  assemble,
  DROP,
  JUMP_EQUAL,
  KEEP_ALL,
  LOAD_HALF,
  LOAD_WORD,
  RETURN,
} from '../../../../sys/sockets/bpf.ts';
import { ETHER_TYPES, ETHERNET_HEADER_BYTES, encodeFrame } from '../../../common/tcp-frame.ts';
import type { TcpEnd } from '../../../common/tcp-segment.ts';

/** Clients do not use a port below 1024 (here that of the discard protocol), so a test packet belongs to no real connection. */
const SOURCE_PORT = 9;
const SEQUENCE_AT = 4;
const ETHER_TYPE_AT = 12;
const WINDOW_BYTES = 64_240;

export type TestPacket = { readonly source: Ip; readonly to: TcpEnd; readonly sequence: number };

type Arrival = { readonly ethernetSource: Mac; readonly sequence: number };

/** Watches a NIC for the test packets with some sequence numbers. */
export type Listener = {
  /** Resolves with the sequence numbers that have arrived, as soon as `wanted` is among them, or else after `timeoutMs`. */
  until(wanted: number, timeoutMs: number): Promise<ReadonlySet<number>>;
  close(): void;
};

export class TestPackets {
  readonly #logger: Logger;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Returns whether all packets have left. */
  send(nic: Nic, to: Mac, packets: readonly TestPacket[]): boolean {
    const protocols = BOTH_FAMILIES.map((family) => protocolOf(family, ETHER_TYPES[family], []));
    const sockets = new FrameSockets({ logger: this.#logger, protocols, onFrame: () => {} });
    sockets.watch(nic.ifIndex, nic.mac);
    const frames = packets.map(({ source, to: end, sequence }) => {
      const from = { ip: source, port: SOURCE_PORT };
      return encodeFrame(nic.mac, to, { from, to: end, flags: ACK, sequence, window: WINDOW_BYTES }, 1);
    });
    const { sent } = sockets.send(nic.ifIndex, frames);
    sockets.close();
    return sent === frames.length;
  }

  listen(nic: Nic, vip: Ip, sequences: readonly number[]): Listener {
    const arrived = new Set<number>();
    let onArrival = (): void => {};
    const sockets = new FrameSockets({
      logger: this.#logger,
      // Only a socket for all EtherTypes sees a frame before the eBPF programs of a CNI, which may take it.
      protocols: [protocolOf(familyOf(vip), ETH_P_ALL, sequences)],
      onFrame: (_, { sequence }) => {
        arrived.add(sequence);
        onArrival();
      },
    });
    sockets.watch(nic.ifIndex, nic.mac);
    return {
      async until(wanted, timeoutMs) {
        const { promise, resolve } = Promise.withResolvers<void>();
        const timer = setTimeout(resolve, timeoutMs);
        onArrival = () => void (arrived.has(wanted) && resolve());
        onArrival();
        await promise;
        clearTimeout(timer);
        // Timers run before I/O, so a busy host may not have read the packet yet.
        await setImmediate();
        return arrived;
      },
      close: () => sockets.close(),
    };
  }
}

function protocolOf(family: Family, etherType: number, sequences: readonly number[]): FrameProtocol<Arrival> {
  const sequenceAt = ETHERNET_HEADER_BYTES + IP_HEADER[family].bytes + SEQUENCE_AT;
  return {
    name: 'source filter test',
    etherType,
    filter: assemble([
      ...DROP_OTHER_HOST,
      [LOAD_HALF, 0, 0, ETHER_TYPE_AT],
      [JUMP_EQUAL, 0, sequences.length + 1, ETHER_TYPES[family]],
      [LOAD_WORD, 0, 0, sequenceAt],
      ...sequences.map((sequence, index) => [JUMP_EQUAL, sequences.length - index, 0, sequence] as const),
      [RETURN, 0, 0, DROP],
      [RETURN, 0, 0, KEEP_ALL],
    ]),
    decode(frame) {
      const ethernetSource = macFromBytes(frame.subarray(MAC_LENGTH, 2 * MAC_LENGTH));
      const sequence = new ByteReader(frame.subarray(sequenceAt)).u32();
      return ethernetSource ? ok({ ethernetSource, sequence }) : fail({ code: 'truncated' });
    },
  };
}
