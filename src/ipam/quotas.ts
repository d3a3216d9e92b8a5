import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import type { Pool, PoolPlace, PoolPosition, Range } from './pools.ts';
import type { Refusal } from './types.ts';

/** A Service with its current VIPs. */
export type Holding = { readonly claimant: Claimant; readonly current: readonly PoolPosition[] };

/** Enforces `max_per_namespace`. A shared VIP counts once, and a pending DHCP lease counts too. VIPs are counted lazily. */
export class Quotas {
  readonly #holdings: () => Iterable<Holding>;
  readonly #formerPoolOf: (ip: Ip) => Pool | undefined;
  /** For each pool, family and namespace: the number of Services on each VIP. */
  #counted: Map<string, Map<Ip, number>> | undefined;

  /** For each pool and namespace: the number of Services that wait for a DHCP lease. */
  readonly #leasing = new Map<string, number>();

  /** `holdings` lists all Services with their VIPs, before any new VIP is chosen. */
  constructor(holdings: () => Iterable<Holding>, formerPoolOf: (ip: Ip) => Pool | undefined) {
    this.#formerPoolOf = formerPoolOf;
    this.#holdings = holdings;
  }

  /** Refuses a VIP that would exceed the quota. The Service releases `leaving` in exchange, and also gets `picks`. */
  objection(
    { ip, range: { pool, family } }: { readonly ip: Ip; readonly range: Pick<Range, 'pool' | 'family'> },
    claimant: Claimant,
    leaving: readonly PoolPosition[],
    picks: readonly PoolPlace[],
  ): Refusal | undefined {
    if (pool.rules?.maxPerNamespace === undefined) return undefined;
    if (this.#addresses(pool, family, claimant.service.namespace).has(ip)) return undefined;
    return this.#oneMore(pool, family, claimant, leaving, picks);
  }

  /** Refuses a new DHCP lease that would exceed the quota. */
  leaseObjection(pool: Pool, claimant: Claimant, leaving: readonly PoolPosition[]): Refusal | undefined {
    return this.#oneMore(pool, 'v4', claimant, leaving, []);
  }

  awaitLease(pool: Pool, { service }: Claimant): void {
    const key = keyOf(pool, 'v4', service.namespace);
    this.#leasing.set(key, (this.#leasing.get(key) ?? 0) + 1);
  }

  #oneMore(
    pool: Pool,
    family: Family,
    { service }: Claimant,
    leaving: readonly PoolPosition[],
    picks: readonly PoolPlace[],
  ): Refusal | undefined {
    const most = pool.rules?.maxPerNamespace;
    if (most === undefined) return undefined;
    const had = this.#addresses(pool, family, service.namespace);
    const freed = leaving.filter(({ ip }) => had.get(ip) === 1);
    const given = picks.filter(({ ip, range }) => {
      return range.pool === pool && range.family === family && !had.has(ip);
    });
    const awaited = this.#leasing.get(keyOf(pool, family, service.namespace)) ?? 0;
    const count = had.size + awaited + given.length - freed.length;
    if (count < most) return undefined;
    const has = awaited === 0 ? 'has' : 'has or is waiting for';
    const reason = `namespace "${service.namespace}" ${has} ${count} ${FAMILY_NAMES[family]} ${count === 1 ? 'VIP' : 'VIPs'} from pool "${pool.name}", and max_per_namespace is ${most}`;
    return { code: 'quota-reached', reason };
  }

  /** Updates the counts for a Service that gets `picks` and releases `leaving`. */
  exchange(leaving: readonly PoolPosition[], picks: readonly PoolPosition[], claimant: Claimant): void {
    for (const place of leaving) this.#change(place, claimant, -1);
    for (const place of picks) this.#change(place, claimant, 1);
  }

  #change(place: PoolPosition, { service }: Claimant, by: 1 | -1): void {
    const pool = place.range?.pool ?? this.#formerPoolOf(place.ip);
    if (pool?.rules?.maxPerNamespace === undefined) return;
    const had = this.#addresses(pool, familyOf(place.ip), service.namespace);
    const count = (had.get(place.ip) ?? 0) + by;
    if (count > 0) had.set(place.ip, count);
    else had.delete(place.ip);
  }

  #addresses(pool: Pool, family: Family, namespace: string): Map<Ip, number> {
    const counted = this.#counted ?? this.#count();
    const key = keyOf(pool, family, namespace);
    const known = counted.get(key) ?? new Map<Ip, number>();
    counted.set(key, known);
    return known;
  }

  #count(): Map<string, Map<Ip, number>> {
    this.#counted = new Map();
    for (const { claimant, current } of this.#holdings())
      for (const place of current) this.#change(place, claimant, 1);
    return this.#counted;
  }
}

function keyOf({ index }: Pool, family: Family, namespace: string): string {
  return `${index} ${family} ${namespace}`;
}
