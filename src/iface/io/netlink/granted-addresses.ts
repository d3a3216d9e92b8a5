import { familyOf } from '../../../lib/ip.ts';
import { type AddressKey, addressKey, type Observed } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isAddressRequest } from '../../netlink/netlink-requests.ts';
import type { KernelAddress, KernelRequest } from '../../types.ts';

type Granted = { readonly ok: boolean; readonly request: KernelRequest };

/**
 * Addresses that the kernel granted and has not reported yet. A worker of the kernel starts a new IPv6 address and reports
 * it some time after the answer (addrconf_dad_work, net/ipv6/addrconf.c): on a busy host, milliseconds.
 */
export class GrantedAddresses {
  /**
   * How often each was reported as gone since `begin()`; undefined when lbd asked for nothing, or has read
   * everything since.
   */
  #removals: Map<AddressKey, number> | undefined;

  /** Call it before sending requests. */
  begin(): void {
    this.#removals = new Map();
  }

  heard(message: NetlinkMessage): void {
    if (this.#removals === undefined || message.kind !== 'address' || message.event === 'new') return;
    const key = addressKey(message.address);
    this.#removals.set(key, (this.#removals.get(key) ?? 0) + 1);
  }

  /** Everything was read from the kernel: what is not there is gone. */
  read(): void {
    this.#removals = undefined;
  }

  /**
   * Returns the addresses that were granted and that `known` lacks. `outcomes` are all since `begin()`, in
   * the order of the requests.
   */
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
    // Reported as gone more often than lbd asked for: another program removed it again.
    return [...unreported]
      .filter(([key]) => (removals.get(key) ?? 0) <= (asked.get(key) ?? 0))
      .map(([, address]) => address);
  }
}
