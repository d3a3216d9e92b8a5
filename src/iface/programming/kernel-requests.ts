import type { Ip } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import type { Effect, NicAndPrefix, VipRequest } from '../layer2/layer2-types.ts';
import type { KernelAddress } from '../types.ts';
import { isAltered, mustBeReadded } from './address-request.ts';
import { KernelAddresses, type KernelVip } from './kernel-addresses.ts';
import { retryAtAfterFailure } from './kernel-backoff.ts';

type FailedRemoval = {
  readonly address: KernelVip;
  readonly attempts: number;
  /** When to retry the removal; `NEVER` while a retry is in flight. */
  retryAt: Instant;
};

/** Requests that can create an address, and the earliest of their deadlines. */
type Creations = { readonly requests: VipRequest[]; deadline: Instant };

/**
 * Tracks the layer 2 VIPs in the kernel, and collects the netlink requests that one step of the state machine produces. A request
 * that can create an address has a deadline (safety rule 2), because another host may acquire the VIP while this process is stalled.
 */
export class KernelRequests {
  readonly #kernelVips = new KernelAddresses();
  /** Addresses whose removal lbd has requested, but the kernel has not reported yet. */
  readonly #pendingRemovals = new Map<AddressKey, KernelVip>();
  readonly #failedRemovals = new Map<AddressKey, FailedRemoval>();
  #removals: VipRequest[] = [];
  /** Kept apart, so that the short deadline of an addition does not apply to renewals. */
  readonly #creations: Record<'add' | 'renew', Creations> = { add: noCreations(), renew: noCreations() };

  get(ip: Ip, target: NicAndPrefix): KernelVip | undefined {
    return this.#kernelVips.get(ip, target);
  }

  addressesOf(ip: Ip): readonly KernelVip[] {
    return this.#kernelVips.ofIp(ip);
  }

  has(ip: Ip): boolean {
    return this.#kernelVips.ofIp(ip).length > 0;
  }

  all(): readonly KernelVip[] {
    return this.#kernelVips.all();
  }

  /** Records that the kernel added an address. The kernel works in order, so an earlier removal of the address is no longer pending. */
  onAdded(address: KernelVip): void {
    this.#pendingRemovals.delete(targetKey(address.ip, address));
    this.#failedRemovals.delete(targetKey(address.ip, address));
    this.#kernelVips.set(address);
  }

  /** Records that the kernel renewed an address. Ignored if lbd has requested its removal, which the kernel may run afterwards. */
  onRenewed(address: KernelVip): void {
    if (!this.#isBeingRemoved(address)) this.#kernelVips.set(address);
  }

  /** Records a netlink notification that an address exists. It is ignored while lbd's removal is pending, because it may be outdated. */
  onNotified(address: KernelAddress, now: Instant): void {
    const { ip, ifIndex, prefixLength, validSeconds } = address;
    if (this.#isBeingRemoved(address)) return;
    const validUntil = after(now, validSeconds * 1000);
    this.#kernelVips.set({
      ip,
      ifIndex,
      prefixLength,
      validUntil,
      isAltered: isAltered(address),
      mustBeReadded: mustBeReadded(address),
    });
  }

  #isBeingRemoved(address: NicAndPrefix & { readonly ip: Ip }): boolean {
    return this.#pendingRemovals.size > 0 && this.#pendingRemovals.has(targetKey(address.ip, address));
  }

  onRemoved(ip: Ip, target: NicAndPrefix): void {
    this.#pendingRemovals.delete(targetKey(ip, target));
    this.#failedRemovals.delete(targetKey(ip, target));
    this.#kernelVips.delete(ip, target);
  }

  /** Schedules a retry, with exponential backoff, of a removal that the kernel rejected. */
  onRemovalFailed(ip: Ip, target: NicAndPrefix, now: Instant): void {
    const key = targetKey(ip, target);
    const address = this.#pendingRemovals.get(key);
    this.#pendingRemovals.delete(key);
    if (address === undefined) return;
    const attempts = (this.#failedRemovals.get(key)?.attempts ?? 0) + 1;
    const retryAt = retryAtAfterFailure(attempts, now);
    this.#failedRemovals.set(key, { address, attempts, retryAt });
  }

  /** Returns the addresses whose removal is due for a retry, and marks them as present again. */
  takeRemovalRetries(now: Instant): readonly KernelVip[] {
    const due = [...this.#failedRemovals.values()].filter(({ retryAt }) => retryAt <= now);
    for (const failedRemoval of due) {
      failedRemoval.retryAt = NEVER;
      this.#kernelVips.set(failedRemoval.address);
    }
    return due.map(({ address }) => address);
  }

  get nextRetryAt(): Instant {
    let earliestAt: Instant = NEVER;
    for (const { retryAt } of this.#failedRemovals.values()) earliestAt = earliest(earliestAt, retryAt);
    return earliestAt;
  }

  /** Queues a request to add or renew a VIP. Only `add` fails if the address exists. The request is not sent after `deadline`. */
  create(op: 'add' | 'renew', ip: Ip, target: NicAndPrefix, lifetimeMs: number, deadline: Instant): void {
    const { ifIndex, prefixLength } = target;
    const creations = this.#creations[op];
    creations.requests.push({ op, ip, ifIndex, prefixLength, lifetimeMs });
    creations.deadline = earliest(creations.deadline, deadline);
  }

  /** Queues the removal of the address, if the kernel has it. */
  remove(ip: Ip, target: NicAndPrefix): void {
    const address = this.#kernelVips.get(ip, target);
    if (address === undefined) return;
    this.#kernelVips.delete(ip, target);
    this.#pendingRemovals.set(targetKey(ip, target), address);
    const { ifIndex, prefixLength } = target;
    this.#removals.push({ op: 'remove', ip, ifIndex, prefixLength, lifetimeMs: 0 });
  }

  removeAllOf(ip: Ip): void {
    for (const address of this.#kernelVips.ofIp(ip)) this.remove(ip, address);
  }

  /** Returns the queued requests. Removals come first, so that a moving VIP is never on two NICs. */
  take(): readonly Effect[] {
    const batches: Effect[] = [];
    if (this.#removals.length > 0) {
      batches.push({ kind: 'program', requests: this.#removals, deadline: undefined });
    }
    this.#removals = [];
    for (const op of ['add', 'renew'] as const) {
      const { requests, deadline } = this.#creations[op];
      if (requests.length === 0) continue;
      batches.push({ kind: 'program', requests, deadline: deadline === NEVER ? undefined : deadline });
      this.#creations[op] = noCreations();
    }
    return batches;
  }
}

function noCreations(): Creations {
  return { requests: [], deadline: NEVER };
}

function targetKey(ip: Ip, { ifIndex, prefixLength }: NicAndPrefix): AddressKey {
  return addressKey({ ip, ifIndex, prefixLength });
}
