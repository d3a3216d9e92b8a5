/**
 * The kernel echoes each renewal of a VIP as a notification, which costs more to read than the renewal did to send. So lbd marks
 * renewals that change nothing in its cache with `QUIET_SEQUENCE`, and the notification socket's filter drops their echoes.
 *
 * Such a renewal does change something if another program has just deleted or edited the VIP. That program's notification is then
 * the last one about the VIP, and would leave the cache wrong. `QuietRenewals` detects this case, which calls for a dump.
 */

import { familyOf } from '../../../lib/ip.ts';
import { type AddressKey, addressKey, type KernelState } from '../../host/observed.ts';
import type { NetlinkMessage } from '../../netlink/netlink-codec.ts';
import { isAddressRequest } from '../../netlink/netlink-requests.ts';
import type { KernelRequest } from '../../types.ts';

/** Whether the echo of this request would only repeat what the cache has. Those of IPv6 come from a kernel worker, without a mark. */
export function isPlainRenewal(request: KernelRequest, addresses: KernelState['addresses']): boolean {
  if (!isAddressRequest(request) || request.kind !== 'replace' || familyOf(request.ip) !== 'v4') return false;
  const cached = addresses.get(addressKey(request));
  if (cached === undefined || cached.hasLostProtocolTag || cached.hasLostRoute) return false;
  return (
    cached.protocol === request.protocol &&
    cached.validSeconds === request.validSeconds &&
    cached.preferredSeconds === request.preferredSeconds
  );
}

export class QuietRenewals {
  /** The addresses with a notification since `begin()`; undefined while no quiet renewals are in flight. */
  #notified: Set<AddressKey> | undefined;

  begin(): void {
    this.#notified = new Set();
  }

  /** `isOwn`: lbd caused the notification. Then only a removal counts, which may be from earlier in the same batch. */
  onNotification(message: NetlinkMessage, isOwn: boolean): void {
    if (message.kind !== 'address' || (isOwn && message.event === 'new')) return;
    this.#notified?.add(addressKey(message.address));
  }

  /** Returns whether a notification crossed one of the renewals. Read all queued notifications first. */
  end(renewals: readonly KernelRequest[]): boolean {
    const notified = this.#notified;
    this.#notified = undefined;
    if (notified === undefined || notified.size === 0) return false;
    return renewals.some((request) => isAddressRequest(request) && notified.has(addressKey(request)));
  }
}
