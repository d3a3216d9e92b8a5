import { familyOf } from '../../../lib/ip.ts';
import { type AddressKey, addressKey, type Observed } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isAddressRequest } from '../../netlink/netlink-requests.ts';
import type { KernelAddress, KernelRequest } from '../../types.ts';

type Granted = { readonly ok: boolean; readonly request: KernelRequest };

/**
 * Tracks IPv6 addresses that the kernel has acknowledged but not yet sent a notification for. A kernel worker sends it later
 * (addrconf_dad_work in net/ipv6/addrconf.c), which takes milliseconds on a busy host.
 */
export class GrantedAddresses {
  /** How often each address was reported as removed since `begin()`. Undefined outside a batch, or after a full dump. */
  #removals: Map<AddressKey, number> | undefined;

  /** Call before sending a batch of requests. */
  begin(): void {
    this.#removals = new Map();
  }

  heard(message: NetlinkMessage): void {
    if (this.#removals === undefined || message.kind !== 'address' || message.event === 'new') return;
    const key = addressKey(message.address);
    this.#removals.set(key, (this.#removals.get(key) ?? 0) + 1);
  }

  /** Call after a full dump, which is authoritative: an address that it lacks does not exist. */
  read(): void {
    this.#removals = undefined;
  }

  /** Returns the acknowledged addresses that `reported` lacks. `outcomes` has all results since `begin()`, in request order. */
  end(outcomes: readonly Granted[], known: Observed['addresses']): readonly KernelAddress[] {
    const removals = this.#removals;
    this.#removals = undefined;
    if (removals === undefined) return [];
    const asked = new Map<AddressKey, number>();
    const unreported = new Map<AddressKey, KernelAddress>();
    for (const { ok, request } of outcomes) {
      if (!ok || !isAddressRequest(request) || familyOf(request.ip) !== 'v6') continue;
      const key = addressKey(request);
      unreported.delete(key);
      if (request.kind === 'delete') {
        asked.set(key, (asked.get(key) ?? 0) + 1);
        continue;
      }
      const { ifIndex, ip, prefixLength, scope, flags, protocol, preferredSeconds, validSeconds } = request;
      const address = { ifIndex, ip, prefixLength, scope, flags, protocol, preferredSeconds, validSeconds };
      if (!known.has(key)) unreported.set(key, address);
    }
    // If an address was removed more often than lbd requested, another program has removed it again.
    return [...unreported]
      .filter(([key]) => (removals.get(key) ?? 0) <= (asked.get(key) ?? 0))
      .map(([, address]) => address);
  }
}
