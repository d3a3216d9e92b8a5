import { setTimeout as sleep } from 'node:timers/promises';
import { ByteReader } from '../../../lib/bytes.ts';
import { type Family, familyOf, ipFromBytes } from '../../../lib/ip.ts';
import { IP_HEADER } from '../../../nft/fields.ts';
import {
  AF_PACKET,
  ETH_P_IP,
  ETH_P_IPV6,
  IPPROTO_TCP,
  SO_RCVBUF,
  SOCK_DGRAM,
  SOL_SOCKET,
} from '../../../sys/constants.ts';
import {
  assemble,
  DROP,
  JUMP_EQUAL,
  JUMP_SET,
  KEEP_ALL,
  LOAD_BYTE,
  LOAD_WORD,
  RETURN,
} from '../../../sys/sockets/bpf.ts';
import { sockaddrPacket } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { isSystemError } from '../../../sys/system-error.ts';
import { wakeClients } from '../../common/io/wake-clients.ts';
import { type ClientConnection, connectionKey } from '../../common/syn-ack.ts';

const ANSWER_TIMEOUT_MS = 500;
const RECEIVE_BUFFER_BYTES = 1 << 20;
const ALL_NICS = 0;
/** A reset has no IP options or extension headers. */
const HEADERS = {
  v4: { etherType: ETH_P_IP, protocolAt: 9, tcpAt: 20 },
  v6: { etherType: ETH_P_IPV6, protocolAt: 6, tcpAt: 40 },
} as const;
const TCP = { sequenceAt: 4, flagsAt: 13, reset: 0x04 } as const;

/**
 * Sends each client a SYN-ACK, and resolves with the keys of the connections whose clients answer with a reset (RFC 9293 3.10.7.1).
 * The VIP's owner forwards the answers here. Conntrack ignores them, because they are outside the window, so a packet socket reads them.
 */
export async function probeClients(connections: readonly ClientConnection[]): Promise<ReadonlySet<string>> {
  const probed = new Set(connections.map(connectionKey));
  const resets = new Set<string>();
  const listeners: RawSocket[] = [];
  try {
    for (const family of new Set(connections.map(({ vip }) => familyOf(vip)))) {
      const socket = new RawSocket(AF_PACKET, SOCK_DGRAM, 0);
      listeners.push(socket);
      listenForResets(socket, family, (key) => probed.has(key) && resets.add(key));
    }
    await wakeClients(connections);
    await sleep(ANSWER_TIMEOUT_MS);
    for (const socket of listeners) socket.deliverNow();
  } catch (thrown) {
    // Without sockets, the connections go on counting as open.
    if (!isSystemError(thrown)) throw thrown;
  } finally {
    for (const socket of listeners) socket.close();
  }
  return resets;
}

/** An answer's sequence number is the probe's acknowledgment number, 0. */
function listenForResets(socket: RawSocket, family: Family, onReset: (key: string) => void): void {
  const { etherType, protocolAt, tcpAt } = HEADERS[family];
  const { sourceAt, destinationAt } = IP_HEADER[family];
  const ipBytes = destinationAt - sourceAt;
  socket.setOption(SOL_SOCKET, SO_RCVBUF, RECEIVE_BUFFER_BYTES);
  socket.attachFilter(
    assemble([
      [LOAD_BYTE, 0, 0, protocolAt],
      [JUMP_EQUAL, 0, 5, IPPROTO_TCP],
      [LOAD_BYTE, 0, 0, tcpAt + TCP.flagsAt],
      [JUMP_SET, 0, 3, TCP.reset],
      [LOAD_WORD, 0, 0, tcpAt + TCP.sequenceAt],
      [JUMP_EQUAL, 0, 1, 0],
      [RETURN, 0, 0, KEEP_ALL],
      [RETURN, 0, 0, DROP],
    ]),
  );
  socket.bind(sockaddrPacket(ALL_NICS, etherType));
  socket.startPolling({
    onDatagrams: (datagrams) => {
      for (const { bytes } of datagrams) {
        const [client, vip] = [sourceAt, destinationAt].map((at) =>
          ipFromBytes(bytes.subarray(at, at + ipBytes)),
        );
        const ports = new ByteReader(bytes.subarray(tcpAt));
        if (client && vip)
          onReset(connectionKey({ client, vip, clientPort: ports.u16(), port: ports.u16() }));
      }
    },
    onThrow: (thrown) => {
      throw thrown;
    },
  });
}
