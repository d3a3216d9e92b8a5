/** How full the kernel's conntrack table is, and whether it admits a new flow. */

import { readFileSync } from 'node:fs';
import type { Ip } from '../lib/ip.ts';
import { AF_INET, SOCK_DGRAM } from './constants.ts';
import { sockaddrOf } from './sockets/sockaddr.ts';
import { RawSocket } from './sockets/socket.ts';
import { isSystemError } from './system-error.ts';

export type ConntrackUsage = { readonly count: number; readonly max: number };

/** Undefined if conntrack is not loaded, or has no limit. */
export function readConntrackUsage(directory = '/proc/sys/net/netfilter'): ConntrackUsage | undefined {
  const read = (name: string) => Number(readFileSync(`${directory}/nf_conntrack_${name}`, 'latin1'));
  try {
    const [count, max] = [read('count'), read('max')];
    return max > 0 ? { count, max } : undefined;
  } catch {
    return undefined;
  }
}

/**
 * Sends a datagram over loopback from a new socket to itself. If conntrack can neither add an entry nor evict one, it drops the packet in
 * the output hook (nf_conntrack_in in net/netfilter/nf_conntrack_core.c), and UDP reports that at once. False after any other error.
 */
export function isNewFlowRefused(): boolean {
  let socket: RawSocket | undefined;
  try {
    socket = new RawSocket(AF_INET, SOCK_DGRAM);
    socket.bind(sockaddrOf('127.0.0.1' as Ip, 0));
    return isSystemError(socket.send(new Uint8Array(1), socket.localAddress()), 'EPERM');
  } catch (error) {
    if (!isSystemError(error)) throw error;
    return false;
  } finally {
    socket?.close();
  }
}
