import { FAMILY_BITS, familyOf } from '../../lib/ip.ts';
import { type AddressKey, addressKey } from '../host/observed.ts';
import type { Program } from '../layer2/layer2-types.ts';
import {
  IFA_F_NODAD,
  IFA_F_NOPREFIXROUTE,
  RT_SCOPE_HOST,
  RT_SCOPE_UNIVERSE,
} from '../netlink/netlink-constants.ts';
import { type AddressRequest, type KernelAddress, LBD_PROTOCOL } from '../types.ts';
import { hasLostAnchor, peerOf } from './anchor.ts';

/** Identifies a local address in `Observed.addresses`. */
export function kernelKey(program: Program): AddressKey {
  const { ifIndex, ip, prefixLength } = program;
  return addressKey({ ifIndex, ip, prefixLength, peer: peerOf(program) });
}

const KINDS = { add: 'add', renew: 'replace', remove: 'delete' } as const;

/**
 * The rtnetlink request for a local address. It has no prefix route, because the subnet's route belongs to the host's own
 * address.
 *
 * IPv6: no kernel DAD, which takes over a second and silently drops an address with a finite lifetime; lbd has probed
 * already. The preferred lifetime is 0, so that the host never uses a Service's address as a source (RFC 6724 5, rule 3).
 *
 * IPv4: the address is no source because it is secondary (`anchor.ts`). The scope `host` ensures that even when it takes
 * the place of the anchor. With the subnet's prefix length it is secondary to the host's own address and needs that one's
 * scope (EINVAL).
 */
export function toAddressRequest(program: Program): AddressRequest {
  const { ip, ifIndex, prefixLength } = program;
  const kind = KINDS[program.op];
  const peer = peerOf(program);
  const place = { ifIndex, ip, prefixLength, ...(peer === undefined ? {} : { peer }) };
  if (kind === 'delete') return { kind, ...place };
  const validSeconds =
    program.lifetimeMs === 0 ? Number.POSITIVE_INFINITY : Math.ceil(program.lifetimeMs / 1000);
  const v6 = familyOf(ip) === 'v6';
  const isSecondary = !v6 && prefixLength < FAMILY_BITS.v4;
  return {
    kind,
    ...place,
    scope: v6 || isSecondary ? RT_SCOPE_UNIVERSE : RT_SCOPE_HOST,
    flags: IFA_F_NOPREFIXROUTE | (v6 ? IFA_F_NODAD : 0),
    preferredSeconds: v6 ? 0 : validSeconds,
    validSeconds,
    protocol: LBD_PROTOCOL,
  };
}

/**
 * Whether another program changed what `toAddressRequest()` set, apart from the lifetime. IPv4 flags cannot change after
 * the add.
 */
export function isAltered({ ip, flags, preferredSeconds, hasLostTag }: KernelAddress): boolean {
  if (hasLostTag === true) return true;
  return familyOf(ip) === 'v6' && (preferredSeconds !== 0 || (flags & IFA_F_NOPREFIXROUTE) === 0);
}

/** Whether only removing the address and adding it anew repairs it. */
export function mustBeReadded(address: KernelAddress): boolean {
  return address.hasLostRoute === true || hasLostAnchor(address);
}
