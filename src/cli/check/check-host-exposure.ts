/** Reports what a VIP network can reach of this host, and which programs may take one of its VIPs for the node's own IP (ADR 11). */

import { readFileSync } from 'node:fs';
import type { Config } from '../../config/types.ts';
import {
  closedNicOf,
  learnedAddresses,
  type NetworkInput,
  networkFilters,
} from '../../features/service-ports-only/network-filters.ts';
import { familiesOf } from '../../iface/host/nic-selection.ts';
import { isCalicoLink } from '../../iface/routed/link-name.ts';
import type { Node } from '../../kube/types.ts';
import { type Family, LINK_LOCAL, prefixContains } from '../../lib/ip.ts';
import { runningPrograms } from '../doctor/processes.ts';
import { note, type Remark, type Section, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

const TITLE = 'This host on VIP networks';

type Observed = Pick<ObservedHost, 'host' | 'links' | 'addresses' | 'routes' | 'defaultRoutes'>;

/** How the programs that run on this host find the node's IP. A field is undefined if the program was not found. */
export type NodeIpSettings = {
  /** calico-node's autodetection method by family, or `none`. Only root can read it. */
  readonly calico?: Readonly<Record<Family, string>> | undefined;
  readonly kubeletHasNodeIp?: boolean | undefined;
};

/** The variables of calico-node, and the fields of its operator's `Installation`. */
const CALICO_NAMES = {
  v4: { address: 'IP', method: 'IP_AUTODETECTION_METHOD', field: 'nodeAddressAutodetectionV4' },
  v6: { address: 'IP6', method: 'IP6_AUTODETECTION_METHOD', field: 'nodeAddressAutodetectionV6' },
} as const;
/** The methods that do not choose among the addresses of all NICs. */
const SAFE_CALICO_METHODS = /^(?:none$|kubernetes-internal-ip$|can-reach=)/;

export function checkHostExposure(
  config: Config,
  observed: Observed | string,
  nodes: readonly Partial<Pick<Node, 'name' | 'internalIps' | 'hasCalico'>>[] | undefined,
  readSettings: () => NodeIpSettings = readNodeIpSettings,
): Section {
  if (typeof observed === 'string' || observed.host.vipNetworks === undefined)
    return { title: TITLE, remarks: [] };
  const hasCalico =
    nodes?.some((node) => node.hasCalico === true) === true || observed.links.some(isCalicoLink);
  const nodeIps = nodes?.find(({ name }) => name === config.host.node)?.internalIps;
  return {
    title: TITLE,
    remarks: [
      ...describeFilter(config, { ...observed, nodeIps }),
      ...checkLinkLocal(observed),
      ...checkNodeIp(observed, hasCalico, readSettings()),
    ],
  };
}

/** The configuration without the pools whose VIPs are filtered despite `service_ports_only = false`. */
export function withoutClosedPools(config: Config, observed: Observed | string): Config {
  if (typeof observed === 'string' || config.servicePortsOnly !== false) return config;
  const { closedRanges } = networkFilters(observed, config.pools);
  const pools = config.pools.filter(
    ({ ranges }) => ranges.length === 0 || !ranges.every((range) => closedRanges.includes(range)),
  );
  return { ...config, pools };
}

function describeFilter(config: Config, observed: NetworkInput): readonly Remark[] {
  const { host } = observed;
  const filters = networkFilters(observed, config.pools);
  const nicNames = new Set(host.vipNetworks?.flatMap(({ nic }) => nic?.name ?? []));
  const nicNotes = [...nicNames].map((name) =>
    filters.closedNics.some((nic) => nic.name === name)
      ? note(
          `${name} has no static address of this host, so lbd drops everything there except traffic for the Service ports of its VIPs.`,
        )
      : note(`${name} also carries this host's own traffic, so the host is reachable there.`),
  );
  const openVips = (config.addresses ?? []).flatMap(({ name, ips }) =>
    ips
      .filter((ip) => closedNicOf(ip, host, filters) !== undefined)
      .map((ip) =>
        warning(
          `All ports of this host, also SSH and NodePorts, are open at ${ip}: lbd does not filter the [[address]] "${name}". ` +
            "Close them in the host's firewall, or use a Service.",
        ),
      ),
  );
  const learned = learnedAddresses(host, filters).map(({ text }) =>
    warning(`${text}. Turn off DHCP and router advertisements there, or configure a static address.`),
  );
  return [...nicNotes, ...learned, ...openVips];
}

/** Without a link-local address, the kernel solicits neighbours only for packets from a VIP that the host holds (ndisc_solicit). */
function checkLinkLocal({ host, addresses }: Observed): readonly Remark[] {
  const nics = host.vipNetworks?.flatMap(({ family, nic }) =>
    family === 'v6' && nic?.up === true ? nic : [],
  );
  return [...new Set(nics)]
    .filter(
      (nic) =>
        !addresses.some(({ ifIndex, ip }) => ifIndex === nic.ifIndex && prefixContains(LINK_LOCAL, ip)),
    )
    .map(({ name }) =>
      warning(
        `${name} has no IPv6 link-local address, which its IPv6 VIPs need for NDP. Enable IPv6 there with only that address: ` +
          'LinkLocalAddressing=ipv6 in systemd-networkd, "link-local: [ipv6]" in netplan, or ipv6.method=link-local in NetworkManager.',
      ),
    );
}

/** On a NIC where the host has no address of the family, a VIP is the first global address. lbd cannot hide it from other programs. */
function checkNodeIp(
  { host, defaultRoutes }: Observed,
  hasCalico: boolean,
  settings: NodeIpSettings,
): readonly Remark[] {
  const exposed = (host.vipNetworks ?? []).flatMap(({ family, nic }) =>
    nic === undefined || familiesOf(nic).has(family) ? [] : [{ family, name: nic.name }],
  );
  const namesOf = (list: typeof exposed) => [...new Set(list.map(({ name }) => name))].join(', ');
  const calicoRemarks = [...Map.groupBy(exposed, ({ family }) => family)].flatMap(([family, list]) =>
    hasCalico || settings.calico !== undefined
      ? checkCalico(family, namesOf(list), settings.calico?.[family])
      : [],
  );
  // kubelet follows the IPv4 default route. Without one, it follows an IPv6 default route, which any router can advertise, or takes any NIC.
  if (exposed.length === 0 || defaultRoutes.v4 || settings.kubeletHasNodeIp !== false) return calicoRemarks;
  const text =
    `kubelet can take a VIP on ${namesOf(exposed)} for the node's IP, because this host has no IPv4 default route. ` +
    "Start kubelet with --node-ip and the host's own address.";
  return [...calicoRemarks, warning(text)];
}

function checkCalico(family: Family, nics: string, method: string | undefined): readonly Remark[] {
  if (method !== undefined && SAFE_CALICO_METHODS.test(method)) return [];
  const { method: variable, field } = CALICO_NAMES[family];
  const risk = `Calico can take a VIP on ${nics} for the node's address, which breaks pod networking`;
  const fix =
    `"kubectl -n kube-system set env daemonset/calico-node ${variable}=kubernetes-internal-ip", or with the operator, ` +
    `set spec.calicoNetwork.${field} to {kubernetes: NodeInternalIP} in the Installation`;
  if (method === undefined)
    return [warning(`${risk}, unless you have changed its autodetection. Run ${fix}.`)];
  if (method === 'first-found') return [warning(`${risk}. Before you create Services there, run ${fix}.`)];
  return [note(`${risk}, if its ${variable} "${method}" matches the VIP. In that case, run ${fix}.`)];
}

/** Reads the settings from the running kubelet and calico-node. `root` replaces /proc. */
export function readNodeIpSettings(root = '/proc'): NodeIpSettings {
  const programs = runningPrograms(root);
  const kubelet = programs.find(({ name }) => name === 'kubelet');
  // From Calico 3.33, Typha, the controllers and the CNI plugin are all named `calico` too, but lack the variables of calico-node.
  const calico = programs.find(
    ({ name, command }) =>
      name === 'calico-node' || (name === 'calico' && / component (?:felix|confd)\b/.test(command)),
  );
  return {
    // `::` and 0.0.0.0 only select the family.
    kubeletHasNodeIp: kubelet && /--node-ip[= ](?!(?:::|0\.0\.0\.0)?(?: |$))/.test(kubelet.command),
    calico: calico && readCalicoMethods(`${root}/${calico.pid}/environ`),
  };
}

function readCalicoMethods(file: string): NodeIpSettings['calico'] {
  let variables: readonly string[];
  try {
    variables = readFileSync(file, 'utf8').split('\0');
  } catch {
    // This user is not root, or the process has exited. The warning then says that the method is unknown.
    return undefined;
  }
  const read = (name: string) =>
    variables.find((each) => each.startsWith(`${name}=`))?.slice(name.length + 1);
  const methodOf = ({ address, method }: (typeof CALICO_NAMES)[Family]) =>
    read(address) === 'autodetect' ? read(method) || 'first-found' : 'none';
  return { v4: methodOf(CALICO_NAMES.v4), v6: methodOf(CALICO_NAMES.v6) };
}
