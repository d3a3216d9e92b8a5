/**
 * Encodes UPDATE messages (RFC 4271 4.3, RFC 4760). IPv4 routes with an IPv4 next hop go in the trailing NLRI field. All other routes
 * go in MP_REACH_NLRI, which is the first attribute (RFC 7606 5.1).
 */

import { ByteReader, ByteWriter } from '../lib/bytes.ts';
import { FAMILY_BITS, type Family, familyOf, type Ip, ipToBytes, type Prefix, writeIp } from '../lib/ip.ts';
import { encodeAttributes, writeAttribute } from './attributes.ts';
import {
  AFI_IPV4,
  AFI_IPV6,
  FLAG_OPTIONAL,
  HEADER_BYTES,
  MALFORMED_ATTRIBUTE_LIST,
  MAX_MESSAGE_BYTES,
  MP_REACH_NLRI,
  MP_UNREACH_NLRI,
  SAFI_UNICAST,
  UPDATE_MESSAGE_ERROR,
} from './constants.ts';
import { finishMessage, startMessage } from './messages.ts';
import type { BgpError, RouteAttributes, Session } from './types.ts';

const AFIS: Readonly<Record<Family, number>> = { v4: AFI_IPV4, v6: AFI_IPV6 };
/** The size of an UPDATE's two length fields: Withdrawn Routes Length and Total Path Attribute Length. */
const LENGTH_FIELDS_BYTES = 4;
/** The size of a path attribute's header: flags, type and a two-byte length. */
const ATTRIBUTE_HEADER_BYTES = 4;
const ASCII_ZERO = '0'.charCodeAt(0);

/** The NLRI of one address family in wire format: for each prefix, its length in bits and then its significant bytes. */
export class NlriBuffer {
  readonly #bytes: Uint8Array;
  readonly #maxPrefixBytes: number;
  #usedBytes = 0;

  constructor(family: Family, maxNlriBytes: number) {
    this.#bytes = new Uint8Array(maxNlriBytes);
    this.#maxPrefixBytes = 1 + FAMILY_BITS[family] / 8;
  }

  /** Appends a prefix. Do not call this when `isFull`. */
  add({ network, length }: Prefix): void {
    this.#bytes[this.#usedBytes] = length;
    // Write the whole address. The next prefix overwrites the bytes that are not significant.
    writeIp(this.#bytes, this.#usedBytes + 1, network);
    this.#usedBytes += 1 + ((length + 7) >> 3);
  }

  /** A fast `add()` for a formatted IPv4 prefix. It allocates nothing, because there may be 100,000 routes. */
  addV4(text: string): void {
    let at = this.#usedBytes + 1;
    let value = 0;
    for (let index = 0; index < text.length; index++) {
      const digit = text.charCodeAt(index) - ASCII_ZERO;
      // A negative value means "." or "/", which precede the digits in ASCII and end an octet.
      if (digit >= 0) value = value * 10 + digit;
      else {
        this.#bytes[at++] = value;
        value = 0;
      }
    }
    this.#bytes[this.#usedBytes] = value;
    this.#usedBytes += 1 + ((value + 7) >> 3);
  }

  get isEmpty(): boolean {
    return this.#usedBytes === 0;
  }

  /** Whether the buffer has no room for another prefix of the maximum length. */
  get isFull(): boolean {
    return this.#usedBytes + this.#maxPrefixBytes > this.#bytes.length;
  }

  /** Returns the encoded prefixes and empties the buffer. The result is valid only until the next `add()`. */
  take(): Uint8Array {
    const encoded = this.#bytes.subarray(0, this.#usedBytes);
    this.#usedBytes = 0;
    return encoded;
  }
}

/** The address family, next hop and path attributes that all prefixes in one UPDATE share. */
export type Announcement = {
  readonly family: Family;
  readonly nextHop: Ip;
  readonly attributes: RouteAttributes;
};

/** Encodes UPDATEs that share their attributes and next hop, which are encoded only once. */
export class AnnouncementEncoder {
  /** How many bytes of prefixes (NLRI) fit in one UPDATE with these attributes. */
  readonly maxNlriBytes: number;
  readonly #attributes: Uint8Array;
  /** The start of MP_REACH_NLRI, before its prefixes; undefined for IPv4 routes with an IPv4 next hop. */
  readonly #mpReachHeader: Uint8Array | undefined;

