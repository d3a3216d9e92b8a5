import { FAMILY_NAMES, type Family, familyOf, type Ip } from '../lib/ip.ts';
import type { Claimant } from './claimant.ts';
import type { Pool, PoolPlace, PoolPosition, Range } from './pools.ts';
import type { Refusal } from './types.ts';

/** A Service with the addresses that it has. */
export type Holding = { readonly claimant: Claimant; readonly current: readonly PoolPosition[] };

/**
 * Keeps `max_per_namespace`: how many addresses the Services of each namespace have of a pool. An address that several of them
 * share counts once, and so does a DHCP lease that a Service waits for. Counts only when a Service needs an address of such a pool.
 */
export class Quotas {
  readonly #holdings: () => Iterable<Holding>;
  readonly #formerPoolOf: (ip: Ip) => Pool | undefined;
  /** For each pool, family and namespace, how many Services have each address. */
  #counted: Map<string, Map<Ip, number>> | undefined;

  /** For each pool and namespace, how many Services wait for a lease. */
  readonly #leasing = new Map<string, number>();

  /** `holdings`: all Services with an address, before any of them chooses a new one. */
  constructor(holdings: () => Iterable<Holding>, formerPoolOf: (ip: Ip) => Pool | undefined) {
    this.#formerPoolOf = formerPoolOf;
    this.#holdings = holdings;
  }

  /**
   * Why the quota does not allow the Service `place`; undefined when it does. `leaving`: addresses that the Service gives up
   * for it. `picks`: other addresses that it gets now.
   */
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

  /** The same for an address that a DHCP server has yet to choose. */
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

  /** The Service gets `picks` and gives up `leaving`. */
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
