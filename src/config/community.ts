import { closestMatch } from '../lib/text/suggest.ts';

/** A standard BGP community (RFC 1997) as one number, or a large community (RFC 8092) as three. */
export type Community = number | readonly [number, number, number];

/** The IANA well-known BGP communities that lbd prints by name. */
const SHOWN_BY_NAME: Readonly<Record<string, number>> = {
  'no-export': 0xffff_ff01,
  'no-advertise': 0xffff_ff02,
  'no-export-subconfed': 0xffff_ff03,
  'no-peer': 0xffff_ff04,
};
/** Well-known communities that lbd accepts by name but prints as numbers, because scripts may rely on that output. */
const SHOWN_AS_NUMBERS: Readonly<Record<string, number>> = {
  'graceful-shutdown': 0xffff_0000,
  blackhole: 0xffff_029a,
  'accept-own': 0xffff_0001,
  'accept-own-nexthop': 0xffff_0008,
  'standby-pe': 0xffff_0009,
  'llgr-stale': 0xffff_0006,
  'no-llgr': 0xffff_0007,
  'route-filter-translated-v4': 0xffff_0002,
  'route-filter-v4': 0xffff_0003,
  'route-filter-translated-v6': 0xffff_0004,
  'route-filter-v6': 0xffff_0005,
};
/** Aliases that routers and other load balancers use for well-known communities and for 0:0. */
const ALIASES: Readonly<Record<string, number>> = {
  internet: 0,
  'local-as': 0xffff_ff03,
  gshut: 0xffff_0000,
  'planned-shut': 0xffff_0000,
};
const WELL_KNOWN_NAMES = [...Object.keys(SHOWN_BY_NAME), ...Object.keys(SHOWN_AS_NUMBERS)];
const BY_NORMALIZED_NAME = new Map(
  [SHOWN_BY_NAME, SHOWN_AS_NUMBERS, ALIASES].flatMap((names) =>
    Object.entries(names).map(([name, community]) => [normalizeName(name), community] as const),
  ),
);
const MAX_U16 = 0xffff;
const MAX_U32 = 0xffff_ffff;

/** Normalizes a community name, so that `NO_EXPORT`, `No-Export` and `no-export` are equal. */
function normalizeName(name: string): string {
  return name.toLowerCase().replaceAll(/[-_ ]/g, '');
}

/** Parses `64512:100`, `64512:1:2`, `large:64512:1:2` or the name of a well-known community. Returns undefined for anything else. */
export function parseCommunity(text: string): Community | undefined {
  const wellKnown = BY_NORMALIZED_NAME.get(normalizeName(text));
  if (wellKnown !== undefined) return wellKnown;
  const [, large, numbers = ''] = /^(large:)?(\d{1,10}(?::\d{1,10}){1,2})$/.exec(text) ?? [];
  const [first, second = 0, third] = numbers === '' ? [] : numbers.split(':').map(Number);
  if (first === undefined || (large !== undefined && third === undefined)) return undefined;
  if (third === undefined)
    return first <= MAX_U16 && second <= MAX_U16 ? first * 0x1_0000 + second : undefined;
  return Math.max(first, second, third) <= MAX_U32 ? [first, second, third] : undefined;
}

export function communityProblem(text: string): string | undefined {
  if (parseCommunity(text) !== undefined) return undefined;
  const [, asn = ''] = /^(\d{1,10}):\d{1,10}$/.exec(text) ?? [];
  if (Number(asn) > MAX_U16)
    return `expected an ASN up to ${MAX_U16}, or a large community such as "${asn}:1:2"`;
  return `expected a community such as "64512:100", a large one such as "64512:1:2", or a name (${WELL_KNOWN_NAMES.join(', ')})`;
}

/** Suggests a correction for an invalid community: BIRD's `(64512,100)`, a plain number, or a misspelt name. */
export function suggestCommunity(text: string): string | undefined {
  if (/^\d{5,10}$/.test(text)) return formatCommunity(Number(text));
  const [, tuple] = /^\(([\d, ]+)\)$/.exec(text) ?? [];
  return tuple?.replaceAll(/\s*,\s*/g, ':').trim() ?? closestMatch(text, WELL_KNOWN_NAMES);
}

/** Formats a community as `64512:100`, `64512:1:2` or a well-known name such as `no-export`. */
export function formatCommunity(community: Community): string {
  if (typeof community !== 'number') return community.join(':');
  const name = Object.keys(SHOWN_BY_NAME).find((candidate) => SHOWN_BY_NAME[candidate] === community);
  return name ?? `${Math.floor(community / 0x1_0000)}:${community % 0x1_0000}`;
}
