import type { HostView } from '../../iface/host/nic-selection.ts';
import { IFA_F_DADFAILED, IFA_F_DEPRECATED, IFA_F_TEMPORARY } from '../../iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../iface/types.ts';
import { isUniqueLocal, networkOf } from '../../lib/host-part.ts';
import { familyOf, type Prefix, unusableReason } from '../../lib/ip.ts';

const UNSTABLE_FLAGS = IFA_F_TEMPORARY | IFA_F_DADFAILED | IFA_F_DEPRECATED;

/**
 * The host's current IPv6 prefix on the selected NICs; undefined if it has none. Prefers a global prefix to a unique local one. Picks
 * the newest, because a router may keep advertising an old prefix. Pure.
 */
export function currentPrefix(
  view: Pick<HostView, 'ownAddresses' | 'selected'>,
  addresses: Iterable<KernelAddress>,
): Prefix | undefined {
  return preferredPrefixes(view, addresses, () => false)[0];
}

/** This host's IPv6 prefixes, best first: global before ULA, then those that other hosts share (for failover), then the newest. */
export function preferredPrefixes(
  { ownAddresses, selected }: Pick<HostView, 'ownAddresses' | 'selected'>,
  addresses: Iterable<KernelAddress>,
  isShared: (network: Prefix) => boolean,
): readonly Prefix[] {
  const stableAddresses = [...addresses].filter(
    ({ ip, ifIndex, flags }) =>
      familyOf(ip) === 'v6' &&
      (flags & UNSTABLE_FLAGS) === 0 &&
      selected.v6.has(ifIndex) &&
      ownAddresses.has(ip) &&
      unusableReason(ip) === undefined,
  );
  const rank = ({ ip }: KernelAddress): number =>
    2 * Number(isUniqueLocal(ip)) + Number(!isShared(networkOf(ip)));
  stableAddresses.sort((left, right) => rank(left) - rank(right) || addedAt(right) - addedAt(left));
  return stableAddresses.map(({ ip }) => networkOf(ip));
}

function addedAt({ addedCs = 0 }: KernelAddress): number {
  return addedCs;
}
