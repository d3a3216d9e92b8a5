import type { Ip } from '../../lib/ip.ts';
import { ACK, SYN } from '../../nft/fields.ts';
import { buildSegment } from './tcp-segment.ts';

/** A TCP connection as its client sees it. */
export type ClientConnection = {
  readonly vip: Ip;
  readonly port: number;
  readonly client: Ip;
  readonly clientPort: number;
};

export function connectionKey({ vip, port, client, clientPort }: ClientConnection): string {
  return `${client} ${clientPort} ${vip} ${port}`;
}

/**
 * Builds a SYN-ACK that makes an idle client send a challenge ACK (RFC 5961 4.2), or a reset if it no longer has the connection. It needs
 * no sequence numbers, which conntrack does not export. Unlike a SYN, a SYN-ACK creates no conntrack entry.
 */
export function buildSynAck({ vip, port, client, clientPort }: ClientConnection): Uint8Array {
  return buildSegment({ from: { ip: vip, port }, to: { ip: client, port: clientPort }, flags: SYN | ACK });
}
