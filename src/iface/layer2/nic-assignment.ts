import { FAMILY_BITS, familyOf, formatPrefix, type Ip } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import {
  EMPTY_HOST,
  type HostView,
  isNicUp,
  type NicSelection,
  nicOf,
  selectNic,
  stayOnNic,
  v4Subnets,
} from '../host/nic-selection.ts';
import { avoidsAnchor, CILIUM_COVER_LENGTH } from '../programming/anchor.ts';
import type { IfIndex } from '../types.ts';
import type { NicAndPrefix } from './layer2-types.ts';

/** The NIC and prefix length for a VIP, or the reason why this host has none. */
export type NicPlacement =
  | { readonly kind: 'target'; readonly target: NicAndPrefix }
  | Extract<NicSelection, { readonly reason: string }>;

/** Selects the NIC for each VIP, and caches the selection until the host's network configuration changes. */
export class NicAssignment {
  #host: HostView = EMPTY_HOST;
  #selections = new Map<Ip, NicSelection>();

  get host(): HostView {
    return this.#host;
  }

  /** Stores a new snapshot of the host's network. Returns the NICs that came up or changed their MAC, or undefined if nothing changed. */
  replace(host: HostView): readonly IfIndex[] | undefined {
    if (host.signature === this.#host.signature) return undefined;
    const nicsToReannounce = this.#host.nics.flatMap(({ ifIndex, up, mac }) => {
      const current = host.nics.find((other) => other.ifIndex === ifIndex);
      return current?.up === true && !(up && current.mac === mac) ? [ifIndex] : [];
    });
    this.#host = host;
    this.#selections = new Map();
    return nicsToReannounce;
  }

  select(ip: Ip): NicSelection {
    const cached = this.#selections.get(ip);
    if (cached !== undefined) return cached;
    const selection = selectNic(ip, this.#host);
    this.#selections.set(ip, selection);
    return selection;
  }

  nicOf(ip: Ip): IfIndex | undefined {
    return nicOf(this.select(ip));
  }

  /** Evicts the cached NIC selection of each address for which `isWanted` returns false. */
  keepOnly(isWanted: (ip: Ip) => boolean): void {
    for (const ip of this.#selections.keys()) if (!isWanted(ip)) this.#selections.delete(ip);
  }

  /** The NIC and prefix length for `ip`. A VIP that is held on `heldOn` stays there unless another NIC is a better match. */
  placementOf(ip: Ip, prefix: 'host' | 'subnet', heldOn: IfIndex | undefined): NicPlacement {
    const bestSelection = this.select(ip);
    const selection = heldOn === undefined ? bestSelection : stayOnNic(ip, this.#host, heldOn, bestSelection);
    if (selection.kind !== 'nic') return selection;
    const isV4 = familyOf(ip) === 'v4';
    if (selection.network !== undefined) {
      // The host has no address in this subnet to which the VIP could be secondary. Cilium needs SNAT only where the host has one.
      const isBehindOwn = isV4 && this.#host.isCiliumNode === true && v4Subnets(selection.nic).length > 0;
      const prefixLength = isBehindOwn ? CILIUM_COVER_LENGTH : FAMILY_BITS[familyOf(ip)];
      return { kind: 'target', target: { ifIndex: selection.nic.ifIndex, prefixLength } };
    }
    const usesSubnetPrefix = prefix === 'subnet' || (isV4 && avoidsAnchor(selection.nic, this.#host));
    if (usesSubnetPrefix && selection.nic.displacedSubnets?.includes(selection.subnet) === true) {
      const { nic, subnet } = selection;
      return {
        kind: 'none',
        reason: `lbd removes its VIP from ${nic.name} until the host's own address in ${formatPrefix(subnet)} is the primary one`,
      };
    }
    const prefixLength = usesSubnetPrefix ? selection.subnet.length : FAMILY_BITS[familyOf(ip)];
    return { kind: 'target', target: { ifIndex: selection.nic.ifIndex, prefixLength } };
  }

  isUp(ifIndex: IfIndex): boolean {
    return isNicUp(this.#host, ifIndex);
  }

  macOf(ifIndex: IfIndex): Mac | undefined {
    return this.#host.nics.find((nic) => nic.ifIndex === ifIndex)?.mac;
  }
}

/**
 * Whether the VIP is a secondary IPv4 address in the host's subnet. If the host's own address disappeared, the VIP would become
 * primary, and the host's address would come back as a secondary without a route.
 */
export function isSecondary(ip: Ip, { prefixLength }: NicAndPrefix): boolean {
  return familyOf(ip) === 'v4' && prefixLength < FAMILY_BITS.v4;
}

/** Whether the kernel can hold a VIP with both prefix lengths at once. This needs IPv4, the same NIC, and exactly one /32. */
export function canHaveBothPrefixes(ip: Ip, from: NicAndPrefix, to: NicAndPrefix): boolean {
  return from.ifIndex === to.ifIndex && isSecondary(ip, from) !== isSecondary(ip, to);
}
