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
} from '../host/nic-selection.ts';
import type { IfIndex } from '../types.ts';
import type { Target } from './layer2-types.ts';

/** A place in the kernel for an address, or why there is none on this host. */
export type NicPlacement =
  | { readonly kind: 'target'; readonly target: Target }
  | Extract<NicSelection, { readonly reason: string }>;

/** Finds the NIC for each address on the host as it is now, and remembers it until the host changes. */
export class NicAssignment {
  #host: HostView = EMPTY_HOST;
  #selections = new Map<Ip, NicSelection>();

  get host(): HostView {
    return this.#host;
  }

  /** Returns the NICs that came up or have another MAC since, or undefined when nothing changed that matters. */
  replace(host: HostView): readonly IfIndex[] | undefined {
    if (host.signature === this.#host.signature) return undefined;
    const renewed = this.#host.nics.flatMap(({ ifIndex, up, mac }) => {
      const now = host.nics.find((other) => other.ifIndex === ifIndex);
      return now?.up === true && !(up && now.mac === mac) ? [ifIndex] : [];
    });
    this.#host = host;
    this.#selections = new Map();
    return renewed;
  }

  select(ip: Ip): NicSelection {
    const known = this.#selections.get(ip);
    if (known !== undefined) return known;
    const selection = selectNic(ip, this.#host);
    this.#selections.set(ip, selection);
    return selection;
  }

  nicOf(ip: Ip): IfIndex | undefined {
    return nicOf(this.select(ip));
  }

  /** Forgets the NICs of all other addresses. */
  keepOnly(isWanted: (ip: Ip) => boolean): void {
    for (const ip of this.#selections.keys()) if (!isWanted(ip)) this.#selections.delete(ip);
  }

  /** Where `ip` belongs. An address that is held on `heldOn` stays there unless another NIC is better. */
  of(ip: Ip, prefix: 'host' | 'subnet', heldOn: IfIndex | undefined): NicPlacement {
    const chosen = this.select(ip);
    const selection = heldOn === undefined ? chosen : stayOnNic(ip, this.#host, heldOn, chosen);
    if (selection.kind !== 'nic') return selection;
    // Cilium would take the anchor of a /32 as its SNAT source (ADR 11).
    const isOfSubnet = prefix === 'subnet' || (this.#host.isCiliumNode === true && familyOf(ip) === 'v4');
    if (isOfSubnet && selection.nic.displaced?.includes(selection.subnet) === true) {
      const { nic, subnet } = selection;
      return {
        kind: 'none',
        reason: `lbd removes its VIP from ${nic.name} until the host's own address in ${formatPrefix(subnet)} is the primary one`,
      };
    }
    const prefixLength = isOfSubnet ? selection.subnet.length : FAMILY_BITS[familyOf(ip)];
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
 * Whether the kernel counts the address as one more of the host's subnet. Without the host's own address it would become
 * the primary one. The host's own address would then come back as a secondary one without a route.
 */
export function isSecondary(ip: Ip, { prefixLength }: Target): boolean {
  return familyOf(ip) === 'v4' && prefixLength < FAMILY_BITS.v4;
}

/**
 * Whether the VIP goes from beside the anchor to the host's subnet on the same NIC, or back. The kernel allows both places at
 * once, so the VIP can answer throughout. A NIC has an IPv6 address only once.
 */
export function canOverlap(ip: Ip, from: Target, to: Target): boolean {
  return from.ifIndex === to.ifIndex && isSecondary(ip, from) !== isSecondary(ip, to);
}
