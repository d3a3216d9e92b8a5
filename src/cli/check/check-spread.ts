import { spawnSync } from 'node:child_process';
import type { Config } from '../../config/types.ts';
import { SPREAD_REFUSALS } from '../../daemon/features/spread/messages.ts';
import { isSpreadConfigured, spreadStatics } from '../../daemon/features/spread/spread-ports.ts';
import { ebpfProxyOf } from '../../iface/host/ebpf-proxy.ts';
import { interfacesInUse } from '../../iface/host/nic-selection.ts';
import { askProxyMode, KUBE_PROXY_METRICS } from '../../kube/io/kube-proxy-metrics.ts';
import { readSysctlNumber } from '../../sys/sysctl.ts';
import { type Remark, type Section, unseen, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

/** What keeps this host from sharing connections with others, where the configuration asks for that. */

export type SpreadSources = {
  /** The mode of kube-proxy on this host; undefined where none answers. */
  readonly kubeProxyMode: () => Promise<string | undefined>;
  /** Whether the host forwards packets that come in over the NIC. */
  readonly forwards: (nic: string) => boolean;
  /** What `ethtool -k` prints; undefined where it is not installed. */
  readonly offloads: (nic: string) => string | undefined;
};

const TITLE = 'Active-active and egress IP';
const TIMEOUT_MS = 3_000;

const SOURCES: SpreadSources = {
  kubeProxyMode: () => askProxyMode(KUBE_PROXY_METRICS),
  forwards: (nic) => readSysctlNumber({ family: 'ipv4', interface: nic, key: 'forwarding' }) === 1,
  offloads: (nic) => {
    // It is in sbin, which is not on the path of every user.
    const env = { ...process.env, PATH: `${process.env['PATH'] ?? ''}:/usr/sbin:/sbin` };
    const { status, stdout } = spawnSync('ethtool', ['-k', nic], {
      encoding: 'utf8',
      timeout: TIMEOUT_MS,
      env,
    });
    return status === 0 ? stdout : undefined;
  },
};

export async function checkSpread(
  config: Config,
  observed: ObservedHost | string,
  sources = SOURCES,
): Promise<Section> {
  if (typeof observed === 'string' || !passesOn(config)) return { title: TITLE, remarks: [] };
  const isAsked = isSpread(config);
  const proxy = isAsked
    ? ebpfProxyOf(observed.links, (await sources.kubeProxyMode()) === undefined)
    : undefined;
  const remarks =
    proxy === undefined
      ? []
      : [warning(`Active-active is unavailable on this host: ${SPREAD_REFUSALS[proxy]}.`)];
  return { title: TITLE, remarks: [...remarks, ...checkMerging(config, observed, sources).remarks] };
}

/**
 * Finds NICs that merge the packets that they receive (LRO). What is merged cannot be passed on to other hosts. The kernel ends this itself
 * where it forwards, as on each node, but a host in front of the cluster need not forward.
 *
 * lbd leaves it to the operator: drivers such as ixgbe and gve reset the NIC for it, and the host would lose its link while it has addresses.
 */
export function checkMerging(
  config: Config,
  observed: ObservedHost | string,
  { forwards, offloads }: Pick<SpreadSources, 'forwards' | 'offloads'> = SOURCES,
): Section {
  if (typeof observed === 'string' || !passesOn(config)) return { title: TITLE, remarks: [] };
  const nics = interfacesInUse(observed.host).filter(({ name }) => !forwards(name));
  // A bond or a VLAN has the MAC of the NIC below it, which does the merging.
  const below = observed.links.filter(
    ({ kind, mac }) => kind === undefined && nics.some((nic) => nic.mac === mac),
  );
  const remarks = below.flatMap(({ name }): readonly Remark[] => {
    const known = offloads(name);
    const remedy = `ethtool -K ${name} lro off`;
    if (known === undefined)
      return [unseen(`whether ${name} merges packets (LRO): install ethtool. To turn it off: ${remedy}`)];
    if (!/^large-receive-offload: on/m.test(known)) return [];
    const text = `${name} merges packets (LRO), which may be dropped when forwarded to other hosts`;
    return [warning(`${text}. To turn it off: ${remedy}`)];
  });
  return { title: TITLE, remarks };
}

/** Whether this host passes packets on to others: to those that share its connections, or whose pods leave with its addresses. */
function passesOn(config: Config): boolean {
  // Without [gossip], the configuration has a warning already.
  return config.gossip !== undefined && (config.egress !== undefined || isSpread(config));
}

function isSpread(config: Config): boolean {
  return isSpreadConfigured(config) || spreadStatics(config).length > 0;
}