  constructor({ family, nextHop, attributes }: Announcement, session: Session) {
    const usesPlainNlri = family === 'v4' && familyOf(nextHop) === 'v4';
    this.#attributes = encodeAttributes({
      attributes,
      session,
      nextHop: usesPlainNlri ? nextHop : undefined,
    });
    this.#mpReachHeader = usesPlainNlri ? undefined : mpReachHeaderOf(family, nextHop);
    const reachBytes =
      this.#mpReachHeader === undefined ? 0 : ATTRIBUTE_HEADER_BYTES + this.#mpReachHeader.length;
    this.maxNlriBytes =
      MAX_MESSAGE_BYTES - HEADER_BYTES - LENGTH_FIELDS_BYTES - this.#attributes.length - reachBytes;
  }

  /** Encodes one UPDATE that announces `nlri`: at most `maxNlriBytes` of prefixes from `NlriBuffer.take()`. */
  encode(nlri: Uint8Array): Uint8Array {
    const out = startMessage('update', MAX_MESSAGE_BYTES).u16(0);
    if (this.#mpReachHeader === undefined) {
      return finishMessage(out.u16(this.#attributes.length).bytes(this.#attributes).bytes(nlri));
    }
    const attributes = new ByteWriter(MAX_MESSAGE_BYTES);
    const reachValue = new Uint8Array(this.#mpReachHeader.length + nlri.length);
    reachValue.set(this.#mpReachHeader);
    reachValue.set(nlri, this.#mpReachHeader.length);
    writeAttribute(attributes, MP_REACH_NLRI, FLAG_OPTIONAL, reachValue);
    attributes.bytes(this.#attributes);
    return finishMessage(out.u16(attributes.length).bytes(attributes.finish()));
  }
}

/** Encodes the part of MP_REACH_NLRI before the prefixes: AFI, SAFI, the next hop and a reserved byte (RFC 4760 3). */
function mpReachHeaderOf(family: Family, nextHop: Ip): Uint8Array {
  const address = ipToBytes(nextHop);
  return new ByteWriter(24)
    .u16(AFIS[family])
    .u8(SAFI_UNICAST)
    .u8(address.length)
    .bytes(address)
    .u8(0)
    .finish();
}

/** The space for prefixes in a withdrawing UPDATE, for either address family. */
export const MAX_WITHDRAWAL_BYTES =
  MAX_MESSAGE_BYTES - HEADER_BYTES - LENGTH_FIELDS_BYTES - ATTRIBUTE_HEADER_BYTES - 3;

/** Encodes an UPDATE that withdraws prefixes of one address family. */
export function encodeWithdrawal(family: Family, nlri: Uint8Array): Uint8Array {
  const out = startMessage('update', MAX_MESSAGE_BYTES);
  if (family === 'v4') return finishMessage(out.u16(nlri.length).bytes(nlri).u16(0));
  const unreachValue = new ByteWriter(MAX_MESSAGE_BYTES).u16(AFI_IPV6).u8(SAFI_UNICAST).bytes(nlri);
  const attribute = new ByteWriter(MAX_MESSAGE_BYTES);
  writeAttribute(attribute, MP_UNREACH_NLRI, FLAG_OPTIONAL, unreachValue.finish());
  return finishMessage(out.u16(0).u16(attribute.length).bytes(attribute.finish()));
}

/** Marks the end of the initial routes: an UPDATE that withdraws nothing (RFC 4724 2). */
export function encodeEndOfRib(family: Family): Uint8Array {
  return encodeWithdrawal(family, new Uint8Array(0));
}

/**
 * Checks only the length fields of a received UPDATE, because an error there makes later messages untrustworthy (RFC 7606 3b). lbd
 * accepts no routes, so it skips the contents, and a malformed route does not end the session.
 */
export function updateProblem(body: Uint8Array): BgpError | undefined {
  const reader = new ByteReader(body);
  reader.skip(reader.u16());
  reader.skip(reader.u16());
  if (!reader.overrun) return undefined;
  const detail = 'sent an UPDATE with invalid lengths';
  return { code: UPDATE_MESSAGE_ERROR, subcode: MALFORMED_ATTRIBUTE_LIST, data: new Uint8Array(0), detail };
}
