/** Checks whether this host can forward packets to other hosts, as active-active VIPs and egress IPs require. */

import { spawnSync } from 'node:child_process';
import type { Config } from '../../config/types.ts';
import { SPREAD_REFUSALS } from '../../features/spread/messages.ts';
import { isSpreadConfigured, spreadStatics } from '../../features/spread/spread-ports.ts';
import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import { type HostView, interfacesInUse } from '../../iface/host/nic-selection.ts';
import { vipNetworkOf } from '../../iface/host/vip-networks.ts';
import { fetchProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { readSysctlNumber } from '../../sys/sysctl.ts';
import { judgedByDaemon, note, type Remark, type Section, unseen, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

export type SpreadSources = {
  /** Queries the mode of this host's kube-proxy; undefined if it does not respond. */
  readonly kubeProxyMode: () => Promise<string | undefined>;
  readonly isForwarding: (nic: string) => boolean;
  /** Returns the output of `ethtool -k`; undefined if ethtool is not installed. */
  readonly readOffloads: (nic: string) => string | undefined;
};

const TITLE = 'Active-active and egress IP';
const ETHTOOL_TIMEOUT_MS = 3_000;

const DEFAULT_SOURCES: SpreadSources = {
  kubeProxyMode: () => fetchProxyMode(KUBE_PROXY_METRICS),
  isForwarding: (nic) => readSysctlNumber({ family: 'ipv4', interface: nic, key: 'forwarding' }) === 1,
  readOffloads: (nic) => {
    // ethtool is in sbin, which is not on every user's PATH.
    const env = { ...process.env, PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin` };
    const { status, stdout } = spawnSync('ethtool', ['-k', nic], {
      encoding: 'utf8',
      timeout: ETHTOOL_TIMEOUT_MS,
      env,
    });
    return status === 0 ? stdout : undefined;
  },
};

export async function checkSpread(
  config: Config,
  observed: ObservedHost | string,
  sources = DEFAULT_SOURCES,
): Promise<Section> {
  if (typeof observed === 'string' || !forwardsToHosts(config)) return { title: TITLE, remarks: [] };
  const wantsSpread = hasActiveActive(config);
  const proxy = wantsSpread
    ? ebpfProxyOf(observed.links, (await sources.kubeProxyMode()) === undefined)
    : undefined;
  const remarks =
    proxy === undefined
      ? []
      : [judgedByDaemon(warning(`Active-active is unavailable on this host: ${SPREAD_REFUSALS[proxy]}.`))];
  return {
    title: TITLE,
    remarks: [
      ...remarks,
      ...vipNetworkRemarks(config, observed.host),
      ...checkLro(config, observed, sources).remarks,
    ],
  };
}

/** Names the pools and `[[address]]` VIPs on VIP networks, where lbd refuses both features. */
function vipNetworkRemarks(config: Config, host: HostView): readonly Remark[] {
  const { pools, local, egress } = config;
  const networkPools = pools.filter(({ name }) =>
    host.vipNetworks?.some((each) => each.pools.includes(name)),
  );
  const staticVips = spreadStatics(config).flatMap(({ ips }) => ips);
  const refused = [
    ...networkPools.filter(({ rules }) => rules?.spread ?? local.spread).map(({ name }) => `pool "${name}"`),
    ...staticVips.filter((ip) => vipNetworkOf(ip, host)?.subnet !== undefined),
  ];
  const cause = "requires an address of each host in the VIP's subnet";
  return [
    ...refused.map((what) =>
      judgedByDaemon(
        warning(`Active-active ${cause}, so it is unavailable for ${what}. Set spread = false there.`),
      ),
    ),
    ...(egress === undefined ? [] : networkPools).map(({ name }) =>
      note(`An egress IP ${cause}, so the VIPs of pool "${name}" cannot be egress IPs.`),
    ),
  ];
}

/**
 * Finds NICs with large receive offload (LRO), whose merged packets cannot be forwarded. The kernel disables LRO where IP forwarding
 * is on, as on every node, but a host outside the cluster may have forwarding off. lbd does not disable LRO itself, because drivers
 * such as ixgbe and gve reset the NIC, which would drop the link while it has VIPs.
 */
export function checkLro(
  config: Config,
  observed: ObservedHost | string,
  { isForwarding, readOffloads }: Pick<SpreadSources, 'isForwarding' | 'readOffloads'> = DEFAULT_SOURCES,
): Section {
  if (typeof observed === 'string' || !forwardsToHosts(config)) return { title: TITLE, remarks: [] };
  const nics = interfacesInUse(observed.host).filter(({ name }) => !isForwarding(name));
  // LRO happens on the physical NIC below a bond or VLAN, which has the same MAC.
  const physicalNics = observed.links.filter(
    ({ kind, mac }) => kind === undefined && nics.some((nic) => nic.mac === mac),
  );
  const remarks = physicalNics.flatMap(({ name }): readonly Remark[] => {
    const offloadText = readOffloads(name);
    const remedy = `ethtool -K ${name} lro off`;
    if (offloadText === undefined)
      return [unseen(`whether ${name} merges packets (LRO): install ethtool. To turn it off: ${remedy}`)];
    if (!/^large-receive-offload: on/m.test(offloadText)) return [];
    const text = `${name} merges packets (LRO), which may be dropped when forwarded to other hosts`;
    return [warning(`${text}. To turn it off: ${remedy}`)];
  });
  return { title: TITLE, remarks };
}

function forwardsToHosts(config: Config): boolean {
  // Without `[gossip]`, validation already warns that these features are off.
  return config.gossip !== undefined && (config.egress !== undefined || hasActiveActive(config));
}

function hasActiveActive(config: Config): boolean {
  return isSpreadConfigured(config) || spreadStatics(config).length > 0;
}
