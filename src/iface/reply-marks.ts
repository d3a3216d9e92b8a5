/**
 * The marks and routing rules that send replies back by connection. A reply from a pod still has the pod's IP when it is routed, and
 * so has the reverse path check of a request. Each return path has two packet marks, which `reply-mark-table.ts` sets:
 *
 *   10785: to SUBNET fwmark FORCED lookup TABLE                     on-link clients of a VIP network; a hairpin path's only rule
 *   10785: to OTHER_SUBNET fwmark FALLBACK lookup TABLE             only for an automatic path: clients in another NIC's subnet
 *   10786: fwmark FORCED iif NIC goto 10802                         a request, on the way to its pod
 *   10787: fwmark FORCED lookup TABLE                               a reply, or the reverse path check of a request
 *   10796: fwmark FALLBACK lookup main suppress_prefixlength 0      specific routes
 *   10797: fwmark FALLBACK lookup TABLE                             instead of the default route
 *   10799: from SUBNET iif NIC goto 10802                           only for a VIP network: a client, not a VIP
 *   10802: nop
 *
 * The rules for aggregates (`routed/bypass.ts`) lie between the two marks. docs/design/host-network.md has the whole picture.
 */

import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../lib/ip.ts';
import { conflictsWith, foreignBits } from './foreign-rules.ts';
import { type HostView, v4Subnets } from './host/nic-selection.ts';
import { RT_TABLE_MAIN } from './netlink/netlink-constants.ts';
import { hasRoutes, ON_LINK_PRIORITY, type ReturnPath, type SourceRule } from './source-routing.ts';
import { type KernelRoute, type KernelRule, LBD_PROTOCOL } from './types.ts';

const REQUEST_PRIORITY = 10_786;
export const FORCED_PRIORITY = 10_787;
export const SPECIFIC_PRIORITY = 10_796;
const FALLBACK_PRIORITY = 10_797;
const CLIENT_PRIORITY = 10_799;
const END_PRIORITY = 10_802;
const PRIORITIES = [
  ON_LINK_PRIORITY,
  REQUEST_PRIORITY,
  FORCED_PRIORITY,
  SPECIFIC_PRIORITY,
  FALLBACK_PRIORITY,
  CLIENT_PRIORITY,
  END_PRIORITY,
];

/** The most marked paths per address family, because the kernel checks every packet against every rule. */
export const MAX_MARKED_PATHS = 63;

/** The most subnets of other NICs for which an automatic path gets a rule, for the same reason. */
export const MAX_OTHER_SUBNETS = 32;

export const ANY = { v4: { network: '0.0.0.0' as Ip, length: 0 }, v6: { network: '::' as Ip, length: 0 } };

export type MarkedPath = ReturnPath & {
  readonly mask: number;
  /** The connection mark. As a packet mark, it selects the path's table before any route of main. */
  readonly forcedMark: number;
  /** The packet mark that selects the path's table only instead of the default route. */
  readonly fallbackMark: number;
  /** Only for an automatic path: the connection marks of all current and former paths, which it may replace. */
  readonly ownMarks?: readonly number[];
  /** Only for an automatic path: a packet with one of these bits gets no mark, because another program's rule may be meant for it. */
  readonly foreignBits?: number;
};

/** For each family and connection mark, the routing table of the path that last used it. */
export type PathMarks = ReadonlyMap<`${Family} ${number}`, number>;

/** The connection marks that `mask` allows, in ascending order. Its lowest bit is left to tell a path's two packet marks apart. */
function connectionMarks(mask: number): readonly number[] {
  const bits = mask & (mask - 1);
  const marks: number[] = [];
  // Subtracting the bits and masking the result counts through all their combinations.
  for (let mark = -bits & bits; mark !== 0 && marks.length < MAX_MARKED_PATHS; mark = (mark - bits) & bits)
    marks.push(mark >>> 0);
  return marks;
}

function fallbackOf(mark: number, mask: number): number {
  return (mark | (mask & -mask)) >>> 0;
}

/** All packet marks that `mask` allows. */
export function packetMarks(mask: number): readonly number[] {
  return connectionMarks(mask).flatMap((mark) => [mark, fallbackOf(mark, mask)]);
}

