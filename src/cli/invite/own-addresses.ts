import type { Config } from '../../config/types.ts';
import { IFA_F_DEPRECATED, IFA_F_SECONDARY, RT_SCOPE_LINK } from '../../iface/netlink/netlink-constants.ts';
import type { KernelAddress } from '../../iface/types.ts';
import { LbdError } from '../../lib/errors.ts';
import { familyOf } from '../../lib/ip.ts';
import { observeHost } from '../check/observe-host.ts';
import type { OwnAddress } from './host-values.ts';

/** Lists the IPs at which other machines can reach this host, excluding VIPs. Throws `LbdError`. */
export async function readOwnAddresses(config: Config): Promise<readonly OwnAddress[]> {
  const observed = await observeHost(config);
  if (typeof observed === 'string')
    throw new LbdError('setup.no-host', `cannot list the NICs of this host: ${observed}`);
  const { host, addresses } = observed;
  // Sort secondary and deprecated addresses last. For IPv6, the IFA_F_SECONDARY bit marks temporary addresses.
  const rank = ({ flags }: KernelAddress): number => flags & (IFA_F_SECONDARY | IFA_F_DEPRECATED);
  return addresses
    .filter(({ scope }) => scope < RT_SCOPE_LINK)
    .toSorted((left, right) => rank(left) - rank(right))
    .flatMap(({ ip, prefixLength, ifIndex }) => {
      const nic = host.ownAddresses.get(ip);
      const isOnVipNic = host.selected[familyOf(ip)].has(ifIndex);
      return nic === undefined ? [] : [{ ip, prefixLength, nic, isOnVipNic }];
    });
}
