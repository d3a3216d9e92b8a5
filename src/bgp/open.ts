/** The codec for the BGP OPEN message (RFC 4271 4.2, 6.2) and its capabilities (RFC 5492). */

import { ByteReader, ByteWriter } from '../lib/bytes.ts';
import { BOTH_FAMILIES, type Family, type Ip, ipFromNumber, ipToBytes } from '../lib/ip.ts';
import { fail, ok, type Result } from '../lib/result.ts';
import {
  AFI_IPV4,
  AFI_IPV6,
  AS_TRANS,
  BAD_BGP_IDENTIFIER,
  BAD_PEER_AS,
  BGP_VERSION,
  CAPABILITY_EXTENDED_NEXT_HOP,
  CAPABILITY_FOUR_BYTE_ASN,
  CAPABILITY_GRACEFUL_RESTART,
  CAPABILITY_HOST_NAME,
  CAPABILITY_MULTIPROTOCOL,
  CAPABILITY_ROUTE_REFRESH,
  FORWARDING_STATE,
  MAX_RESTART_TIME_S,
  OPEN_MESSAGE_ERROR,
  PARAMETER_CAPABILITIES,
  PARAMETER_EXTENDED_LENGTH,
  RESTART_STATE,
  SAFI_UNICAST,
  UNACCEPTABLE_HOLD_TIME,
  UNSPECIFIC,
  UNSUPPORTED_OPTIONAL_PARAMETER,
  UNSUPPORTED_VERSION_NUMBER,
} from './constants.ts';
import { finishMessage, startMessage } from './messages.ts';
import type { Asn, BgpError, PeerSetting, Session } from './types.ts';

export type OwnOpen = {
  readonly asn: Asn;
  readonly routerId: Ip;
  readonly holdTimeMs: number;
  /** How long the peer may retain the routes after the connection breaks (graceful restart, RFC 4724). */
  readonly restartTimeMs: number;
  readonly hostName: string;
  /** The Restart State flag: lbd has restarted since the previous session. */
  readonly hasRestarted: boolean;
  /** The Forwarding State flag: the VIPs have stayed in the kernel since the previous session. */
  readonly keptForwarding: boolean;
};

/** The fields of a peer's OPEN that lbd uses. */
export type PeerOpen = {
  readonly asn: Asn;
  readonly routerId: Ip;
  readonly holdTimeMs: number;
  readonly families: readonly Family[];
  readonly isFourByteAsn: boolean;
  readonly hasExtendedNextHop: boolean;
  readonly canRefresh: boolean;
  /** The peer's graceful restart time; undefined if it does not support graceful restart. */
  readonly restartTimeMs: number | undefined;
};

const FAMILY_BY_AFI: ReadonlyMap<number, Family> = new Map([
  [AFI_IPV4, 'v4'],
  [AFI_IPV6, 'v6'],
]);
const MAX_HOST_NAME_BYTES = 64;
/** All capabilities go into one optional parameter of OPEN, whose length field has one byte (RFC 4271). */
const MAX_CAPABILITIES_BYTES = 255;

export function encodeOpen(own: OwnOpen): Uint8Array {
  const capabilities = encodeCapabilities(own);
  const out = startMessage('open');
  out
    .u8(BGP_VERSION)
    .u16(own.asn > 0xffff ? AS_TRANS : own.asn)
    .u16(own.holdTimeMs / 1_000);
  out.bytes(ipToBytes(own.routerId));
  out
    .u8(2 + capabilities.length)
    .u8(PARAMETER_CAPABILITIES)
    .u8(capabilities.length)
    .bytes(capabilities);
  return finishMessage(out);
}