/**
 * Gives each path its marks, as far as `mask` has room. A path keeps the mark that it `used`, because open connections carry it.
 * Automatic paths get what the others leave, from the top: other programs favour small numbers, and lbd's rules match their marks too.
 * They also avoid the marks that conflict with the `foreign` rules.
 */
export function markPaths(
  paths: readonly ReturnPath[],
  mask: number,
  used: PathMarks,
  foreign: readonly KernelRule[] = [],
): readonly MarkedPath[] {
  const byFamily = Map.groupBy(paths.filter(hasRoutes), ({ family }) => family);
  return [...byFamily].flatMap(([family, ofFamily]) => {
    const marks = connectionMarks(mask);
    const userOf = (mark: number) => used.get(`${family} ${mark}`);
    const isFree = (mark: number) => !foreign.some((rule) => conflictsWith(rule, family, mask, mark));
    const assign = (group: readonly ReturnPath[], allowed: readonly number[]) => {
      const kept = group.map(({ table }) => allowed.find((mark) => userOf(mark) === table));
      const free = allowed
        .filter((mark) => !kept.includes(mark))
        .sort((left, right) => Number(userOf(left) !== undefined) - Number(userOf(right) !== undefined));
      return group.flatMap((path, index) => {
        const forcedMark = kept[index] ?? free.shift();
        return forcedMark === undefined
          ? []
          : { ...path, mask, forcedMark, fallbackMark: fallbackOf(forcedMark, mask) };
      });
    };
    const groups = Object.groupBy(ofFamily, ({ automatic }) => (automatic ? 'automatic' : 'configured'));
    const configured = assign(groups.configured ?? [], marks);
    const left = marks.filter((mark) => !configured.some(({ forcedMark }) => forcedMark === mark));
    const usable = left.filter((mark) => isFree(mark) && isFree(fallbackOf(mark, mask)));
    const candidates = groups.automatic ?? [];
    // The host can answer the clients of a path for only TCP directly, so that path gets its mark last.
    const isOnlyTcp = ({ automatic }: ReturnPath) => automatic?.anyProtocolVips?.length === 0;
    const first = assign(
      candidates.filter((path) => !isOnlyTcp(path)),
      usable.toReversed(),
    );
    const rest = usable.filter((mark) => !first.some(({ forcedMark }) => forcedMark === mark));
    const both = [...first, ...assign(candidates.filter(isOnlyTcp), rest.toReversed())];
    const automatic = candidates.flatMap((path) => both.find(({ table }) => table === path.table) ?? []);
    const assigned = new Set([...configured, ...automatic].map(({ forcedMark }) => forcedMark));
    const ownMarks = marks
      .filter((mark) => assigned.has(mark) || userOf(mark) !== undefined)
      .flatMap((mark) => [mark, fallbackOf(mark, mask)]);
    const shared = { ownMarks, foreignBits: foreignBits(foreign, family, mask) };
    return [...configured, ...automatic.map((path) => ({ ...path, ...shared }))];
  });
}

/** Whether a NIC's `rp_filter` is 1, and whether it is not 0. */
export type RpFilters = Readonly<Record<'isStrict' | 'isOn', (nic: string) => boolean>>;

/**
 * The names of the NICs on which reverse path filtering must see the marks (`src_valid_mark`). It then sees the marks of transparent
 * proxies too, so the list is as short as possible. Any default route satisfies a loose filter, but the kernel treats that filter as
 * strict while the NIC has no IPv4 address (__fib_validate_source()), as on a VIP network whose last VIP has moved away.
 */
export function markedNics(
  paths: readonly ReturnPath[],
  mask: number,
  { host, routes }: { readonly host: Pick<HostView, 'nics'>; readonly routes: readonly KernelRoute[] },
  { isStrict, isOn }: RpFilters,
): readonly string[] {
  const passesLooseFilter = (name: string) =>
    host.nics.some((nic) => nic.name === name && v4Subnets(nic).length > 0) &&
    routes.some(({ family, destination }) => family === 'v4' && destination.length === 0);
  return paths
    .filter((path) => mask !== 0 && marksV4Requests(path))
    .map((path) => path.interface)
    .filter((name) => isStrict(name) || (isOn(name) && !passesLooseFilter(name)));
}

