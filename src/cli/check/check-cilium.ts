/** Warns where Cilium does not serve a VIP, exposes too much on it, or may mistake it for the node's own IP (see ADR 11). */

import type { Config } from '../../config/types.ts';
import { hostPoolOf } from '../../daemon/plan/host-pool.ts';
import { networkFilters } from '../../features/service-ports-only/network-filters.ts';
import type { Nic } from '../../iface/host/nic.ts';
import { interfacesInUse, v4Subnets } from '../../iface/host/nic-selection.ts';
import { placeRange } from '../../iface/host/range-placement.ts';
import { CILIUM_COVER_LENGTH, isAnchor } from '../../iface/programming/anchor.ts';
import { whatNeedsDummy } from '../../iface/routed/link-type.ts';
import { isRoutedLink } from '../../iface/routed/routed-link.ts';
import type { KernelAddress } from '../../iface/types.ts';
import type { Node } from '../../kube/types.ts';
import {
  compareIps,
  familyOf,
  formatPrefix,
  type Ip,
  type IpRange,
  type Prefix,
  prefixContains,
  prefixRange,
  rangesOverlap,
} from '../../lib/ip.ts';
import type { Result } from '../../lib/result.ts';
import { checkCiliumDevices } from './check-cilium-devices.ts';
import { checkCiliumLocalPods } from './check-cilium-local-pods.ts';
import { note, type Remark, type Section, unseen, warning } from './check-report.ts';
import type { CiliumSettings } from './cilium-settings.ts';
import type { ObservedHost } from './observe-host.ts';

const TITLE = 'Cilium';

type ObservedNetwork = Pick<ObservedHost, 'host' | 'links' | 'addresses' | 'routes'>;

/** Builds the Cilium section of `lbd check`, which is empty without Cilium. `nodes` is undefined if the API server was not queried. */
export function checkCilium(
  config: Config,
  observed: ObservedNetwork | string,
  nodes: readonly Pick<Node, 'internalIps'>[] | undefined,
  cilium: Result<CiliumSettings, string> | undefined,
  kubeProxyMode?: string,
): Section {
  if (typeof observed === 'string' || cilium === undefined) return { title: TITLE, remarks: [] };
  const { host } = observed;
  const nodeIps = (nodes ?? []).flatMap(({ internalIps }) => internalIps);
  const ownIps = nodeIps.filter((ip) => host.ownAddresses.has(ip));
  const nicRemarks = interfacesInUse(host).flatMap((nic) => {
    const nodeIpsOfNic = ownIps.filter((ip) => host.ownAddresses.get(ip) === nic.name);
    // Cilium forwards to other nodes through its "direct routing device", which by default is the NIC with the Node's IP.
    const mayBeRoutingNic = ownIps.length === 0 ? nic.subnets.length > 0 : nodeIpsOfNic.length > 0;
    const vip = lowestV6Vip(config, observed, nic);
    const hasV6NodeIp = nodes === undefined || nodeIpsOfNic.some(isV6);
    return [
      ...(mayBeRoutingNic ? checkV4SnatSource(observed, nic) : []),
      ...(mayBeRoutingNic && vip !== undefined ? [v6SnatWarning(nic)] : []),
      ...(vip === undefined || hasV6NodeIp ? [] : checkV6NodeAddress(observed, nic, vip)),
    ];
  });
  const generalNotes = [
    note(
      "Layer 2 IPv4 VIPs get the prefix length of their subnet, so that Cilium keeps the node's IP as its SNAT source.",
    ),
    note('Each move of a VIP makes Cilium reload all endpoints of both nodes.'),
  ];
  const settings = cilium.ok ? cilium.value : undefined;
  const replacesKubeProxy = settings?.replacesKubeProxy ?? kubeProxyMode === undefined;
  // A kube-proxy that still runs serves the NICs that Cilium leaves out.
  const isOnlyProxy = settings?.replacesKubeProxy === true && kubeProxyMode === undefined;
  return {
    title: TITLE,
    remarks: [
      ...generalNotes,
      ...(isOnlyProxy ? checkCiliumDevices(config, observed, settings.devices) : []),
      ...nicRemarks,
      ...checkNodePorts(config, observed, nodeIps, settings),
      ...checkClosedNics(config, observed, settings),
      ...(replacesKubeProxy ? checkCiliumLocalPods(config, observed, settings?.usesBpfHostRouting) : []),
      ...checkMasquerading(config, observed, settings),
      ...describeUnread(cilium),
    ],
  };
}

function describeUnread(cilium: Result<CiliumSettings, string>): readonly Remark[] {
  const nodePorts = 'nodePort.addresses opens all NodePorts on VIPs';
  if (!cilium.ok)
    return [
      unseen(
        `whether Cilium's devices include the VIPs' NICs, and whether its ${nodePorts}: ${cilium.error}.`,
      ),
    ];
  const { nodePortAddresses } = cilium.value;
  return nodePortAddresses.ok ? [] : [unseen(`whether Cilium's ${nodePorts}: ${nodePortAddresses.error}.`)];
}

