/**
 * The types of the values in rules and sets. nft needs a set's type to print it in a form that it can parse again, and rejects a rule
 * whose key has another type than the set. The kernel only stores it. The IDs are from nft's include/datatype.h.
 */

import { macToBytes } from '../iface/mac.ts';
import type { IfIndex } from '../iface/types.ts';
import { type Ip, ipFromBytes, writeIp } from '../lib/ip.ts';
import type { Mac } from '../lib/mac.ts';

export type DataType<Value> = {
  /** nft's type ID. It is 0 for plain integers, which no set may have (ADR 21). */
  readonly id: number;
  readonly bytes: number;
  write(target: Uint8Array, at: number, value: Value): void;
  /** Decodes exactly `bytes` bytes. Only the types that lbd reads back from the kernel have it. */
  read?(bytes: Uint8Array): Value | undefined;
};

/** Interface indexes in rules and sets are XORed with this. nft then prints a number, not the name of a NIC that may be missing at boot. */
export const NIC_INDEX_XOR = 1_000_000_000;
/** The number of bits that each part takes in the type ID of a concatenation. */
const TYPE_BITS = 6;

function integer(id: number, bytes: number, order: 'network' | 'host'): Required<DataType<number>> {
  const shiftOf = (index: number) => 8 * (order === 'host' ? index : bytes - 1 - index);
  return {
    id,
    bytes,
    write(target, at, value) {
      for (let index = 0; index < bytes; index++) target[at + index] = value >>> shiftOf(index);
    },
    read: (source) =>
      source.subarray(0, bytes).reduce((sum, byte, index) => sum + byte * 2 ** shiftOf(index), 0),
  };
}

export const U8 = integer(0, 1, 'network');
export const U16 = integer(0, 2, 'network');
export const HOST_U16 = integer(0, 2, 'host');
export const PROTOCOL = integer(12, 1, 'network');
export const PORT = integer(13, 2, 'network');
/** Any 32-bit value in host order. */
export const MARK = integer(19, 4, 'host');

export const IP = {
  v4: { id: 7, bytes: 4, write: writeIp, read: ipFromBytes },
  v6: { id: 8, bytes: 16, write: writeIp, read: ipFromBytes },
} as const satisfies Record<string, DataType<Ip>>;

export const MAC: DataType<Mac> = {
  id: 9,
  bytes: 6,
  write: (target, at, mac) => target.set(macToBytes(mac), at),
};

export const NIC_INDEX: DataType<IfIndex> = {
  id: 20,
  bytes: 4,
  write: (target, at, ifIndex) => MARK.write(target, at, ifIndex ^ NIC_INDEX_XOR),
  read: (bytes) => ((MARK.read(bytes) ?? 0) ^ NIC_INDEX_XOR) as IfIndex,
};

/** Padded with zeros to IFNAMSIZ. */
export const NIC_NAME: DataType<string> = {
  id: 0,
  bytes: 16,
  write: (target, at, name) => new TextEncoder().encodeInto(name, target.subarray(at, at + 16)),
};

/** The source and destination port of TCP or UDP as one field. */
export const PORT_PAIR: DataType<{ readonly from: number; readonly to: number }> = {
  id: 0,
  bytes: 4,
  write(target, at, { from, to }) {
    PORT.write(target, at, from);
    PORT.write(target, at + PORT.bytes, to);
  },
};

export function encode<Value>(type: DataType<Value>, value: Value): Uint8Array {
  const bytes = new Uint8Array(type.bytes);
  type.write(bytes, 0, value);
  return bytes;
}

/** Returns undefined if the bytes do not have the type's size. */
export function decode<Value>(type: DataType<Value>, bytes: Uint8Array | undefined): Value | undefined {
  return bytes?.length === type.bytes ? type.read?.(bytes) : undefined;
}

/** The type of a concatenation, with the offset of each part. Parts are padded to 32 bits. */
export function concatenation(
  types: readonly DataType<unknown>[],
): DataType<readonly unknown[]> & { readonly offsets: readonly number[] } {
  let bytes = 0;
  const parts = types.map((type) => {
    const offset = bytes;
    bytes += 4 * Math.ceil(type.bytes / 4);
    return { type, offset };
  });
  return {
    id: types.reduce((id, type) => (id << TYPE_BITS) | type.id, 0),
    bytes,
    offsets: parts.map(({ offset }) => offset),
    write(target, at, values) {
      for (const [index, { type, offset }] of parts.entries()) type.write(target, at + offset, values[index]);
    },
    read: (source) =>
      parts.map(({ type, offset }) => decode(type, source.subarray(offset, offset + type.bytes))),
  };
}
