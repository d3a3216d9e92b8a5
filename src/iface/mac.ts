import { assert } from '../lib/assert.ts';
import type { Mac } from '../lib/mac.ts';

export const MAC_LENGTH = 6;

const HEX_DIGITS = Buffer.from('0123456789abcdef');
/** A reusable buffer for the character codes of a formatted MAC. */
const charCodes: number[] = [...Buffer.from('00:00:00:00:00:00')];

/** Formats a six-byte hardware address in lower case. Returns undefined for other lengths, such as a tunnel's or InfiniBand's. */
export function macFromBytes(bytes: Uint8Array): Mac | undefined {
  if (bytes.length !== MAC_LENGTH) return undefined;
  // Fill a reused buffer, which is faster than concatenating strings. This runs four times per received frame.
  for (let index = 0; index < MAC_LENGTH; index++) {
    const byte = bytes[index] ?? 0;
    charCodes[3 * index] = HEX_DIGITS[byte >> 4] ?? 0;
    charCodes[3 * index + 1] = HEX_DIGITS[byte & 15] ?? 0;
  }
  return String.fromCharCode(...charCodes) as Mac;
}

let lastMac: Mac | undefined;
let lastBytes = new Uint8Array(MAC_LENGTH);

export function macToBytes(mac: Mac): Uint8Array {
  // Cache the last result, because thousands of frames from one NIC carry the same MAC.
  if (mac === lastMac) return lastBytes;
  const bytes = Uint8Array.from(mac.split(':'), (part) => Number.parseInt(part, 16));
  assert(bytes.length === MAC_LENGTH, `${mac} is no MAC address`);
  lastMac = mac;
  lastBytes = bytes;
  return bytes;
}

/** Parses a MAC such as `02:00:00:00:00:01`, in either case. Returns undefined if it is invalid. */
export function parseMac(text: string): Mac | undefined {
  return /^([0-9a-f]{2}:){5}[0-9a-f]{2}$/i.test(text) ? (text.toLowerCase() as Mac) : undefined;
}

export const MAC_BROADCAST = 'ff:ff:ff:ff:ff:ff' as Mac;
export const MAC_ZERO = '00:00:00:00:00:00' as Mac;

/** Whether a NIC can have this MAC: the group bit is clear, and it is not all zeros (IEEE 802-2014 8.2). */
export function isUnicastMac(mac: Mac): boolean {
  return mac !== MAC_ZERO && (Number.parseInt(mac.slice(0, 2), 16) & 1) === 0;
}
