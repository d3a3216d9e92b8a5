import { Address6 } from 'ip-address';
import { assert } from './assert.ts';
import { fail, ok, type Result } from './result.ts';
import { withPlainDashes } from './text/non-ascii.ts';

/** An IP address as canonical text (dotted decimal, or RFC 5952), so it can be a map key, a JSON value and a log field. */
export type Ip = string & { readonly __brand: 'Ip' };

export type Family = 'v4' | 'v6';

export const BOTH_FAMILIES: readonly Family[] = ['v4', 'v6'];

/** A subnet: `network` has no host bits set. */
export type Prefix = { readonly network: Ip; readonly length: number };

/** An inclusive range of addresses of one family. It can be huge, so never enumerate it. */
export type IpRange = { readonly first: Ip; readonly last: Ip };

export const FAMILY_NAMES: Readonly<Record<Family, string>> = { v4: 'IPv4', v6: 'IPv6' };

export const FAMILY_BITS: Readonly<Record<Family, number>> = { v4: 32, v6: 128 };

export const LINK_LOCAL: Prefix = { network: 'fe80::' as Ip, length: 10 };
/** IPv4's link-local addresses (RFC 3927). */
export const V4_LINK_LOCAL: Prefix = { network: '169.254.0.0' as Ip, length: 16 };

const MAX_ADDRESS_LENGTH = 64;

/** Matches one IPv4 octet: 0 to 255, without leading zeros. */
const OCTET = String.raw`(?:25[0-5]|2[0-4]\d|1\d\d|[1-9]?\d)`;
const DOTTED_DECIMAL = new RegExp(String.raw`^${OCTET}(?:\.${OCTET}){3}$`);

const DOT = 0x2e;
const COLON = 0x3a;

/** Parses a bare IP without prefix length, zone or port. Rejects leading zeros in IPv4, which inet_aton would read as octal. */
export function parseIp(text: string): Ip | undefined {
  if (!text.includes(':')) return DOTTED_DECIMAL.test(text) ? (text as Ip) : undefined;
  if (text.length > MAX_ADDRESS_LENGTH || !/^[0-9a-fA-F:.]+$/.test(text)) return undefined;
  if (!Address6.isValid(text)) return undefined;
  return new Address6(text).correctForm() as Ip;
}

export function familyOf(ip: Ip): Family {
  return ip.includes(':') ? 'v6' : 'v4';
}

export function ipToNumber(ip: Ip): bigint {
  return familyOf(ip) === 'v4' ? BigInt(v4ToNumber(ip)) : BigInt(`0x${v6ToBytes(ip).toHex()}`);
}

/** The inverse of `ipToNumber()`; asserts that the number fits the family. */
export function ipFromNumber(family: Family, value: bigint): Ip {
  assert(value >= 0n && value >> BigInt(FAMILY_BITS[family]) === 0n, `${value} is no ${family} address`);
  if (family === 'v4') return v4FromNumber(Number(value));
  return v6FromBytes(Uint8Array.fromHex(value.toString(16).padStart(32, '0')));
}

/** Returns 4 or 16 bytes in network order. Avoids slow BigInt arithmetic, because a message can have 10,000 addresses. */
export function ipToBytes(ip: Ip): Uint8Array {
  const bytes = new Uint8Array(familyOf(ip) === 'v4' ? 4 : 16);
  writeIp(bytes, 0, ip);
  return bytes;
}

export function writeIp(bytes: Uint8Array, at: number, ip: Ip): void {
  if (familyOf(ip) === 'v4') writeV4(bytes, at, ip);
  else bytes.set(v6ToBytes(ip), at);
}

/** Reads an address from 4 or 16 bytes, without BigInt arithmetic; undefined for any other length. */
export function ipFromBytes(bytes: Uint8Array): Ip | undefined {
  if (bytes.length === 4) return `${bytes[0]}.${bytes[1]}.${bytes[2]}.${bytes[3]}` as Ip;
  return bytes.length === 16 ? v6FromBytes(bytes) : undefined;
}

/** Sorts IPs in ascending numeric order, IPv4 before IPv6. */
export function compareIps(left: Ip, right: Ip): number {
  const leftFamily = familyOf(left);
  if (leftFamily !== familyOf(right)) return leftFamily === 'v4' ? -1 : 1;
  if (leftFamily === 'v4') return v4ToNumber(left) - v4ToNumber(right);
  const difference = ipToNumber(left) - ipToNumber(right);
  return difference < 0n ? -1 : difference > 0n ? 1 : 0;
}

