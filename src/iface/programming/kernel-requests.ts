import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import type { Effect, Program, Target } from '../layer2/layer2-types.ts';
import type { KernelAddress } from '../types.ts';
import { isAltered, mustBeReadded } from './address-request.ts';
import { type Adopted, KernelAddresses } from './kernel-addresses.ts';
import { retryAfterRefusal } from './kernel-backoff.ts';

type Refused = {
  readonly address: Adopted;
  readonly attempts: number;
  /** NEVER while lbd asks for the removal again. */
  at: Instant;
};

/**
 * Knows lbd's addresses in the kernel, and collects the requests of one step. Each request that may create an address has a
 * deadline (safety rule 2): after a freeze, another host may own the address, so lbd has to probe first.
 */
export class KernelRequests {
  readonly #present = new KernelAddresses();
  /** Removals that no notification has confirmed yet; bounded by the addresses that were there. */
  readonly #leaving = new Map<AddressKey, Adopted>();
  /** Removals that the kernel refused; bounded likewise. */
  readonly #refused = new Map<AddressKey, Refused>();
  #removals: Program[] = [];
  #creations: Program[] = [];
  #deadline: Instant = NEVER;

  get(ip: Ip, target: Target): Adopted | undefined {
    return this.#present.get(ip, target);
  }

  placesOf(ip: Ip): readonly Adopted[] {
    return this.#present.ofIp(ip);
  }

  has(ip: Ip): boolean {
    return this.#present.ofIp(ip).length > 0;
  }

  all(): readonly Adopted[] {
    return this.#present.all();
  }

  /** The kernel has answered an addition. It ran after all removals that lbd had asked for, so the address is there. */
  appeared(address: Adopted): void {
    this.#leaving.delete(placeKey(address.ip, address));
    this.#refused.delete(placeKey(address.ip, address));
    this.#present.set(address);
  }

  /** The kernel has answered a renewal. A removal that lbd asked for may follow it, so a pending removal counts more. */
  renewed(address: Adopted): void {
    if (!this.#isLeaving(address)) this.#present.set(address);
  }

  /**
   * A notification says that the address is there. It may be older than a removal that lbd asked for, so a pending removal
   * counts more.
   */
  noticed(address: KernelAddress, now: Instant): void {
    const { ip, ifIndex, prefixLength, validSeconds } = address;
    if (this.#isLeaving(address)) return;
    const validUntil = after(now, validSeconds * 1000);
    this.#present.set({
      ip,
      ifIndex,
      prefixLength,
      validUntil,
      isAltered: isAltered(address),
      mustBeReadded: mustBeReadded(address),
    });
  }

  #isLeaving(address: Target & { readonly ip: Ip }): boolean {
    return this.#leaving.size > 0 && this.#leaving.has(placeKey(address.ip, address));
  }

  /** The kernel says that the address is gone. */
  vanished(ip: Ip, target: Target): void {
    this.#leaving.delete(placeKey(ip, target));
    this.#refused.delete(placeKey(ip, target));
    this.#present.delete(ip, target);
  }

  /** The kernel refused a removal. lbd asks again, with longer and longer pauses. */
  kept(ip: Ip, target: Target, now: Instant): void {
    const key = placeKey(ip, target);
    const address = this.#leaving.get(key);
    this.#leaving.delete(key);
    if (address === undefined) return;
    const attempts = (this.#refused.get(key)?.attempts ?? 0) + 1;
    const at = retryAfterRefusal(attempts, now);
    this.#refused.set(key, { address, attempts, at });
  }

  /** Returns the addresses whose removal to ask for again now. They count as present again. */
  takeKept(now: Instant): readonly Adopted[] {
    const due = [...this.#refused.values()].filter(({ at }) => at <= now);
    for (const refused of due) {
      refused.at = NEVER;
      this.#present.set(refused.address);
    }
    return due.map(({ address }) => address);
  }

  /** When `takeKept()` next returns something. */
  get keptUntil(): Instant {
    let first: Instant = NEVER;
    for (const { at } of this.#refused.values()) first = earliest(first, at);
    return first;
  }

  /** `add` fails when the address exists, `renew` does not. Neither is sent after `deadline`. */
  create(op: 'add' | 'renew', ip: Ip, target: Target, lifetimeMs: number, deadline: Instant): void {
    const { ifIndex, prefixLength } = target;
    this.#creations.push({ op, ip, ifIndex, prefixLength, lifetimeMs });
    this.#deadline = earliest(this.#deadline, deadline);
  }

  /** Asks for the removal, if the kernel has the address. */
  remove(ip: Ip, target: Target): void {
    const address = this.#present.get(ip, target);
    if (address === undefined) return;
    this.#present.delete(ip, target);
    this.#leaving.set(placeKey(ip, target), address);
    const { ifIndex, prefixLength } = target;
    this.#removals.push({ op: 'remove', ip, ifIndex, prefixLength, lifetimeMs: 0 });
  }

  removeAllOf(ip: Ip): void {
    for (const place of this.#present.ofIp(ip)) this.remove(ip, place);
  }

  /** The requests of this step. Removals first: an address that moves must not be in two places. */
  take(): readonly Effect[] {
    const batches: Effect[] = [];
    if (this.#removals.length > 0) {
      batches.push({ kind: 'program', requests: this.#removals, deadline: undefined });
    }
    if (this.#creations.length > 0) {
      const deadline = this.#deadline === NEVER ? undefined : this.#deadline;
      batches.push({ kind: 'program', requests: this.#creations, deadline });
    }
    this.#removals = [];
    this.#creations = [];
    this.#deadline = NEVER;
    return batches;
  }
}

function placeKey(ip: Ip, { ifIndex, prefixLength }: Target): AddressKey {
  return addressKey({ ip, ifIndex, prefixLength });
}
