import { hasHostAddress, type ServiceKey } from '../kube/types.ts';
import { familyOf, type Ip } from '../lib/ip.ts';
import { isHostPool, isInPool, type LocatedVip } from './pools.ts';
import { type AddressRequest, type ServiceRequests, withoutInitialRequests } from './requests.ts';
import { demandOf, effectiveRequests, isMulti, type VipDemand } from './service-request.ts';
import type { Renumbering, VipRequester } from './vip-requester.ts';

/** The Services whose VIPs are being replaced, as at an operator's request (`lbctl reassign`). */
export type Renumberings = ReadonlyMap<ServiceKey, Renumbering>;

/** Selects the VIPs to replace: those in one pool, or those outside all pools. Undefined: all. */
export type VipFilter =
  { readonly kind: 'pool'; readonly name: string } | { readonly kind: 'poolless' } | undefined;

/** The effect of `lbctl reassign` on one Service: the VIPs to replace, and those that stay, with the reason. */
export type ReplaceableVips = {
  readonly old: readonly Ip[];
  readonly kept: readonly { readonly ip: Ip; readonly reason: string }[];
};

/**
 * Returns the VIPs that `lbctl reassign` can replace. Requested and reserved VIPs stay, because the Service would get them again.
 * With `selectsOnlyLeftovers`, only the old VIPs that `--keep-old` left behind are considered.
 */
export function replaceableVips(
  requester: VipRequester,
  filter: VipFilter,
  selectsOnlyLeftovers: boolean,
): ReplaceableVips {
  const chosen = requester.current.filter(
    (vip) => matchesFilter(vip, filter) && !(selectsOnlyLeftovers && isNewestVip(vip, requester)),
  );
  const kept = chosen.flatMap((vip) => {
    const reason = reasonToKeep(vip, requester);
    return reason === undefined ? [] : [{ ip: vip.ip, reason }];
  });
  const old = chosen.map(({ ip }) => ip).filter((ip) => !kept.some((each) => each.ip === ip));
  return { old, kept };
}

/** For a Service whose pool annotation has changed: replaces its VIPs in ranges that were removed from pools that it does not name. */
export function leavingFormerPools(
  requester: VipRequester,
  formerPoolOf?: (ip: Ip) => string | undefined,
): Renumbering | undefined {
  const { poolRequest } = effectiveRequests(requester.current, requester);
  const old = replaceableVips(requester, { kind: 'poolless' }, false).old.filter((ip) => {
    const pool = formerPoolOf?.(ip);
    return pool !== undefined && poolRequest?.names.includes(pool) === false;
  });
  if (old.length === 0) return undefined;
  return { old: new Set(old), keepsOld: false, isRequested: true, why: 'the Service requests another pool' };
}

function matchesFilter({ range }: LocatedVip, filter: VipFilter): boolean {
  if (filter === undefined) return true;
  return filter.kind === 'pool' ? range?.pool.name === filter.name : range === undefined;
}

function reasonToKeep(
  { ip, range }: LocatedVip,
  { addressRequest, service }: VipRequester,
): string | undefined {
  if (addressRequest.kind === 'exact' && addressRequest.addresses.includes(ip))
    return `${addressRequest.source} requests it`;
  const isReserved = range?.pool.reservedFor.get(ip)?.includes(service.key) === true;
  return isReserved ? `pool "${range.pool.name}" reserves it for this Service` : undefined;
}

/** Whether this VIP is current, and not left over from `--keep-old`. The current VIP is the first of its IP family or `multi` range. */
function isNewestVip(vip: LocatedVip, requester: VipRequester): boolean {
  const family = requester.current.filter(({ ip }) => familyOf(ip) === familyOf(vip.ip));
  const [first] = family;
  if (vip === first) return true;
  if (first === undefined || !isInPool(first) || !isMulti(first.range.pool, requester)) return false;
  const { range } = vip;
  if (range?.pool !== first.range.pool) return false;
  return vip === family.find((each) => each.range?.pool === range.pool && each.range.entry === range.entry);
}

/** Returns a copy of the parsed Service that requests new VIPs in place of those in `renumbering.old`. */
export function withRenumbering(requester: VipRequester, renumbering: Renumbering): VipRequester {
  const { settledResult: _, ...draft } = requester;
  const staying = requester.current.filter(({ ip }) => !renumbering.old.has(ip));
  const isAutomatic = (renumbering.why ?? renumbering.first) !== undefined;
  const requests = isAutomatic
    ? withoutUnmetRequests(requester)
    : { addressRequest: requestOnReassign(requester, staying) };
  const demand = demandOf({ ...requester, ...requests }, staying, requester.pools);
  return {
    ...draft,
    demand: renumbering.keepsOld ? keepingOldVips(demand, requester, renumbering) : demand,
    renumbering,
    settledResult: undefined,
  };
}

/**
 * Drops the requests for the first allocation that the Service's VIPs do not meet. A VIP that follows its host or DHCP lease would
 * otherwise wait for such a request, and be down meanwhile.
 */
function withoutUnmetRequests(requester: VipRequester): ServiceRequests {
  const { addressRequest, poolRequest, current, pools, service } = requester;
  const hasAddress =
    addressRequest.kind === 'exact' && current.some(({ ip }) => addressRequest.addresses.includes(ip));
  const isInNamedPool = poolRequest?.names.some((name) => {
    const pool = pools.byName.get(name);
    if (pool === undefined) return false;
    // A host's former IP is no longer in its pool.
    return isHostPool(pool) ? hasHostAddress(service) : current.some(({ range }) => range?.pool === pool);
  });
  const lasting = withoutInitialRequests(requester);
  return {
    addressRequest: hasAddress ? addressRequest : lasting.addressRequest,
    poolRequest: isInNamedPool ? poolRequest : lasting.poolRequest,
  };
}

/** `lbctl reassign` is a first allocation for each IP family that keeps no VIP, so another project's annotation applies to that family. */
function requestOnReassign({ addressRequest }: VipRequester, staying: readonly LocatedVip[]): AddressRequest {
  if (addressRequest.kind !== 'exact' || !addressRequest.isInitial) return addressRequest;
  const keptFamilies = new Set(staying.map(({ ip }) => familyOf(ip)));
  const addresses = addressRequest.addresses.filter((ip) => !keptFamilies.has(familyOf(ip)));
  return { kind: 'exact', source: addressRequest.source, addresses };
}

function keepingOldVips(demand: VipDemand, { current }: VipRequester, { old }: Renumbering): VipDemand {
  if (demand.kind === 'impossible') return demand;
  return { ...demand, keep: [...demand.keep, ...current.filter(({ ip }) => old.has(ip))] };
}
