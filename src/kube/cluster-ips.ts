import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  type Prefix,
  parseIp,
  parsePrefix,
  prefixContains,
  prefixesOverlap,
  prefixOf,
} from '../lib/ip.ts';
import { fullListOf, listOf, recordOf, shortTextOf } from './raw.ts';

/** Limits how large an inferred clusterIP range can be. API servers without ServiceCIDR objects accept no larger range. */
const MIN_PREFIX_LENGTH: Readonly<Record<Family, number>> = { v4: 12, v6: 64 };
const MAX_RANGES = 64;
const MAX_ADDRESS_LENGTH = 64;

/**
 * Tracks the clusterIP ranges. From Kubernetes 1.33, ServiceCIDR objects list them. If lbd cannot read those, it infers the ranges
 * from the Services' clusterIPs. The smallest prefix that covers them always lies within the real range.
 */
export class ClusterIps {
  /** The clusterIP ranges inferred from Services. Each is the smallest prefix that covers the clusterIPs seen in one /12 or /64. */
  readonly #inferredRanges = new Map<string, Prefix>();
  #serviceCidrs: readonly Prefix[] = [];
  #ranges: readonly Prefix[] = [];

  /** The known clusterIP ranges. The same array is returned while they are unchanged. */
  get ranges(): readonly Prefix[] {
    return this.#ranges;
  }

  /** Records the clusterIPs of a raw Service object. */
  observeService(service: unknown): void {
    const texts = fullListOf(recordOf(recordOf(service)['spec'])['clusterIPs']);
    for (const text of texts.slice(0, 2)) {
      // Skip values that are not IPs: a headless Service has the clusterIP "None".
      const ip = parseIp(shortTextOf(text, MAX_ADDRESS_LENGTH) ?? '');
      if (ip !== undefined && !this.#ranges.some((range) => prefixContains(range, ip))) this.#inferFrom(ip);
    }
  }

  /** Sets the ranges from a raw list of ServiceCIDR objects. */
  setServiceCidrs(list: unknown): void {
    const cidrs = listOf(recordOf(list)['items'], MAX_RANGES).flatMap((raw) =>
      listOf(recordOf(recordOf(raw)['spec'])['cidrs'], 2),
    );
    const ranges = cidrs.flatMap((text) => {
      const prefix = parsePrefix(shortTextOf(text, MAX_ADDRESS_LENGTH) ?? '');
      return prefix.ok ? [prefix.value] : [];
    });
    if (ranges.map(formatPrefix).join() === this.#serviceCidrs.map(formatPrefix).join()) return;
    this.#serviceCidrs = ranges;
    // Drop inferred prefixes that overlap a real range, because they may span two ranges and the gap between them.
    for (const [block, inferred] of this.#inferredRanges)
      if (ranges.some((range) => prefixesOverlap(range, inferred))) this.#inferredRanges.delete(block);
    this.#rebuildRanges();
  }

  #inferFrom(ip: Ip): void {
    const block = formatPrefix(prefixOf(ip, MIN_PREFIX_LENGTH[familyOf(ip)]));
    const existing = this.#inferredRanges.get(block);
    if (existing === undefined && this.#inferredRanges.size === MAX_RANGES) return;
    this.#inferredRanges.set(block, widenToCover(existing ?? prefixOf(ip, FAMILY_BITS[familyOf(ip)]), ip));
    this.#rebuildRanges();
  }

  #rebuildRanges(): void {
    // Keep the inferred prefixes too: a range may have been added since the ServiceCIDRs were listed.
    this.#ranges = [...this.#serviceCidrs, ...this.#inferredRanges.values()];
  }
}

function widenToCover(prefix: Prefix, ip: Ip): Prefix {
  let wider = prefix;
  while (!prefixContains(wider, ip)) wider = prefixOf(prefix.network, wider.length - 1);
  return wider;
}
