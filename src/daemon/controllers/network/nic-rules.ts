import { poolInterfaces } from '../../../config/pool-interfaces.ts';
import { servingPools } from '../../../config/serving-pools.ts';
import type { Config, PoolConfig } from '../../../config/types.ts';
import type { NicRules, VipNetworkRule } from '../../../iface/host/nic-rules.ts';
import { DIALECTS } from '../../../lib/compat.ts';
import { isHostPart } from '../../../lib/host-part.ts';
import { familyOf, formatPrefix, prefixContains, prefixRange } from '../../../lib/ip.ts';
import { gatewayOf } from '../../../lib/subnet-addresses.ts';
import { type ClusterNetwork, clusterOverlap } from '../../state/subnet-conflicts.ts';

/** The rules for which NICs may carry layer 2 VIPs, globally and per pool. No NIC carries a subnet in `clusterNetworks`. */
export function nicRules(config: Config, clusterNetworks: readonly ClusterNetwork[] = []): NicRules {
  const pools = servingPools(config);
  return {
    interfaces: config.local.interfaces,
    gossipBind: config.gossip?.bind ?? [],
    ...(config.kubernetes.compat?.some((project) => DIALECTS[project].addsVipsToNics) && {
      hasForeignVips: true,
    }),
    pools: pools.map((pool) => ({
      name: pool.name,
      ranges: pool.ranges,
      interfaces: poolInterfaces(pool, config.host.node),
      ...(pool.layer2 !== undefined && { isLayer2: true }),
    })),
    vipNetworks: merged(pools.flatMap((pool) => vipNetworksOf(pool, config))).map((rule) => {
      const { subnet } = rule;
      if (subnet === undefined) return rule;
      const poolRanges = pools
        .flatMap(({ ranges }) => ranges)
        .filter(({ first }) => prefixContains(subnet, first));
      // The routing rules for replies from such a subnet would capture the traffic of pods.
      const conflict = clusterOverlap(subnet, clusterNetworks);
      return { ...rule, poolRanges, ...(conflict !== undefined && { conflict }) };
    }),
  };
}

/** A network for each of the pool's subnets, and one for each family of its ranges outside them. */
function vipNetworksOf(pool: PoolConfig, { host, local }: Config): readonly VipNetworkRule[] {
  if (pool.layer2 === undefined) return [];
  const { subnets, gateways } = pool.layer2;
  const own = poolInterfaces(pool, host.node);
  const common = { pools: [pool.name], interfaces: own.length > 0 ? own : local.interfaces };
  const withSubnet = subnets.map((subnet) => {
    const family = familyOf(subnet.network);
    const gateway = gatewayOf(subnet, gateways);
    const ranges = [prefixRange(subnet)];
    return { ...common, name: formatPrefix(subnet), family, ranges, subnet, ...(gateway && { gateway }) };
  });
  const outside = pool.ranges.filter(
    (range) => !isHostPart(range.first) && !subnets.some((subnet) => prefixContains(subnet, range.first)),
  );
  const withoutSubnet = [...Map.groupBy(outside, ({ first }) => familyOf(first))].map(([family, ranges]) => ({
    ...common,
    name: `pool "${pool.name}"`,
    family,
    ranges,
  }));
  return [...withSubnet, ...withoutSubnet];
}

/** Joins the networks of pools that name the same subnet. Those with a subnet come first, as they may contain other pools. */
function merged(rules: readonly VipNetworkRule[]): readonly VipNetworkRule[] {
  const byName = new Map<string, VipNetworkRule>();
  for (const rule of rules) {
    const key = `${rule.family} ${rule.name}`;
    const first = byName.get(key);
    byName.set(key, { ...rule, ...first, pools: [...(first?.pools ?? []), ...rule.pools] });
  }
  return [...byName.values()].sort(
    (left, right) => Number(left.subnet === undefined) - Number(right.subnet === undefined),
  );
}
