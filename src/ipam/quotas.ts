import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../lib/ip.ts';
import type { LocatedVip, Pool, PoolVip, Range } from './pools.ts';
import type { Refusal } from './types.ts';
import type { VipRequester } from './vip-requester.ts';

export type ServiceVips = { readonly requester: VipRequester; readonly current: readonly LocatedVip[] };

/** Enforces `max_per_namespace`. A shared VIP counts once, and a pending DHCP lease counts too. VIPs are counted lazily. */
export class Quotas {
  readonly #vipsInUse: () => Iterable<ServiceVips>;
  readonly #formerPoolOf: (ip: Ip) => Pool | undefined;
  /** For each pool, family and namespace: the number of Services on each VIP. */
  #userCounts: Map<string, Map<Ip, number>> | undefined;

  /** For each pool and namespace: the number of Services that wait for a DHCP lease. */
  readonly #pendingLeaseCounts = new Map<string, number>();

  /** `vipsInUse` lists all Services with their VIPs, before any new VIP is chosen. */
  constructor(vipsInUse: () => Iterable<ServiceVips>, formerPoolOf: (ip: Ip) => Pool | undefined) {
    this.#formerPoolOf = formerPoolOf;
    this.#vipsInUse = vipsInUse;
  }

  /** Refuses a VIP that would exceed the namespace's quota. The count includes the Service's other new VIPs, but not those it releases. */
  refusalFor(
    { ip, range: { pool, family } }: { readonly ip: Ip; readonly range: Pick<Range, 'pool' | 'family'> },
    requester: VipRequester,
    releasedVips: readonly LocatedVip[],
    picks: readonly PoolVip[],
  ): Refusal | undefined {
    if (pool.rules?.maxPerNamespace === undefined) return undefined;
    if (this.#usersByVip(pool, family, requester.service.namespace).has(ip)) return undefined;
    return this.#checkLimit(pool, family, requester, releasedVips, picks);
  }

  leaseRefusalFor(
    pool: Pool,
    requester: VipRequester,
    releasedVips: readonly LocatedVip[],
  ): Refusal | undefined {
    return this.#checkLimit(pool, 'v4', requester, releasedVips, []);
  }

  awaitLease(pool: Pool, { service }: VipRequester): void {
    const key = quotaKey(pool, 'v4', service.namespace);
    this.#pendingLeaseCounts.set(key, (this.#pendingLeaseCounts.get(key) ?? 0) + 1);
  }

  #checkLimit(
    pool: Pool,
    family: Family,
    { service }: VipRequester,
    releasedVips: readonly LocatedVip[],
    picks: readonly PoolVip[],
  ): Refusal | undefined {
    const limit = pool.rules?.maxPerNamespace;
    if (limit === undefined) return undefined;
    const usersByVip = this.#usersByVip(pool, family, service.namespace);
    const freed = releasedVips.filter(({ ip }) => usersByVip.get(ip) === 1);
    const added = picks.filter(({ ip, range }) => {
      return range.pool === pool && range.family === family && !usersByVip.has(ip);
    });
    const pendingLeases = this.#pendingLeaseCounts.get(quotaKey(pool, family, service.namespace)) ?? 0;
    const count = usersByVip.size + pendingLeases + added.length - freed.length;
    if (count < limit) return undefined;
    const verb = pendingLeases === 0 ? 'has' : 'has or is waiting for';
    const reason = `namespace "${service.namespace}" ${verb} ${count} ${FAMILY_NAMES[family]} ${count === 1 ? 'VIP' : 'VIPs'} from pool "${pool.name}", and max_per_namespace is ${limit}`;
    return { code: 'quota-reached', reason };
  }

  exchange(releasedVips: readonly LocatedVip[], picks: readonly LocatedVip[], requester: VipRequester): void {
    for (const vip of releasedVips) this.#adjustCount(vip, requester, -1);
    for (const vip of picks) this.#adjustCount(vip, requester, 1);
  }

  #adjustCount(vip: LocatedVip, { service }: VipRequester, delta: 1 | -1): void {
    const pool = vip.range?.pool ?? this.#formerPoolOf(vip.ip);
    if (pool?.rules?.maxPerNamespace === undefined) return;
    const usersByVip = this.#usersByVip(pool, familyOf(vip.ip), service.namespace);
    const count = (usersByVip.get(vip.ip) ?? 0) + delta;
    if (count > 0) usersByVip.set(vip.ip, count);
    else usersByVip.delete(vip.ip);
  }

  #usersByVip(pool: Pool, family: Family, namespace: string): Map<Ip, number> {
    const counts = this.#userCounts ?? this.#buildCounts();
    const key = quotaKey(pool, family, namespace);
    const usersByVip = counts.get(key) ?? new Map<Ip, number>();
    counts.set(key, usersByVip);
    return usersByVip;
  }

  #buildCounts(): Map<string, Map<Ip, number>> {
    this.#userCounts = new Map();
    for (const { requester, current } of this.#vipsInUse())
      for (const vip of current) this.#adjustCount(vip, requester, 1);
    return this.#userCounts;
  }
}

function quotaKey({ index }: Pool, family: Family, namespace: string): string {
  return `${index} ${family} ${namespace}`;
}
