/** The kernel stores an interval as two elements: its first address, and with `isEnd` the first address after it. */

import {
  compareIps,
  FAMILY_BITS,
  familyOf,
  type Ip,
  ipFromNumber,
  ipToNumber,
  type Prefix,
  prefixesOf,
  prefixRange,
} from '../lib/ip.ts';

type Bound = { readonly key: Ip; readonly isEnd: boolean };

/** The elements for sorted `prefixes`. Adjacent ones are merged, because an end and a start cannot share a key. */
export function boundsOf(prefixes: readonly Prefix[]): readonly Bound[] {
  const bounds: Bound[] = [];
  for (const { first, last } of prefixes.map(prefixRange)) {
    if (bounds.at(-1)?.key === first) bounds.pop();
    else bounds.push({ key: first, isEnd: false });
    const end = ipToNumber(last) + 1n;
    // An interval that extends to the highest address has no end element.
    if (end < addressCount(first)) bounds.push({ key: ipFromNumber(familyOf(first), end), isEnd: true });
  }
  return bounds;
}

export function prefixesBetween(bounds: readonly Bound[]): readonly Prefix[] {
  const ascending = bounds.toSorted((left, right) => compareIps(left.key, right.key));
  return ascending.flatMap(({ key: first, isEnd }, index) => {
    if (isEnd) return [];
    const end = ascending[index + 1]?.key;
    const pastLast = end === undefined ? addressCount(first) : ipToNumber(end);
    return prefixesOf({ first, last: ipFromNumber(familyOf(first), pastLast - 1n) });
  });
}

function addressCount(ip: Ip): bigint {
  return 1n << BigInt(FAMILY_BITS[familyOf(ip)]);
}
