import { ByteWriter } from '../../lib/bytes.ts';
import { transportChecksum } from '../../lib/checksum.ts';
import { type Ip, ipToBytes } from '../../lib/ip.ts';
import { IPPROTO_TCP } from '../../sys/constants.ts';

const TCP_HEADER_BYTES = 20;

export type TcpEnd = { readonly ip: Ip; readonly port: number };

export type TcpSegment = {
  readonly from: TcpEnd;
  readonly to: TcpEnd;
  readonly flags: number;
  readonly sequence?: number;
  readonly window?: number;
};

/** Builds a TCP segment without options and data, whose acknowledgment number is 0. */
export function buildSegment({ from, to, flags, sequence = 0, window = 0 }: TcpSegment): Uint8Array {
  const segment = (checksum: number) =>
    new ByteWriter(TCP_HEADER_BYTES)
      .u16(from.port)
      .u16(to.port)
      .u32(sequence)
      .u32(0)
      .u8((TCP_HEADER_BYTES / 4) << 4)
      .u8(flags)
      .u16(window)
      .u16(checksum)
      .u16(0)
      .finish();
  return segment(transportChecksum(IPPROTO_TCP, ipToBytes(from.ip), ipToBytes(to.ip), segment(0)));
}
