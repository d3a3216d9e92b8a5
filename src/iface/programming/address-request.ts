import { FAMILY_BITS, familyOf } from '../../lib/ip.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import type { VipRequest } from '../layer2/layer2-types.ts';
import {
  IFA_F_NODAD,
  IFA_F_NOPREFIXROUTE,
  RT_SCOPE_HOST,
  RT_SCOPE_UNIVERSE,
} from '../netlink/netlink-constants.ts';
import { type AddressRequest, type KernelAddress, LBD_PROTOCOL } from '../types.ts';
import { hasLostAnchor, peerOf } from './anchor.ts';

/** The key of a layer 2 VIP in `KernelState.addresses`. */
export function kernelKey(operation: VipRequest): AddressKey {
  const { ifIndex, ip, prefixLength } = operation;
  return addressKey({ ifIndex, ip, prefixLength, peer: peerOf(operation) });
}

const REQUEST_KINDS = { add: 'add', renew: 'replace', remove: 'delete' } as const;

/**
 * The rtnetlink request for a layer 2 VIP. It has no prefix route, because the subnet's route belongs to the host's own address.
 *
 * IPv6: kernel DAD is off, because it takes over a second and silently drops an address with a finite lifetime, and lbd has already
 * probed. The preferred lifetime is 0, so that the host never uses a VIP as a source (RFC 6724 5, rule 3).
 *
 * IPv4: the VIP is secondary (`anchor.ts`), so it is never a source. Scope `host` keeps that true even if the VIP is promoted. With
 * the subnet's prefix length, the VIP is secondary to the host's own address and must have the same scope (or EINVAL). It is then
 * deprecated, or Avahi would publish it under the host's name (avahi_interface_address_is_relevant in avahi-core/iface.c).
 */
export function toAddressRequest(operation: VipRequest): AddressRequest {
  const { ip, ifIndex, prefixLength } = operation;
  const kind = REQUEST_KINDS[operation.op];
  const peer = peerOf(operation);
  const identity = { ifIndex, ip, prefixLength, ...(peer === undefined ? {} : { peer }) };
  if (kind === 'delete') return { kind, ...identity };
  const validSeconds =
    operation.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : Math.ceil(operation.lifetimeMs / 1000);
  const v6 = familyOf(ip) === 'v6';
  const isGlobal = v6 || prefixLength < FAMILY_BITS.v4;
  return {
    kind,
    ...identity,
    scope: isGlobal ? RT_SCOPE_UNIVERSE : RT_SCOPE_HOST,
    flags: IFA_F_NOPREFIXROUTE | (v6 ? IFA_F_NODAD : 0),
    preferredSeconds: isGlobal ? 0 : validSeconds,
    validSeconds,
    protocol: LBD_PROTOCOL,
  };
}

/** Whether another program changed a VIP's protocol, flags or preferred lifetime. IPv4 flags are immutable, so they are not checked. */
export function isAltered({ ip, flags, preferredSeconds, hasLostProtocolTag }: KernelAddress): boolean {
  if (hasLostProtocolTag === true) return true;
  return familyOf(ip) === 'v6' && (preferredSeconds !== 0 || (flags & IFA_F_NOPREFIXROUTE) === 0);
}

/** Whether the VIP can only be repaired by removing it and adding it again. */
export function mustBeReadded(address: KernelAddress): boolean {
  return address.hasLostRoute === true || hasLostAnchor(address);
}
