import { describeNeed } from '../../../ipam/free-addresses.ts';
import type { NeededAddress } from '../../../ipam/types.ts';
import {
  FAMILY_BITS,
  type Family,
  familyOf,
  type Ip,
  ipToNumber,
  type Prefix,
  prefixContains,
  prefixesOverlap,
  prefixRange,
} from '../../../lib/ip.ts';

const RANGES_KNOWN_MAX = 10_000;
const NO_RANGES: readonly NeededAddress[] = [];

/**
 * The addresses that the cluster and this host depend on, each with its reason. A protected address is not allocated, and no route to
 * kube-lb0 covers it. The hosts' own addresses have stricter rules and are in `HostAddresses` (safety rule 5).
 */
export class NeededAddresses {
  /** All entries, ranges first. An address may appear several times, for different reasons. */
  readonly all: readonly NeededAddress[];
  readonly #ranges: readonly NeededAddress[];
  readonly #single: ReadonlyMap<Ip, readonly NeededAddress[]>;
  /** Cache of the ranges that contain an address. Each reconciliation looks up the same free addresses. */
  readonly #rangesOf = new Map<Ip, readonly NeededAddress[]>();
  /** The single addresses as numbers, ascending. Built by the first call of `within()`. */
  #sorted: Readonly<Record<Family, readonly Numbered[]>> | undefined;

  constructor(found: Iterable<NeededAddress> = []) {
    const { ranges = [], single = [] } = Object.groupBy(found, ({ prefix }) =>
      isSingle(prefix) ? 'single' : 'ranges',
    );
    this.#ranges = ranges;
    this.#single = Map.groupBy(single, ({ prefix }) => prefix.network);
    this.all = [...ranges, ...single];
  }

  /** The entry that protects `ip`, ignoring exempt entries; undefined if there is none. */
  of(ip: Ip, isExempt: (need: NeededAddress) => boolean = () => false): NeededAddress | undefined {
    return this.#rangesWith(ip).find((each) => !isExempt(each)) ?? this.alone(ip, isExempt);
  }

  #rangesWith(ip: Ip): readonly NeededAddress[] {
    const known = this.#rangesOf.get(ip);
    if (known !== undefined) return known;
    const found = this.#ranges.filter(({ prefix }) => prefixContains(prefix, ip));
    if (this.#rangesOf.size >= RANGES_KNOWN_MAX) this.#rangesOf.clear();
    this.#rangesOf.set(ip, found.length === 0 ? NO_RANGES : found);
    return found;
  }

  /** Like `of()`, but ignores ranges. */
  alone(ip: Ip, isExempt: (need: NeededAddress) => boolean): NeededAddress | undefined {
    return this.#single.get(ip)?.find((each) => !isExempt(each));
  }

  /** A protected address in `prefix`, or a protected range that overlaps it; undefined if there is none. */
  within(prefix: Prefix): NeededAddress | undefined {
    const range = this.#ranges.find((each) => prefixesOverlap(each.prefix, prefix));
    if (range !== undefined) return range;
    this.#sorted ??= { v4: this.#numbered('v4'), v6: this.#numbered('v6') };
    const sorted = this.#sorted[familyOf(prefix.network)];
    const { first, last } = prefixRange(prefix);
    const from = ipToNumber(first);
    let [low, high] = [0, sorted.length];
    while (low < high) {
      const middle = (low + high) >> 1;
      if ((sorted[middle]?.value ?? from) < from) low = middle + 1;
      else high = middle;
    }
    const next = sorted[low];
    return next !== undefined && next.value <= ipToNumber(last) ? next.need : undefined;
  }

  #numbered(family: Family): readonly Numbered[] {
    const needs = [...this.#single.values()].flatMap((each) => each[0] ?? []);
    const numbered = needs
      .filter(({ prefix }) => familyOf(prefix.network) === family)
      .map((need) => ({ value: ipToNumber(need.prefix.network), need }));
    return numbered.sort((left, right) => (left.value < right.value ? -1 : 1));
  }
}

type Numbered = { readonly value: bigint; readonly need: NeededAddress };

/** Keeps a host's address out of aggregates. The address may also be a VIP that another program added to the host. */
export function needOfHost(ip: Ip, host: string): NeededAddress {
  return { prefix: alone(ip), why: `an address of the host ${host}`, mayBeService: true };
}

/** The /32 or /128 of an address. */
export function alone(ip: Ip): Prefix {
  return { network: ip, length: FAMILY_BITS[familyOf(ip)] };
}

function isSingle({ network, length }: Prefix): boolean {
  return length === FAMILY_BITS[familyOf(network)];
}

/** Describes the protected machine at `ip`, if it cannot be a Service. This host must not add that address to its NICs. */
export function machineAt(needs: Pick<NeededAddresses, 'alone'>, ip: Ip): string | undefined {
  const need = needs.alone(
    ip,
    ({ mayBeService, isForwarded }) => mayBeService === true || isForwarded === true,
  );
  return need && describeNeed(ip, need);
}

/** The protected addresses that no aggregate may cover. An entry is exempt if it may be a Service, and a Service has that VIP. */
export function outsideAggregates(
  needs: readonly NeededAddress[],
  hasService: (ip: Ip) => boolean,
): readonly NeededAddress[] {
  return needs.filter(({ prefix, mayBeService, isForwarded }) => {
    return isForwarded !== true && !(mayBeService === true && hasService(prefix.network));
  });
}
