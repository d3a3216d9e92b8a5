import { BlockList } from 'node:net';
import { familyOf, type Prefix } from '../../../lib/ip.ts';

/** The size of the result cache: one entry per member of the largest cluster. More senders only cause it to be cleared. */
const MAX_REMEMBERED = 4_096;

/** Filters gossip by source IP. An empty allow list accepts every sender that has the key. */
export class SourceFilter {
  readonly #list: BlockList | undefined;
  readonly #known = new Map<string, boolean>();

  constructor(allow: readonly Prefix[]) {
    if (allow.length === 0) return;
    this.#list = new BlockList();
    for (const { network, length } of allow) this.#list.addSubnet(network, length, familyName(network));
  }

  /** `address` must not have a zone suffix. */
  allows(address: string): boolean {
    if (this.#list === undefined) return true;
    const known = this.#known.get(address);
    if (known !== undefined) return known;
    if (this.#known.size >= MAX_REMEMBERED) this.#known.clear();
    const allowed = this.#list.check(address, familyName(address));
    this.#known.set(address, allowed);
    return allowed;
  }
}

function familyName(address: string): 'ipv4' | 'ipv6' {
  return familyOf(address as Prefix['network']) === 'v4' ? 'ipv4' : 'ipv6';
}
