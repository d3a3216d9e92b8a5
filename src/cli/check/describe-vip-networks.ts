/** Describes what this host does on each VIP network, and finds the mistakes that only the host or the cluster shows. Pure. */

import { MAX_VIP_NETWORKS } from '../../config/defaults.ts';
import type { Config } from '../../config/types.ts';
import { type ClusterNetwork, subnetConflicts } from '../../daemon/state/subnet-conflicts.ts';
import type { ElectionOverview } from '../../daemon/types.ts';
import type { Nic } from '../../iface/host/nic.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { VipNetwork } from '../../iface/host/vip-networks.ts';
import type { Node } from '../../kube/types.ts';
import { FAMILY_NAMES, isSamePrefix, overlapFinder, parsePrefix } from '../../lib/ip.ts';
import { summarizeNames } from '../../lib/text/list-names.ts';
import { error, judgedByDaemon, note, type Remark, type Section, warning } from './check-report.ts';
import type { ObservedHost } from './observe-host.ts';

export type ClusterInputs = {
  readonly networks: readonly ClusterNetwork[];
  readonly nodes: readonly Pick<Node, 'name' | 'internalIps'>[];
  /** What the running lbd knows from gossip; undefined if it does not run or cannot be asked. */
  readonly election: Pick<ElectionOverview, 'members' | 'networks'> | undefined;
};

export function describeVipNetworks(
  config: Config,
  { host, routes }: Pick<ObservedHost, 'host' | 'routes'>,
  cluster: ClusterInputs,
): Section {
  const { vipNetworks = [] } = host;
  const conflicts = subnetConflicts({
    host,
    routes,
    clusterNetworks: cluster.networks,
    otherHosts: otherHostsOf(cluster),
    poolRanges: config.pools.flatMap(({ ranges }) => ranges),
  });
  const remarks = vipNetworks.flatMap((network) => {
    const conflict = conflicts.find((each) => each.network === network);
    if (conflict !== undefined)
      return [
        judgedByDaemon(
          error(
            `${conflict.text}. lbd allocates no VIPs there: correct the subnets of ${poolsText(network)}.`,
          ),
        ),
      ];
    return network.nic === undefined
      ? [judgedByDaemon(describeMissingNic(network, config, host, cluster))]
      : [...describeNic(network, network.nic), ...describeUnused(network, config)];
  });
  const usedCount = vipNetworks.filter(({ nic }) => nic !== undefined).length;
  if (config.gossip !== undefined && usedCount > MAX_VIP_NETWORKS) {
    const text = `This host is on ${usedCount} VIP networks, but can serve at most ${MAX_VIP_NETWORKS}: merge pools, or give them the same subnets.`;
    remarks.push(error(text));
  }
  return { title: 'VIP networks', remarks };
}

function otherHostsOf({ election, nodes }: ClusterInputs) {
  return [
    ...othersNotConfirmedDown(election).map(({ name, segments, endpoint }) => ({
      name,
      subnets: segments.map(parsePrefix).flatMap((prefix) => (prefix.ok ? prefix.value : [])),
      ips: [endpoint.ip],
    })),
    ...nodes.map(({ name, internalIps }) => ({ name, subnets: [], ips: internalIps })),
  ];
}

/** Includes members with a failure report, as `trackSuspensions()` does: a restart of their lbd does not end an overlap of subnets. */
function othersNotConfirmedDown(election: ClusterInputs['election']) {
  return (election?.members ?? []).filter(
    ({ isSelf, state }) => !isSelf && (state === 'alive' || state === 'suspect'),
  );
}

function poolsText({ pools }: VipNetwork): string {
  return `${pools.length === 1 ? 'pool' : 'pools'} ${summarizeNames(new Set(pools.map((name) => `"${name}"`)))}`;
}

function titleOf(network: VipNetwork): string {
  const { name, subnet, family } = network;
  return `${name} (${subnet === undefined ? FAMILY_NAMES[family] : poolsText(network)})`;
}

function describeNic(network: VipNetwork, nic: Nic): readonly Remark[] {
  const { subnet, gateway, isAddressless, otherNics } = network;
  const title = titleOf(network);
  const isOwnSubnet = subnet !== undefined && nic.subnets.some((own) => isSamePrefix(own, subnet));
  const addressText = isAddressless
    ? 'no address'
    : `${isOwnSubnet ? 'an address of its own' : 'no address'} in the VIPs' subnet`;
  const gatewayText = gateway === undefined ? 'no gateway' : `gateway ${gateway}`;
  const place = `${nic.name}, where this host has ${addressText}${subnet === undefined ? '' : `; ${gatewayText}`}`;
  const unused = `${otherNics.join(', ')} also ${otherNics.length === 1 ? 'matches' : 'match'} the interfaces, but lbd uses only ${nic.name}`;
  return [
    note(`${title}: on ${place}.`),
    ...(nic.up
      ? []
      : [judgedByDaemon(warning(`${title}: ${nic.name} is down, so this host serves no VIPs there.`))]),
    ...(otherNics.length === 0 ? [] : [warning(`${title}: ${unused}.`)]),
  ];
}

/** A subnet may stay in its pool for the VIPs that Services still have there, so this is no warning. */
function describeUnused(network: VipNetwork, { pools }: Config): readonly Remark[] {
  const overlaps = overlapFinder(network.ranges);
  if (network.subnet === undefined || pools.some(({ ranges }) => ranges.some(overlaps))) return [];
  return [
    note(`${titleOf(network)}: no pool has addresses there, so it is needed only while it contains a VIP.`),
  ];
}

/** A host without the interface, such as a control plane node, is normal while other hosts have it. */
function describeMissingNic(
  network: VipNetwork,
  { gossip }: Config,
  host: HostView,
  { election }: ClusterInputs,
): Remark {
  const { name, family, whyNoNic } = network;
  const available = host.nics.map((nic) => nic.name).join(', ') || 'none';
  const text = `${titleOf(network)}: ${whyNoNic} (available: ${available})`;
  const running = election?.networks?.find((each) => each.name === name && each.family === family);
  // The running lbd may have another configuration than the one being checked.
  const isApplied = running !== undefined && running.reason === whyNoNic;
  const isAlone = gossip === undefined || election?.members.length === 1;
  if (isAlone || (isApplied && running.isOnNoHost === true))
    return error(
      `${text}, and ${isAlone ? 'there is no other host' : 'no other host has one'}: correct interfaces or node_interfaces, or create the VLAN.`,
    );
  if (running?.interface !== undefined)
    return warning(`${text}. The running lbd uses ${running.interface}, and would stop serving these VIPs.`);
  if (isApplied && running.members.length > 0)
    return note(
      `${text}. It leaves these VIPs to ${summarizeNames(new Set(running.members.map((each) => each.name)))}.`,
    );
  return warning(
    `${text}. Other hosts must have one; once lbd runs with this configuration, "lbctl status" reports if none has.`,
  );
}