function encodeCapabilities(own: OwnOpen): Uint8Array {
  const out = new ByteWriter(MAX_CAPABILITIES_BYTES);
  for (const afi of [AFI_IPV4, AFI_IPV6]) {
    out.u8(CAPABILITY_MULTIPROTOCOL).u8(4).u16(afi).u8(0).u8(SAFI_UNICAST);
  }
  out.u8(CAPABILITY_ROUTE_REFRESH).u8(0);
  out.u8(CAPABILITY_EXTENDED_NEXT_HOP).u8(6).u16(AFI_IPV4).u16(SAFI_UNICAST).u16(AFI_IPV6);
  const flags = own.hasRestarted ? RESTART_STATE : 0;
  const restartTimeS = Math.min(Math.ceil(own.restartTimeMs / 1_000), MAX_RESTART_TIME_S);
  out
    .u8(CAPABILITY_GRACEFUL_RESTART)
    .u8(10)
    .u16((flags << 12) | restartTimeS);
  for (const afi of [AFI_IPV4, AFI_IPV6]) {
    out
      .u16(afi)
      .u8(SAFI_UNICAST)
      .u8(own.keptForwarding ? FORWARDING_STATE : 0);
  }
  out.u8(CAPABILITY_FOUR_BYTE_ASN).u8(4).u32(own.asn);
  const name = new TextEncoder().encode(own.hostName).subarray(0, MAX_HOST_NAME_BYTES);
  out
    .u8(CAPABILITY_HOST_NAME)
    .u8(name.length + 2)
    .u8(name.length)
    .bytes(name)
    .u8(0);
  return out.finish();
}

/** What a peer's OPEN is validated against. An undefined `peerAsn` accepts any ASN. */
export type OpenExpectations = { readonly own: OwnOpen; readonly peerAsn: Asn | undefined };

/** Decodes the body of a peer's OPEN, or returns the error to send. Never throws. */
export function decodeOpen(body: Uint8Array, expected: OpenExpectations): Result<PeerOpen, BgpError> {
  const reader = new ByteReader(body);
  const version = reader.u8();
  if (version !== BGP_VERSION) {
    return openError(UNSUPPORTED_VERSION_NUMBER, `uses BGP version ${version}`, [0, BGP_VERSION]);
  }
  const shortAsn = reader.u16();
  const holdTimeS = reader.u16();
  const routerId = ipFromNumber('v4', BigInt(reader.u32()));
  const capabilities = readParameters(reader.bytes(reader.remaining));
  if (!capabilities.ok) return capabilities;
  const { asn: longAsn, ...peerCapabilities } = interpretCapabilities(capabilities.value);
  const asn = (longAsn ?? shortAsn) as Asn;
  const problem = identityProblem(asn, routerId, expected) ?? holdTimeProblem(holdTimeS);
  return problem ?? ok({ asn, routerId, holdTimeMs: holdTimeS * 1_000, ...peerCapabilities });
}

export function negotiatedSession(own: OwnOpen, peer: PeerOpen): Session {
  return {
    localAsn: own.asn,
    peerAsn: peer.asn,
    families: peer.families,
    isFourByteAsn: peer.isFourByteAsn,
    hasExtendedNextHop: peer.hasExtendedNextHop,
    holdTimeMs: Math.min(own.holdTimeMs, peer.holdTimeMs),
  };
}

function identityProblem(asn: Asn, routerId: Ip, { own, peerAsn }: OpenExpectations): OpenError | undefined {
  if (asn === 0 || (peerAsn !== undefined && asn !== peerAsn))
    return openError(
      BAD_PEER_AS,
      `has ASN ${asn}${peerAsn === undefined ? '' : `, expected ${peerAsn}`}`,
      [],
      'asn',
    );
  if (routerId === '0.0.0.0') return openError(BAD_BGP_IDENTIFIER, 'has the router ID 0.0.0.0');
  // Reject a duplicate router ID only in iBGP: router IDs need to be unique only within an AS (RFC 6286).
  if (asn === own.asn && routerId === own.routerId)
    return openError(
      BAD_BGP_IDENTIFIER,
      `has the same router ID as this host, ${routerId}: set bgp.router_id`,
    );
  return undefined;
}

function holdTimeProblem(holdTimeS: number): OpenError | undefined {
  if (holdTimeS >= 3) return undefined;
  const why = holdTimeS === 0 ? 'which would keep the routes of a dead host' : 'but the minimum is 3 s';
  return openError(UNACCEPTABLE_HOLD_TIME, `proposes a hold time of ${holdTimeS} s, ${why}`);
}

type Capability = { readonly code: number; readonly value: Uint8Array };

