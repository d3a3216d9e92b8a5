/** BFD control packets (RFC 5880 4.1), without authentication. Intervals are in ms here and in µs on the wire. */

import { ByteReader, ByteWriter } from '../lib/bytes.ts';
import { fail, ok, type Result } from '../lib/result.ts';

export const BFD_VERSION = 1;
export const BFD_PACKET_BYTES = 24;
/** The UDP destination ports of BFD (RFC 5881 4, RFC 5883 5). */
export const BFD_SINGLE_HOP_PORT = 3_784;
export const BFD_MULTIHOP_PORT = 4_784;

const POLL_BIT = 0x20;
const FINAL_BIT = 0x10;
const AUTHENTICATION_BIT = 0x04;
const MULTIPOINT_BIT = 0x01;

/** Session states, indexed by their wire value. */
const STATES = ['admin-down', 'down', 'init', 'up'] as const;
export type BfdStatus = (typeof STATES)[number];

export type BfdPacket = {
  /** Why the sender's session last went down (RFC 5880 4.1). */
  readonly diagnostic: number;
  readonly status: BfdStatus;
  readonly isPoll: boolean;
  readonly isFinal: boolean;
  readonly detectMultiplier: number;
  readonly discriminator: number;
  /** The discriminator of the receiver; 0 while unknown. */
  readonly yourDiscriminator: number;
  readonly desiredTxMs: number;
  readonly requiredRxMs: number;
};

export function encodeBfd(packet: BfdPacket): Uint8Array {
  const flags = (packet.isPoll ? POLL_BIT : 0) | (packet.isFinal ? FINAL_BIT : 0);
  return new ByteWriter(BFD_PACKET_BYTES)
    .u8((BFD_VERSION << 5) | packet.diagnostic)
    .u8((STATES.indexOf(packet.status) << 6) | flags)
    .u8(packet.detectMultiplier)
    .u8(BFD_PACKET_BYTES)
    .u32(packet.discriminator)
    .u32(packet.yourDiscriminator)
    .u32(microseconds(packet.desiredTxMs))
    .u32(microseconds(packet.requiredRxMs))
    .u32(0)
    .finish();
}

/** Converts ms to whole µs. Rounding is needed because 1.001 × 1,000 is not exactly 1,001 in floating point. */
function microseconds(ms: number): number {
  return Math.round(ms * 1_000);
}

export type BfdDecodeError =
  'version' | 'length' | 'multiplier' | 'multipoint' | 'authentication' | 'discriminator';

/** Decodes a BFD control packet, or returns the name of the validity check that failed (RFC 5880 6.8.6). Never throws. */
export function decodeBfd(bytes: Uint8Array): Result<BfdPacket, BfdDecodeError> {
  const reader = new ByteReader(bytes);
  const versionAndDiagnostic = reader.u8();
  const stateAndFlags = reader.u8();
  const detectMultiplier = reader.u8();
  const length = reader.u8();
  const discriminator = reader.u32();
  const yourDiscriminator = reader.u32();
  const desiredTxMs = reader.u32() / 1_000;
  const requiredRxMs = reader.u32() / 1_000;
  const status = STATES[stateAndFlags >> 6] ?? 'down';
  if (versionAndDiagnostic >> 5 !== BFD_VERSION) return fail('version');
  if (length < BFD_PACKET_BYTES || length > bytes.length) return fail('length');
  if (detectMultiplier === 0) return fail('multiplier');
  if ((stateAndFlags & MULTIPOINT_BIT) !== 0) return fail('multipoint');
  if ((stateAndFlags & AUTHENTICATION_BIT) !== 0) return fail('authentication');
  const lacksYourDiscriminator = yourDiscriminator === 0 && (status === 'init' || status === 'up');
  if (discriminator === 0 || lacksYourDiscriminator) return fail('discriminator');
  return ok({
    diagnostic: versionAndDiagnostic & 0x1f,
    status,
    isPoll: (stateAndFlags & POLL_BIT) !== 0,
    isFinal: (stateAndFlags & FINAL_BIT) !== 0,
    detectMultiplier,
    discriminator,
    yourDiscriminator,
    desiredTxMs,
    requiredRxMs,
  });
}
