/**
 * Encodes and decodes netfilter netlink (nfnetlink) messages. Unlike in rtnetlink, numbers in attributes are in network byte order.
 * Attributes are written as plain data, so that a rule reads like the output of `nft --debug=netlink list ruleset`.
 */

import { NetlinkAttributes, padding } from '../iface/netlink/netlink-attributes.ts';
import {
  NLM_F_ACK,
  NLM_F_REQUEST,
  NLMSG_DONE,
  NLMSG_ERROR,
  NLMSG_HDRLEN,
} from '../iface/netlink/netlink-constants.ts';
import { beginMessage, endMessage, writeAttribute } from '../iface/netlink/netlink-message.ts';
import { ByteReader, ByteWriter } from '../lib/bytes.ts';
import { NFNL_MSG_BATCH_BEGIN, NFNL_MSG_BATCH_END, NFNL_SUBSYS_NFTABLES, NLA_F_NESTED } from './constants.ts';

/** A netlink attribute. A number is encoded as a u32, a string is zero-terminated, and a list becomes nested attributes. */
export type Attribute = readonly [type: number, value: number | string | Uint8Array | readonly Attribute[]];

export type NetfilterRequest = {
  readonly subsystem: number;
  readonly type: number;
  readonly flags: number;
  /** The protocol family, such as AF_INET, AF_INET6 or NFPROTO_INET. */
  readonly family: number;
  readonly attributes: readonly Attribute[];
};

/** A response from the kernel. `sequence` identifies the request, and `errno` is 0 on success. */
export type NetfilterMessage = { readonly sequence: number } & (
  | { readonly kind: 'answer'; readonly errno: number }
  | {
      readonly kind: 'object';
      readonly type: number;
      readonly attributes: Uint8Array;
    }
);

/** The size of struct nfgenmsg, which follows the netlink header in every netfilter message. */
const NFGENMSG_BYTES = 4;

export function encodeRequest(request: NetfilterRequest, sequence: number): Uint8Array {
  const { subsystem, type, flags, family, attributes } = request;
  const writer = new ByteWriter(256);
  const start = beginMessage(writer, (subsystem << 8) | type, flags | NLM_F_REQUEST, sequence);
  writer.u8(family).u8(0).u16(0);
  writeAttributes(writer, attributes);
  return endMessage(writer, start).finish();
}

/** The same request with its nested attributes already encoded, so that it is small to keep and cheap to send twice. */
export function preEncode(request: NetfilterRequest): NetfilterRequest {
  const attributes = request.attributes.map(([type, value]): Attribute => {
    if (!Array.isArray(value)) return [type, value];
    const writer = new ByteWriter(256);
    writeAttributes(writer, value);
    return [type | NLA_F_NESTED, writer.finish()];
  });
  return { ...request, attributes };
}

/**
 * Encodes an atomic nf_tables batch. The caller must send all parts in one datagram. The kernel's final response has the number
 * `sequence`; it answers the last change, or rejects the whole batch. Errors for the other changes have the number `sequence + 1`.
 */
export function* encodeBatch(requests: Iterable<NetfilterRequest>, sequence: number): Iterable<Uint8Array> {
  yield encodeBoundary(NFNL_MSG_BATCH_BEGIN, sequence);
  let last: NetfilterRequest | undefined;
  for (const request of requests) {
    if (last !== undefined) yield encodeRequest(last, sequence + 1);
    last = request;
  }
  if (last !== undefined) yield encodeRequest({ ...last, flags: last.flags | NLM_F_ACK }, sequence);
  yield encodeBoundary(NFNL_MSG_BATCH_END, sequence);
}

function encodeBoundary(type: number, sequence: number): Uint8Array {
  const writer = new ByteWriter(NLMSG_HDRLEN + NFGENMSG_BYTES);
  const start = beginMessage(writer, type, NLM_F_REQUEST, sequence);
  writer.u8(0).u8(0).u16(NFNL_SUBSYS_NFTABLES);
  return endMessage(writer, start).finish();
}

function writeAttributes(writer: ByteWriter, attributes: readonly Attribute[]): void {
  for (const [type, value] of attributes) {
    if (typeof value === 'number')
      writer
        .u16Host(8)
        .u16Host(type)
        .u32(value >>> 0);
    else if (typeof value === 'string') writeAttribute(writer, type, utf8.encode(`${value}\0`));
    else if (value instanceof Uint8Array) writeAttribute(writer, type, value);
    else {
      const start = writer.length;
      writer.u16Host(0).u16Host(type | NLA_F_NESTED);
      writeAttributes(writer, value);
      writer.patchU16Host(start, writer.length - start);
    }
  }
}

const utf8 = new TextEncoder();

/** Decodes a datagram from the kernel. Returns undefined if it is malformed, and never throws. */
export function decodeMessages(datagram: Uint8Array): readonly NetfilterMessage[] | undefined {
  const messages: NetfilterMessage[] = [];
  const reader = new ByteReader(datagram);
  while (reader.remaining > 0) {
    const length = reader.u32Host();
    const type = reader.u16Host();
    reader.skip(2);
    const sequence = reader.u32Host();
    reader.skip(4);
    const body = new ByteReader(reader.bytes(length - NLMSG_HDRLEN));
    if (reader.overrun) return undefined;
    if (type === NLMSG_ERROR || type === NLMSG_DONE) {
      const errno = Math.max(0, -body.i32Host());
      messages.push({ kind: 'answer', sequence, errno });
    } else {
      body.skip(NFGENMSG_BYTES);
      messages.push({ kind: 'object', sequence, type, attributes: body.bytes(body.remaining) });
    }
    if (body.overrun) return undefined;
    reader.skip(Math.min(padding(length), reader.remaining));
  }
  return messages;
}

/** Reads a 64-bit counter attribute; 0 if it is missing. */
export function countAt(attributes: Uint8Array, ...path: readonly number[]): number {
  const reader = new ByteReader(attributeAt(attributes, ...path) ?? new Uint8Array(8));
  return reader.u32() * 2 ** 32 + reader.u32();
}

/** Reads a zero-terminated string attribute; empty if it is missing. */
export function textAt(attributes: Uint8Array, ...path: readonly number[]): string {
  return utf8Decoder.decode(attributeAt(attributes, ...path)?.subarray(0, -1));
}

const utf8Decoder = new TextDecoder();

/** The value of a nested attribute, found by its path of attribute types; undefined if it is missing. */
export function attributeAt(attributes: Uint8Array, ...path: readonly number[]): Uint8Array | undefined {
  let value: Uint8Array | undefined = attributes;
  for (const type of path) {
    const nested: NetlinkAttributes = new NetlinkAttributes(new ByteReader(value));
    value = undefined;
    while (value === undefined && nested.next()) if (nested.type === type) value = nested.value();
    if (value === undefined) return undefined;
  }
  return value;
}

export function* concatRequests(...parts: readonly Iterable<NetfilterRequest>[]): Iterable<NetfilterRequest> {
  for (const part of parts) yield* part;
}