/** Parses an IPv4 or IPv6 prefix in CIDR notation. Host bits are an error, because they usually indicate a typo. */
export function parsePrefix(text: string): Result<Prefix, string> {
  const slash = text.indexOf('/');
  const ip = parseIp(slash < 0 ? text : text.slice(0, slash));
  if (slash < 0 || ip === undefined) return fail('expected a prefix such as 10.0.0.0/24 or 2001:db8::/64');
  const lengthText = text.slice(slash + 1);
  const bits = FAMILY_BITS[familyOf(ip)];
  if (!/^(0|[1-9]\d{0,2})$/.test(lengthText) || Number(lengthText) > bits) {
    return fail(`expected a prefix length of 0 to ${bits}`);
  }
  const prefix = prefixOf(ip, Number(lengthText));
  if (prefix.network !== ip) return fail(`expected no host bits, as in ${formatPrefix(prefix)}`);
  return ok(prefix);
}

/** The subnet of the given length that contains `ip`. */
export function prefixOf(ip: Ip, length: number): Prefix {
  if (familyOf(ip) === 'v4') return { network: v4FromNumber(v4Network(ip, length)), length };
  const hostBits = BigInt(FAMILY_BITS.v6 - length);
  return { network: ipFromNumber('v6', (ipToNumber(ip) >> hostBits) << hostBits), length };
}

/** The IPv4 network address as a number. Avoids slow BigInts, because lbd matches thousands of addresses against subnets at once. */
function v4Network(ip: Ip, length: number): number {
  return length === 0 ? 0 : (v4ToNumber(ip) & (-1 << (FAMILY_BITS.v4 - length))) >>> 0;
}

export function formatPrefix(prefix: Prefix): string {
  return `${prefix.network}/${prefix.length}`;
}

export function isSamePrefix(left: Prefix, right: Prefix): boolean {
  return left.length === right.length && left.network === right.network;
}

export function prefixContains(prefix: Prefix, ip: Ip): boolean {
  const family = familyOf(ip);
  if (family !== familyOf(prefix.network)) return false;
  if (family === 'v4') return v4Network(ip, prefix.length) === v4Network(prefix.network, prefix.length);
  const hostBits = BigInt(FAMILY_BITS.v6 - prefix.length);
  return ipToNumber(ip) >> hostBits === ipToNumber(prefix.network) >> hostBits;
}

export function prefixesOverlap(left: Prefix, right: Prefix): boolean {
  return prefixContains(left, right.network) || prefixContains(right, left.network);
}

export function prefixRange(prefix: Prefix): IpRange {
  const family = familyOf(prefix.network);
  const first = ipToNumber(prefix.network);
  const size = 1n << BigInt(FAMILY_BITS[family] - prefix.length);
  return { first: prefix.network, last: ipFromNumber(family, first + size - 1n) };
}

/** The v4 subnet's all-ones address (RFC 919), or undefined where there is none (v6, /31 and /32: RFC 3021). */
export function broadcastOf(prefix: Prefix): Ip | undefined {
  if (familyOf(prefix.network) === 'v6' || prefix.length >= 31) return undefined;
  return v4FromNumber((v4ToNumber(prefix.network) | (-1 >>> prefix.length)) >>> 0);
}

/** Converts a range into the shortest list of prefixes that covers exactly its addresses, in ascending order. */
export function prefixesOf({ first, last }: IpRange): readonly Prefix[] {
  const family = familyOf(first);
  const end = ipToNumber(last);
  const prefixes: Prefix[] = [];
  for (let next = ipToNumber(first); next <= end;) {
    let size = 1n;
    while (next % (size * 2n) === 0n && next + size * 2n - 1n <= end) size *= 2n;
    prefixes.push({
      network: ipFromNumber(family, next),
      length: FAMILY_BITS[family] + 1 - size.toString(2).length,
    });
    next += size;
  }
  return prefixes;
}

/** Names the role of `ip` if it is the subnet's network, broadcast or subnet-router anycast address (RFC 919; RFC 4291 2.6.1). */
export function specialRoleIn(prefix: Prefix, ip: Ip): string | undefined {
  if (broadcastOf(prefix) === ip) return 'broadcast address';
  if (prefix.network !== ip) return undefined;
  if (familyOf(ip) === 'v6') return prefix.length < 127 ? 'subnet-router anycast address' : undefined;
  return prefix.length < 31 ? 'network address' : undefined;
}

