/** Reads the BGP settings that all importable load balancers have, within lbd's limits (`config/schema/bgp-schema.ts`). */

import { formatCommunity, parseCommunity } from '../../config/community.ts';
import { formatFineDuration, parseFineDuration } from '../../config/duration.ts';
import { parseIp } from '../../lib/ip.ts';
import type { FieldReader } from './warnings.ts';

export const MAX_ASN = 4_294_967_294;
export const MAX_PORT = 65_535;
export const MAX_U32 = 4_294_967_295;
const MIN_HOLD_MS = 3_000;
const MAX_HOLD_MS = 65_535_000;
const MIN_BFD_MS = 50;
const MAX_BFD_MS = 10_000;
const MAX_PEER_NAME_LENGTH = 63;

export const NO_LISTEN_WARNING = 'lbd connects and never listens: the router must accept the connection';
export const ROUTER_ID_NOTE =
  'lbd chooses one for each host; to set it, write "bgp.router_id" in a file in /etc/lbd.d on that host';
/** For a program that keeps its BGP sessions after the switch. A router accepts one session from each address. */
export const SECOND_SESSION_ADVICE =
  'lbd cannot use a session that another program keeps, so before you start lbd, give each host a second address that the router accepts as a neighbour, and set "source" in each [[bgp.peer]] to a prefix that contains only these addresses';

/** Reads a BGP peer's IP, which may have a /32 or /128 suffix. Rejects link-local addresses. */
export function routerAddress(fields: FieldReader, key: string): string | undefined {
  const text = fields.text(key);
  if (text === undefined) return undefined;
  const ip = parseIp(text.replace(/\/(?:32|128)$/, ''));
  if (/^fe[89ab][\da-f]:/i.test(text))
    fields.warn(
      key,
      `expected an address that is unique beyond its link, got ${text}; for a link-local router, add a [[bgp.peer]] with "interface"`,
    );
  else if (ip === undefined) fields.error(key, `expected an IP address, got ${text}`);
  else return ip;
  return undefined;
}

/** Derives a valid peer name that is not yet in `usedNames`, and adds it to that set. */
export function toPeerName(text: string, usedNames: Set<string>): string {
  const name = text.replaceAll(/[^-_.:A-Za-z0-9]/g, '-').slice(0, MAX_PEER_NAME_LENGTH) || 'peer';
  let unique = name;
  for (let count = 2; usedNames.has(unique); count++)
    unique = `${name.slice(0, MAX_PEER_NAME_LENGTH - 6)}-${count}`;
  usedNames.add(unique);
  return unique;
}

/** Reads `hold_time` from a number of seconds or a Go duration. */
export function holdTime(fields: FieldReader, key: string): string | undefined {
  const text = fields.text(key);
  if (text === undefined) return undefined;
  const ms = durationMs(text);
  if (ms === undefined) fields.error(key, 'expected a duration such as 90s');
  else if (ms < MIN_HOLD_MS || ms > MAX_HOLD_MS)
    fields.note(key, 'expected 3 to 65535 seconds; in lbd 9s apply');
  else return formatFineDuration(Math.floor(ms / 1_000) * 1_000);
  return undefined;
}

/** Clamps a BFD interval to lbd's limits and formats it as a `bfd` value. */
export function bfdInterval(fields: FieldReader, key: string, ms: number): string {
  const clampedMs = Math.min(Math.max(ms, MIN_BFD_MS), MAX_BFD_MS);
  if (clampedMs !== ms) fields.note(key, `lbd takes 50ms to 10s, so ${formatFineDuration(clampedMs)} apply`);
  return formatFineDuration(clampedMs);
}

function durationMs(text: string): number | undefined {
  return parseFineDuration(/^\d+$/.test(text) ? `${text}s` : text);
}

/**
 * Converts BGP communities to lbd's notation. An invalid one is an error. With `areWellKnown`, it may be a name that only lbd lacks,
 * and blocks the advertisement instead.
 */
export function communitiesOf(
  fields: FieldReader,
  key: string,
  texts: readonly string[],
  areWellKnown = false,
): readonly string[] {
  const communities = texts.flatMap((text) => {
    const number = /^\d{1,10}$/.test(text) && Number(text) <= MAX_U32 ? Number(text) : undefined;
    const community = number ?? parseCommunity(text);
    if (community !== undefined) return [formatCommunity(community)];
    const problem = `expected a community such as 64512:100, got ${text}`;
    if (areWellKnown) fields.reject(key, problem);
    else fields.rejectInvalid(key, problem);
    return [];
  });
  return [...new Set(communities)];
}
