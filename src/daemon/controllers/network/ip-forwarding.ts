import { type HostView, interfacesInUse, nicOf, selectNic } from '../../../iface/host/nic-selection.ts';
import { type Family, familyOf, type Ip, prefixContains } from '../../../lib/ip.ts';

export type ForwardingInputs = {
  readonly host: HostView;
  /** The VIPs of Services. Read only if the sysctls differ between NICs. */
  readonly vips: () => Iterable<Ip>;
  readonly routers: readonly Ip[];
  /** The link of the routes to other nodes' pods, on which their replies arrive. */
  readonly podLink: string | undefined;
  /** Reads the sysctl `forwarding` of a link, or of `all`. */
  readonly isOn: (family: Family, link: string) => boolean;
};

/**
 * The sysctls `forwarding` on which the traffic of Services depends, by link. `all` is always among them. For IPv4, the kernel obeys the link on which a packet
 * arrives, and a network manager may turn that one off. For IPv6, it obeys only `all`.
 */
export function forwardingSysctls(family: Family, inputs: ForwardingInputs): ReadonlyMap<string, boolean> {
  const { host, routers, podLink, isOn } = inputs;
  const all = isOn(family, 'all');
  if (family === 'v6') return new Map([['all', all]]);
  const routerNics = host.nics.filter(({ subnets }) =>
    subnets.some((subnet) => routers.some((ip) => prefixContains(subnet, ip))),
  );
  const nics = [...new Set([...interfacesInUse(host), ...routerNics])];
  const podLinks = podLink === undefined ? [] : [podLink];
  const names = [...nics.map(({ name }) => name), ...podLinks];
  if (names.every((name) => isOn(family, name) === all)) return new Map([['all', all]]);
  const vips = Iterator.from(inputs.vips()).filter((ip) => familyOf(ip) === family);
  const vipNics = new Set(vips.map((ip) => nicOf(selectNic(ip, host))));
  // A routed VIP has no NIC. Its traffic comes from the BGP peers, or else from the default gateway.
  const routedNics = routerNics.length > 0 ? routerNics.map(({ ifIndex }) => ifIndex) : [...host.selected.v4];
  const used = nics.filter(
    ({ ifIndex }) => vipNics.has(ifIndex) || (vipNics.has(undefined) && routedNics.includes(ifIndex)),
  );
  return new Map(
    ['all', ...used.map(({ name }) => name), ...podLinks].map((name) => [name, isOn(family, name)]),
  );
}
