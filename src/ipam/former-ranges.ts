/**
 * Tracks ranges that were removed from a pool but still contain VIPs. Those VIPs keep the pool's settings, but no new VIP is assigned
 * there. If another pool now covers a range, that pool wins. A deleted pool's range has no effect until a pool of that name exists
 * again.
 *
 * A host learns these ranges from its earlier configurations, and from Service statuses, where the allocator records them
 * (`lib/allocated-message.ts`). Anyone who can write a status could forge a range to get an IP advertised. The allocator removes unknown
 * ranges at once, so a host trusts a range from a status only after a delay, or if the range was already there at startup.
 */

import type { NamedRange, PoolConfig } from '../config/types.ts';
import type { Service } from '../kube/types.ts';
import type { SourceSpan } from '../lib/allocated-message.ts';
import { type Ip, overlapFinder, rangeContains } from '../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import { PoolSpans } from './pool-spans.ts';
import { recordedSource } from './status-records.ts';

/** The most removed pool ranges that lbd remembers. Beyond that, the VIPs in the highest ranges lose their former pool's settings. */
export const MAX_FORMER_RANGES = 1_024;
/** How long a pool range must stay in a Service's status before hosts trust it. The allocator removes a forged one much sooner. */
export const TRUST_AFTER_MS = 10_000;

/** A VIP that lbd serves although it is outside all pools. */
export type OutOfPoolVip = { readonly ip: Ip; readonly service: Service };

export type FormerRangeInputs = {
  readonly outOfPool: readonly OutOfPoolVip[];
  /** The Services were listed from the API server. False while they come from the cache file, which may lack some. */
  readonly isListed: boolean;
  /** True if another host is the allocator and this host sees its status writes. Only then is a forged pool range sure to disappear. */
  readonly canSeeAllocator: boolean;
  readonly now: Instant;
};

export class FormerRanges {
  #pools: readonly PoolConfig[] = [];
  #currentRanges = PoolSpans.of([]);
  #formerRanges = PoolSpans.of([]);
  /** When this host first saw each Service whose status names an unknown pool range. The range is trusted after a delay. */
  #untrustedSince: ReadonlyMap<Service, Instant> = new Map();
  #hasServiceList = false;
  #renamedPools: ReadonlyMap<string, string> = new Map();

  /** `saved` has the current and the removed pool ranges from before a restart, as `saved()` returned them. */
  constructor(
    pools: readonly PoolConfig[],
    saved: { readonly current: readonly NamedRange[]; readonly former: readonly NamedRange[] } | undefined,
  ) {
    this.#currentRanges = spansOf(saved?.current ?? []);
    this.#formerRanges = PoolSpans.of(saved?.former ?? []);
    this.setPools(pools);
  }

  /** The ranges that were removed from a pool but still contain VIPs. The same array is returned while they are unchanged. */
  get list(): readonly NamedRange[] {
    return this.#formerRanges.list;
  }

  saved() {
    return { current: this.#currentRanges.list, former: this.#formerRanges.list };
  }

  /** Returns the current or former range that contains the address. */
  spanOf(ip: Ip): SourceSpan | undefined {
    const former = this.#formerRanges.at(ip);
    return this.#currentRanges.at(ip) ?? (former && { ...former, isFormer: true });
  }

  /** Whether the last configuration change renamed pool `from` to `to`. */
  isRenamed(from: string, to: string): boolean {
    return this.#renamedPools.get(from) === to;
  }

  /** Applies a new configuration. Every range that it removes is remembered until `observe()` finds no VIP in it. */
  setPools(pools: readonly PoolConfig[]): void {
    const current = PoolSpans.ofPools(pools);
    const renamedPools = findRenamedPools(this.#currentRanges.list, pools);
    const renamed = this.#currentRanges
      .overlay(this.#formerRanges)
      .list.map((span) => ({ ...span, pool: renamedPools.get(span.pool) ?? span.pool }));
    this.#renamedPools = renamedPools;
    this.#pools = pools;
    this.#currentRanges = current;
    this.#setFormerRanges(PoolSpans.of(renamed));
  }

  observe({ outOfPool, isListed, canSeeAllocator, now }: FormerRangeInputs): void {
    const isFirstList = isListed && !this.#hasServiceList;
    const poolNames = new Set(this.#pools.map(({ name }) => name));
    const untrustedSince = new Map<Service, Instant>();
    const newer: NamedRange[] = [];
    const missing: NamedRange[] = [];
    for (const { ip, service } of outOfPool) {
      const formerSpan = this.#formerRanges.at(ip);
      if (formerSpan !== undefined && !isFirstList) continue;
      const recorded = recordedSpanOf(service, ip);
      if (recorded === undefined || recorded.pool === formerSpan?.pool) continue;
      const since = this.#untrustedSince.get(service) ?? now;
      // At startup, trust the pool range in the Service's status over the one on disk. The pools may have changed while lbd was down.
      if (isFirstList && poolNames.has(recorded.pool)) newer.push(recorded);
      else if (!this.#hasServiceList || (canSeeAllocator && now >= after(since, TRUST_AFTER_MS)))
        missing.push(recorded);
      else if (canSeeAllocator) untrustedSince.set(service, since);
    }
    this.#untrustedSince = untrustedSince;
    this.#hasServiceList ||= isListed;
    const all =
      newer.length + missing.length === 0
        ? this.#formerRanges
        : spansOf(newer).overlay(this.#formerRanges).overlay(spansOf(missing)).without(this.#currentRanges);
    const used = new Set(outOfPool.map(({ ip }) => all.at(ip)));
    this.#setFormerRanges(isListed ? PoolSpans.of(all.list.filter((span) => used.has(span))) : all);
  }

  /** Returns when `observe()` must run again: the next time that a pool range in a Service's status becomes old enough to trust. */
  deadline(): Instant {
    return this.#untrustedSince
      .values()
      .reduce((at, since) => earliest(at, after(since, TRUST_AFTER_MS)), NEVER);
  }

  #setFormerRanges(spans: PoolSpans): void {
    const former = PoolSpans.of(spans.without(this.#currentRanges).list.slice(0, MAX_FORMER_RANGES));
    if (JSON.stringify(former.list) !== JSON.stringify(this.list)) this.#formerRanges = former;
  }
}

/** Returns the pool range that the Service's status records for this VIP. */
export function recordedSpanOf(service: Service, ip: Ip): NamedRange | undefined {
  return recordedSource(service).spans.find((span) => rangeContains(span, ip));
}

/** Builds a set of pool ranges. Removes duplicates first, because the statuses of thousands of Services name the same range. */
function spansOf(recorded: readonly NamedRange[]): PoolSpans {
  return PoolSpans.of([...new Map(recorded.map((span) => [JSON.stringify(span), span])).values()]);
}

/** Maps old to new names. A pool counts as renamed if its name is gone and exactly one new pool overlaps its addresses. */
function findRenamedPools(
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
