/** Warnings about settings that have no effect, given the rest of the configuration. */

import { isInRanges, overlapFinder, parseIp, parseRange, rangeSize } from '../../lib/ip.ts';
import { matchesAny } from '../../lib/text/glob.ts';
import { durationMs, toRange, usesDhcp } from '../config.ts';
import { DEFAULT_CHECK_TIMEOUT, HOST_KEYWORD } from '../defaults.ts';
import { NO_POOLS } from '../misreadings.ts';
import { parsedRanges } from '../pools.ts';
import { type KeyPath, quote } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';
import { parseSeed } from '../seed.ts';
import { isWritten } from '../values.ts';
import { misreadIf, type Warning, type WarningCheck, type WarningContext, warnIf } from './types.ts';

export const NO_EFFECT_CHECKS: readonly WarningCheck[] = [
  withoutPrerequisite,
  withoutGossip,
  poolKeysWithoutEffect,
  uselessExclusions,
  leasesWithoutDhcp,
  unusedIpams,
  unusedInterfaces,
  unreachableSeeds,
  emptyFilters,
  (document) => repeatedEntries(document, []),
];

function warnIfMissing(isMissing: boolean, path: KeyPath, prerequisite: string): readonly Warning[] {
  return warnIf(isMissing, path, `has no effect without ${prerequisite}`);
}

function misreadIfMissing(
  isMissing: boolean,
  path: KeyPath,
  prerequisite: string,
  suspends = NO_POOLS,
): readonly Warning[] {
  return warnIfMissing(isMissing, path, prerequisite).map((warning) => ({ ...warning, suspends }));
}

function withoutPrerequisite({
  local,
  metrics,
  egress,
  address,
  ipam,
  dead_nodes,
}: ConfigDocument): readonly Warning[] {
  return [
    ...warnIfMissing(
      metrics.status_page && metrics.listen === undefined,
      ['metrics', 'status_page'],
      '"listen" in [metrics]',
    ),
    ...(['inside', 'namespaces'] as const).flatMap((key) =>
      warnIfMissing(!egress.enabled && egress[key].length > 0, ['egress', key], 'enabled = true in [egress]'),
    ),
    ...warnIfMissing(
      !dead_nodes.enabled && dead_nodes.reset_early && !local.delay_resets,
      ['dead_nodes', 'reset_early'],
      'enabled = true in [dead_nodes]',
    ),
    ...address.flatMap(({ check, timeout }, index) =>
      warnIfMissing(
        check === undefined && durationMs(timeout) !== durationMs(DEFAULT_CHECK_TIMEOUT),
        ['address', index, 'timeout'],
        'a health check; set "check" in the same table',
      ),
    ),
    ...ipam.flatMap(({ ca_file, url }, index) =>
      misreadIfMissing(
        ca_file !== undefined && /^http:/i.test(url),
        ['ipam', index, 'ca_file'],
        'an https URL',
      ),
    ),
  ];
}

function withoutGossip(
  { gossip, local, pool, address, egress, dead_nodes, ebpf }: ConfigDocument,
  { hasHostFile }: WarningContext,
): readonly Warning[] {
  if (gossip !== undefined || !hasHostFile) return [];
  const spread = (value: boolean | undefined, table: KeyPath) =>
    warnIfMissing(
      value === true,
      [...table, 'spread'],
      'a [gossip] table: the owner of a VIP serves all its connections',
    );
  return [
    ...spread(local.spread, ['local']),
    ...pool.flatMap((table, index) => spread(table.spread, ['pool', index])),
    ...address.flatMap((table, index) => spread(table.spread, ['address', index])),
    ...warnIfMissing(
      egress.enabled,
      ['egress', 'enabled'],
      'a [gossip] table: pods use the IP of their node',
    ),
    ...pool.flatMap(({ prefer_nodes = [] }, index) =>
      warnIfMissing(
        prefer_nodes.length > 0,
        ['pool', index, 'prefer_nodes'],
        'a [gossip] table: hosts do not know each other',
      ),
    ),
    ...warnIfMissing(
      !local.keep_connections,
      ['local', 'keep_connections'],
      'a [gossip] table: VIPs do not move between hosts',
    ),
    ...warnIfMissing(
      !local.hand_over_on_cordon,
      ['local', 'hand_over_on_cordon'],
      'a [gossip] table: no VIP moves',
    ),
    ...warnIfMissing(!local.delay_resets, ['local', 'delay_resets'], 'a [gossip] table'),
    ...warnIfMissing(!local.verify_vips, ['local', 'verify_vips'], 'a [gossip] table: no VIPs are verified'),
    ...warnIfMissing(
      !dead_nodes.enabled,
      ['dead_nodes', 'enabled'],
      'a [gossip] table: lbd detects no dead nodes',
    ),
    ...warnIfMissing(dead_nodes.reset_early, ['dead_nodes', 'reset_early'], 'a [gossip] table'),
    ...warnIfMissing(ebpf.enabled === true, ['ebpf', 'enabled'], 'a [gossip] table'),
  ];
}

