import type { HostView } from '../../iface/host/nic-selection.ts';
import { IFA_F_DADFAILED, IFA_F_DEPRECATED, IFA_F_TEMPORARY } from '../../iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../iface/types.ts';
import { isUniqueLocal, networkOf } from '../../lib/host-part.ts';
import { familyOf, type Prefix, unusableReason } from '../../lib/ip.ts';

const NOT_LASTING = IFA_F_TEMPORARY | IFA_F_DADFAILED | IFA_F_DEPRECATED;

/**
 * The IPv6 network of the host, of those on the NICs that carry addresses: the newest global one, else the newest unique local one. A router
 * that got another prefix may go on to announce the old one. Networks in which other hosts are as well go first: one that only this host has
 * is none for Services. Undefined while there is none. Pure.
 */
export function presentNetwork(
  view: Pick<HostView, 'ownAddresses' | 'selected'>,
  addresses: Iterable<KernelAddress>,
): Prefix | undefined {
  return preferredNetworks(view, addresses, () => false)[0];
}

/** The networks that are not deprecated on this host, the present one first. */
export function preferredNetworks(
  { ownAddresses, selected }: Pick<HostView, 'ownAddresses' | 'selected'>,
  addresses: Iterable<KernelAddress>,
  isShared: (network: Prefix) => boolean,
): readonly Prefix[] {
  const own = [...addresses].filter(
    ({ ip, ifIndex, flags }) =>
      familyOf(ip) === 'v6' &&
      (flags & NOT_LASTING) === 0 &&
      selected.v6.has(ifIndex) &&
      ownAddresses.has(ip) &&
      unusableReason(ip) === undefined,
  );
  const rank = ({ ip }: KernelAddress): number =>
    2 * Number(isUniqueLocal(ip)) + Number(!isShared(networkOf(ip)));
  own.sort((left, right) => rank(left) - rank(right) || addedAt(right) - addedAt(left));
  return own.map(({ ip }) => networkOf(ip));
}

function addedAt({ addedCs = 0 }: KernelAddress): number {
  return addedCs;
}
