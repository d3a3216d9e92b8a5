import type { StaticAddressConfig } from '../../../config/types.ts';
import type { AddressState, MemberName } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { ServedAddress } from './nft/server-table.ts';
import type { SpreadAddress } from './spread-plan.ts';
import { spreadStatics } from './spread-ports.ts';

/** Chooses the server to which this host sends the connections of each active-active `[[address]]`. */

type Configured = { readonly addresses?: readonly StaticAddressConfig[] };
type States = ReadonlyMap<string, AddressState>;

/** Connections go to this host's own server or, while its health check fails, to a healthy host's. */
export function serversOf(
  config: Configured,
  self: MemberName,
  host: HostView,
  states: States,
  spreadAddresses: ReadonlyMap<Ip, Pick<SpreadAddress, 'able' | 'hosts'>>,
): readonly ServedAddress[] {
  return spreadStatics(config).flatMap(({ name, ips, port }) =>
    ips.flatMap((ip) => {
      const selection = selectNic(ip, host);
      const here = selection.kind === 'nic' ? ownAddress(host, selection.nic, ip) : undefined;
      if (here === undefined) return [];
      const { able, hosts } = spreadAddresses.get(ip) ?? NOBODY;
      const others = hosts.flatMap((one) => (one.ip !== undefined && able.has(one.name) ? [one.ip] : []));
      const other = others.sort()[hashText(self) % others.length];
      return [{ ip, port, here, server: states.get(name) === 'able' ? here : (other ?? here) }];
    }),
  );
}

const NOBODY = { able: new Set<MemberName>(), hosts: [] };
