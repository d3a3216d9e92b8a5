/** Encodes BGP path attributes (RFC 4271 4.3, 5), in type code order. update.ts encodes MP_REACH_NLRI and MP_UNREACH_NLRI. */

import { ByteWriter } from '../lib/bytes.ts';
import { type Ip, ipToBytes } from '../lib/ip.ts';
import {
  AS_PATH,
  AS_SEQUENCE,
  AS_TRANS,
  AS4_PATH,
  COMMUNITIES,
  EXTENDED_COMMUNITIES,
  FLAG_EXTENDED_LENGTH,
  FLAG_OPTIONAL,
  FLAG_TRANSITIVE,
  LARGE_COMMUNITIES,
  LOCAL_PREF,
  MULTI_EXIT_DISC,
  NEXT_HOP,
  ORIGIN,
  ORIGIN_IGP,
} from './constants.ts';
import type { RouteAttributes, Session } from './types.ts';

type AttributeContext = {
  readonly attributes: RouteAttributes;
  readonly session: Session;
  /** The value of the NEXT_HOP attribute. Undefined for routes that carry their next hop in MP_REACH_NLRI. */
  readonly nextHop: Ip | undefined;
};

type AttributeEncoder = {
  readonly code: number;
  readonly flags: number;
  /** Writes the attribute's value. If it writes nothing, the attribute is omitted unless `isMandatory`. */
  readonly write: (out: ByteWriter, context: AttributeContext) => void;
  readonly isMandatory?: true;
};

const DEFAULT_LOCAL_PREF = 100;
/** The extended community type for link bandwidth: two-octet AS specific, transitive (RFC 10005). */
const LINK_BANDWIDTH = 0x0004;
const MAX_SHORT_VALUE_BYTES = 255;

const ATTRIBUTES: readonly AttributeEncoder[] = [
  { code: ORIGIN, flags: FLAG_TRANSITIVE, write: (out) => void out.u8(ORIGIN_IGP) },
  {
    code: AS_PATH,
    flags: FLAG_TRANSITIVE,
    // AS_PATH is sent even when it is empty, as in iBGP.
    isMandatory: true,
    write: (out, { attributes, session }) => {
      const path = asPathOf(attributes, session);
      if (path.length === 0) return;
      out.u8(AS_SEQUENCE).u8(path.length);
      for (const asn of path) {
        if (session.isFourByteAsn) out.u32(asn);
        else out.u16(asn > 0xffff ? AS_TRANS : asn);
      }
    },
  },
  {
    code: NEXT_HOP,
    flags: FLAG_TRANSITIVE,
    write: (out, { nextHop }) => {
      if (nextHop !== undefined) out.bytes(ipToBytes(nextHop));
    },
  },
  {
    code: MULTI_EXIT_DISC,
    flags: FLAG_OPTIONAL,
    write: (out, { attributes: { med } }) => {
      if (med !== undefined) out.u32(med);
    },
  },
  {
    code: LOCAL_PREF,
    flags: FLAG_TRANSITIVE,
    write: (out, { attributes: { localPref }, session }) => {
      if (isIbgp(session)) out.u32(localPref ?? DEFAULT_LOCAL_PREF);
    },
  },
  {
    code: COMMUNITIES,
    flags: FLAG_OPTIONAL | FLAG_TRANSITIVE,
    write: (out, { attributes: { communities } }) => {
      for (const community of communities) out.u32(community);
    },
  },
  {
    code: EXTENDED_COMMUNITIES,
    flags: FLAG_OPTIONAL | FLAG_TRANSITIVE,
    write: (out, { attributes: { bandwidth }, session: { localAsn } }) => {
      if (bandwidth === undefined) return;
      out.u16(LINK_BANDWIDTH).u16(localAsn > 0xffff ? AS_TRANS : localAsn);
      out.bytes(float32(bandwidth));
    },
  },
  {
    // Carries four-byte ASNs to a peer that supports only two-byte ASNs (RFC 6793 4.2.2).
    code: AS4_PATH,
    flags: FLAG_OPTIONAL | FLAG_TRANSITIVE,
    write: (out, { attributes, session }) => {
      const path = asPathOf(attributes, session);
      if (session.isFourByteAsn || path.every((asn) => asn <= 0xffff)) return;
      out.u8(AS_SEQUENCE).u8(path.length);
      for (const asn of path) out.u32(asn);
    },
  },
  {
    code: LARGE_COMMUNITIES,
    flags: FLAG_OPTIONAL | FLAG_TRANSITIVE,
    write: (out, { attributes: { largeCommunities } }) => {
      for (const [asn, first, second] of largeCommunities) out.u32(asn).u32(first).u32(second);
    },
  },
];

/** Encodes a route's path attributes for one peer, without the NLRI. */
export function encodeAttributes(context: AttributeContext): Uint8Array {
  const out = new ByteWriter();
  for (const { code, flags, write, isMandatory } of ATTRIBUTES) {
    const value = new ByteWriter(32);
    write(value, context);
    if (value.length > 0 || isMandatory === true) writeAttribute(out, code, flags, value.finish());
  }
  return out.finish();
}

export function writeAttribute(out: ByteWriter, code: number, flags: number, value: Uint8Array): void {
  const isLong = value.length > MAX_SHORT_VALUE_BYTES;
  out.u8(isLong ? flags | FLAG_EXTENDED_LENGTH : flags).u8(code);
  if (isLong) out.u16(value.length);
  else out.u8(value.length);
  out.bytes(value);
}

export function isIbgp({ localAsn, peerAsn }: Session): boolean {
  return localAsn === peerAsn;
}

function asPathOf({ prepend }: RouteAttributes, session: Session): readonly number[] {
  return isIbgp(session) ? [] : new Array<number>(1 + prepend).fill(session.localAsn);
}

function float32(value: number): Uint8Array {
  const bytes = new Uint8Array(4);
  new DataView(bytes.buffer).setFloat32(0, value);
  return bytes;
}
