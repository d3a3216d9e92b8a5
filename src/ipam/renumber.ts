import type { ServiceKey } from '../kube/types.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import type { Claimant, Renumbering } from './claimant.ts';
import { isInPool, type PoolPosition } from './pools.ts';
import { isMulti, type Plan, planFor } from './service-request.ts';

/** Replaces the VIPs of Services at an operator's request (`lbctl reassign`). lbd never does that on its own. */

export type Renumberings = ReadonlyMap<ServiceKey, Renumbering>;

/** Selects the VIPs to replace: those in one pool, or those outside all pools. Undefined: all. */
export type OldAddresses =
  | { readonly kind: 'pool'; readonly name: string }
  | { readonly kind: 'poolless' }
  | undefined;

/** The effect of `lbctl reassign` on one Service: the VIPs to replace, and those that stay, with the reason. */
export type Replaceable = {
  readonly old: readonly Ip[];
  readonly kept: readonly { readonly ip: Ip; readonly reason: string }[];
};

/**
 * Finds the VIPs that can be replaced. Requested or reserved VIPs cannot, because the Service would get them again. With
 * `isFinishing`, selects only the old VIPs that an earlier renumbering kept next to the new ones.
 */
export function replaceable(claimant: Claimant, wanted: OldAddresses, isEnd: boolean): Replaceable {
  const chosen = claimant.current.filter(
    (place) => fits(place, wanted) && !(isEnd && isCurrent(place, claimant)),
  );
  const kept = chosen.flatMap((place) => {
    const reason = reasonToKeep(place, claimant);
    return reason === undefined ? [] : [{ ip: place.ip, reason }];
  });
  const old = chosen.map(({ ip }) => ip).filter((ip) => !kept.some((each) => each.ip === ip));
  return { old, kept };
}

function fits({ range }: PoolPosition, wanted: OldAddresses): boolean {
  if (wanted === undefined) return true;
  return wanted.kind === 'pool' ? range?.pool.name === wanted.name : range === undefined;
}

function reasonToKeep({ ip, range }: PoolPosition, { request, service }: Claimant): string | undefined {
  if (request.kind === 'exact' && request.addresses.includes(ip)) return `${request.source} requests it`;
  const isReserved = range?.pool.reservedFor.get(ip)?.includes(service.key) === true;
  return isReserved ? `pool "${range.pool.name}" reserves it for this Service` : undefined;
}

/** New VIPs come first in a status, so the newest is the first of its family, or with `multi` the first of its pool entry. */
function isCurrent(place: PoolPosition, claimant: Claimant): boolean {
  const family = claimant.current.filter(({ ip }) => familyOf(ip) === familyOf(place.ip));
  const [first] = family;
  if (place === first) return true;
  if (first === undefined || !isInPool(first) || !isMulti(first.range.pool, claimant)) return false;
  const { range } = place;
  if (range?.pool !== first.range.pool) return false;
  return place === family.find((each) => each.range?.pool === range.pool && each.range.entry === range.entry);
}

/** Returns the claimant with a demand that replaces its old VIPs. The result is stable until the status has the new ones. */
export function renumbered(claimant: Claimant, renumbering: Renumbering): Claimant {
  const { decided: _, ...draft } = claimant;
  const staying = claimant.current.filter(({ ip }) => !renumbering.old.has(ip));
  const plan = planFor(claimant, staying, claimant.pools);
  return {
    ...draft,
    plan: renumbering.keepsOld ? withOld(plan, claimant, renumbering) : plan,
    renumbering,
    decided: undefined,
  };
}

function withOld(plan: Plan, { current }: Claimant, { old }: Renumbering): Plan {
  if (plan.kind === 'impossible') return plan;
  return { ...plan, keep: [...plan.keep, ...current.filter(({ ip }) => old.has(ip))] };
}
