import { BlockList } from 'node:net';
import { familyOf, type Prefix } from '../../../lib/ip.ts';

/** How many source IPs have their allow-list result cached: one per member of the largest cluster. A full cache is cleared. */
const MAX_CACHE_ENTRIES = 4_096;

/** Filters gossip by source IP. An empty allow list accepts every sender that has the key. */
export class SourceFilter {
  readonly #allowList: BlockList | undefined;
  readonly #isAllowedByIp = new Map<string, boolean>();

  constructor(allow: readonly Prefix[]) {
    if (allow.length === 0) return;
    this.#allowList = new BlockList();
    for (const { network, length } of allow) this.#allowList.addSubnet(network, length, familyName(network));
  }

  /** Whether the allow list accepts this source IP, which must not have an IPv6 zone suffix. */
  allows(address: string): boolean {
    if (this.#allowList === undefined) return true;
    const cached = this.#isAllowedByIp.get(address);
    if (cached !== undefined) return cached;
    if (this.#isAllowedByIp.size >= MAX_CACHE_ENTRIES) this.#isAllowedByIp.clear();
    const allowed = this.#allowList.check(address, familyName(address));
    this.#isAllowedByIp.set(address, allowed);
    return allowed;
  }
}

function familyName(address: string): 'ipv4' | 'ipv6' {
  return familyOf(address as Prefix['network']) === 'v4' ? 'ipv4' : 'ipv6';
}
