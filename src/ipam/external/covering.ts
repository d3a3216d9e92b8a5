import {
  FAMILY_BITS,
  familyOf,
  type IpRange,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixOf,
  prefixRange,
} from '../../lib/ip.ts';

/** Covers the range with one or two prefixes, at most 4 times its size. A single prefix can be huge: 10.127.255.255-10.128.0.0 needs a /8. */
export function coveringPrefixes({ first, last }: IpRange): readonly Prefix[] {
  const family = familyOf(first);
  const common = commonPrefix(first, last);
  const whole = prefixRange(common);
  if (common.length === FAMILY_BITS[family] || (whole.first === first && whole.last === last))
    return [common];
  const middle = ipToNumber(common.network) + (1n << BigInt(FAMILY_BITS[family] - common.length - 1));
  return [
    commonPrefix(first, ipFromNumber(family, middle - 1n)),
    commonPrefix(ipFromNumber(family, middle), last),
  ];
}

function commonPrefix(first: IpRange['first'], last: IpRange['last']): Prefix {
  const difference = ipToNumber(first) ^ ipToNumber(last);
  const hostBits = difference === 0n ? 0 : difference.toString(2).length;
  return prefixOf(first, FAMILY_BITS[familyOf(first)] - hostBits);
}
