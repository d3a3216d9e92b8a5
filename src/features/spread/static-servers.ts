/**
 * Chooses the server to which this host sends the connections of each active-active `[[address]]`.
 *
 * Another host's server helps programs on this host, and clients while the owner does not know of the failure yet. If the owner's own
 * server fails, the VIP still moves: only the checked port is forwarded, so the others would stay dead, such as RKE2's 9345 or DNS over UDP.
 */

import type { StaticAddressConfig } from '../../config/types.ts';
import type { MemberName } from '../../election/types.ts';
import { type HostView, selectNic } from '../../iface/host/nic-selection.ts';
import { sourceAddressFor } from '../../iface/host/own-address.ts';
import type { Ip } from '../../lib/ip.ts';
import { hashText } from '../../placement/rendezvous.ts';
import type { AddressCheckState } from '../../placement/types.ts';
import type { ServedAddress } from './nft/server-table.ts';
import type { SpreadAddress } from './spread-plan.ts';
import { spreadStatics } from './spread-ports.ts';

type StaticsConfig = { readonly addresses?: readonly StaticAddressConfig[] };
type CheckStates = ReadonlyMap<string, AddressCheckState>;

/** Picks the DNAT target of each active-active `[[address]]`. That is the local server if it is healthy, and otherwise another host's. */
export function serversOf(
  config: StaticsConfig,
  self: MemberName,
  host: HostView,
  states: CheckStates,
  spreadAddresses: ReadonlyMap<Ip, Pick<SpreadAddress, 'eligible' | 'hosts'>>,
): readonly ServedAddress[] {
  return spreadStatics(config).flatMap(({ name, ips, port }) =>
    ips.flatMap((ip) => {
      const selection = selectNic(ip, host);
      const localIp = selection.kind === 'nic' ? sourceAddressFor(host, selection.nic, ip) : undefined;
      if (localIp === undefined) return [];
      const { eligible, hosts } = spreadAddresses.get(ip) ?? NO_HOSTS;
      const others = hosts.flatMap((each) =>
        each.ip !== undefined && eligible.has(each.name) ? [each.ip] : [],
      );
      const other = others.sort()[hashText(self) % others.length];
      return [{ ip, port, localIp, server: states.get(name) === 'able' ? localIp : (other ?? localIp) }];
    }),
  );
}

const NO_HOSTS = { eligible: new Set<MemberName>(), hosts: [] };
