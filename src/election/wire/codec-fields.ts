/** Codec of the fields in gossip messages: numbers, names and addresses. `codec.ts` has the messages. */

import { assert } from '../../lib/assert.ts';
import { ByteReader, type ByteWriter } from '../../lib/bytes.ts';
import { type Ip, ipFromBytes, ipToBytes, type Prefix } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import { isPlainName } from '../../lib/text/plain-name.ts';
import type { Endpoint, MemberName } from '../types.ts';

/** Why bytes are not a valid message. `offset` counts from the first byte of the message. */
export type Malformed = {
  readonly code: 'version' | 'kind' | 'truncated' | 'trailing' | 'limit' | 'value';
  readonly offset: number;
  readonly detail: string;
};

export const MAX_NAME_BYTES = 63;
/** The longest name of a Node object (RFC 1123 subdomain). */
export const MAX_NODE_BYTES = 253;
export const MAX_VERSION_BYTES = 63;
/** The longest varint. The largest safe integer, 2^53 - 1, takes eight groups of seven bits. */
const MAX_VARINT_BYTES = 8;
const MAX_U32 = 0xffff_ffff;
/** The highest accepted incarnation, epoch or sequence number. Far below 2^53, so that a host can always outbid a bogus one. */
export const MAX_COUNTER = 2 ** 48 - 1;
const MAC_BYTES = 6;
/** Added to an IPv6 prefix length, so that one byte also gives the address family: 0 to 32 are IPv4 lengths. */
const V6_LENGTH_OFFSET = 33;

/** Reads a message's fields, and records the first error in `malformed`. Later reads return empty values, so loops must check it. */
export class FieldReader {
  readonly #bytes: Uint8Array;
  readonly #reader: ByteReader;
  #malformed: Malformed | undefined;

  constructor(bytes: Uint8Array) {
    this.#bytes = bytes;
    this.#reader = new ByteReader(bytes);
  }

  get malformed(): Malformed | undefined {
    return this.#malformed;
  }

  get remaining(): number {
    return this.#reader.remaining;
  }

  get offset(): number {
    return this.#reader.offset;
  }

  reject(code: Malformed['code'], detail: string): void {
    this.#malformed ??= { code, offset: this.#reader.offset, detail };
  }

  u8(): number {
    return this.#checkTruncated(this.#reader.u8());
  }

  u16(): number {
    return this.#checkTruncated(this.#reader.u16());
  }

  u32(): number {
    return this.#checkTruncated(this.#reader.u32());
  }