/** Parses a prefix, a `first-last` range or a single address. The error says what was expected. */
export function parseRange(input: string): Result<IpRange, string> {
  const text = withPlainDashes(input);
  const dash = text.indexOf('-');
  if (dash < 0) {
    const single = parseIp(text);
    if (single !== undefined) return ok({ first: single, last: single });
    const prefix = parsePrefix(text);
    return prefix.ok ? ok(prefixRange(prefix.value)) : prefix;
  }
  const first = parseIp(text.slice(0, dash).trim());
  const last = parseIp(text.slice(dash + 1).trim());
  if (first === undefined || last === undefined) {
    return fail('expected a range such as 10.0.0.200-10.0.0.220, with one address on each side');
  }
  if (familyOf(first) !== familyOf(last)) {
    return fail(
      `expected both ends of one family, ${first} is ${familyOf(first)} and ${last} is ${familyOf(last)}`,
    );
  }
  if (compareIps(first, last) > 0) return fail(`expected the lower address first, as in ${last}-${first}`);
  return ok({ first, last });
}

export function formatRange(range: IpRange): string {
  return range.first === range.last ? range.first : `${range.first}-${range.last}`;
}

export function isInRanges(ip: Ip, ranges: readonly IpRange[]): boolean {
  return ranges.some((range) => rangeContains(range, ip));
}

export function rangeContains(range: IpRange, ip: Ip): boolean {
  return (
    familyOf(ip) === familyOf(range.first) &&
    compareIps(range.first, ip) <= 0 &&
    compareIps(ip, range.last) <= 0
  );
}

export function rangesOverlap(left: IpRange, right: IpRange): boolean {
  if (familyOf(left.first) !== familyOf(right.first)) return false;
  return compareIps(left.first, right.last) <= 0 && compareIps(right.first, left.last) <= 0;
}

/** Returns a function that tests in logarithmic time whether a range overlaps any of `ranges`. */
export function overlapFinder(ranges: readonly IpRange[]): (range: IpRange) => boolean {
  const sorted = ranges.toSorted((left, right) => compareIps(left.first, right.first));
  /** `maxLastIps[i]` is the highest address in any of the sorted ranges 0 to i. */
  const maxLastIps: Ip[] = [];
  for (const { last } of sorted) {
    const previousMax = maxLastIps.at(-1);
    maxLastIps.push(previousMax !== undefined && compareIps(previousMax, last) > 0 ? previousMax : last);
  }
  return ({ first, last }) => {
    let [low, high] = [0, sorted.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if (compareIps(sorted[middle]?.first ?? last, last) <= 0) low = middle + 1;
      else high = middle;
    }
    const highest = maxLastIps[low - 1];
    return highest !== undefined && compareIps(highest, first) >= 0;
  };
}

/** The number of addresses in the range, as a bigint because an IPv6 range exceeds a float's precision. */
export function rangeSize(range: IpRange): bigint {
  return ipToNumber(range.last) - ipToNumber(range.first) + 1n;
}

/** Whether a URL's host name is a loopback address: `localhost`, `127.x.x.x` or `[::1]`. */
export function isLoopback(hostname: string): boolean {
  return /^(?:localhost|127(?:\.\d{1,3}){3}|\[::1\])$/i.test(hostname);
}

/** Why this address can never be a VIP, on any network; undefined if it is usable. */
export function unusableReason(ip: Ip): string | undefined {
  const value = ipToNumber(ip);
  const rule = UNUSABLE_RANGES[familyOf(ip)].find((candidate) => ruleContains(candidate.prefix, value));
  return rule?.reason;
}

type UnusableRule = {
  readonly prefix: { readonly value: bigint; readonly shift: bigint };
  readonly reason: string;
};

function ruleContains(prefix: UnusableRule['prefix'], value: bigint): boolean {
  return value >> prefix.shift === prefix.value >> prefix.shift;
}

function unusableRule(text: string, reason: string): UnusableRule {
  const parsed = parsePrefix(text);
  assert(parsed.ok, text);
  const bits = FAMILY_BITS[familyOf(parsed.value.network)];
  return {
    prefix: { value: ipToNumber(parsed.value.network), shift: BigInt(bits - parsed.value.length) },
    reason,
  };
}

