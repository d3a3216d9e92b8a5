/** Computes a client's hash bucket as the kernel's rules do, so that `lbctl explain` can show which host serves the client. */

import { type Ip, ipToBytes } from '../../../lib/ip.ts';
import { BUCKETS } from './bucket-chains.ts';

/** The hash bucket of a client's connection. `port` is its source port, or undefined if only the client's IP is hashed. */
export function bucketOfClient(client: Ip, port: number | undefined, seed: number): number {
  // The kernel pads the port with zeros to a whole 32-bit register.
  const parts = port === undefined ? [] : [port >> 8, port & 0xff, 0, 0];
  const hash = jhash(Uint8Array.of(...ipToBytes(client), ...parts), seed);
  // Scale the hash to a bucket as the kernel does, with reciprocal_scale() of linux/math.h.
  return Number((BigInt(hash) * BigInt(BUCKETS)) >> 32n);
}

const BLOCK_BYTES = 12;

/** jhash() of linux/jhash.h on a little-endian machine, which is hashlittle() of Bob Jenkins' lookup3.c. */
export function jhash(data: Uint8Array, seed: number): number {
  const words = new DataView(new ArrayBuffer(Math.ceil(data.length / BLOCK_BYTES) * BLOCK_BYTES));
  new Uint8Array(words.buffer).set(data);
  let a = (0xdeadbeef + data.length + seed) | 0;
  let [b, c] = [a, a];
  for (let at = 0; at < data.length; at += BLOCK_BYTES) {
    a = (a + words.getUint32(at, true)) | 0;
    b = (b + words.getUint32(at + 4, true)) | 0;
    c = (c + words.getUint32(at + 8, true)) | 0;
    if (at + BLOCK_BYTES >= data.length) return finalMix(a, b, c);
    a = ((a - c) ^ rotate(c, 4)) | 0;
    c = (c + b) | 0;
    b = ((b - a) ^ rotate(a, 6)) | 0;
    a = (a + c) | 0;
    c = ((c - b) ^ rotate(b, 8)) | 0;
    b = (b + a) | 0;
    a = ((a - c) ^ rotate(c, 16)) | 0;
    c = (c + b) | 0;
    b = ((b - a) ^ rotate(a, 19)) | 0;
    a = (a + c) | 0;
    c = ((c - b) ^ rotate(b, 4)) | 0;
    b = (b + a) | 0;
  }
  return c >>> 0;
}

function finalMix(first: number, second: number, third: number): number {
  let [a, b, c] = [first, second, third];
  c = ((c ^ b) - rotate(b, 14)) | 0;
  a = ((a ^ c) - rotate(c, 11)) | 0;
  b = ((b ^ a) - rotate(a, 25)) | 0;
  c = ((c ^ b) - rotate(b, 16)) | 0;
  a = ((a ^ c) - rotate(c, 4)) | 0;
  b = ((b ^ a) - rotate(a, 14)) | 0;
  c = ((c ^ b) - rotate(b, 24)) | 0;
  return c >>> 0;
}

function rotate(value: number, bits: number): number {
  return (value << bits) | (value >>> (32 - bits));
}
