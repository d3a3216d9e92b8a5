import { formatCommunity, parseCommunity } from '../../config/community.ts';
import { formatFineDuration, parseFineDuration } from '../../config/duration.ts';
import { parseIp } from '../../lib/ip.ts';
import type { Fields, Leftovers } from './leftovers.ts';
import type { AdvertiseTable, BgpTable, PeerTable, PoolTable } from './types.ts';

/** What the projects have in common about BGP, in the limits of lbd (`config/schema/bgp-schema.ts`). */

export const LAST_ASN = 4_294_967_294;
export const LAST_PORT = 65_535;
export const MAX_U32 = 4_294_967_295;
const SHORTEST_HOLD_MS = 3_000;
const LONGEST_HOLD_MS = 65_535_000;
const SHORTEST_BFD_MS = 50;
const LONGEST_BFD_MS = 10_000;
const LONGEST_PEER_NAME = 63;

/** A peer with the ASN of the host. `local_asn` is only for an ASN that the host has towards this peer alone. */
export type Neighbour = Omit<PeerTable, 'name'> & {
  readonly name: string;
  readonly ownAsn: number | undefined;
};

/** A rule that names all pools and peers that it is for. Without a list, it is for each. */
export type Advertisement = Omit<AdvertiseTable, 'withhold'>;

/** Texts for leftovers that several projects have. */
export const NEVER_LISTENS = 'lbd connects and never listens: the router has to take the connection';
export const ONE_ROUTER_ID =
  'lbd chooses one for each host; to set it, write "router_id" in the file of that host';

/**
 * The table [bgp]. The other projects tell routers only of addresses that an advertisement selects. In lbd, addresses without a
 * rule are told too, so the last rule withholds the rest. Undefined without a peer.
 */
export function bgpTable(
  neighbours: readonly Neighbour[],
  advertisements: readonly Advertisement[],
  pools: readonly PoolTable[],
  leftovers: Leftovers,
): BgpTable | undefined {
  const asn = neighbours.find(({ ownAsn }) => ownAsn !== undefined)?.ownAsn;
  if (asn === undefined) return undefined;
  const peer = neighbours.map(({ ownAsn, name, local_asn: localAsn = ownAsn, ...rest }): PeerTable => {
    return {
      // By default a peer is named after its address.
      name: name === rest.address ? undefined : name,
      ...rest,
      local_asn: localAsn === asn ? undefined : localAsn,
    };
  });
  const poolNames = pools.map(({ name }) => name);
  const peerNames = neighbours.map(({ name }) => name);
  // LOCAL_PREF is for peers of the same ASN.
  const ownPeers = neighbours.filter(
    (peer) => peer.asn === undefined || peer.asn === (peer.local_asn ?? peer.ownAsn),
  );
  const rules = advertisements.map((rule): AdvertiseTable => {
    const isForOwn = ownPeers.some(({ name }) => rule.peers?.includes(name) ?? true);
    return {
      ...rule,
      pools: unlessAll(rule.pools, poolNames),
      peers: unlessAll(rule.peers, peerNames),
      local_pref: isForOwn ? rule.local_pref : undefined,
    };
  });
  return { asn, peer, advertise: withRest(firstOfEach(rules, leftovers)) };
}

/** Leaves out rules for the same routes, peers and hosts as an earlier one, because lbd tells each route once. */
function firstOfEach(rules: readonly AdvertiseTable[], leftovers: Leftovers): readonly AdvertiseTable[] {
  const seen = new Map<string, string>();
  return rules.filter(({ origin, pools, peers, hosts, ...attributes }) => {
    const [place, advertised] = [[pools, peers, hosts], attributes].map((part) => JSON.stringify(part)) as [
      string,
      string,
    ];
    const before = seen.get(place);
    if (before === undefined) return seen.set(place, advertised);
    const text = 'another one is for the same routes, and lbd tells each route once';
    if (before !== advertised) leftovers.add(origin, '', text);
    return false;
  });
}

