import { assert } from '../../lib/assert.ts';
import type { ByteWriter } from '../../lib/bytes.ts';
import { AF_INET, AF_INET6 } from '../../sys/constants.ts';
import { padding } from './netlink-attributes.ts';
import { IFNAMSIZ } from './netlink-constants.ts';

/** Writes a message header with a placeholder length. Returns the message's offset, for `endMessage()`. */
export function beginMessage(writer: ByteWriter, type: number, flags: number, sequence: number): number {
  const start = writer.length;
  writer.u32Host(0).u16Host(type).u16Host(flags).u32Host(sequence).u32Host(0);
  return start;
}

export function endMessage(writer: ByteWriter, start: number): ByteWriter {
  writer.patchU32Host(start, writer.length - start);
  return writer.zeros(padding(writer.length));
}

export function writeAttribute(writer: ByteWriter, type: number, value: Uint8Array): void {
  const length = value.length + 4;
  writer.u16Host(length).u16Host(type).bytes(value).zeros(padding(length));
}

export function writeU32Attribute(writer: ByteWriter, type: number, value: number): void {
  writer.u16Host(8).u16Host(type).u32Host(value);
}

/** Writes an interface name or an address label. */
export function writeName(writer: ByteWriter, type: number, name: string): void {
  const bytes = new TextEncoder().encode(`${name}\0`);
  assert(bytes.length > 1 && bytes.length <= IFNAMSIZ, `the name "${name}"`);
  writeAttribute(writer, type, bytes);
}

/** Writes a nested attribute, whose contents come from the `write` callback. */
export function writeNested(writer: ByteWriter, type: number, write: () => void): void {
  const start = writer.length;
  writer.u16Host(0).u16Host(type);
  write();
  // No padding is needed, because the nested attributes are already aligned.
  writer.patchU16Host(start, writer.length - start);
}

export function wireFamily(family: 'v4' | 'v6'): number {
  return family === 'v4' ? AF_INET : AF_INET6;
}
