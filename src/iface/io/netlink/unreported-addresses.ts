import { familyOf } from '../../../lib/ip.ts';
import { type AddressKey, addressKey, type KernelState } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isAddressRequest } from '../../netlink/netlink-requests.ts';
import type { KernelAddress, KernelRequest } from '../../types.ts';

type RequestResult = { readonly ok: boolean; readonly request: KernelRequest };

/**
 * Tracks IPv6 addresses that the kernel has acknowledged but not yet sent a notification for. A kernel worker sends it later
 * (addrconf_dad_work in net/ipv6/addrconf.c), which takes milliseconds on a busy host.
 */
export class UnreportedAddresses {
  /** How often the kernel reported each address as removed during the current batch of requests. Undefined if not counting. */
  #removalCounts: Map<AddressKey, number> | undefined;

  begin(): void {
    this.#removalCounts = new Map();
  }

  onNotification(message: NetlinkMessage): void {
    if (this.#removalCounts === undefined || message.kind !== 'address' || message.event === 'new') return;
    const key = addressKey(message.address);
    this.#removalCounts.set(key, (this.#removalCounts.get(key) ?? 0) + 1);
  }

  /** Abandons tracking for the current batch of requests, because a full dump has shown exactly which addresses exist. */
  onFullDump(): void {
    this.#removalCounts = undefined;
  }

  /** Returns the IPv6 addresses that the kernel accepted in this batch (`outcomes`, in request order), but has not reported yet. */
  end(outcomes: readonly RequestResult[], reported: KernelState['addresses']): readonly KernelAddress[] {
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
    // More removal notifications than removal requests mean that another program has removed the address. Leave such addresses out.
    return [...unreported]
      .filter(([key]) => (removalCounts.get(key) ?? 0) <= (requestedRemovals.get(key) ?? 0))
      .map(([, address]) => address);
  }
}
