import { connect } from 'node:net';
import { NetfilterSocket } from '../../../nft/io/netfilter-socket.ts';
import { type TestConnection, testSnatTable } from '../connectivity-test-table.ts';

/** Long enough to retransmit two lost packets (initial RTO of 1 s, RFC 6298). */
const TIMEOUT_MS = 4_000;

/**
 * Tests whether the network accepts this host's packets from another host's VIP. Opens and closes a TCP connection, with SNAT from
 * `localIp` to the VIP. The VIP's owner receives the replies and forwards them here. Resolves with the reason if the test fails.
 */
export async function runTestConnection(test: TestConnection, localIp: string): Promise<string | undefined> {
  // The kernel removes the temporary SNAT table when this socket closes.
  const netfilter = NetfilterSocket.open();
  try {
    const failure = await netfilter.change(testSnatTable(test));
    return failure ?? (await connectOnce(test, localIp));
  } finally {
    await netfilter.close();
  }
}

function connectOnce(
  { port, target, targetPort }: TestConnection,
  localIp: string,
): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: target, port: targetPort, localAddress: localIp, localPort: port });
    let isOpen = false;
    const finish = (reason: string | undefined): void => {
      socket.destroy();
      resolve(reason);
    };
    socket.setTimeout(TIMEOUT_MS, () => finish(isOpen ? 'only its first packets arrive' : 'no response'));
    socket.once('connect', () => {
      isOpen = true;
      socket.end();
    });
    // The target accepts and closes the connection only after our first three packets (SYN, ACK, FIN) have arrived.
    socket.once('end', () => finish(undefined));
    socket.once('error', (error: NodeJS.ErrnoException) => finish(error.code ?? error.message));
    socket.resume();
  });
}
