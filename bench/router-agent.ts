/**
 * `node router-agent.ts TASK` (JSON): runs inside a lab host, and asks for a range of IPv4 addresses in turn, as a router does that
 * has packets for all of them. The ARP requests are evenly spaced, and the replies are left to the kernel.
 */
import { readFileSync } from 'node:fs';
import { encodeArpRequest } from '../src/iface/wire/arp-codec.ts';
import { type Ip, ipFromNumber, ipToNumber } from '../src/lib/ip.ts';
import type { Mac } from '../src/lib/mac.ts';
import { AF_PACKET, SOCK_RAW } from '../src/sys/constants.ts';
import { sockaddrPacket } from '../src/sys/sockets/sockaddr.ts';
import { RawSocket } from '../src/sys/sockets/socket.ts';

export type RouterTask = {
  readonly source: string;
  readonly first: Ip;
  readonly count: number;
  readonly requestsPerS: number;
};

const { source, first, count, requestsPerS } = JSON.parse(process.argv[2] ?? '') as RouterTask;
const readNic = (name: string) => readFileSync(`/sys/class/net/eth0/${name}`, 'latin1').trim();
const mac = readNic('address') as Mac;
const requests = Array.from({ length: count }, (_, index) => ({
  bytes: encodeArpRequest(mac, source as Ip, ipFromNumber('v4', ipToNumber(first) + BigInt(index))),
}));
const socket = new RawSocket(AF_PACKET, SOCK_RAW, 0);
// With protocol 0, the socket receives nothing.
socket.bind(sockaddrPacket(Number(readNic('ifindex')), 0));

const startedMs = performance.now();
let sent = 0;
setInterval(() => {
  // A late timer catches up, so that a busy machine does not lower the rate.
  const due = Math.floor(((performance.now() - startedMs) * requestsPerS) / 1_000);
  const batch = Array.from(
    { length: due - sent },
    (_, index) => requests[(sent + index) % count] ?? [],
  ).flat();
  sent = due;
  const failure = batch.length === 0 ? undefined : socket.sendMany(batch).failure;
  if (failure !== undefined) throw new Error(`cannot send ARP requests: ${failure}`);
}, 1_000 / requestsPerS);
process.stdout.write('asking\n');
