/** The Ethernet frame with the reply to a probe's SYN. */

import { MAC_LENGTH, macFromBytes } from '../../iface/mac.ts';
import { ByteReader } from '../../lib/bytes.ts';
import { type Family, ipFromBytes } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { fail, ok, type Result } from '../../lib/result.ts';
import { ACK, IP_HEADER, RST, SYN } from '../../nft/fields.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';
import { ETHERNET_HEADER_BYTES } from '../common/tcp-frame.ts';
import type { TcpEnd } from '../common/tcp-segment.ts';

export type Reply = {
  readonly kind: 'accepted' | 'refused';
  readonly ethernetSource: Mac;
  readonly from: TcpEnd;
  readonly toPort: number;
  readonly acknowledged: number;
};

/** Decodes a SYN-ACK or a reset without IP options or extension headers. With offloading, its checksum may be unfinished. */
export function decodeReply(family: Family, frame: Uint8Array): Result<Reply, { readonly code: string }> {
  const { bytes, protocolAt, sourceAt, destinationAt } = IP_HEADER[family];
  const packet = frame.subarray(ETHERNET_HEADER_BYTES);
  const ethernetSource = macFromBytes(frame.subarray(MAC_LENGTH, 2 * MAC_LENGTH));
  const ip = ipFromBytes(packet.subarray(sourceAt, destinationAt));
  const tcp = new ByteReader(packet.subarray(bytes));
  const [port, toPort] = [tcp.u16(), tcp.u16()];
  tcp.skip(4);
  const acknowledged = tcp.u32();
  const flags = tcp.u16() & (SYN | RST | ACK);
  if (tcp.overrun || ethernetSource === undefined || ip === undefined) return fail({ code: 'truncated' });
  if (packet[protocolAt] !== IPPROTO_TCP || (flags !== (SYN | ACK) && flags !== (RST | ACK)))
    return fail({ code: 'no-reply' });
  const kind = flags === (SYN | ACK) ? 'accepted' : 'refused';
  return ok({ kind, ethernetSource, from: { ip, port }, toPort, acknowledged });
}
