import type { NicFault } from '../../iface/host/nic-health.ts';
import { IFF_UP } from '../../iface/netlink/netlink-constants.ts';
import type { Link } from '../../iface/types.ts';
import { formatPrefix } from '../../lib/ip.ts';
import type { Problem } from '../types.ts';
import { problem } from './problems/problem.ts';

/** The problem for a NIC that should carry VIPs but is down, has no carrier or has no IP address. */
export function nicProblem(fault: NicFault, link: Pick<Link, 'flags'> | undefined): Problem {
  const { kind, name: nic, subnets, lostAddress } = fault;
  const where = subnets.length === 0 ? 'on it' : `in ${subnets.map(formatPrefix).join(' and ')}`;
  if (kind === 'no-address') {
    const variant = lostAddress === undefined ? 'none' : 'lost';
    return problem('nic-without-address', { variant, nic, address: lostAddress ?? '', where });
  }
  const isAdminUp = ((link?.flags ?? 0) & IFF_UP) !== 0;
  return problem(isAdminUp ? 'nic-without-carrier' : 'nic-down', { nic, where });
}
