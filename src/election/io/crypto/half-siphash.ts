/** HalfSipHash-2-4 with a 32-bit result (Aumasson and Bernstein, "SipHash: a fast short-input PRF"). A cheap filter, not authentication. */

/** Hashes `bytes` from offset `from` up to `to` with the key `k0`, `k1`. The result is unsigned. */
export function halfSipHash(k0: number, k1: number, bytes: DataView, from: number, to: number): number {
  let v0 = k0;
  let v1 = k1;
  let v2 = 0x6c796765 ^ k0;
  let v3 = 0x74656462 ^ k1;
  const wholeWordsEnd = to - ((to - from) & 3);
  for (let at = from; at <= wholeWordsEnd; at += 4) {
    const word = at < wholeWordsEnd ? bytes.getInt32(at, true) : lastWord(bytes, from, wholeWordsEnd, to);
    v3 ^= word;
    for (let round = 0; round < 2; round++) {
      v0 = (v0 + v1) | 0;
      v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
      v0 = (v0 << 16) | (v0 >>> 16);
      v2 = (v2 + v3) | 0;
      v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
      v0 = (v0 + v3) | 0;
      v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
      v2 = (v2 + v1) | 0;
      v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
      v2 = (v2 << 16) | (v2 >>> 16);
    }
    v0 ^= word;
  }
  v2 ^= 0xff;
  for (let round = 0; round < 4; round++) {
    v0 = (v0 + v1) | 0;
    v1 = ((v1 << 5) | (v1 >>> 27)) ^ v0;
    v0 = (v0 << 16) | (v0 >>> 16);
    v2 = (v2 + v3) | 0;
    v3 = ((v3 << 8) | (v3 >>> 24)) ^ v2;
    v0 = (v0 + v3) | 0;
    v3 = ((v3 << 7) | (v3 >>> 25)) ^ v0;
    v2 = (v2 + v1) | 0;
    v1 = ((v1 << 13) | (v1 >>> 19)) ^ v2;
    v2 = (v2 << 16) | (v2 >>> 16);
  }
  return (v1 ^ v3) >>> 0;
}

/** The final word: the remaining bytes, with the total length modulo 256 in the highest byte. */
function lastWord(bytes: DataView, from: number, wholeWordsEnd: number, to: number): number {
  let word = ((to - from) & 0xff) << 24;
  for (let at = wholeWordsEnd; at < to; at++) word |= bytes.getUint8(at) << ((at - wholeWordsEnd) * 8);
  return word;
}
