import { createInterface } from 'node:readline';
import { setTimeout as sleep } from 'node:timers/promises';
import { RequestSocket } from '../../../src/iface/io/netlink/request-socket.ts';
import { encodeDumpAddresses } from '../../../src/iface/netlink/netlink-requests.ts';

/**
 * Reads the IPv4 addresses from the kernel (RTM_GETADDR) again and again, and takes the first global unicast one of the
 * NIC, as the kubelet does with Go's `Interface.Addrs()` and `IP.IsGlobalUnicast()`. For each line on its standard input,
 * it waits for one more read that has the host's own address, and prints as JSON which other addresses came first since
 * the last line.
 *
 *   watch-first-address.ts IFINDEX OWN
 */

/** 0.0.0.0, loopback, link-local, multicast and 255.255.255.255. */
const NOT_GLOBAL_UNICAST = /^(0\.0\.0\.0|127\..*|169\.254\..*|2(2[4-9]|3\d)\..*|255\.255\.255\.255)$/;

const [ifIndex, own] = process.argv.slice(2);
let isAsked = false;
const others = new Set<string>();

createInterface({ input: process.stdin })
  .on('line', () => {
    isAsked = true;
  })
  .on('close', () => process.exit());

const socket = new RequestSocket();
for (;;) {
  // Give other processes time to run.
  await sleep(1);
  const sequence = socket.takeSequences(1);
  const exchange = await socket.exchange(encodeDumpAddresses(sequence, 'v4'), sequence, sequence);
  if (exchange.kind !== 'answered') throw new Error(`${exchange.errno}: ${exchange.text}`);
  // Ignore an interrupted dump: changed addresses may be in it twice or not at all.
  if (exchange.messages.some(({ interrupted }) => interrupted)) continue;
  const global = exchange.messages.flatMap((message) => {
    if (message.kind !== 'address' || String(message.address.ifIndex) !== ifIndex) return [];
    return NOT_GLOBAL_UNICAST.test(message.address.ip) ? [] : [message.address.ip as string];
  });
  if (own === undefined || !global.includes(own)) continue;
  if (global[0] !== undefined && global[0] !== own) others.add(global[0]);
  if (!isAsked) continue;
  process.stdout.write(`${JSON.stringify([...others])}\n`);
  others.clear();
  isAsked = false;
}
