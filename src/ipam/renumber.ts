import type { ServiceKey } from '../kube/types.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import type { Claimant, Renumbering } from './claimant.ts';
import { isInPool, type LocatedVip } from './pools.ts';
import { type Demand, demandOf, isMulti } from './service-request.ts';

/** The Services whose VIPs are being replaced, as at an operator's request (`lbctl reassign`). */

export type Renumberings = ReadonlyMap<ServiceKey, Renumbering>;

/** Selects the VIPs to replace: those in one pool, or those outside all pools. Undefined: all. */
export type VipFilter =
  | { readonly kind: 'pool'; readonly name: string }
  | { readonly kind: 'poolless' }
  | undefined;

/** The effect of `lbctl reassign` on one Service: the VIPs to replace, and those that stay, with the reason. */
export type ReplaceableVips = {
  readonly old: readonly Ip[];
  readonly kept: readonly { readonly ip: Ip; readonly reason: string }[];
};

/**
 * Returns the VIPs that `lbctl reassign` can replace: not requested or reserved ones, which the Service would get again.
 * `isFinishing` selects only the old VIPs that `--keep-old` left behind.
 */
export function replaceableVips(
  claimant: Claimant,
  filter: VipFilter,
  isFinishing: boolean,
): ReplaceableVips {
  const chosen = claimant.current.filter(
    (vip) => matchesFilter(vip, filter) && !(isFinishing && isNewestVip(vip, claimant)),
  );
  const kept = chosen.flatMap((vip) => {
    const reason = reasonToKeep(vip, claimant);
    return reason === undefined ? [] : [{ ip: vip.ip, reason }];
  });
  const old = chosen.map(({ ip }) => ip).filter((ip) => !kept.some((each) => each.ip === ip));
  return { old, kept };
}

function matchesFilter({ range }: LocatedVip, filter: VipFilter): boolean {
  if (filter === undefined) return true;
  return filter.kind === 'pool' ? range?.pool.name === filter.name : range === undefined;
}

function reasonToKeep({ ip, range }: LocatedVip, { request, service }: Claimant): string | undefined {
  if (request.kind === 'exact' && request.addresses.includes(ip)) return `${request.source} requests it`;
  const isReserved = range?.pool.reservedFor.get(ip)?.includes(service.key) === true;
  return isReserved ? `pool "${range.pool.name}" reserves it for this Service` : undefined;
}

/** Whether no newer VIP replaced this one. New VIPs are listed first, so it is the first of its family (with `multi`: of its range). */
function isNewestVip(vip: LocatedVip, claimant: Claimant): boolean {
  const family = claimant.current.filter(({ ip }) => familyOf(ip) === familyOf(vip.ip));
  const [first] = family;
  if (vip === first) return true;
  if (first === undefined || !isInPool(first) || !isMulti(first.range.pool, claimant)) return false;
  const { range } = vip;
  if (range?.pool !== first.range.pool) return false;
  return vip === family.find((each) => each.range?.pool === range.pool && each.range.entry === range.entry);
}

/** Returns a copy of the parsed Service that needs new VIPs in place of the old ones. It stays the same until the status has them. */
export function renumbered(claimant: Claimant, renumbering: Renumbering): Claimant {
  const { decided: _, ...draft } = claimant;
  const staying = claimant.current.filter(({ ip }) => !renumbering.old.has(ip));
  const demand = demandOf(claimant, staying, claimant.pools);
  return {
    ...draft,
    demand: renumbering.keepsOld ? keepingOldVips(demand, claimant, renumbering) : demand,
    renumbering,
    decided: undefined,
  };
}

function keepingOldVips(demand: Demand, { current }: Claimant, { old }: Renumbering): Demand {
  if (demand.kind === 'impossible') return demand;
  return { ...demand, keep: [...demand.keep, ...current.filter(({ ip }) => old.has(ip))] };
}
