import { FAMILY_BITS, familyOf, formatPrefix, type Ip, parseIp, parseRange, prefixOf } from '../ip.ts';

/** Corrects a mistyped address, prefix or range such as `192.0.2.010` or `192.0.2.10-50`, for a "did you mean" hint. */
export function suggestAddress(text: string): string | undefined {
  if (text.length > MAX_TEXT_LENGTH) return undefined;
  let suggestion = withPrefixLengths(text.normalize('NFKC'))
    .replace(/^\[([^\]]+)\]:\d+$/, '$1')
    .replaceAll(/[[\]]/g, '')
    .replace(/\s*(?:\.{2,}|~|\bto\b)\s*/, '-')
    .replaceAll(/\s*([-/])\s*/g, '$1')
    .trim();
  if (!suggestion.includes(':') || /^[\d.]+:\d+$/.test(suggestion)) suggestion = suggestV4(suggestion);
  const [, address = '', length] = /^(.*)\/(\d+)$/.exec(suggestion) ?? [];
  const ip = parseIp(address);
  if (ip !== undefined && Number(length) <= FAMILY_BITS[familyOf(ip)])
    suggestion = formatPrefix(prefixOf(ip, Number(length)));
  return suggestion !== text && parseRange(suggestion).ok ? suggestion : undefined;
}

const MAX_TEXT_LENGTH = 100;

/** Detects a port appended to an IPv6 address without brackets (`2001:db8::1:179`), and returns the address without the port. */
export function addressBeforePort(text: string, port: number): Ip | undefined {
  const end = `:${port}`;
  const ip = text.endsWith(end) ? parseIp(text.slice(0, -end.length)) : undefined;
  return ip !== undefined && familyOf(ip) === 'v6' ? ip : undefined;
}

function suggestV4(text: string): string {
  return (
    text
      .replace(/^(\d+),(\d+),(\d+),(\d+)$/, '$1.$2.$3.$4')
      .replaceAll(/\b0+(?=\d)/g, '')
      .replace(/^((?:\d+\.){3})\*$/, (_, net: string) => `${net}0/24`)
      // Strip a trailing port, or a prefix length after a range.
      .replace(/:\d+$/, '')
      .replace(/^(.*-.*)\/\d+$/, '$1')
      .replace(/^((?:\d+\.){3})(\d+)-(\d+)$/, '$1$2-$1$3')
  );
}

/** Replaces each mask that follows an IPv4 address by its prefix length: `192.0.2.0 255.255.255.0` becomes `192.0.2.0/24`. */
export function withPrefixLengths(text: string): string {
  return text.replaceAll(MASK_AFTER_ADDRESS, (written, mask: string) => {
    const length = maskLength(mask);
    return length === undefined ? written : `/${length}`;
  });
}

/** No host has an address that begins with 255 or 0, so such a word is not the next element of a list. */
const MASK_AFTER_ADDRESS = /(?<=\.\d{1,3})[ \t/,]+(?:(?:net)?mask +)?((?:255|0)(?:\.\d+){3})/gi;

/** Converts a netmask such as `255.255.255.0`, or a wildcard mask such as `0.0.0.255`, to its prefix length. */
function maskLength(text: string): number | undefined {
  const mask = parseIp(text);
  if (mask === undefined) return undefined;
  const bits = mask
    .split('.')
    .map((part) => Number(part).toString(2).padStart(8, '0'))
    .join('');
  const [, networkBits, wildcardNetworkBits] = /^(?:(1+)0*|(0+)1+)$/.exec(bits) ?? [];
  return (networkBits ?? wildcardNetworkBits)?.length;
}
