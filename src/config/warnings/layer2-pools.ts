/** Warnings about layer 2 pools: addresses that cannot be VIPs, and settings that have no effect. */

import { isHostPart } from '../../lib/host-part.ts';
import {
  broadcastOf,
  FAMILY_BITS,
  familyOf,
  type Ip,
  type Prefix,
  parsePrefix,
  prefixContains,
  rangeContains,
  specialRoleIn,
} from '../../lib/ip.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import { isLayer2Pool } from '../config.ts';
import { parsedRanges } from '../pools.ts';
import { quote } from '../problem.ts';
import type { ConfigDocument } from '../schema/schema.ts';
import { misreadIf, type Warning, type WarningCheck, type WarningContext, warnIf } from './types.ts';

export const LAYER2_POOL_CHECKS: readonly WarningCheck[] = [
  edgesOfBlocks,
  unusedAggregates,
  rulesWithoutRoutes,
];

/** A longer IPv6 prefix is part of a subnet (RFC 4291 2.5.4). */
const MAX_V6_SUBNET_LENGTH = 64;

/**
 * A prefix outside the host's subnets is usually a provider's whole block, but lbd skips the ends only of subnets that it knows. It
 * cannot just skip these too, because the prefix may be part of a larger subnet, and a pool must not shrink in an upgrade.
 */
function edgesOfBlocks({ pool: pools }: ConfigDocument, context: WarningContext): readonly Warning[] {
  const blocks = pools.flatMap((pool, index) => {
    if (!isLayer2Pool(pool) || pool.subnets.length > 0) return [];
    const excluded = parsedRanges(pool.exclude);
    const isAllocated = (ip: Ip) =>
      !excluded.some(({ range }) => rangeContains(range, ip)) &&
      !(pool.avoid_buggy_ips && /\.(?:0|255)$/.test(ip));
    return (pool.addresses ?? []).flatMap((text, position) => {
      const parsed = parsePrefix(text);
      if (!parsed.ok) return [];
      const edges = edgesOf(parsed.value).filter(isAllocated);
      return edges.length === 0
        ? []
        : { block: parsed.value, text, edges, path: ['pool', index, 'addresses', position] };
    });
  });
  const subnets = blocks.length === 0 ? [] : (context.hostSubnets?.() ?? []);
  return blocks.flatMap(({ block, text, edges, path }) =>
    warnIf(
      !subnets.some((subnet) => subnet.length <= block.length && prefixContains(subnet, block.network)),
      path,
      `lbd allocates ${edges.map((ip) => `${ip}, the ${specialRoleIn(block, ip)}`).join(', and ')} of ${quote(text)}, where clients get no ` +
        `answer if that is a whole subnet; add exclude = [${edges.map(quote).join(', ')}], or write the usable addresses as a range`,
    ),
  );
}

/** The pools whose VIPs may be routed on this host now: all but the layer 2 pools, and those within the host's subnets. */
export function routedPoolNames(pools: ConfigDocument['pool'], context: WarningContext): readonly string[] {
  // A routed VIP is an address of the host too, with the length of a host route or of its aggregate.
  const subnets = (context.hostSubnets?.() ?? []).filter(
    ({ network, length }) => length < FAMILY_BITS[familyOf(network)],
  );
  const isInSubnets = ({ addresses, aggregate }: ConfigDocument['pool'][number]) => {
    const ranges = parsedRanges(addresses);
    return (
      (aggregate?.v4 ?? aggregate?.v6) === undefined &&
      ranges.length > 0 &&
      ranges.every(({ range }) =>
        subnets.some((subnet) => prefixContains(subnet, range.first) && prefixContains(subnet, range.last)),
      )
    );
  };
  return pools.flatMap((pool) => (isLayer2Pool(pool) || isInSubnets(pool) ? [] : pool.name));
}

function edgesOf(block: Prefix): readonly Ip[] {
  const { network, length } = block;
  if (familyOf(network) === 'v6')
    return length <= MAX_V6_SUBNET_LENGTH && !isHostPart(network) ? [network] : [];
  const broadcast = broadcastOf(block);
  return broadcast === undefined ? [] : [network, broadcast];
}

function unusedAggregates({ pool: pools }: ConfigDocument): readonly Warning[] {
  return pools.flatMap((pool, index) =>
    warnIf(
      isLayer2Pool(pool) && (pool.aggregate?.v4 ?? pool.aggregate?.v6) !== undefined,
      ['pool', index, 'aggregate'],
      'has no effect in a layer 2 pool, because only routed VIPs are aggregated',
    ),
  );
}

function rulesWithoutRoutes(
  { bgp, pool: pools }: ConfigDocument,
  { lacksConfigMap }: WarningContext,
): readonly Warning[] {
  if (lacksConfigMap || !pools.some(isLayer2Pool)) return [];
  return (bgp?.advertise ?? []).flatMap(({ pools: names, local, withhold }, index) => {
    if (local || withhold || names.length === 0) return [];
    const matches = nameMatcher(names);
    const matching = pools.filter(({ name }) => matches(name));
    return misreadIf(
      matching.length > 0 && matching.every(isLayer2Pool),
      ['bgp', 'advertise', index, 'pools'],
      'the rule matches no route, because its pools are layer 2; set local = true to advertise their VIPs as well',
    );
  });
}
