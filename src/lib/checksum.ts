/** The Internet checksum (RFC 1071). `start` is a sum to include, such as that of a pseudo-header. */
export function internetChecksum(bytes: Uint8Array, start = 0): number {
  let sum = addWords(start, bytes);
  while (sum > 0xffff) sum = (sum & 0xffff) + Math.floor(sum / 0x10000);
  return ~sum & 0xffff;
}

/** The Internet checksum of a payload and its IPv4 or IPv6 pseudo-header. */
export function transportChecksum(
  protocol: number,
  source: Uint8Array,
  destination: Uint8Array,
  payload: Uint8Array,
): number {
  return internetChecksum(payload, addWords(addWords(payload.length + protocol, source), destination));
}

function addWords(sum: number, bytes: Uint8Array): number {
  let total = sum;
  for (let at = 0; at < bytes.length; at += 2) total += ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0);
  return total;
}
