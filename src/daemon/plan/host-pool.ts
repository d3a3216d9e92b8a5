import type { BgpHostView } from '../../bgp/peers.ts';
import type { PoolConfig } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { BOTH_FAMILIES, familyOf, type Ip } from '../../lib/ip.ts';

/** Returns the pool with `addresses = ["host"]`, which gives Services the host's own IPs as VIPs, if there is one. */
export function hostPoolOf(pools: readonly PoolConfig[]): PoolConfig | undefined {
  return pools.find(({ rules }) => rules?.isOfHost === true);
}

/** Picks one host IP per family from the pool's NICs: the one that Services already use, or else the first. */
export function hostPoolAddresses(
  pool: Pick<PoolConfig, 'name'>,
  view: HostView,
  { addresses }: Pick<BgpHostView, 'addresses'>,
  inUse: ReadonlySet<Ip> = new Set(),
): readonly Ip[] {
  const selected = view.pools?.find(({ name }) => name === pool.name)?.selected ?? view.selected;
  return BOTH_FAMILIES.flatMap((family) => {
    const nics = view.nics.flatMap((nic) => (selected[family].has(nic.ifIndex) ? [nic.name] : []));
    const hostIps = addresses.filter(({ ip, nic }) => familyOf(ip) === family && nics.includes(nic));
    return (hostIps.find(({ ip }) => inUse.has(ip)) ?? hostIps[0])?.ip ?? [];
  });
}

/** Returns the pools, with `addresses` as the ranges of the host pool. */
export function withHostAddresses(
  pools: readonly PoolConfig[],
  addresses: readonly Ip[],
): readonly PoolConfig[] {
  const hostPool = hostPoolOf(pools);
  const ranges = addresses.map((ip) => ({ first: ip, last: ip }));
  return pools.map((pool) => (pool === hostPool ? { ...pool, ranges } : pool));
}
