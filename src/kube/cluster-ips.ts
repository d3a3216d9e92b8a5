import {
  FAMILY_BITS,
  type Family,
  familyOf,
  formatPrefix,
  type Ip,
  overlap,
  type Prefix,
  parseIp,
  parsePrefix,
  prefixContains,
  prefixOf,
} from '../lib/ip.ts';
import { listOf, recordOf, shortTextOf, wholeListOf } from './raw.ts';

/** The largest range of each family that API servers without ServiceCIDR objects take, or more. */
const LARGEST_RANGE: Readonly<Record<Family, number>> = { v4: 12, v6: 64 };
const MOST_RANGES = 64;
const LONGEST_ADDRESS = 64;

/**
 * The ranges from which the API server gives Services their clusterIPs. From Kubernetes 1.33 on, ServiceCIDR objects have them.
 * Before that, and for a role that may not read these objects, lbd infers them from the clusterIPs that it sees: the smallest
 * prefix with all of them is in the range, since a range is a prefix, too.
 */
export class ClusterIps {
  /** For each block that can hold a whole range: the smallest prefix with the clusterIPs in it. */
  readonly #seen = new Map<string, Prefix>();
  #serviceCidrs: readonly Prefix[] = [];
  #ranges: readonly Prefix[] = [];

  /** The same array while nothing changes. */
  get ranges(): readonly Prefix[] {
    return this.#ranges;
  }

  /** Takes a Service as the API server sent it. */
  see(service: unknown): void {
    const texts = wholeListOf(recordOf(recordOf(service)['spec'])['clusterIPs']);
    for (const text of texts.slice(0, 2)) {
      // "None" for a headless Service.
      const ip = parseIp(shortTextOf(text, LONGEST_ADDRESS) ?? '');
      if (ip !== undefined && !this.#ranges.some((range) => prefixContains(range, ip))) this.#add(ip);
    }
  }

  /** Takes the list of ServiceCIDR objects. */
  setServiceCidrs(list: unknown): void {
    const cidrs = listOf(recordOf(list)['items'], MOST_RANGES).flatMap((raw) =>
      listOf(recordOf(recordOf(raw)['spec'])['cidrs'], 2),
    );
    const ranges = cidrs.flatMap((text) => {
      const prefix = parsePrefix(shortTextOf(text, LONGEST_ADDRESS) ?? '');
      return prefix.ok ? [prefix.value] : [];
    });
    if (ranges.map(formatPrefix).join() === this.#serviceCidrs.map(formatPrefix).join()) return;
    this.#serviceCidrs = ranges;
    // An inferred prefix may span two ranges, and what lies between them.
    for (const [block, seen] of this.#seen)
      if (ranges.some((range) => overlap(range, seen))) this.#seen.delete(block);
    this.#update();
  }

  #add(ip: Ip): void {
    const block = formatPrefix(prefixOf(ip, LARGEST_RANGE[familyOf(ip)]));
    const known = this.#seen.get(block);
    if (known === undefined && this.#seen.size === MOST_RANGES) return;
    this.#seen.set(block, widened(known ?? prefixOf(ip, FAMILY_BITS[familyOf(ip)]), ip));
    this.#update();
  }

  #update(): void {
    // Another range may be newer than the list.
    this.#ranges = [...this.#serviceCidrs, ...this.#seen.values()];
  }
}

/** The smallest prefix that has all of `prefix` and `ip`. */
function widened(prefix: Prefix, ip: Ip): Prefix {
  let wider = prefix;
  while (!prefixContains(wider, ip)) wider = prefixOf(prefix.network, wider.length - 1);
  return wider;
}
