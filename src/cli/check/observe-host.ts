import { type BgpHostView, isLinkLocal } from '../../bgp/peers.ts';
import type { Config } from '../../config/types.ts';
import { addressFilePath } from '../../daemon/controllers/network/address-record.ts';
import { isCiliumRecorded } from '../../daemon/controllers/network/cilium-record.ts';
import { nicRules } from '../../daemon/controllers/network/nic-rules.ts';
import { currentPrefix } from '../../daemon/plan/current-prefix.ts';
import { bgpHostViewOf } from '../../daemon/state/bgp-host-view.ts';
import type { ClusterNetwork } from '../../daemon/state/subnet-conflicts.ts';
import { SubnetRecord } from '../../daemon/state/subnet-record.ts';
import { buildHostView, type HostView } from '../../iface/host/nic-selection.ts';
import { ManagedAddresses } from '../../iface/io/managed-addresses.ts';
import { readNeighbours } from '../../iface/io/neighbours.ts';
import { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import { type PolicyRule, readPolicyRules } from '../../iface/io/policy-routes.ts';
import type { KernelAddress, KernelRoute, Link, Neighbour } from '../../iface/types.ts';
import { errorText, LbdError } from '../../lib/errors.ts';
import { compareIps, type Family, type Ip, type Prefix } from '../../lib/ip.ts';
import { SILENT_LOGGER } from '../../lib/log/logger.ts';
import { ok, type Result } from '../../lib/result.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import type { DefaultRoutes } from './describe-host.ts';

export type ObservedHost = {
  readonly host: HostView;
  readonly defaultRoutes: DefaultRoutes;
  readonly links: readonly Link[];
  /** All IP addresses in the kernel's order, including lbd's VIPs. */
  readonly addresses: readonly KernelAddress[];
  readonly routes: readonly KernelRoute[];
  readonly policyRules?: readonly PolicyRule[];
  /** This host's current IPv6 prefix, if any. It completes pool ranges that are configured without a prefix. */
  readonly v6Prefix?: Prefix | undefined;
  /** What BGP needs to know about this host in order to find its peers, such as its name and gateways. */
  readonly bgpView: BgpHostView;
  /** The kernel's neighbour table. Read only if BGP is configured. */
  readonly neighbours: Result<readonly Neighbour[], string>;
};

/** Reads the host's network state as the daemon would, or returns an error text. Changes nothing and sends no packets. */
export async function observeHost(
  config: Config,
  clusterNetworks: readonly ClusterNetwork[] = [],
  nodeIps?: readonly Ip[],
): Promise<ObservedHost | string> {
  const rtnetlink = new Rtnetlink({ logger: SILENT_LOGGER, onChange: () => {} });
  try {
    const file = addressFilePath(config.state.directory);
    const managedAddresses = new ManagedAddresses({ file, logger: SILENT_LOGGER });
    const isVip = (address: KernelAddress) => managedAddresses.isOurs(address);
    const { links, addresses, routes } = await rtnetlink.start();
    const kernelState = { links: [...links.values()], addresses: [...addresses.values()], routes };
    const subnetRecord = new SubnetRecord({ directory: config.state.directory, logger: SILENT_LOGGER });
    const { chosen = {} } = subnetRecord.load(bootTimeMs());
    const hadCilium = isCiliumRecorded(config.state.directory);
    const host = buildHostView(
      kernelState,
      { ...nicRules(config, clusterNetworks), chosen: { ...chosen, ...(nodeIps && { nodeIps }) }, hadCilium },
      isVip,
    );
    const hasDefault = (family: Family) =>
      routes.some((route) => route.family === family && route.destination.length === 0);
    const defaultRoutes = { v4: hasDefault('v4'), v6: hasDefault('v6') };
    const neighbours = config.bgp === undefined ? ok([]) : await readNeighbours();
    const routers = routersOf(neighbours.ok ? neighbours.value : [], kernelState.links);
    const bgpView = bgpHostViewOf({ name: config.host.name, kernelState, isVip, routers });
    const v6Prefix = currentPrefix(host, kernelState.addresses);
    return {
      ...kernelState,
      host,
      defaultRoutes,
      v6Prefix,
      bgpView,
      neighbours,
      policyRules: await readPolicyRules(),
    };
  } catch (error) {
    if (!(error instanceof LbdError)) throw error;
    return errorText(error);
  } finally {
    rtnetlink.close();
  }
}

/** Finds each NIC's IPv6 router in the neighbour table. The daemon listens for router advertisements instead. */
function routersOf(neighbours: readonly Neighbour[], links: readonly Link[]): ReadonlyMap<string, Ip> {
  const routers = neighbours
    .filter(({ ip, isRouter }) => isRouter && isLinkLocal(ip))
    .toSorted((left, right) => compareIps(right.ip, left.ip));
  return new Map(
    routers.flatMap(({ ifIndex, ip }) =>
      links.filter(({ index }) => index === ifIndex).map(({ name }) => [name, ip] as const),
    ),
  );
}
