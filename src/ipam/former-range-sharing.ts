import { familyOf, type Ip } from '../lib/ip.ts';
import type { VipSupply } from './choose.ts';
import { conventionRefusal } from './conventions.ts';
import { poolAccessRefusal } from './pool-access.ts';
import { isHostPool, isInPool, type LocatedVip, locate, type Pool } from './pools.ts';
import { isMulti } from './service-request.ts';
import { MAX_SHAREABLE_VIPS, sharingRuleRefusal } from './sharing.ts';
import { byAge, type VipRequester } from './vip-requester.ts';

/**
 * Lets a new Service share VIPs whose range was removed from their pool, under that pool's rules. Otherwise a DNS server's recreated
 * UDP Service would get a different VIP from its TCP Service. Free addresses in a removed range are never assigned.
 */
export class FormerRangeSharing {
  readonly #managed: readonly VipRequester[];
  readonly #formerPoolOf: (ip: Ip) => Pool | undefined;
  /** The Services with VIPs outside all pools, oldest first, by sharing key or requested VIP. Built on first use. */
  #holdersByKey: Map<string, VipRequester[]> | undefined;

  constructor(managed: readonly VipRequester[], formerPoolOf: (ip: Ip) => Pool | undefined) {
    this.#managed = managed;
    this.#formerPoolOf = formerPoolOf;
  }

  /** Returns VIPs that a Service without a VIP can share, all from one other Service. Undefined if there are none. */
  shareableVipsFor(joining: VipRequester, supply: VipSupply): readonly LocatedVip[] | undefined {
    const { addressRequest, pools, service } = joining;
    if (addressRequest.kind === 'invalid') return undefined;
    const groups = sharingLookupKeys(joining);
    if (groups.length === 0) return undefined;
    // As in normal allocation, a reserved or former VIP takes precedence over sharing.
    const formerVips = supply.former.of(service.key)?.addresses ?? [];
    const hasOwnVip =
      pools.reserved.has(service.key) ||
      (formerVips.length > 0 && formerVips.every((ip) => isInPool(locate(pools, ip))));
    if (addressRequest.kind === 'none' && hasOwnVip) return undefined;
    for (const holder of groups.flatMap((group) => this.#holdersFor(group))) {
      const vips = this.#vipsToShare(joining, holder);
      if (vips?.every((vip) => this.#mayShare(joining, holder, vip, supply)) && !vips.every(isInPool))
        return vips;
    }
    return undefined;
  }

  #holdersFor(group: string): readonly VipRequester[] {
    if (this.#holdersByKey === undefined) {
      this.#holdersByKey = new Map();
      for (const requester of this.#managed.filter(({ isOutsidePools }) => isOutsidePools).sort(byAge))
        for (const name of sharingLookupKeys(requester)) {
          const members = this.#holdersByKey.get(name) ?? [];
          if (members.length < MAX_SHAREABLE_VIPS) this.#holdersByKey.set(name, [...members, requester]);
        }
    }
    return this.#holdersByKey.get(group) ?? [];
  }

  #poolOf({ ip, range }: LocatedVip): Pool | undefined {
    return range?.pool ?? this.#formerPoolOf(ip);
  }

  /** Returns the holder's VIPs that `joining` would share, or undefined if a required address or family is missing. */
  #vipsToShare(joining: VipRequester, { current }: VipRequester): readonly LocatedVip[] | undefined {
    const { addressRequest, families } = joining;
    const requested = addressRequest.kind === 'exact' ? addressRequest.addresses : [];
    const byFamily = families.families.map((family) => {
      const vips = current.filter(({ ip }) => familyOf(ip) === family);
      if (requested.some((ip) => familyOf(ip) === family))
        return vips.filter(({ ip }) => requested.includes(ip));
      const pool = vips[0] && this.#poolOf(vips[0]);
      return pool !== undefined && isMulti(pool, joining) ? vips : vips.slice(0, 1);
    });
    const vips = byFamily.flat();
    if (families.familyMode === 'all' && byFamily.some(({ length }) => length === 0)) return undefined;
    return requested.every((ip) => vips.some((vip) => vip.ip === ip)) ? vips : undefined;
  }

  #mayShare(
    joining: VipRequester,
    holder: VipRequester,
    vip: LocatedVip,
    { ledger, replacedVips, quotas }: VipSupply,
  ): boolean {
    const pool = this.#poolOf(vip);
    if (pool === undefined || isHostPool(pool) || vip.isWithheld || replacedVips.has(vip.ip)) return false;
    const holders = ledger.holders(vip);
    const isEligible =
      joining.poolRequest?.names.includes(pool.name) ??
      (pool.autoAssign || joining.addressRequest.kind === 'exact');
    return (
      isEligible &&
      holders.includes(holder) &&
      (ledger.refusalFor(vip, joining) ??
        conventionRefusal(vip.ip, joining, holders) ??
        poolAccessRefusal(pool, joining, joining.pools) ??
        sharingRuleRefusal(pool, joining, holders) ??
        quotas.refusalFor({ ip: vip.ip, range: { pool, family: familyOf(vip.ip) } }, joining, [], [])) ===
        undefined
    );
  }
}

/** Returns the keys for finding Services to share a VIP with. The key for its own namespace comes first, ahead of other tenants. */
function sharingLookupKeys({ sharingKey, sharedWithoutKey, service }: VipRequester): readonly string[] {
  const keyed = sharingKey === undefined ? [] : [`${service.namespace}/${sharingKey}`, `/${sharingKey}`];
  return [...keyed, ...sharedWithoutKey];
}
