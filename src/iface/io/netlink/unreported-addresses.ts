import { familyOf } from '../../../lib/ip.ts';
import { type AddressKey, addressKey, type Observed } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isAddressRequest } from '../../netlink/netlink-requests.ts';
import type { KernelAddress, KernelRequest } from '../../types.ts';

type RequestResult = { readonly ok: boolean; readonly request: KernelRequest };

/**
 * Tracks IPv6 addresses that the kernel has acknowledged but not yet sent a notification for. A kernel worker sends it later
 * (addrconf_dad_work in net/ipv6/addrconf.c), which takes milliseconds on a busy host.
 */
export class UnreportedAddresses {
  /** How often each address was reported as removed since `begin()`. Undefined outside a batch, or after a full dump. */
  #removalCounts: Map<AddressKey, number> | undefined;

  /** Call before sending a batch of requests. */
  begin(): void {
    this.#removalCounts = new Map();
  }

  onNotification(message: NetlinkMessage): void {
    if (this.#removalCounts === undefined || message.kind !== 'address' || message.event === 'new') return;
    const key = addressKey(message.address);
    this.#removalCounts.set(key, (this.#removalCounts.get(key) ?? 0) + 1);
  }

  /** Call after a full dump, which is authoritative: an address that it lacks does not exist. */
  onFullDump(): void {
    this.#removalCounts = undefined;
  }

  /** Returns the acknowledged addresses that `reported` lacks. `outcomes` has all results since `begin()`, in request order. */
  end(outcomes: readonly RequestResult[], reported: Observed['addresses']): readonly KernelAddress[] {
    const removalCounts = this.#removalCounts;
    this.#removalCounts = undefined;
    if (removalCounts === undefined) return [];
    const requestedRemovals = new Map<AddressKey, number>();
    const unreported = new Map<AddressKey, KernelAddress>();
    for (const { ok, request } of outcomes) {
      if (!ok || !isAddressRequest(request) || familyOf(request.ip) !== 'v6') continue;
      const key = addressKey(request);
      unreported.delete(key);
      if (request.kind === 'delete') {
        requestedRemovals.set(key, (requestedRemovals.get(key) ?? 0) + 1);
        continue;
      }
      const { ifIndex, ip, prefixLength, scope, flags, protocol, preferredSeconds, validSeconds } = request;
      const address = { ifIndex, ip, prefixLength, scope, flags, protocol, preferredSeconds, validSeconds };
      if (!reported.has(key)) unreported.set(key, address);
    }
    // If an address was removed more often than lbd requested, another program has removed it again.
    return [...unreported]
      .filter(([key]) => (removalCounts.get(key) ?? 0) <= (requestedRemovals.get(key) ?? 0))
      .map(([, address]) => address);
  }
}
