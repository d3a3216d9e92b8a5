import { type Ip, unusableReason } from '../../lib/ip.ts';
import type { Mac } from '../../lib/mac.ts';
import type { HostView } from './nic-selection.ts';
import { sourceAddressFor } from './own-address.ts';

export type OwnAddress = {
  readonly ip: Ip;
  readonly mac: Mac;
  /** True if the host uses this address as its source in the subnet. */
  readonly isMain: boolean;
};

/** The host's own addresses on its NICs, except those that other hosts cannot use, such as link-local ones. */
export function ownAddresses(host: HostView): readonly OwnAddress[] {
  const nics = new Map(host.nics.map((nic) => [nic.name, nic]));
  return [...host.ownAddresses].flatMap(([ip, name]) => {
    const nic = nics.get(name);
    if (nic === undefined || unusableReason(ip) !== undefined) return [];
    const isMain = nic.subnets.some(({ network }) => sourceAddressFor(host, nic, network) === ip);
    return [{ ip, mac: nic.mac, isMain }];
  });
}
