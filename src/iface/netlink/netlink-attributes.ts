import type { ByteReader } from '../../lib/bytes.ts';
import { NLA_TYPE_MASK } from './netlink-constants.ts';

/** Iterates over netlink attributes: call `next()`, then read the value. An overlong attribute sets `malformed` and ends the iteration. */
export class NetlinkAttributes {
  readonly #reader: ByteReader;
  #nextAt: number;
  type = 0;
  length = 0;
  malformed = false;

  constructor(reader: ByteReader) {
    this.#reader = reader;
    this.#nextAt = reader.offset;
  }

  next(): boolean {
    const reader = this.#reader;
    // Skip the unread part of the previous attribute, and its padding.
    if (this.#nextAt > reader.offset) reader.skip(Math.min(this.#nextAt - reader.offset, reader.remaining));
    if (reader.remaining === 0 || this.malformed) return false;
    const length = reader.u16Host();
    this.type = reader.u16Host() & NLA_TYPE_MASK;
    this.length = length - 4;
    if (reader.overrun || length < 4 || length - 4 > reader.remaining) {
      this.malformed = true;
      return false;
    }
    this.#nextAt = reader.offset + this.length + padding(length);
    return true;
  }

  value(): Uint8Array {
    return this.#reader.bytes(this.length);
  }

  u32(): number {
    if (this.length === 4) return this.#reader.u32Host();
    this.malformed = true;
    return 0;
  }

  u8(): number {
    if (this.length >= 1) return this.#reader.u8();
    this.malformed = true;
    return 0;
  }

  text(): string {
    const bytes = this.value();
    const end = bytes.indexOf(0);
    return utf8.decode(end < 0 ? bytes : bytes.subarray(0, end));
  }
}

const utf8 = new TextDecoder();

/** The number of padding bytes after `length` bytes. Messages and attributes are aligned to four bytes (NLMSG_ALIGNTO, NLA_ALIGNTO). */
export function padding(length: number): number {
  return -length & 3;
}