function poolKeysWithoutEffect({ pool: pools, ipam }: ConfigDocument): readonly Warning[] {
  const ipams = ipam.map(({ name }) => name);
  return pools.flatMap((pool, index) => {
    // Skip a pool with `addresses = ["host"]`. Most of the keys checked here are already errors there.
    if (pool.addresses === undefined || pool.addresses.includes(HOST_KEYWORD)) return [];
    const { v4 = [], v6 = [] } = Object.groupBy(pool.addresses, (text) => (text.includes(':') ? 'v6' : 'v4'));
    const hasSeveralRanges = v4.length > 1 || v6.length > 1;
    const isDhcp = usesDhcp(pool.ipam, ipams);
    const isBalanced = pool.order === 'balanced';
    const prerequisite = 'several entries of the same address family in "addresses"';
    const pathOf = (key: string): KeyPath => ['pool', index, key];
    const { aggregate } = pool;
    return [
      ...warnIfMissing(
        pool.avoid_buggy_ips && v4.length === 0,
        pathOf('avoid_buggy_ips'),
        'IPv4 addresses in the pool',
      ),
      ...warnIfMissing(pool.multi && !hasSeveralRanges, pathOf('multi'), prerequisite),
      ...warnIfMissing(isBalanced && !hasSeveralRanges && !isDhcp, pathOf('order'), prerequisite),
      ...warnIf(
        isBalanced && isDhcp,
        pathOf('order'),
        'has no effect with ipam = "dhcp": the DHCP server picks the address',
      ),
      ...warnIfMissing(
        aggregate !== undefined && (aggregate.v4 ?? aggregate.v6) === undefined,
        pathOf('aggregate'),
        'a prefix length in "v4" or "v6"',
      ),
      ...unreachableLimit(pool.max_per_namespace, [v4, v6], pathOf('max_per_namespace')),
      ...unreachableLimit(isDhcp ? pool.max_leases : undefined, [v4], pathOf('max_leases')),
    ];
  });
}

function uselessExclusions({ pool: pools }: ConfigDocument): readonly Warning[] {
  return pools.flatMap(({ addresses, exclude }, index) => {
    const ranges = exclude.length === 0 ? [] : parsedRanges(addresses).map(({ range }) => range);
    if (ranges.length === 0) return [];
    const overlapsPool = overlapFinder(ranges);
    return parsedRanges(exclude).flatMap(({ text, range, position }) =>
      warnIf(
        !overlapsPool(range),
        ['pool', index, 'exclude', position],
        `expected addresses of this pool, got ${quote(text)}, which is outside the pool and has no effect`,
      ),
    );
  });
}

/** Without `ipam = "dhcp"`, lbd would allocate addresses that the DHCP server leases to other machines. */
function leasesWithoutDhcp({ pool: pools, ipam }: ConfigDocument): readonly Warning[] {
  const ipams = ipam.map(({ name }) => name);
  return pools.flatMap((pool, index) =>
    misreadIfMissing(
      pool.max_leases !== undefined && !usesDhcp(pool.ipam, ipams),
      ['pool', index, 'max_leases'],
      'ipam = "dhcp" in the same pool',
      [pool.name],
    ),
  );
}

/** Warns about a limit above the pool's size. `families` has the pool's ranges for each IP family that the limit covers. */
function unreachableLimit(
  limit: number | undefined,
  families: readonly (readonly string[])[],
  path: KeyPath,
): readonly Warning[] {
  if (limit === undefined) return [];
  const sizes = families.map((texts) => texts.reduce((sum, text) => sum + rangeSize(toRange(text)), 0n));
  const size = Math.max(...sizes.map(Number));
  return warnIf(limit > size, path, `has no effect, because ${limit} exceeds the size of the pool, ${size}`);
}

