/** Finds NICs with VIPs of Services that are not among Cilium's devices. Nothing translates the packets that arrive there. Pure. */

import type { Config } from '../../config/types.ts';
import { hostPoolAddresses, hostPoolOf } from '../../daemon/plan/host-pool.ts';
import { placeRange } from '../../iface/host/range-placement.ts';
import { isAnchor } from '../../iface/programming/anchor.ts';
import type { Link } from '../../iface/types.ts';
import { type Remark, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

type ObservedNetwork = Pick<ObservedHost, 'host' | 'links' | 'addresses'>;

/** For a node where only Cilium serves Services. These are warnings, because an error would keep the chart from upgrading lbd. */
export function checkCiliumDevices(
  config: Config,
  observed: ObservedNetwork,
  devices: readonly string[],
): readonly Remark[] {
  const names = serviceNicNames(config, observed);
  // Cilium detects a NIC only while it is up.
  return observed.host.nics
    .filter(({ name, up }) => up && names.has(name))
    .flatMap(({ name }) => checkCiliumDevice(name, observed.links, devices));
}

export function checkCiliumDevice(
  nic: string,
  links: readonly Link[],
  devices: readonly string[],
): readonly Remark[] {
  // Cilium also sees the packets of a bridge or bond if it is attached to the port on which they arrive.
  const index = links.find(({ name }) => name === nic)?.index;
  const ports = links.filter(({ master }) => master !== undefined && master === index);
  if (devices.includes(nic) || ports.some(({ name }) => devices.includes(name))) return [];
  return [
    warning(
      `${nic} is not among Cilium's devices (${devices.join(', ')}), so connections to Services fail when they arrive on ${nic}. ` +
        `List ${nic} with those in Cilium's Helm value devices, and restart its agents.`,
    ),
  ];
}

/** Includes the NICs of current VIPs, because a VIP from DHCP or an external IPAM is in no configured range. */
function serviceNicNames(
  config: Config,
  { host, links, addresses }: ObservedNetwork,
): ReadonlySet<string | undefined> {
  const ofRanges = config.pools
    .flatMap(({ ranges }) => ranges)
    .flatMap((range) => placeRange(range, host))
    .map((part) =>
      part.kind === 'network' ? part.network.nic : part.kind === 'local' ? part.nic : undefined,
    );
  const staticVips = new Set(config.addresses?.flatMap(({ ips }) => ips));
  const hostPool = hostPoolOf(config.pools);
  const ownAddresses = [...host.ownAddresses].map(([ip, nic]) => ({ ip, nic }));
  const hostVips =
    hostPool === undefined ? [] : hostPoolAddresses(hostPool, host, { addresses: ownAddresses });
  const ofVips = addresses
    .filter((address) => !isAnchor(address) && !staticVips.has(address.ip))
    .filter(({ ip }) => !host.ownAddresses.has(ip) || hostVips.includes(ip))
    .map(({ ifIndex }) => links.find(({ index }) => index === ifIndex));
  return new Set([...ofRanges, ...ofVips].map((nic) => nic?.name));
}
