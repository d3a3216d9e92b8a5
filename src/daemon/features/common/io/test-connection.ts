import { connect } from 'node:net';
import { NetfilterSocket } from '../../../../iface/io/netfilter/netfilter-socket.ts';
import { type Trial, trialTable } from '../connectivity-test-table.ts';

/** Long enough for two lost packets (initial RTO of 1 s, RFC 6298). */
const WITHIN_MS = 4_000;

/**
 * Opens and closes a whole connection to a third machine whose source is the address of another host. The answers go to that host, which
 * passes them on, as it does for clients. Resolves with the reason when that fails: the network then drops packets of hosts that share an
 * address. `from`: this host's own address.
 */
export async function tryConnection(trial: Trial, from: string): Promise<string | undefined> {
  // The kernel removes the table with its socket.
  const rules = NetfilterSocket.open();
  try {
    const refusal = await rules.change(trialTable(trial));
    return refusal ?? (await connectOnce(trial, from));
  } finally {
    await rules.close();
  }
}

function connectOnce({ port, to, toPort }: Trial, from: string): Promise<string | undefined> {
  return new Promise((resolve) => {
    const socket = connect({ host: to, port: toPort, localAddress: from, localPort: port });
    let isOpen = false;
    const finish = (reason: string | undefined): void => {
      socket.destroy();
      resolve(reason);
    };
    socket.setTimeout(WITHIN_MS, () => finish(isOpen ? 'only its first packets arrive' : 'no response'));
    socket.once('connect', () => {
      isOpen = true;
      socket.end();
    });
    // The third machine accepts the connection, and ends it, only when all of its three first packets have arrived.
    socket.once('end', () => finish(undefined));
    socket.once('error', (error: NodeJS.ErrnoException) => finish(error.code ?? error.message));
    socket.resume();
  });
}
