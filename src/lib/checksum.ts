/** The Internet checksum (RFC 1071) of a payload and its IPv4 or IPv6 pseudo-header. */
export function transportChecksum(
  protocol: number,
  source: Uint8Array,
  destination: Uint8Array,
  payload: Uint8Array,
): number {
  let sum = addWords(addWords(payload.length + protocol, source), destination);
  sum = addWords(sum, payload);
  while (sum > 0xffff) sum = (sum & 0xffff) + Math.floor(sum / 0x10000);
  return ~sum & 0xffff;
}

function addWords(sum: number, bytes: Uint8Array): number {
  let total = sum;
  for (let at = 0; at < bytes.length; at += 2) total += ((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0);
  return total;
}
