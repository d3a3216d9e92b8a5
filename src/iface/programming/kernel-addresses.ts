import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { NicAndPrefix } from '../layer2/layer2-types.ts';

export type KernelVip = NicAndPrefix & {
  readonly ip: Ip;
  /** When the kernel removes the address; `NEVER` if it is permanent. */
  readonly validUntil: Instant;
  /** True if another program changed a property other than the lifetime. */
  readonly isAltered?: boolean;
  /** True if the address can only be repaired by removing it and adding it again. */
  readonly mustBeReadded?: boolean;
};

/** A cache of lbd's layer 2 VIPs in the kernel, by IP. An IP usually appears once, but may have several NICs or prefix lengths. */
export class KernelAddresses {
  readonly #byIp = new Map<Ip, readonly KernelVip[]>();

  get(ip: Ip, target: NicAndPrefix): KernelVip | undefined {
    return this.ofIp(ip).find((address) => isSameTarget(address, target));
  }

  ofIp(ip: Ip): readonly KernelVip[] {
    return this.#byIp.get(ip) ?? [];
  }

  all(): readonly KernelVip[] {
    return [...this.#byIp.values()].flat();
  }

  set(address: KernelVip): void {
    const others = this.ofIp(address.ip).filter((existing) => !isSameTarget(existing, address));
    this.#byIp.set(address.ip, [...others, address]);
  }

  /** Removes an address from the cache. Returns whether it was there. */
  delete(ip: Ip, target: NicAndPrefix): boolean {
    const addresses = this.ofIp(ip);
    const others = addresses.filter((address) => !isSameTarget(address, target));
    if (others.length === 0) this.#byIp.delete(ip);
    else this.#byIp.set(ip, others);
    return others.length < addresses.length;
  }
}

export function isSameTarget(left: NicAndPrefix, right: NicAndPrefix): boolean {
  return left.ifIndex === right.ifIndex && left.prefixLength === right.prefixLength;
}
