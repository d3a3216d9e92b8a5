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
  /** When to retry the removal; `NEVER` while a retry is in flight. */
  at: Instant;
};

/**
 * Tracks the layer 2 VIPs in the kernel, and collects the requests for one event. A request that can create an address has a deadline
 * (safety rule 2), because another host may acquire the VIP while this process is stalled.
 */
export class KernelRequests {
  readonly #present = new KernelAddresses();
  /** Removals that no notification has confirmed yet. Bounded by the addresses that were in the kernel. */
  readonly #leaving = new Map<AddressKey, Adopted>();
  /** Removals that the kernel rejected. Bounded by the addresses that were in the kernel. */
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

  /** Records a successful add. The kernel ran it after all earlier removals, so the address exists. */
  appeared(address: Adopted): void {
    this.#leaving.delete(placeKey(address.ip, address));
    this.#refused.delete(placeKey(address.ip, address));
    this.#present.set(address);
  }

  /** Records a successful renewal, unless a removal is pending, which the kernel may run afterwards. */
  renewed(address: Adopted): void {
    if (!this.#isLeaving(address)) this.#present.set(address);
  }

  /** Records an address notification, unless a removal is pending, which may be newer than the notification. */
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

  /** Records that the kernel no longer has the address. */
  vanished(ip: Ip, target: Target): void {
    this.#leaving.delete(placeKey(ip, target));
    this.#refused.delete(placeKey(ip, target));
    this.#present.delete(ip, target);
  }

  /** Schedules a retry, with exponential backoff, of a removal that the kernel rejected. */
  kept(ip: Ip, target: Target, now: Instant): void {
    const key = placeKey(ip, target);
    const address = this.#leaving.get(key);
    this.#leaving.delete(key);
    if (address === undefined) return;
    const attempts = (this.#refused.get(key)?.attempts ?? 0) + 1;
    const at = retryAfterRefusal(attempts, now);
    this.#refused.set(key, { address, attempts, at });
  }

  /** Returns the addresses whose removal is due for a retry, and marks them as present again. */
  takeKept(now: Instant): readonly Adopted[] {
    const due = [...this.#refused.values()].filter(({ at }) => at <= now);
    for (const refused of due) {
      refused.at = NEVER;
      this.#present.set(refused.address);
    }
    return due.map(({ address }) => address);
  }

  /** When the next rejected removal is due for a retry. */
  get keptUntil(): Instant {
    let first: Instant = NEVER;
    for (const { at } of this.#refused.values()) first = earliest(first, at);
    return first;
  }

  /** Queues an `add`, which fails if the address exists, or a `renew`, which does not. Neither is sent after `deadline`. */
  create(op: 'add' | 'renew', ip: Ip, target: Target, lifetimeMs: number, deadline: Instant): void {
    const { ifIndex, prefixLength } = target;
    this.#creations.push({ op, ip, ifIndex, prefixLength, lifetimeMs });
    this.#deadline = earliest(this.#deadline, deadline);
  }

  /** Queues the removal of the address, if the kernel has it. */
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

  /** Returns the queued requests. Removals come first, so that a moving VIP is never on two NICs. */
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