function unusedIpams({ ipam, pool }: ConfigDocument, { lacksConfigMap }: WarningContext): readonly Warning[] {
  if (lacksConfigMap) return [];
  const used = pool.flatMap((table) => table.ipam ?? []);
  return ipam.flatMap(({ name }, index) =>
    warnIf(
      !used.includes(name),
      ['ipam', index],
      `no pool uses this external IPAM, so lbd records no VIPs in it; set ipam = ${quote(name)} in a [[pool]]`,
    ),
  );
}

function unusedInterfaces(
  { interface: tables, local }: ConfigDocument,
  { locationOf }: WarningContext,
): readonly Warning[] {
  return tables.flatMap((table, index) => {
    const { name } = table;
    const path = ['interface', index];
    const keys = (['source_routing', 'reply_via_gateway'] as const).filter((key) => table[key]);
    if (keys.length === 0)
      return warnIfMissing(
        (table.source_routing ?? table.reply_via_gateway ?? table.gateways[0]) === undefined,
        path,
        'gateways, source_routing or reply_via_gateway',
      );
    if (table.reply_via_gateway && Number(local.reply_mark_mask) === 0)
      return misreadIfMissing(
        true,
        [...path, 'reply_via_gateway'],
        'marks: remove reply_mark_mask = 0 from [local]',
      );
    const isPlain = !/[*?/]/.test(name);
    const isMatch = (other: string) => other === name || (isPlain && matchesAny([other], name));
    const first = Math.max(
      ...keys.map((key) => tables.findIndex((other) => other[key] && isMatch(other.name))),
    );
    if (first >= index) return [];
    const message = `has no effect, because the [[interface]] on ${locationOf(['interface', first])} matches ${quote(name)} first`;
    return [{ path, message, suspends: table.gateways.length > 0 ? NO_POOLS : undefined }];
  });
}

function unreachableSeeds({ gossip }: ConfigDocument): readonly Warning[] {
  if (gossip === undefined || gossip.allow.length === 0) return [];
  const allowed = gossip.allow.map(parseRange).flatMap((range) => (range.ok ? [range.value] : []));
  return gossip.seeds.flatMap((text, index) => {
    const ip = parseIp(parseSeed(text, gossip.port)?.host ?? '');
    return misreadIf(
      ip !== undefined && !isInRanges(ip, allowed),
      ['gossip', 'seeds', index],
      `has no effect, because ${ip} is not in gossip.allow, so lbd drops its packets`,
    );
  });
}

/** Warns that `hosts = []` matches all hosts, not none. Skips tables that spell out all defaults, as `lbctl config show` does. */
function emptyFilters(
  { pool, address, bgp }: ConfigDocument,
  { rawDocument }: WarningContext,
): readonly Warning[] {
  const lists: readonly (readonly [KeyPath, readonly object[] | undefined])[] = [
    [['pool'], pool],
    [['address'], address],
    [['bgp', 'peer'], bgp?.peer],
    [['bgp', 'advertise'], bgp?.advertise],
  ];
  return lists.flatMap(([list, tables = []]) =>
    tables.flatMap((table, index) => {
      const isKeyWritten = (key: string) => isWritten(rawDocument, [...list, index, key]);
      if (Object.keys(table).every(isKeyWritten)) return [];
      return ['namespaces', 'hosts', 'pools', 'peers'].flatMap((key) =>
        warnIf(
          isKeyWritten(key) && Reflect.get(table, key).length === 0,
          [...list, index, key],
          `has no effect: an empty list matches all ${key}; remove the key if that is intended`,
        ),
      );
    }),
  );
}

/** Keys whose lists are not checked for repeated entries here, because a duplicate in them is already an error. */
const UNIQUE_LISTS: ReadonlySet<unknown> = new Set(['addresses', 'interfaces', 'gateways']);

function repeatedEntries(value: unknown, path: KeyPath): readonly Warning[] {
  if (typeof value !== 'object' || value === null || UNIQUE_LISTS.has(path.at(-1))) return [];
  if (!Array.isArray(value))
    return Object.entries(value).flatMap(([key, inner]) => repeatedEntries(inner, [...path, key]));
  const seen = new Set<string>();
  return value.flatMap((entry: unknown, index) => {
    if (typeof entry !== 'string') return repeatedEntries(entry, [...path, index]);
    if (seen.has(entry))
      return [
        { path: [...path, index], message: `has no effect, because ${quote(entry)} is already in the list` },
      ];
    seen.add(entry);
    return [];
  });
}
