import type { StaticAddressConfig } from '../../../config/types.ts';
import type { AddressState, MemberName } from '../../../election/types.ts';
import { hashText } from '../../../election/wire/rank.ts';
import { type HostView, selectNic } from '../../../iface/host/nic-selection.ts';
import { ownAddress } from '../../../iface/host/own-address.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { ServedAddress } from './nft/server-table.ts';
import type { SpreadAddress } from './spread-plan.ts';
import { spreadStatics } from './spread-ports.ts';

/** Where this host serves connections to each [[address]] that hosts share, and what it says of its own server. Pure. */

type Configured = { readonly addresses?: readonly StaticAddressConfig[] };
type States = ReadonlyMap<string, AddressState>;

/** Connections go to this host's own server, or while that fails to one that works. */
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

/** The states that other hosts hear. While others serve all connections to an address, its owner keeps it, although its own server fails. */
export function statesToAdvertise(
  config: Configured,
  states: States,
  isHeld: (ip: Ip) => boolean,
  isServedByOthers: (ip: Ip) => boolean,
): States {
  const advertised = new Map(states);
  for (const { name, ips } of spreadStatics(config)) {
    const state = states.get(name);
    const held = ips.filter(isHeld);
    if ((state === 'unable' || state === 'late') && held.length > 0 && held.every(isServedByOthers))
      advertised.set(name, 'keeps');
  }
  return advertised;
}