/** Extracts the capabilities from OPEN's optional parameters. Their lengths have one byte, or two in the extended form (RFC 9072). */
function readParameters(bytes: Uint8Array): Result<readonly Capability[], BgpError> {
  // Detect the extended format, which has two-byte lengths. Its first parameter has type 255 (RFC 9072 2).
  const isExtended = bytes.length >= 4 && bytes[0] !== 0 && bytes[1] === PARAMETER_EXTENDED_LENGTH;
  const reader = new ByteReader(bytes);
  if (isExtended) reader.skip(2);
  const length = isExtended ? reader.u16() : reader.u8();
  const capabilities: Capability[] = [];
  let isWellFormed = length === reader.remaining;
  while (isWellFormed && reader.remaining > 0) {
    const type = reader.u8();
    const value = reader.bytes(isExtended ? reader.u16() : reader.u8());
    if (reader.overrun) isWellFormed = false;
    else if (type !== PARAMETER_CAPABILITIES)
      return openError(UNSUPPORTED_OPTIONAL_PARAMETER, `sends an optional parameter of type ${type}`);
    else isWellFormed = readCapabilities(value, capabilities);
  }
  return isWellFormed
    ? ok(capabilities)
    : openError(UNSPECIFIC, 'sends optional parameters with invalid lengths');
}

/** Appends the capabilities in one optional parameter to `capabilities`. Returns false if one of them is truncated. */
function readCapabilities(bytes: Uint8Array, capabilities: Capability[]): boolean {
  const reader = new ByteReader(bytes);
  while (reader.remaining > 0 && !reader.overrun) {
    const code = reader.u8();
    capabilities.push({ code, value: reader.bytes(reader.u8()) });
  }
  return !reader.overrun;
}

type PeerCapabilities = Omit<PeerOpen, 'asn' | 'routerId' | 'holdTimeMs'> & {
  readonly asn: number | undefined;
};

/** Decodes the peer's capabilities. Ignores those that are unknown or have a wrong length (RFC 5492 4). */
function interpretCapabilities(capabilities: readonly Capability[]): PeerCapabilities {
  const families = new Set<Family>();
  let isMultiprotocol = false;
  let hasExtendedNextHop = false;
  let canRefresh = false;
  let restartTimeMs: number | undefined;
  let asn: number | undefined;
  for (const { code, value } of capabilities) {
    const reader = new ByteReader(value);
    if (code === CAPABILITY_MULTIPROTOCOL && value.length === 4) {
      isMultiprotocol = true;
      const family = FAMILY_BY_AFI.get(reader.u16());
      // RFC 4760 8: ignore the reserved byte.
      reader.skip(1);
      if (family !== undefined && reader.u8() === SAFI_UNICAST) families.add(family);
    } else if (code === CAPABILITY_ROUTE_REFRESH) canRefresh = true;
    else if (code === CAPABILITY_FOUR_BYTE_ASN && value.length === 4) asn = reader.u32();
    else if (code === CAPABILITY_GRACEFUL_RESTART && value.length >= 2)
      restartTimeMs = (reader.u16() & MAX_RESTART_TIME_S) * 1_000;
    else if (code === CAPABILITY_EXTENDED_NEXT_HOP) {
      while (reader.remaining >= 6) {
        const [afi, safi, nextHopAfi] = [reader.u16(), reader.u16(), reader.u16()];
        if (afi === AFI_IPV4 && safi === SAFI_UNICAST && nextHopAfi === AFI_IPV6) hasExtendedNextHop = true;
      }
    }
  }
  // RFC 4760 8: a peer without the multiprotocol capability supports IPv4 unicast.
  if (!isMultiprotocol) families.add('v4');
  return {
    families: BOTH_FAMILIES.filter((family) => families.has(family)),
    isFourByteAsn: asn !== undefined,
    asn,
    hasExtendedNextHop,
    canRefresh,
    restartTimeMs,
  };
}

type OpenError = { readonly ok: false; readonly error: BgpError };

function openError(
  subcode: number,
  complaint: string,
  data: readonly number[] = [],
  setting?: PeerSetting,
): OpenError {
  const detail = `the router ${complaint}`;
  return fail({ code: OPEN_MESSAGE_ERROR, subcode, data: Uint8Array.from(data), detail, setting });
}
