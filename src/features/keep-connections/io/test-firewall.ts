import { wireFamily } from '../../../iface/netlink/netlink-message.ts';
import { familyOf, ipToBytes } from '../../../lib/ip.ts';
import { NetfilterSocket } from '../../../nft/io/netfilter-socket.ts';
import { readCounters } from '../../../nft/io/read-table.ts';
import { SO_BINDTODEVICE, SOCK_RAW, SOL_SOCKET } from '../../../sys/constants.ts';
import { sockaddrInet, sockaddrInet6 } from '../../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../../sys/sockets/socket.ts';
import { buildTestPacket, PACKET_TEST_TABLE, type PacketTest } from '../test-packet.ts';

/** With this protocol, the caller supplies the IP header (raw(7)). */
const IPPROTO_RAW = 255;

/** Whether the firewall let the test packet out. `unknown`: the test could not run, as without a route or without nf_tables. */
export type TestOutcome = 'passed' | 'dropped' | 'unknown';

/** The kernel has one test table, so the tests of all features take turns. */
let lastTest: Promise<unknown> = Promise.resolve();

/** Tests whether this host's firewall lets a forwarded packet out. Rejects if a system call fails. */
export function testFirewall(test: PacketTest): Promise<TestOutcome> {
  const outcome = lastTest.then(() => runTest(test));
  lastTest = outcome.catch(() => undefined);
  return outcome;
}

async function runTest(test: PacketTest): Promise<TestOutcome> {
  // The kernel removes the temporary test table when this socket closes.
  const netfilter = NetfilterSocket.open();
  try {
    const table = PACKET_TEST_TABLE.in(familyOf(test.vip));
    const rules = PACKET_TEST_TABLE.build(familyOf(test.vip), test);
    if ((await netfilter.change(table.replace(rules))) !== undefined) return 'unknown';
    sendTestPacket(test);
    const counters = (await readCounters(netfilter, table)) ?? [];
    const [forwarded = 0, passed] = counters.map(({ packets }) => packets);
    if (forwarded === 0 || passed === undefined) return 'unknown';
    return passed > 0 ? 'passed' : 'dropped';
  } finally {
    await netfilter.close();
  }
}

/** Sends the test packet. The kernel runs all chains before the call returns. EPERM is expected: the test table drops the packet. */
function sendTestPacket(test: PacketTest): void {
  const family = familyOf(test.host);
  const socket = new RawSocket(wireFamily(family), SOCK_RAW, IPPROTO_RAW);
  try {
    socket.setOption(SOL_SOCKET, SO_BINDTODEVICE, new TextEncoder().encode(test.nic));
    const sockaddr = family === 'v4' ? sockaddrInet : sockaddrInet6;
    socket.send(buildTestPacket(test), sockaddr(ipToBytes(test.host), 0));
  } finally {
    socket.close();
  }
}