/** Special-purpose ranges (RFC 6890), such as loopback and multicast, whose addresses can never be VIPs. */
const UNUSABLE_RANGES: Readonly<Record<Family, readonly UnusableRule[]>> = {
  v4: [
    unusableRule('0.0.0.0/8', 'it means "this network" (RFC 1122 3.2.1.3)'),
    unusableRule('127.0.0.0/8', 'it is a loopback address (RFC 1122 3.2.1.3)'),
    unusableRule('224.0.0.0/4', 'it is a multicast address (RFC 5771)'),
    unusableRule('240.0.0.0/4', 'it is reserved or broadcast (RFC 1112 4)'),
  ],
  v6: [
    unusableRule('::/128', 'it is the unspecified address (RFC 4291 2.5.2)'),
    unusableRule('::1/128', 'it is the loopback address (RFC 4291 2.5.3)'),
    unusableRule('::ffff:0:0/96', 'it is an IPv4-mapped address (RFC 4291 2.5.5.2)'),
    unusableRule(
      'fe80::/10',
      'it is a link-local address (RFC 4291 2.5.6), which means nothing beyond one link',
    ),
    unusableRule('ff00::/8', 'it is a multicast address (RFC 4291 2.7)'),
  ],
};

function v4ToNumber(ip: Ip): number {
  let [value, part] = [0, 0];
  for (let index = 0; index < ip.length; index++) {
    const code = ip.charCodeAt(index);
    if (code === DOT) {
      value = value * 256 + part;
      part = 0;
    } else part = part * 10 + (code - 0x30);
  }
  return value * 256 + part;
}

function v4FromNumber(value: number): Ip {
  return `${value >>> 24}.${(value >>> 16) & 0xff}.${(value >>> 8) & 0xff}.${value & 0xff}` as Ip;
}

function writeV4(bytes: Uint8Array, first: number, ip: Ip): void {
  let at = first;
  let value = 0;
  for (let index = 0; index < ip.length; index++) {
    const code = ip.charCodeAt(index);
    if (code === DOT) {
      bytes[at++] = value;
      value = 0;
    } else value = value * 10 + (code - 0x30);
  }
  bytes[at] = value;
}

/** Converts an IPv6 address to 16 bytes. Relies on its canonical form: only hexadecimal groups, and at most one `::`. */
function v6ToBytes(ip: Ip): Uint8Array {
  const bytes = new Uint8Array(16);
  let at = 0;
  let group = 0;
  let digits = 0;
  let gapAt = -1;
  for (let index = 0; index < ip.length; index++) {
    const code = ip.charCodeAt(index);
    if (code !== COLON) {
      group = (group << 4) | (code <= 0x39 ? code - 0x30 : (code | 0x20) - 0x57);
      digits++;
      continue;
    }
    if (digits > 0) at = putGroup(bytes, at, group);
    else gapAt = at;
    group = 0;
    digits = 0;
  }
  if (digits > 0) at = putGroup(bytes, at, group);
  if (gapAt >= 0) {
    bytes.copyWithin(16 - (at - gapAt), gapAt, at);
    bytes.fill(0, gapAt, 16 - (at - gapAt));
  }
  return bytes;
}

function putGroup(bytes: Uint8Array, at: number, group: number): number {
  bytes[at] = group >> 8;
  bytes[at + 1] = group & 0xff;
  return at + 2;
}

function v6FromBytes(bytes: Uint8Array): Ip {
  const groups: number[] = [];
  for (let at = 0; at < 16; at += 2) groups.push(((bytes[at] ?? 0) << 8) | (bytes[at + 1] ?? 0));
  const run = longestZeroRun(groups);
  if (run.length < 2) return joinHex(groups, 0, 8) as Ip;
  return `${joinHex(groups, 0, run.start)}::${joinHex(groups, run.start + run.length, 8)}` as Ip;
}

/** RFC 5952 4.2.3: `::` replaces the longest run of zero groups, or the first of several equal runs. */
function longestZeroRun(groups: readonly number[]): { readonly start: number; readonly length: number } {
  let best = { start: 0, length: 0 };
  let start = 0;
  for (let index = 0; index < groups.length; index++) {
    if (groups[index] !== 0) start = index + 1;
    else if (index + 1 - start > best.length) best = { start, length: index + 1 - start };
  }
  return best;
}

function joinHex(groups: readonly number[], from: number, to: number): string {
  let text = '';
  for (let index = from; index < to; index++) {
    if (index > from) text += ':';
    text += (groups[index] ?? 0).toString(16);
  }
  return text;
}

/** Formats an IP and port as `192.0.2.1:80` or `[2001:db8::1]:80` (RFC 3986 3.2.2). */
export function formatEndpoint(ip: Ip, port: number): string {
  return familyOf(ip) === 'v6' ? `[${ip}]:${port}` : `${ip}:${port}`;
}

/** The prefix that contains only this address: a /32 or a /128. */
export function hostPrefixOf(ip: Ip): Prefix {
  return { network: ip, length: FAMILY_BITS[familyOf(ip)] };
}