  /** Reads a varint up to `max`. Rejects overlong forms, so that every value has one encoding. */
  varint(max: number, fieldName: string): number {
    let value = 0;
    let scale = 1;
    for (let count = 1; count <= MAX_VARINT_BYTES; count++) {
      const byte = this.u8();
      if (this.#malformed !== undefined) return 0;
      value += (byte & 0x7f) * scale;
      scale *= 128;
      if (byte >= 0x80) continue;
      if (byte === 0 && count > 1) this.reject('value', `${fieldName} in a longer form than needed`);
      else if (value > max) this.reject('limit', `${fieldName} ${value}, at most ${max}`);
      return this.#malformed === undefined ? value : 0;
    }
    this.reject('value', `${fieldName} in more than ${MAX_VARINT_BYTES} bytes`);
    return 0;
  }

  /** Reads a required 32-bit duration in ms. Rejects MAX_U32, which encodes a missing duration. */
  ms(fieldName: string): number {
    const value = this.u32();
    if (value === MAX_U32) this.reject('value', `${fieldName} beyond every limit`);
    return value;
  }

  /** Reads a 32-bit duration; MAX_U32 means none. */
  optionalMs(): number | undefined {
    const value = this.u32();
    return value === MAX_U32 ? undefined : value;
  }

  /** Reads length-prefixed visible ASCII of `min` to `max` bytes. */
  text(min: number, max: number, fieldName: string): string {
    const length = this.u8();
    if (this.#malformed !== undefined) return '';
    if (length < min || length > max) {
      this.reject('limit', `${fieldName} of ${length} bytes, expected ${min} to ${max}`);
      return '';
    }
    const bytes = this.view(length);
    let text = '';
    for (const byte of bytes) {
      if (byte < 0x21 || byte > 0x7e) {
        this.reject('value', `${fieldName} with byte ${byte}, expected visible ASCII`);
        return '';
      }
      text += String.fromCharCode(byte);
    }
    return text;
  }

  /** Reads `length` bytes as a view, which must not be kept: it holds the whole message, and changes when its buffer is reused. */
  view(length: number): Uint8Array {
    const raw = this.#reader.bytes(length);
    this.#checkTruncated(0);
    return raw;
  }

  /** A copy of what has been read from the offset `start` on. */
  bytesSince(start: number): Uint8Array {
    return new Uint8Array(this.#bytes.subarray(start, this.offset));
  }

  /** Reads a count of `min` to `max`, and that many items. */
  list<Item>(min: number, max: number, itemsName: string, read: () => Item): Item[] {
    const count = this.u8();
    if (count < min || count > max) this.reject('limit', `${count} ${itemsName}, expected ${min} to ${max}`);
    const items: Item[] = [];
    while (items.length < count && this.#malformed === undefined) items.push(read());
    return items;
  }

  /** Reads items up to the end of the input. */
  rest<Item>(read: (reader: FieldReader) => Item): Item[] {
    const items: Item[] = [];
    while (this.remaining > 0 && this.#malformed === undefined) items.push(read(this));
    return items;
  }

  /** Decodes the bytes of a field that has been read. An error in them rejects the whole message. */
  within<Value>(bytes: Uint8Array, read: (reader: FieldReader) => Value): Value {
    const inner = new FieldReader(bytes);
    const value = read(inner);
    if (inner.#malformed !== undefined) this.reject(inner.#malformed.code, inner.#malformed.detail);
    return value;
  }

  name(fieldName: string): MemberName {
    return this.plainName(1, MAX_NAME_BYTES, fieldName) as MemberName;
  }

  /** Reads the name of a host, Node or pool. These end up in commands that an admin pastes, so other text is rejected. */
  plainName(min: number, max: number, fieldName: string): string {
    const text = this.text(min, max, fieldName);
    if (text === '' || isPlainName(text)) return text;
    this.reject('value', `${fieldName}, expected a letter or digit, and then also "-", "_" and "."`);
    return '';
  }

  ip(isIpv6: boolean): Ip {
    const bytes = this.view(isIpv6 ? 16 : 4);
    return this.#malformed === undefined ? (ipFromBytes(bytes) ?? EMPTY_IP) : EMPTY_IP;
  }

  /** Reads an IP that is preceded by its family. */
  anyIp(): Ip {
    const family = this.u8();
    if (family !== 4 && family !== 6) this.reject('value', `address family ${family}, expected 4 or 6`);
    return this.ip(family === 6);
  }

  endpoint(): Endpoint {
    const ip = this.anyIp();
    const port = this.u16();
    if (port === 0) this.reject('value', 'port 0');
    return { ip, port };
  }

  /** Reads an IP prefix: a length byte, then only as many address bytes as the length needs. Its host bits must be zero. */
  prefix(): Prefix {
    const start = this.u8();
    const isIpv6 = start >= V6_LENGTH_OFFSET;
    const length = isIpv6 ? start - V6_LENGTH_OFFSET : start;
    if (length > 128) this.reject('value', `prefix length byte ${start}`);
    if (this.#malformed !== undefined) return EMPTY_PREFIX;
    const raw = this.view((length + 7) >> 3);
    const partialBits = length & 7;
    if (partialBits !== 0 && ((raw.at(-1) ?? 0) & (0xff >> partialBits)) !== 0) {
      this.reject('value', `prefix with bits set after its length ${length}`);
    }
    if (this.#malformed !== undefined) return EMPTY_PREFIX;
    const full = new Uint8Array(isIpv6 ? 16 : 4);
    full.set(raw);
    return { network: ipFromBytes(full) ?? EMPTY_IP, length };
  }

  /** Reads bytes as lower-case hex, joined by `separator`. */
  hex(bytes: number, separator: '' | ':'): string {
    const raw = this.view(bytes);
    let text = '';
    for (const byte of raw) text += (text === '' ? '' : separator) + HEX_BYTES[byte];
    return text;
  }

  mac(): Mac {
    return this.hex(MAC_BYTES, ':') as Mac;
  }

  #checkTruncated(value: number): number {
    if (!this.#reader.overrun) return value;
    this.reject('truncated', 'the message ends in the middle of a field');
    return 0;
  }
}

/** The placeholder that `FieldReader` returns for a malformed IP. The message is then rejected as a whole. */
const EMPTY_IP = '0.0.0.0' as Ip;
const EMPTY_PREFIX: Prefix = { network: EMPTY_IP, length: 0 };

const HEX_BYTES: readonly string[] = Array.from({ length: 256 }, (_, byte) =>
  byte.toString(16).padStart(2, '0'),
);

export function writeVarint(out: ByteWriter, value: number): void {
  assert(Number.isSafeInteger(value) && value >= 0, `varint out of range: ${value}`);
  let rest = value;
  while (rest >= 0x80) {
    out.u8(0x80 | (rest % 128));
    rest = Math.floor(rest / 128);
  }
  out.u8(rest);
}

export function varintBytes(value: number): number {
  let count = 1;
  for (let rest = value; rest >= 0x80; rest = Math.floor(rest / 128)) count++;
  return count;
}

/** Writes a duration as whole milliseconds, clamped to 32 bits. */
export function writeMs(out: ByteWriter, ms: number, round: 'up' | 'down'): void {
  const full = round === 'up' ? Math.ceil(ms) : Math.floor(ms);
  out.u32(Math.min(Math.max(full, 0), MAX_U32 - 1));
}

export function writeOptionalMs(out: ByteWriter, ms: number | undefined): void {
  if (ms === undefined) out.u32(MAX_U32);
  else writeMs(out, ms, 'up');
}

export function writeText(out: ByteWriter, text: string, min: number, max: number): void {
  assert(text.length >= min && text.length <= max, `text of ${text.length} bytes: ${text}`);
  out.u8(text.length);
  for (let index = 0; index < text.length; index++) {
    const code = text.charCodeAt(index);
    assert(code >= 0x21 && code <= 0x7e, `text with another character than visible ASCII: ${text}`);
    out.u8(code);
  }
}

export function writeName(out: ByteWriter, name: MemberName): void {
  writeText(out, name, 1, MAX_NAME_BYTES);
}

export function textBytes(text: string): number {
  return 1 + text.length;
}

export function writeIp(out: ByteWriter, ip: Ip): void {
  out.bytes(ipToBytes(ip));
}

export function ipBytes(ip: Ip): number {
  return isV6(ip) ? 16 : 4;
}

export function isV6(ip: Ip): boolean {
  return ip.includes(':');
}

export function writeAnyIp(out: ByteWriter, ip: Ip): void {
  writeIp(out.u8(isV6(ip) ? 6 : 4), ip);
}

export function writeEndpoint(out: ByteWriter, { ip, port }: Endpoint): void {
  assert(port > 0, 'port 0');
  writeAnyIp(out, ip);
  out.u16(port);
}

export function writePrefix(out: ByteWriter, { network, length }: Prefix): void {
  const isIpv6 = isV6(network);
  assert(length >= 0 && length <= (isIpv6 ? 128 : 32), `prefix length ${length} of ${network}`);
  out.u8(length + (isIpv6 ? V6_LENGTH_OFFSET : 0));
  out.bytes(ipToBytes(network).subarray(0, (length + 7) >> 3));
}

/** Writes hex digits as bytes, ignoring colons. */
export function writeHex(out: ByteWriter, text: string, bytes: number): void {
  const digits = text.replaceAll(':', '');
  assert(digits.length === bytes * 2 && /^[0-9a-f]*$/.test(digits), `${bytes} bytes in hex: ${text}`);
  for (let at = 0; at < digits.length; at += 2) out.u8(Number.parseInt(digits.slice(at, at + 2), 16));
}

export function writeMac(out: ByteWriter, mac: string): void {
  writeHex(out, mac, MAC_BYTES);
}
