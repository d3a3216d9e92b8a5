import type { NamedRange, PoolConfig } from '../config/types.ts';
import type { Service } from '../kube/types.ts';
import { type Ip, overlapFinder, rangeContains } from '../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import { PoolSpans } from './pool-spans.ts';
import { recordedSource } from './source-record.ts';

/**
 * Ranges that were removed from a pool and still contain VIPs. Those VIPs keep the pool's settings, but no Service gets a new one there.
 * A range that another pool covers belongs to that pool. That of a deleted pool has no effect until a pool has the name again.
 *
 * A host learns former ranges from its own earlier configurations, and from the allocator's record in each status (`source-record.ts`).
 * Whoever may write a status can forge that record, to have any IP routed and advertised. The allocator removes a record that it does
 * not know at once. So hosts believe only those that were there when they started, or that the allocator has left alone for a while.
 */

/** Overflow: the VIPs of the highest ranges lose their pool's settings. */
export const MAX_FORMER_RANGES = 1_024;
/** Far longer than the allocator needs to correct a status. */
export const TRUST_AFTER_MS = 10_000;

/** A VIP that lbd serves, and that is in no pool. */
export type Outlived = { readonly ip: Ip; readonly service: Service };

export type Observation = {
  readonly outlived: readonly Outlived[];
  /** The Services are from the API server. Otherwise they are from the cache, which may lack some. */
  readonly isListed: boolean;
  /** Another host is the allocator, and this host would see its corrections. */
  readonly seesAllocator: boolean;
  readonly now: Instant;
};

export class FormerRanges {
  #pools: readonly PoolConfig[] = [];
  #current = PoolSpans.of([]);
  #former = PoolSpans.of([]);
  /** Since when each version of a Service has had a record that this host does not believe yet. Bounded by the Services. */
  #doubted: ReadonlyMap<Service, Instant> = new Map();
  #wasListed = false;
  #successors: ReadonlyMap<string, string> = new Map();

  /** `saved`: the result of `saved()` in the previous run. */
  constructor(
    pools: readonly PoolConfig[],
    saved: { readonly current: readonly NamedRange[]; readonly former: readonly NamedRange[] } | undefined,
  ) {
    this.#current = spansOf(saved?.current ?? []);
    this.#former = PoolSpans.of(saved?.former ?? []);
    this.setPools(pools);
  }

  /** The same array while the ranges stay the same. */
  get list(): readonly NamedRange[] {
    return this.#former.list;
  }

  saved() {
    return { current: this.#current.list, former: this.#former.list };
  }

  /** The present or former range that contains the address. */
  spanOf(ip: Ip): NamedRange | undefined {
    return this.#current.at(ip) ?? this.#former.at(ip);
  }

  /** Whether the last change of the pools renamed one in this way. */
  isRenamed(from: string, to: string): boolean {
    return this.#successors.get(from) === to;
  }

  /** All that the pools lose counts as former, until `observe()` finds it unused. */
  setPools(pools: readonly PoolConfig[]): void {
    const current = PoolSpans.ofPools(pools);
    const successors = successorsOf(this.#current.list, pools);
    const renamed = this.#current
      .over(this.#former)
      .list.map((span) => ({ ...span, pool: successors.get(span.pool) ?? span.pool }));
    this.#successors = successors;
    this.#pools = pools;
    this.#current = current;
    this.#set(PoolSpans.of(renamed));
  }

  observe({ outlived, isListed, seesAllocator, now }: Observation): void {
    const isFirstList = isListed && !this.#wasListed;
    const names = new Set(this.#pools.map(({ name }) => name));
    const doubted = new Map<Service, Instant>();
    const newer: NamedRange[] = [];
    const missing: NamedRange[] = [];
    for (const { ip, service } of outlived) {
      const known = this.#former.at(ip);
      if (known !== undefined && !isFirstList) continue;
      const recorded = recordOf(service, ip);
      if (recorded === undefined || recorded.pool === known?.pool) continue;
      const since = this.#doubted.get(service) ?? now;
      // This host may have missed configurations while it was down.
      if (isFirstList && names.has(recorded.pool)) newer.push(recorded);
      else if (!this.#wasListed || (seesAllocator && now >= after(since, TRUST_AFTER_MS)))
        missing.push(recorded);
      else if (seesAllocator) doubted.set(service, since);
    }
    this.#doubted = doubted;
    this.#wasListed ||= isListed;
    const all =
      newer.length + missing.length === 0
        ? this.#former
        : spansOf(newer).over(this.#former).over(spansOf(missing)).without(this.#current);
    const used = new Set(outlived.map(({ ip }) => all.at(ip)));
    this.#set(isListed ? PoolSpans.of(all.list.filter((span) => used.has(span))) : all);
  }

  /** When to call `observe()` again although nothing changed. */
  deadline(): Instant {
    return this.#doubted.values().reduce((at, since) => earliest(at, after(since, TRUST_AFTER_MS)), NEVER);
  }

  #set(spans: PoolSpans): void {
    const former = PoolSpans.of(spans.without(this.#current).list.slice(0, MAX_FORMER_RANGES));
    if (JSON.stringify(former.list) !== JSON.stringify(this.list)) this.#former = former;
  }
}

/** The range of the VIP, as the status of its Service records it. */
export function recordOf(service: Service, ip: Ip): NamedRange | undefined {
  return recordedSource(service).spans.find((span) => rangeContains(span, ip));
}

/** Thousands of Services record the same range. */
function spansOf(recorded: readonly NamedRange[]): PoolSpans {
  return PoolSpans.of([...new Map(recorded.map((span) => [JSON.stringify(span), span])).values()]);
}

/** The new names of renamed pools: the old name is gone, and exactly one new pool has some of its addresses. */
function successorsOf(
  before: readonly NamedRange[],
  pools: readonly PoolConfig[],
): ReadonlyMap<string, string> {
  const old = Map.groupBy(before, ({ pool }) => pool);
  const added = pools.filter(({ name }) => !old.has(name));
  for (const { name } of pools) old.delete(name);
  return new Map(
    old.entries().flatMap(([name, spans]) => {
      const overlaps = overlapFinder(spans);
      const [only, another] = added.filter(({ ranges }) => ranges.some(overlaps));
      return only === undefined || another !== undefined ? [] : [[name, only.name] as const];
    }),
  );
}
