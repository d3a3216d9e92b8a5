import { close } from 'node:fs';
import { promisify } from 'node:util';
import { AF_PACKET, SOCK_RAW } from '../constants.ts';
import { isSystemError } from '../system-error.ts';
import { RawSocket } from './socket.ts';

/**
 * Resolves when the kernel has finished all packets that it was processing at the call, which takes an RCU grace period. Closing a
 * packet socket waits for that without holding a lock (synchronize_net() in packet_release()). Without a socket, it does not wait.
 */
export async function packetBarrier(): Promise<void> {
  try {
    await promisify(close)(new RawSocket(AF_PACKET, SOCK_RAW, 0).release());
  } catch (thrown) {
    if (!isSystemError(thrown)) throw thrown;
  }
}
