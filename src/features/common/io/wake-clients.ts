import { setTimeout as sleep } from 'node:timers/promises';
import { familyOf, type Ip, ipToBytes } from '../../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_TRANSPARENT,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPPROTO_TCP,
  IPV6_TRANSPARENT,
  SOCK_RAW,
} from '../../../sys/constants.ts';
import { sockaddrInet, sockaddrInet6 } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import { buildSynAck, type ClientConnection } from '../syn-ack.ts';

/** A socket's send buffer holds about 250 packets, and the kernel drops those that do not fit. */
const BURST_PACKETS = 128;

/** Sends each client a SYN-ACK, which it answers with an ACK or a reset. Skips the VIPs for which lbd cannot open a socket. */
export async function wakeClients(connections: readonly ClientConnection[]): Promise<void> {
  let sent = 0;
  for (const [vip, group] of Map.groupBy(connections, (each) => each.vip)) {
    let sender: SynAckSender | undefined;
    try {
      sender = new SynAckSender(vip);
      for (const connection of group) {
        sender.sendSynAck(connection);
        if (++sent % BURST_PACKETS === 0) await sleep(1);
      }
    } catch (thrown) {
      if (!isSystemError(thrown)) throw thrown;
    } finally {
      sender?.close();
    }
  }
}

/** Makes idle TCP clients send a packet, which reveals a lost connection. Sends from a VIP, which this host need not own. */
class SynAckSender {
  readonly #socket: RawSocket;
  readonly #sockaddrOf: (ip: Ip) => Uint8Array;

  /** Throws `SystemError` if the raw socket cannot be set up. */
  constructor(vip: Ip) {
    const isV4 = familyOf(vip) === 'v4';
    this.#sockaddrOf = (ip) => (isV4 ? sockaddrInet : sockaddrInet6)(ipToBytes(ip), 0);
    this.#socket = new RawSocket(isV4 ? AF_INET : AF_INET6, SOCK_RAW, IPPROTO_TCP);
    try {
      this.#socket.setOption(isV4 ? IPPROTO_IP : IPPROTO_IPV6, isV4 ? IP_TRANSPARENT : IPV6_TRANSPARENT, 1);
      this.#socket.bind(this.#sockaddrOf(vip));
    } catch (thrown) {
      this.#socket.close();
      throw thrown;
    }
  }

  /** Sends the flow's client one SYN-ACK, which may be lost. */
  sendSynAck(flow: ClientConnection): void {
    this.#socket.send(buildSynAck(flow), this.#sockaddrOf(flow.client));
  }

  close(): void {
    this.#socket.close();
  }
}
