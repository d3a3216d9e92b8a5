import type { LostRoute } from '../../iface/host/default-route-memory.ts';
import type { NicFault } from '../../iface/host/nic-health.ts';
import { IFF_UP } from '../../iface/netlink/netlink-constants.ts';
import type { Link } from '../../iface/types.ts';
import { formatPrefix } from '../../lib/ip.ts';
import type { Problem } from '../types.ts';
import { problem } from './problem.ts';

/** The problem for a NIC that should carry VIPs but is down, has no carrier or has no IP address. */
export function nicProblem(fault: NicFault, link: Pick<Link, 'flags'> | undefined): Problem {
  const { kind, name: nic, subnets, lostAddress } = fault;
  const where = subnets.length === 0 ? 'on it' : `in ${subnets.map(formatPrefix).join(' and ')}`;
  const consequence = `this host cannot serve VIPs ${where}`;
  if (kind === 'no-address') {
    const text = `${missingAddressText(nic, lostAddress)}: ${consequence}`;
    return problem('nic-without-address', text, { nic, address: lostAddress ?? '' });
  }
  const isAdminUp = ((link?.flags ?? 0) & IFF_UP) !== 0;
  return isAdminUp
    ? problem('nic-without-carrier', `${nic} has no carrier: ${consequence}`, { nic })
    : problem('nic-down', `${nic} is down: ${consequence}`, { nic });
}

export function missingAddressText(nic: string, lostAddress: string | undefined): string {
  return lostAddress === undefined ? `${nic} has no IP address` : `${nic} lost its IP address ${lostAddress}`;
}

export function lostRouteProblem({ gateway }: LostRoute, link: Pick<Link, 'name'> | undefined): Problem {
  const nic = link?.name ?? '';
  const text = `${nic} lost its default route via ${gateway}: this host cannot reply to clients behind that router`;
  return problem('default-route-lost', text, { nic, gateway });
}