/** Cilium's kube-proxy replacement handles a device's packets before any netfilter hook, so lbd's filter cannot hide them. */
function checkClosedNics(
  config: Config,
  observed: ObservedNetwork,
  settings: CiliumSettings | undefined,
): readonly Remark[] {
  if (settings?.replacesKubeProxy === false) return [];
  const exposed =
    settings?.usesBpfHostRouting === false ? 'NodePorts and other VIPs' : 'NodePorts, other VIPs and pods';
  return networkFilters(observed, config.pools).closedNics.map(({ name }) =>
    warning(
      `Cilium's kube-proxy replacement serves the VIPs on ${name} only if its devices include ${name}. It then also accepts packets ` +
        `there for ${exposed}, before lbd's filter sees them. Let the router forward only the VIPs' Service ports.`,
    ),
  );
}

/** The ranges that Cilium does not count as public (`initPrivatePrefixes()` in pkg/ip/ip.go), without those that hosts do not use. */
const PRIVATE_V4: readonly Prefix[] = [
  { network: '10.0.0.0' as Ip, length: 8 },
  { network: '100.64.0.0' as Ip, length: 10 },
  { network: '172.16.0.0' as Ip, length: 12 },
  { network: '192.168.0.0' as Ip, length: 16 },
];

/** BPF masquerading prefers a NIC's public address to a private one, even a secondary address (`getAddressesFromDevice()`). */
function checkMasquerading(
  { pools }: Config,
  { host }: ObservedNetwork,
  settings: CiliumSettings | undefined,
): readonly Remark[] {
  if (settings?.hasBpfMasquerading === false) return [];
  const isPrivate = (ip: Ip) => PRIVATE_V4.some((prefix) => prefixContains(prefix, ip));
  const nics = pools
    .flatMap(({ ranges }) => ranges.filter(({ first }) => !isV6(first) && !isPrivate(first)))
    .flatMap((range) => placeRange(range, host))
    .flatMap((part) => (part.kind === 'network' ? (part.network.nic ?? []) : []));
  return [...new Set(nics)]
    .filter((nic) => v4Subnets(nic).length > 0 && v4Subnets(nic).every(({ network }) => isPrivate(network)))
    .map(({ name }) =>
      warning(
        `With bpf.masquerade, Cilium prefers a public VIP on ${name} to the node's private IP as the source of pods' connections, ` +
          'which then break when the VIP moves. Set bpf.masquerade=false, or give the VIP network its own VLAN.',
      ),
    );
}

const NODE_IPS_ONLY_HINT =
  "CIDRs that contain the node IPs and no VIP, such as one /32 for each node, and restart Cilium's agents";

/**
 * Warns about NodePorts that are open on VIPs. Cilium serves them before lbd's port filter sees the packet
 * (`getAddressesFromDevice()` in pkg/datapath/tables/node_address.go).
 */
function checkNodePorts(
  config: Config,
  observed: ObservedNetwork,
  nodeIps: readonly Ip[],
  settings: CiliumSettings | undefined,
): readonly Remark[] {
  if (settings?.replacesKubeProxy === false) return [];
  const isFiltered = config.servicePortsOnly !== false;
  const filterCaveat = isFiltered ? ', despite service_ports_only' : '';
  const dummy = observed.links.find((link) => isRoutedLink(link) && link.kind === 'dummy');
  const nodePortCidrs = settings?.nodePortAddresses.ok ? settings.nodePortAddresses.value : [];
  const vips = vipRanges(config, observed, dummy !== undefined);
  const exposedCidrs = nodePortCidrs.filter((prefix) => {
    const range = prefixRange(prefix);
    // A `nodePort.addresses` entry that is exactly one node's IP exposes no VIP, because lbd never allocates that IP.
    const isNodeIp = nodeIps.includes(range.first) || observed.host.ownAddresses.has(range.first);
    return !(isNodeIp && range.first === range.last) && vips.some((vip) => rangesOverlap(vip, range));
  });
  if (exposedCidrs.length > 0) {
    const text = `Cilium serves all NodePorts on the VIPs in ${exposedCidrs.map(formatPrefix).join(', ')}${filterCaveat}, because its nodePort.addresses includes them. Change that to ${NODE_IPS_ONLY_HINT}.`;
    return [isFiltered ? warning(text) : note(text)];
  }
  if (dummy === undefined || nodePortCidrs.length > 0) return [];
  const text = `Cilium may serve NodePorts at a routed VIP on ${dummy.name}${filterCaveat}. ${dummyRemedy(config, observed)} Cilium's nodePort.addresses to ${NODE_IPS_ONLY_HINT}.`;
  return [isFiltered && settings?.nodePortAddresses.ok ? warning(text) : note(text)];
}

/** Ends with the verb of the remedy that always works. */
function dummyRemedy(config: Config, { host }: ObservedNetwork): string {
  const { type } = config.virtual;
  if (type === 'bridge') return 'Restart lbd to apply type = "bridge", or set';
  const user = whatNeedsDummy(config, host);
  if (user !== undefined) return `It stays a dummy, because ${user} may need one. Set`;
  return type === 'dummy'
    ? 'Remove type = "dummy" from [virtual], or set'
    : 'lbd replaces it with a bridge when it next has no VIP: drain and undrain this host, or reboot it. Or set';
}

