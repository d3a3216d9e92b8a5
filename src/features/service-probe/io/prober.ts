/**
 * Sends probes: a SYN for a VIP's port in a frame to one host's MAC, and then a reset. The handshake never completes, so no application
 * accepts a connection. The sockets exist only while there are probes.
 *
 * A SYN-ACK from another member's MAC does not count, because a host without rules routes the probe to the owner, which answers. An
 * unknown MAC may be the host's second NIC. After a series without any reply, one more probe goes to the host's gossip port. If that is
 * lost too, the fault is between the two hosts, and the series does not count.
 */

import { randomInt } from 'node:crypto';
import { setImmediate, setTimeout as sleep } from 'node:timers/promises';
import { DROP_OTHER_HOST, type FrameProtocol, FrameSockets } from '../../../iface/io/frame-sockets.ts';
import { ByteReader } from '../../../lib/bytes.ts';
import { type Family, familyOf, type Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { fail, ok } from '../../../lib/result.ts';
import { IP_HEADER, RST, SYN } from '../../../nft/fields.ts';
import { AF_INET, AF_INET6, IPPROTO_TCP, SOCK_STREAM, TCP_REPAIR } from '../../../sys/constants.ts';
import {
  assemble,
  DROP,
  JUMP_EQUAL,
  KEEP_ALL,
  LOAD_BYTE,
  LOAD_HALF,
  RETURN,
} from '../../../sys/sockets/bpf.ts';
import { sockaddrOf } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import { ETHER_TYPES, ETHERNET_HEADER_BYTES, encodeFrame } from '../../common/tcp-frame.ts';
import type { TcpEnd } from '../../common/tcp-segment.ts';
import { decodeReply, type Reply } from '../reply-frame.ts';
import type { Outcome, Path } from '../types.ts';

/** Shorter than the pod's first retransmission of its SYN-ACK. */
const REPLY_TIMEOUT_MS = 900;
/** The time between the probes of one series, so that they do not fill a pod's backlog. */
const GAP_MS = 10;
/** Closing a packet socket takes 10 ms, so it waits this long for further probes. */
const CLOSE_AFTER_MS = 1_000;
/** Each probe has a socket until its reply or timeout. Further probes are not sent. */
export const MAX_PENDING_PROBES = 1_024;
const WINDOW_BYTES = 64_240;
const ACKNOWLEDGMENT_AT = 8;

type ProbeResult = Reply | { readonly kind: 'silent' | 'unsent' };
type PendingProbe = { readonly to: TcpEnd; readonly fromPort: number; readonly end: (reply: Reply) => void };

export class Prober {
  /** The probes that were sent, by their result. */
  readonly counts = { accepted: 0, refused: 0, silent: 0 };
  readonly #logger: Logger;
  /** The upper half of all sequence numbers. The kernel filters by it, because a busy host receives thousands of other SYN-ACKs. */
  readonly #tag = randomInt(0x1_0000);
  #serial = 0;
  /** By the acknowledgment number of the reply. */
  readonly #pending = new Map<number, PendingProbe>();
  readonly #sockets = new Map<Family, FrameSockets<Reply>>();
  #closeTimer: NodeJS.Timeout | undefined;
  #isClosed = false;

  constructor(logger: Logger) {
    this.#logger = logger;
  }

  /** Sends `count` probes through the host at the end of `path`. Takes about two seconds at most. */
  async series(path: Path, to: TcpEnd, count: number): Promise<Outcome> {
    const results = await Promise.all(
      Array.from({ length: count }, (_, index) => sleep(index * GAP_MS).then(() => this.#probe(path, to))),
    );
    const sent = results.filter(({ kind }) => kind !== 'unsent');
    if (sent.length < count) return fail(`lbd could not send all probes on ${path.nic.name}`);
    // A broken link between the two hosts loses all probes too, and clients do not use it.
    if (sent.every(({ kind }) => kind === 'silent') && !('from' in (await this.#probe(path, path.gossip))))
      return fail(`its own address ${path.gossip.ip} does not answer ${path.source} either`);
    const macs = sent.flatMap((result) => (result.kind === 'accepted' ? result.ethernetSource : []));
    const foreignMacs = macs.filter((mac) => mac !== path.mac);
    return ok({
      sent: count,
      answered: macs.length - foreignMacs.length,
      foreign: foreignMacs.length,
      foreignMac: foreignMacs[0],
      refused: sent.filter(({ kind }) => kind === 'refused').length,
    });
  }

  close(): void {
    this.#isClosed = true;
    this.#closeSockets();
  }

  async #probe({ nic, source, mac }: Path, to: TcpEnd): Promise<ProbeResult> {
    const isFull = this.#pending.size >= MAX_PENDING_PROBES;
    const reserved = this.#isClosed || isFull ? undefined : reservePort(source, to);
    if (reserved === undefined) return { kind: 'unsent' };
    const sockets = this.#openSockets(familyOf(to.ip));
    sockets.watch(nic.ifIndex, nic.mac);
    const from = { ip: source, port: reserved.port };
    const send = (flags: number, sequence: number) => {
      const frame = encodeFrame(nic.mac, mac, { from, to, flags, sequence, window: WINDOW_BYTES });
      return sockets.send(nic.ifIndex, [frame]).sent > 0;
    };
    this.#serial = (this.#serial % 0xffff) + 1;
    const acknowledged = this.#tag * 0x1_0000 + this.#serial;
    const { promise, resolve } = Promise.withResolvers<ProbeResult>();
    this.#pending.set(acknowledged, { to, fromPort: from.port, end: resolve });
    if (!send(SYN, acknowledged - 1)) resolve({ kind: 'unsent' });
    const timer = setTimeout(async () => {
      // Timers run before I/O, so a busy host may not have read the reply yet.
      await setImmediate();
      sockets.readBacklog();
      resolve({ kind: 'silent' });
    }, REPLY_TIMEOUT_MS);
    const result = await promise;
    clearTimeout(timer);
    // The reset also ends the conntrack entry of an unanswered probe, which would otherwise stay for two minutes.
    if (result.kind === 'accepted' || result.kind === 'silent') send(RST, acknowledged);
    if (result.kind !== 'unsent') this.counts[result.kind] += 1;
    reserved.socket.close();
    this.#pending.delete(acknowledged);
    if (this.#pending.size === 0)
      this.#closeTimer = setTimeout(() => this.#closeSockets(), CLOSE_AFTER_MS).unref();
    return result;
  }

  #openSockets(family: Family): FrameSockets<Reply> {
    clearTimeout(this.#closeTimer);
    const sockets =
      this.#sockets.get(family) ??
      new FrameSockets<Reply>({
        logger: this.#logger,
        protocols: [replyProtocol(family, this.#tag)],
        onFrame: (_, reply) => {
          const probe = this.#pending.get(reply.acknowledged);
          const { ip, port } = reply.from;
          if (probe?.fromPort === reply.toPort && probe.to.ip === ip && probe.to.port === port)
            probe.end(reply);
        },
      });
    this.#sockets.set(family, sockets);
    return sockets;
  }

  #closeSockets(): void {
    for (const sockets of this.#sockets.values()) sockets.close();
    this.#sockets.clear();
  }
}

function replyProtocol(family: Family, tag: number): FrameProtocol<Reply> {
  const { bytes, protocolAt } = IP_HEADER[family];
  return {
    name: 'Service probe',
    etherType: ETHER_TYPES[family],
    filter: assemble([
      ...DROP_OTHER_HOST,
      [LOAD_BYTE, 0, 0, ETHERNET_HEADER_BYTES + protocolAt],
      [JUMP_EQUAL, 0, 3, IPPROTO_TCP],
      [LOAD_HALF, 0, 0, ETHERNET_HEADER_BYTES + bytes + ACKNOWLEDGMENT_AT],
      [JUMP_EQUAL, 0, 1, tag],
      [RETURN, 0, 0, KEEP_ALL],
      [RETURN, 0, 0, DROP],
    ]),
    decode: (frame) => decodeReply(family, frame),
  };
}

/**
 * Reserves a fresh source port, because conntrack would repeat its choice of pod for a used one. The socket also swallows the reply.
 * Otherwise the kernel would send a reset of its own to the VIP's owner, and first an ARP request that no rate limit of lbd covers.
 * Cilium's socket load balancer connects the socket to a pod instead, so there the kernel does send that reset, which harms nothing.
 * In repair mode, connect(2) and close(2) send nothing. Undefined if the host is out of sockets or has lost the address.
 */
function reservePort(source: Ip, to: TcpEnd): { socket: RawSocket; port: number } | undefined {
  let socket: RawSocket | undefined;
  let port: number | undefined;
  try {
    socket = new RawSocket(familyOf(source) === 'v4' ? AF_INET : AF_INET6, SOCK_STREAM);
    socket.bind(sockaddrOf(source, 0));
    port = new ByteReader(socket.localAddress().subarray(2)).u16();
    socket.attachFilter(assemble([[RETURN, 0, 0, DROP]]));
    socket.setOption(IPPROTO_TCP, TCP_REPAIR, 1);
    socket.connect(sockaddrOf(to.ip, to.port));
  } catch (error) {
    if (!isSystemError(error)) throw error;
  }
  // connect(2) fails without a route to the VIP. The kernel then cannot send a reset either.
  if (socket !== undefined && port !== undefined) return { socket, port };
  socket?.close();
  return undefined;
}
