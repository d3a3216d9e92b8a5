import { describeProtected } from '../../../ipam/protection.ts';
import type { ProtectedAddress } from '../../../ipam/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  hostPrefixOf,
  type Ip,
  ipToNumber,
  type Prefix,
  prefixContains,
  prefixesOverlap,
  prefixRange,
} from '../../../lib/ip.ts';

const MAX_CACHED_LOOKUPS = 10_000;
const NO_RANGES: readonly ProtectedAddress[] = [];

/**
 * The addresses that the cluster and this host depend on, each with its reason. A protected address is not allocated, and no route to
 * kube-lb0 covers it. The hosts' own addresses have stricter rules and are in `HostAddresses` (safety rule 5).
 */
export class ProtectedAddresses {
  /** All entries, ranges first. An address may appear several times, for different reasons. */
  readonly all: readonly ProtectedAddress[];
  readonly #ranges: readonly ProtectedAddress[];
  readonly #entriesByIp: ReadonlyMap<Ip, readonly ProtectedAddress[]>;
  /** Cache of the ranges that contain an address. Each reconciliation looks up the same free addresses. */
  readonly #rangeCache = new Map<Ip, readonly ProtectedAddress[]>();
  /** The entries for single addresses (not ranges), sorted for binary search. Built by the first call of `within()`. */
  #sortedSingles: Readonly<Record<Family, readonly NumericEntry[]>> | undefined;

  constructor(entries: Iterable<ProtectedAddress> = []) {
    const { ranges = [], single = [] } = Object.groupBy(entries, ({ prefix }) =>
      isSingle(prefix) ? 'single' : 'ranges',
    );
    this.#ranges = ranges;
    this.#entriesByIp = Map.groupBy(single, ({ prefix }) => prefix.network);
    this.all = [...ranges, ...single];
  }

  /** The entry that keeps `ip` from being allocated, skipping entries for which `isExempt` is true; undefined if there is none. */
  of(ip: Ip, isExempt: (entry: ProtectedAddress) => boolean = () => false): ProtectedAddress | undefined {
    return this.#rangesContaining(ip).find((each) => !isExempt(each)) ?? this.exactMatchOf(ip, isExempt);
  }

  #rangesContaining(ip: Ip): readonly ProtectedAddress[] {
    const cached = this.#rangeCache.get(ip);
    if (cached !== undefined) return cached;
    const entries = this.#ranges.filter(({ prefix }) => prefixContains(prefix, ip));
    if (this.#rangeCache.size >= MAX_CACHED_LOOKUPS) this.#rangeCache.clear();
    this.#rangeCache.set(ip, entries.length === 0 ? NO_RANGES : entries);
    return entries;
  }

  /** Finds why the single address `ip` must not be allocated. Ignores protected ranges, such as pod networks. */
  exactMatchOf(ip: Ip, isExempt: (entry: ProtectedAddress) => boolean): ProtectedAddress | undefined {
    return this.#entriesByIp.get(ip)?.find((each) => !isExempt(each));
  }

  /** A protected address in `prefix`, or a protected range that overlaps it; undefined if there is none. */
  within(prefix: Prefix): ProtectedAddress | undefined {
    const range = this.#ranges.find((each) => prefixesOverlap(each.prefix, prefix));
    if (range !== undefined) return range;
    this.#sortedSingles ??= { v4: this.#sortedEntries('v4'), v6: this.#sortedEntries('v6') };
    const sorted = this.#sortedSingles[familyOf(prefix.network)];
    const { first, last } = prefixRange(prefix);
    const from = ipToNumber(first);
    let [low, high] = [0, sorted.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((sorted[middle]?.value ?? from) < from) low = middle + 1;
      else high = middle;
    }
    const next = sorted[low];
    return next !== undefined && next.value <= ipToNumber(last) ? next.entry : undefined;
  }

  #sortedEntries(family: Family): readonly NumericEntry[] {
    const entries = [...this.#entriesByIp.values()].flatMap((each) => each[0] ?? []);
    const numbered = entries
      .filter(({ prefix }) => familyOf(prefix.network) === family)
      .map((entry) => ({ value: ipToNumber(entry.prefix.network), entry }));
    return numbered.sort((left, right) => (left.value < right.value ? -1 : 1));
  }
}

type NumericEntry = { readonly value: bigint; readonly entry: ProtectedAddress };

/** Builds an entry that keeps aggregate routes from covering a host's address. The address may also turn out to be a VIP. */
export function protectHostAddress(ip: Ip, host: string): ProtectedAddress {
  return { prefix: hostPrefixOf(ip), why: `an address of the host ${host}`, mayBeService: true };
}

function isSingle({ network, length }: Prefix): boolean {
  return length === FAMILY_BITS[familyOf(network)];
}

/** Describes the machine at `ip` if the cluster depends on it, such as a router. lbd must not add that address to a NIC. */
export function machineAt(entries: Pick<ProtectedAddresses, 'exactMatchOf'>, ip: Ip): string | undefined {
  const entry = entries.exactMatchOf(ip, (each) => each.mayBeService === true || each.isForwarded === true);
  return entry && describeProtected(ip, entry);
}

/** The entries that no aggregate route may cover. Omits externalIPs, and entries that turn out to be a Service's VIP. */
export function outsideAggregates(
  entries: readonly ProtectedAddress[],
  hasService: (ip: Ip) => boolean,
): readonly ProtectedAddress[] {
  return entries.filter(({ prefix, mayBeService, isForwarded }) => {
    return isForwarded !== true && !(mayBeService === true && hasService(prefix.network));
  });
}
