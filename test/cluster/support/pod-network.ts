import { iptablesRules, tunnelCommands, VXLAN_MTU } from '../../support/stand-ins/flannel.ts';
import type { Node } from './node.ts';

/**
 * The files of a node's pod network. Pods are on a bridge, and `pod-network.service` does the rest of a CNI's work at each boot.
 *
 *   host-routes   a route to each other node's pods via that node, and masquerading of what leaves the cluster
 *   vxlan         the links, routes, neighbours and iptables rules of flannel 0.28 with its default manifest
 */

export type PodNetwork = 'host-routes' | 'vxlan';

/** The pod subnets that Kubernetes gave to a node. */
export type PodSubnets = { readonly node: Node; readonly subnets: readonly string[] };

export const POD_SUBNETS = { v4: '10.244.0.0/16', v6: 'fd00:244::/56' } as const;

const SCRIPT = '/usr/local/sbin/pod-network';
const UNIT = `[Unit]
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
RemainAfterExit=yes
ExecStart=bash -e ${SCRIPT}
`;

/** By path. */
export function podNetworkFiles(
  kind: PodNetwork,
  own: PodSubnets,
  all: readonly PodSubnets[],
): Readonly<Record<string, string>> {
  const others = all.filter((other) => other !== own);
  const isVxlan = kind === 'vxlan';
  const ipam = {
    type: 'host-local',
    dataDir: '/run/cni-ipam',
    ranges: own.subnets.map((subnet) => [{ subnet }]),
    routes: own.subnets.map((subnet) => ({ dst: familyOf(subnet).allPods })),
  };
  const mtu = isVxlan ? VXLAN_MTU : undefined;
  const plugins = [{ type: 'bridge', isDefaultGateway: true, hairpinMode: true, mtu, ipam }];
  const commands = own.subnets.flatMap((subnet) =>
    isVxlan ? flannelCommands(own.node, subnet, others) : masquerade(subnet),
  );
  return {
    '/etc/cni/net.d/pods.conflist': JSON.stringify({ cniVersion: '1.0.0', name: 'pods', plugins }),
    '/etc/systemd/system/pod-network.service': UNIT,
    [SCRIPT]: `${commands.join('\n')}\n`,
    // networkd restores these routes after a loss of carrier.
    '/etc/systemd/network/eth0.network.d/pods.conf': isVxlan ? '' : others.flatMap(hostRoutes).join('\n'),
  };
}

function familyOf(subnet: string) {
  return subnet.includes(':')
    ? ({ allPods: POD_SUBNETS.v6, iptables: 'ip6tables', nodeIp: 'ip6' } as const)
    : ({ allPods: POD_SUBNETS.v4, iptables: 'iptables', nodeIp: 'ip' } as const);
}

function hostRoutes({ node, subnets }: PodSubnets): readonly string[] {
  return subnets.map(
    (subnet) => `[Route]\nDestination=${subnet}\nGateway=${node.host[familyOf(subnet).nodeIp]}\n`,
  );
}

function masquerade(subnet: string): string {
  const { iptables, allPods } = familyOf(subnet);
  return `${iptables} -t nat -A POSTROUTING -s ${allPods} ! -d ${allPods} -j MASQUERADE`;
}

function flannelCommands(own: Node, subnet: string, others: readonly PodSubnets[]): readonly string[] {
  const { allPods, iptables } = familyOf(subnet);
  const peers = others.map(({ node, subnets }) => ({ host: node.host, subnets }));
  return [
    `${iptables}-restore --noflush <<END\n${iptablesRules({ cluster: allPods, node: subnet })}END`,
    ...tunnelCommands(own.host, subnet, peers),
  ];
}
