import { familyOf, type Ip } from '../lib/ip.ts';
import type { Supply } from './choose.ts';
import { byAge, type Claimant } from './claimant.ts';
import { audienceRefusal } from './pool-access.ts';
import { isInPool, isOfHost, locate, type Pool, type PoolPosition } from './pools.ts';
import { isMulti } from './service-request.ts';
import { SHAREABLE_TRIED, sharingRule } from './sharing.ts';

/**
 * Lets a new Service share VIPs whose range was removed from their pool, under that pool's rules. Otherwise a DNS server's recreated
 * UDP Service would get a different VIP from its TCP Service. Free addresses in a removed range are never assigned.
 */
export class OutlivedSharing {
  readonly #owners: readonly Claimant[];
  readonly #formerPoolOf: (ip: Ip) => Pool | undefined;
  /** The Services with VIPs outside all pools, by `groupsOf()`, oldest first. Built lazily. */
  #groups: Map<string, Claimant[]> | undefined;

  constructor(owners: readonly Claimant[], formerPoolOf: (ip: Ip) => Pool | undefined) {
    this.#owners = owners;
    this.#formerPoolOf = formerPoolOf;
  }

  /** Returns VIPs that a Service without a VIP can share, all from one other Service. Undefined if there are none. */
  placesFor(joining: Claimant, supply: Supply): readonly PoolPosition[] | undefined {
    const { request, pools, service } = joining;
    if (request.kind === 'invalid') return undefined;
    const groups = groupsOf(joining);
    if (groups.length === 0) return undefined;
    // As in normal allocation, a reserved or former VIP takes precedence over sharing.
    const had = supply.former.of(service.key)?.addresses ?? [];
    const hasOwn =
      pools.reserved.has(service.key) || (had.length > 0 && had.every((ip) => isInPool(locate(pools, ip))));
    if (request.kind === 'none' && hasOwn) return undefined;
    for (const holder of groups.flatMap((group) => this.#holders(group))) {
      const places = this.#wanted(joining, holder);
      if (places?.every((place) => this.#mayShare(joining, holder, place, supply)) && !places.every(isInPool))
        return places;
    }
    return undefined;
  }

  #holders(group: string): readonly Claimant[] {
    if (this.#groups === undefined) {
      this.#groups = new Map();
      for (const owner of this.#owners.filter(({ hasHomeless }) => hasHomeless).sort(byAge))
        for (const name of groupsOf(owner)) {
          const known = this.#groups.get(name) ?? [];
          if (known.length < SHAREABLE_TRIED) this.#groups.set(name, [...known, owner]);
        }
    }
    return this.#groups.get(group) ?? [];
  }

  #poolOf({ ip, range }: PoolPosition): Pool | undefined {
    return range?.pool ?? this.#formerPoolOf(ip);
  }

  /** Returns the holder's VIPs that `joining` would share, or undefined if a required address or family is missing. */
  #wanted(joining: Claimant, { current }: Claimant): readonly PoolPosition[] | undefined {
    const { request, families } = joining;
    const named = request.kind === 'exact' ? request.addresses : [];
    const byFamily = families.families.map((family) => {
      const places = current.filter(({ ip }) => familyOf(ip) === family);
      if (named.some((ip) => familyOf(ip) === family)) return places.filter(({ ip }) => named.includes(ip));
      const pool = places[0] && this.#poolOf(places[0]);
      return pool !== undefined && isMulti(pool, joining) ? places : places.slice(0, 1);
    });
    const places = byFamily.flat();
    if (families.need === 'all' && byFamily.some(({ length }) => length === 0)) return undefined;
    return named.every((ip) => places.some((place) => place.ip === ip)) ? places : undefined;
  }

  #mayShare(
    joining: Claimant,
    holder: Claimant,
    place: PoolPosition,
    { ledger, leaving, quotas }: Supply,
  ): boolean {
    const pool = this.#poolOf(place);
    if (pool === undefined || isOfHost(pool) || place.isWithheld || leaving.has(place.ip)) return false;
    const holders = ledger.holders(place);
    const isEligible =
      joining.wantedPools?.names.includes(pool.name) ?? (pool.autoAssign || joining.request.kind === 'exact');
    return (
      isEligible &&
      holders.includes(holder) &&
      (ledger.objection(place, joining) ??
        audienceRefusal(pool, joining, joining.pools) ??
        sharingRule(pool, joining, holders) ??
        quotas.objection({ ip: place.ip, range: { pool, family: familyOf(place.ip) } }, joining, [], [])) ===
        undefined
    );
  }
}

/** Returns the keys of the groups within which Services may share. The namespace's group is first: other tenants cannot fill it. */
function groupsOf({ sharingKey, sharedByName, service }: Claimant): readonly string[] {
  const keyed = sharingKey === undefined ? [] : [`${service.namespace}/${sharingKey}`, `/${sharingKey}`];
  return [...keyed, ...sharedByName];
}
