import { ByteWriter } from '../../../lib/bytes.ts';
import { transportChecksum } from '../../../lib/checksum.ts';
import { type Ip, ipToBytes } from '../../../lib/ip.ts';
import { ACK, SYN } from '../../../nft/fields.ts';
import { IPPROTO_TCP } from '../../../sys/constants.ts';

const TCP_HEADER_BYTES = 20;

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
  const segment = (checksum: number) =>
    new ByteWriter(TCP_HEADER_BYTES)
      .u16(port)
      .u16(clientPort)
      .u32(0)
      .u32(0)
      .u8((TCP_HEADER_BYTES / 4) << 4)
      .u8(SYN | ACK)
      .u16(0)
      .u16(checksum)
      .u16(0)
      .finish();
  return segment(transportChecksum(IPPROTO_TCP, ipToBytes(vip), ipToBytes(client), segment(0)));
}