/** Returns the VIP ranges that Cilium may see on this host. Cilium sees routed VIPs only if they are on a dummy interface. */
function vipRanges(
  config: Config,
  { host, links, addresses }: ObservedNetwork,
  includesRouted: boolean,
): readonly IpRange[] {
  const configured = configuredRanges(config)
    .flatMap((range) => placeRange(range, host))
    .filter(({ kind }) => kind === 'local' || kind === 'network' || (kind === 'virtual' && includesRouted));
  const ifIndexes = [
    ...host.nics.map(({ ifIndex }) => ifIndex),
    ...(includesRouted ? links.filter(isRoutedLink) : []).map(({ index }) => index),
  ];
  const currentVips = addresses.filter(
    (address) =>
      ifIndexes.includes(address.ifIndex) && !host.ownAddresses.has(address.ip) && !isAnchor(address),
  );
  return [...configured.map(({ range }) => range), ...currentVips.map(({ ip }) => ({ first: ip, last: ip }))];
}

function configuredRanges({ pools, addresses = [] }: Config): readonly IpRange[] {
  return [
    ...pools.filter((pool) => pool !== hostPoolOf(pools)).flatMap((pool) => pool.ranges),
    ...addresses.flatMap(({ ips }) => ips.map((ip) => ({ first: ip, last: ip }))),
  ];
}

/** Warns if a NIC's first IPv4 address is from lbd. Cilium may use it as its SNAT source. */
function checkV4SnatSource({ host, addresses }: ObservedNetwork, { ifIndex, name }: Nic): readonly Remark[] {
  const first = addresses.find((address) => address.ifIndex === ifIndex && !isV6(address.ip));
  if (first === undefined || host.ownAddresses.has(first.ip)) return [];
  // A cover is first only if the host's address was added again after it.
  const isCover = isAnchor(first) && first.prefixLength === CILIUM_COVER_LENGTH;
  const remedy = isCover
    ? 'Run "lbctl drain --wait", and then "lbctl undrain".'
    : 'Run this version of lbd (systemctl restart lbd), or set prefix = "subnet" under [local].';
  return [
    warning(
      `lbd's ${first.ip} is the first IPv4 address of ${name}. When cilium-agent starts, it may use that as its SNAT source, and ` +
        `connections to backends on other nodes time out. ${remedy}`,
    ),
  ];
}

function v6SnatWarning({ name }: Nic): Remark {
  return warning(
    `If cilium-agent starts while ${name} has an IPv6 VIP, it uses the VIP as its SNAT source, and IPv6 connections to backends on ` +
      "other nodes may time out. Set the pool's interfaces to a NIC without the Node's IP, or use routed IPv6 VIPs. Otherwise run " +
      '"lbctl drain --wait" before the agent restarts, and "lbctl undrain" afterwards.',
  );
}

/** Warns if a VIP is the NIC's lowest IPv6 address: Cilium uses that address as the node's own if the NIC has no IPv6 Node IP. */
function checkV6NodeAddress(observed: ObservedNetwork, nic: Nic, vip: Ip): readonly Remark[] {
  const ownIps = v6AddressesOf(observed, nic).filter(({ ip }) => observed.host.ownAddresses.has(ip));
  const [lowest] = ownIps.map(({ ip }) => ip).sort(compareIps);
  if (lowest === undefined || compareIps(lowest, vip) < 0) return [];
  return [
    warning(
      `Cilium may use ${vip} for NodePorts and BPF masquerading on ${nic.name}, because it is lower than the host's ${lowest}. ` +
        `Add ${lowest} to kubelet's --node-ip, or use VIPs above it.`,
    ),
  ];
}

function lowestV6Vip(config: Config, observed: ObservedNetwork, nic: Nic): Ip | undefined {
  const { host } = observed;
  const configured = configuredRanges(config)
    .filter(({ first }) => isV6(first))
    .flatMap((range) => placeRange(range, host))
    .flatMap((part) => {
      const partNic =
        part.kind === 'network' ? part.network.nic : part.kind === 'local' ? part.nic : undefined;
      return partNic?.ifIndex === nic.ifIndex ? [part.range.first] : [];
    });
  const vips = v6AddressesOf(observed, nic).flatMap(({ ip }) => (host.ownAddresses.has(ip) ? [] : [ip]));
  return [...configured, ...vips].sort(compareIps)[0];
}

/** Returns the NIC's IPv6 addresses within its subnets, which excludes link-local ones. */
function v6AddressesOf({ addresses }: ObservedNetwork, nic: Nic): readonly KernelAddress[] {
  return addresses.filter(
    ({ ifIndex, ip }) =>
      ifIndex === nic.ifIndex && isV6(ip) && nic.subnets.some((subnet) => prefixContains(subnet, ip)),
  );
}

function isV6(ip: Ip): boolean {
  return familyOf(ip) === 'v6';
}
