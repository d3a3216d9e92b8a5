/** Finds the automatic paths that another program's routing rule turns off, and words the cause for status and `lbctl check`. Pure. */

import { FAMILY_NAMES, familyOf, type Ip, ipFromNumber, ipToNumber, prefixRange } from '../lib/ip.ts';
import { conflictsWith } from './foreign-rules.ts';
import { RT_TABLE_LOCAL, RT_TABLE_MAIN } from './netlink/netlink-constants.ts';
import { FORCED_PRIORITY, formatMark, markPaths, packetMarks } from './reply-marks.ts';
import type { ReturnPath } from './source-routing.ts';
import type { KernelRoute, KernelRule } from './types.ts';

/** Addresses that stand for remote clients in route lookups. They are reserved for benchmarks (RFC 2544, RFC 5180). */
export const REMOTE_CLIENT = { v4: '198.18.0.1' as Ip, v6: '2001:2::1' as Ip };

const ALL_BITS = 0xffff_ffff;

export type Obstacle = {
  readonly path: ReturnPath;
  /** A text that follows "because". */
  readonly cause: string;
  readonly remedy: string;
};

/** The paths that get no mark, and would get one without the `foreign` rules. */
export function markObstacles(
  paths: readonly ReturnPath[],
  mask: number,
  foreign: readonly KernelRule[],
): readonly Obstacle[] {
  const isMarkedBeside = (rules: readonly KernelRule[]) => {
    const marked = markPaths(paths, mask, new Map(), rules);
    return (path: ReturnPath) => marked.some(({ table }) => table === path.table);
  };
  const [couldBeMarked, isMarked] = [isMarkedBeside([]), isMarkedBeside(foreign)];
  const marks = packetMarks(mask);
  return paths
    .filter((path) => couldBeMarked(path) && !isMarked(path))
    .flatMap((path) => {
      const conflicts = (rule: KernelRule) =>
        marks.filter((mark) => conflictsWith(rule, path.family, mask, mark)).length;
      const [worst] = foreign.toSorted((left, right) => conflicts(right) - conflicts(left));
      if (worst?.mark === undefined) return [];
      return {
        path,
        cause: `another program's routing rule ${worst.priority} (${fwmarkText(worst.mark)}) conflicts with the mark bits ${formatMark(mask)}`,
        remedy: "set [local] reply_mark_mask to bits outside that rule's mask",
      };
    });
}

/**
 * The paths for which lbd must not turn `src_valid_mark` on. With it, the reverse path check of another program's marked packet follows
 * that program's rule, and drops the packet. On a main NIC, any mark counts. A second NIC's VIPs serve no remote client without their
 * path, so it yields only to rules that read lbd's bits, as every rule without a mask does.
 */
export function sysctlObstacles(
  paths: readonly ReturnPath[],
  mask: number,
  foreign: readonly KernelRule[],
): readonly Obstacle[] {
  return paths.flatMap((path) => {
    if (path.automatic?.needsSrcValidMark !== true) return [];
    const bits = path.automatic.otherNics === undefined ? mask : ALL_BITS;
    const rule = foreign.find(
      ({ from, mark }) => familyOf(from.network) === path.family && ((mark?.mask ?? 0) & bits) !== 0,
    );
    if (rule?.mark === undefined) return [];
    return {
      path,
      cause: `another program's routing rule ${rule.priority} (${fwmarkText(rule.mark)}) could break if lbd set src_valid_mark for the strict rp_filter`,
      remedy: `set rp_filter = 2 on ${path.interface}`,
    };
  });
}

function fwmarkText({ value, mask }: NonNullable<KernelRule['mark']>): string {
  return `fwmark ${formatMark(value)}/${formatMark(mask)}`;
}

/** The `foreign` rules that the kernel tries before those of the path. */
export function earlierRules({ family }: ReturnPath, foreign: readonly KernelRule[]): readonly KernelRule[] {
  return foreign.filter(
    ({ from, priority, table }) =>
      familyOf(from.network) === family && priority <= FORCED_PRIORITY && table !== RT_TABLE_LOCAL,
  );
}

/**
 * Addresses that stand for the path's clients in route lookups: one in each subnet of clients, or else a remote one. Another NIC
 * without a router is left out, because a network such as that for storage rarely has clients.
 */
export function sampleClients({ family, hairpin, subnets, automatic }: ReturnPath): readonly Ip[] {
  const ofClients = hairpin
    ? subnets
    : automatic?.otherNics?.flatMap((nic) => (nic.hasRouter ? nic.subnets : []));
  // Hosts and routers favour the ends of a subnet.
  const middles = ofClients
    ?.map(prefixRange)
    .map(({ first, last }) => ipFromNumber(family, (ipToNumber(first) + ipToNumber(last)) / 2n));
  return middles ?? [REMOTE_CLIENT[family]];
}

/** `route` is the kernel's choice for a reply with the path's mark. Undefined unless one of the `earlier` rules sends it elsewhere. */
export function routeObstacle(
  path: ReturnPath,
  { table, ifIndex, gateway }: KernelRoute,
  earlier: readonly KernelRule[],
): Obstacle | undefined {
  if (ifIndex === path.ifIndex && gateway === path.gateway) return undefined;
  const ofTable = earlier.filter((rule) => rule.table === table);
  if (ofTable.length === 0) return undefined;
  // The kernel does not say which rule has matched.
  const which = ofTable.length === 1 ? ` ${ofTable[0]?.priority}` : '';
  return {
    path,
    cause: `another program's routing rule${which} (lookup ${table === RT_TABLE_MAIN ? 'main' : table}) comes before lbd's`,
    remedy: 'give that rule a priority above 10802',
  };
}

/** The warning for status. It names the key that accepts the host's routes, for networks in which they work. */
export function obstacleText({ path, cause, remedy }: Obstacle): string {
  const key = path.hairpin ? 'reply_via_gateway' : 'source_routing';
  return (
    `source routing: ${FAMILY_NAMES[path.family]} replies do not return through the router on ${path.interface} that forwarded the ` +
    `request, because ${cause}: ${remedy}, or set ${key} = false in [[interface]] if clients are served`
  );
}