/** Of the rules that fit a route, lbd follows the first: so those with more conditions come first. */
function withRest(rules: readonly AdvertiseTable[]): readonly AdvertiseTable[] {
  const sorted = rules.toSorted((left, right) => conditionsOf(right) - conditionsOf(left));
  const last = sorted.at(-1);
  if (last === undefined || conditionsOf(last) > 0) {
    return [...sorted, { origin: 'Nothing else was told to routers.', withhold: true }];
  }
  // lbd tells virtual addresses without attributes by itself.
  return last.communities === undefined && last.local_pref === undefined ? sorted.slice(0, -1) : sorted;
}

function conditionsOf({ pools, peers, hosts }: AdvertiseTable): number {
  return [pools, peers, hosts].filter((names) => names !== undefined).length;
}

function unlessAll(
  names: readonly string[] | undefined,
  all: readonly string[],
): readonly string[] | undefined {
  return names === undefined || all.every((name) => names.includes(name)) ? undefined : names;
}

/** The address of a router, also with a full prefix length. */
export function routerAddress(fields: Fields, key: string): string | undefined {
  const text = fields.text(key);
  if (text === undefined) return undefined;
  const ip = parseIp(text.replace(/\/(?:32|128)$/, ''));
  if (ip !== undefined && !/^fe[89ab]/.test(ip)) return ip;
  fields.leave(key, `expected an address that is unique beyond its link, got ${text}; use "interface"`);
  return undefined;
}

/** A name that lbd takes for a peer. */
export function peerName(text: string): string {
  return text.replaceAll(/[^-_.:A-Za-z0-9]/g, '-').slice(0, LONGEST_PEER_NAME);
}

/**
 * The file for the password of a session. Passwords are never printed. A peer whose file is missing has no session, as it would
 * have without its password.
 */
export function passwordFile(fields: Fields, key: string, peer: string): string | undefined {
  if (!fields.has(key)) return undefined;
  const file = `/etc/lbd/${peer.replaceAll(':', '-')}.password`;
  fields.leave(key, `write the password to ${file}, for root and the group lbd (mode 0640)`);
  return file;
}

/** `hold_time` from a field with a number of seconds, or with a duration as Go writes it. */
export function holdTime(fields: Fields, key: string): string | undefined {
  const text = fields.text(key);
  const ms = text === undefined ? undefined : durationMs(text);
  if (text === undefined || (ms !== undefined && ms >= SHORTEST_HOLD_MS && ms <= LONGEST_HOLD_MS)) {
    return ms === undefined ? undefined : formatFineDuration(Math.floor(ms / 1_000) * 1_000);
  }
  fields.leave(key, 'expected 3 to 65535 seconds; in lbd 9s apply');
  return undefined;
}

/** `bfd` from an interval in milliseconds. */
export function bfdInterval(fields: Fields, key: string, ms: number): string {
  const nearest = Math.min(Math.max(ms, SHORTEST_BFD_MS), LONGEST_BFD_MS);
  if (nearest !== ms) fields.leave(key, `lbd takes 50ms to 10s, so ${formatFineDuration(nearest)} apply`);
  return formatFineDuration(nearest);
}

/** `90`, `90s` or `1m30s` in milliseconds. */
function durationMs(text: string): number | undefined {
  return parseFineDuration(/^\d+$/.test(text) ? `${text}s` : text);
}

/** Communities as lbd writes them; undefined for none. Others are reported as leftovers of `fields[key]`. */
export function communitiesOf(
  fields: Fields,
  key: string,
  texts: readonly string[],
): readonly string[] | undefined {
  const communities = texts.flatMap((text) => {
    const number = /^\d{1,10}$/.test(text) && Number(text) <= MAX_U32 ? Number(text) : undefined;
    const community = number ?? parseCommunity(text);
    if (community !== undefined) return [formatCommunity(community)];
    fields.leave(key, `expected a community such as 64512:100, got ${text}`);
    return [];
  });
  return communities.length === 0 ? undefined : [...new Set(communities)];
}
