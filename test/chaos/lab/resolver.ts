/** Sends ARP and NDP requests on eth0, for agent-program.ts. */

import { readFileSync } from 'node:fs';
import { setImmediate, setTimeout } from 'node:timers/promises';
import { decodeArp, encodeArpRequest } from '../../../src/iface/wire/arp-codec.ts';
import { decodeNd, encodeNsRequest } from '../../../src/iface/wire/nd-codec.ts';
import type { Ip } from '../../../src/lib/ip.ts';
import type { Mac } from '../../../src/lib/mac.ts';
import { AF_PACKET, ETH_P_ARP, ETH_P_IPV6, SOCK_RAW } from '../../../src/sys/constants.ts';
import { sockaddrPacket } from '../../../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../src/sys/sockets/socket.ts';
import { familyOf } from '../plan/addresses.ts';

const LISTEN_MS = 250;

const ofNic = (file: string) => readFileSync(`/sys/class/net/eth0/${file}`, 'utf8').trim();
const answers = new Map<string, Set<string>>();
const sockets = { v4: listen(ETH_P_ARP), v6: listen(ETH_P_IPV6) };

/** Resolves with all MACs that answer for the address. */
export async function resolve(ip: string, ownAddresses: readonly string[]): Promise<readonly string[]> {
  const family = familyOf(ip);
  const source = ownAddresses.find((own) => familyOf(own) === family);
  const macs = new Set<string>();
  answers.set(ip, macs);
  const encode = family === 'v4' ? encodeArpRequest : encodeNsRequest;
  sockets[family].sendMany([{ bytes: encode(ofNic('address') as Mac, source as Ip, ip as Ip) }]);
  await setTimeout(LISTEN_MS);
  // After a stall, timers run before sockets are read.
  await setImmediate();
  return [...macs];
}

function listen(protocol: number): RawSocket {
  const socket = new RawSocket(AF_PACKET, SOCK_RAW, 0);
  socket.bind(sockaddrPacket(Number(ofNic('ifindex')), protocol));
  socket.startPolling({
    onDatagrams: (datagrams) => {
      for (const { bytes } of datagrams) record(bytes);
    },
    onError: console.error,
    onThrow: console.error,
  });
  return socket;
}

function record(frame: Uint8Array): void {
  const [arp, nd] = [decodeArp(frame), decodeNd(frame)];
  if (arp.ok && arp.value.operation === 'reply') answers.get(arp.value.senderIp)?.add(arp.value.senderMac);
  if (nd.ok && nd.value.type === 'advertisement') answers.get(nd.value.target)?.add(nd.value.ethernetSource);
}
