/**
 * Private names for things that have a term in the field or in the glossary, each with that term. An ordinary word does not belong
 * here, even if another is often better: a pattern cannot tell where it is right.
 */
export const AVOIDED: readonly (readonly [phrase: RegExp, term: string])[] = [
  [/\bheirs?\b/, 'standby'],
  [/\b(tells?|told) (of|to) (the |a |no )?routers?\b/, 'advertise'],
  [/\bask(s|ed|ing)? the wire\b/, 'send an ARP or NDP probe'],
  [/\b(hosts?|nodes?|lbd) (stands?|stood) still\b/, 'is paused'],
  [/(?<!there )\bis no node\b/, 'is not a node'],
  [/\b(server|host|node) is away\b/, 'is unreachable'],
  [/\bhomeless (VIPs?|address(es)?)\b/, 'unplaced VIP'],
  [/\bdeaf (host|node|member)s?\b/, 'isolated host'],
];

/** Fields of released JSON output, which keep their names. */
export const RELEASED_NAMES: ReadonlySet<string> = new Set(['heir']);
