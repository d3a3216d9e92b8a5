import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { Target } from '../layer2/layer2-types.ts';

export type Adopted = Target & {
  readonly ip: Ip;
  /** When the kernel removes the address; `NEVER` if it is permanent. */
  readonly validUntil: Instant;
  /** True if another program changed a property other than the lifetime. */
  readonly isAltered?: boolean;
  /** True if the address can only be repaired by removing it and adding it again. */
  readonly mustBeReadded?: boolean;
};

/** The kernel's addresses with lbd's tag, by IP. An IP usually appears once, but may have several NICs or prefix lengths. */
export class KernelAddresses {
  readonly #places = new Map<Ip, readonly Adopted[]>();

  get(ip: Ip, target: Target): Adopted | undefined {
    return this.ofIp(ip).find((place) => samePlace(place, target));
  }

  ofIp(ip: Ip): readonly Adopted[] {
    return this.#places.get(ip) ?? [];
  }

  all(): readonly Adopted[] {
    return [...this.#places.values()].flat();
  }

  set(address: Adopted): void {
    const others = this.ofIp(address.ip).filter((place) => !samePlace(place, address));
    this.#places.set(address.ip, [...others, address]);
  }

  /** Returns whether the address existed. */
  delete(ip: Ip, target: Target): boolean {
    const places = this.ofIp(ip);
    const others = places.filter((place) => !samePlace(place, target));
    if (others.length === 0) this.#places.delete(ip);
    else this.#places.set(ip, others);
    return others.length < places.length;
  }
}

export function samePlace(left: Target, right: Target): boolean {
  return left.ifIndex === right.ifIndex && left.prefixLength === right.prefixLength;
}