/** Whether the path's NIC may need `src_valid_mark`, depending on its `rp_filter`. */
export function marksV4Requests(path: ReturnPath): boolean {
  return path.family === 'v4' && hasRoutes(path) && path.hairpin === undefined;
}

/** The marks that these routing rules use. */
export function usedMarks(rules: readonly SourceRule[]): PathMarks {
  return new Map(
    rules.flatMap(({ priority, from, mark, table }) =>
      (priority === FORCED_PRIORITY || priority === ON_LINK_PRIORITY) && mark
        ? [[`${familyOf(from.network)} ${mark.value}`, table] as const]
        : [],
    ),
  );
}

/** The routing rules for the marks, in the order in which to add them: no request may reach a path's table before it can skip it. */
export function markRules(paths: readonly MarkedPath[]): readonly SourceRule[] {
  const noLookup = { table: 0, suppressPrefixLength: undefined };
  const families = new Set(paths.filter(({ hairpin }) => hairpin === undefined).map(({ family }) => family));
  const ends = [...families].map(
    (family): SourceRule => ({ ...noLookup, priority: END_PRIORITY, from: ANY[family], isNop: true }),
  );
  const ofPaths = paths.flatMap(({ family, mask, table, network, ...path }): readonly SourceRule[] => {
    const lookup = { from: ANY[family], table, suppressPrefixLength: undefined };
    const forced = { ...lookup, mark: { value: path.forcedMark, mask } };
    if (path.hairpin !== undefined)
      return path.subnets.map((to) => ({ ...forced, priority: ON_LINK_PRIORITY, to }));
    const fallback = { ...lookup, mark: { value: path.fallbackMark, mask } };
    const skip = { ...noLookup, incoming: path.interface, goto: END_PRIORITY };
    const to = network?.subnet;
    const otherSubnets = path.automatic?.otherSubnets?.slice(0, MAX_OTHER_SUBNETS) ?? [];
    return [
      ...(to === undefined ? [] : [{ ...forced, priority: ON_LINK_PRIORITY, to }]),
      ...otherSubnets.map((subnet) => ({ ...fallback, priority: ON_LINK_PRIORITY, to: subnet })),
      { ...forced, ...skip, priority: REQUEST_PRIORITY },
      { ...forced, priority: FORCED_PRIORITY },
      { ...fallback, priority: SPECIFIC_PRIORITY, table: RT_TABLE_MAIN, suppressPrefixLength: 0 },
      { ...fallback, priority: FALLBACK_PRIORITY },
      ...(to === undefined ? [] : [{ ...skip, priority: CLIENT_PRIORITY, from: to }]),
    ];
  });
  return [...ends, ...ofPaths];
}

export function isMarkRule({ protocol, priority, mark, goto, isNop }: KernelRule): boolean {
  return protocol === LBD_PROTOCOL && PRIORITIES.includes(priority) && (mark ?? goto ?? isNop) !== undefined;
}

/** What fails if `mask` has too few bits for the paths, as a text that follows the word "cannot". Undefined if it has enough, or is 0. */
export function tooFewBitsText(paths: readonly ReturnPath[], mask: number): string | undefined {
  const room = connectionMarks(mask).length;
  const byFamily = Map.groupBy(paths.filter(hasRoutes), ({ family }) => family);
  const [family, ofFamily] = [...byFamily].find(([, { length }]) => length > room) ?? [];
  if (mask === 0 || family === undefined || ofFamily === undefined) return undefined;
  const { length } = ofFamily;
  const cause =
    length > MAX_MARKED_PATHS
      ? `the limit is ${MAX_MARKED_PATHS}`
      : `the mask ${formatMark(mask)} has room for ${room}: set [local] reply_mark_mask to a mask with ${Math.ceil(Math.log2(length + 1)) + 1} bits`;
  return `route replies from pods for all ${length} ${FAMILY_NAMES[family]} interfaces and subnets, because ${cause}`;
}

export function formatMark(mark: number): string {
  return `0x${mark.toString(16)}`;
}
