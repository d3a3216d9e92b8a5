import { iptablesRules } from '../../support/stand-ins/flannel.ts';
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

/** flannel subtracts IPv4's overhead for both families. The kernel lowers the IPv6 tunnel to 1430, so TCP needs path MTU discovery there. */
const VXLAN_MTU = 1_450;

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
    ? ({ allPods: POD_SUBNETS.v6, iptables: 'ip6tables', tunnel: 'flannel-v6.1', nodeIp: 'ip6' } as const)
    : ({ allPods: POD_SUBNETS.v4, iptables: 'iptables', tunnel: 'flannel.1', nodeIp: 'ip' } as const);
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

/** The tunnel's only address is the first of the node's subnet. Nothing is learned: each other node has three static entries. */
function flannelCommands(own: Node, subnet: string, others: readonly PodSubnets[]): readonly string[] {
  const { allPods, iptables, tunnel, nodeIp } = familyOf(subnet);
  const firstIp = (prefix: string) => prefix.replace(/\/.*/, '');
  // flannel keeps a tunnel's MAC over a reboot, in an annotation of the Node.
  const macOf = ({ ip }: Node) => `02:f1:00:00:0${nodeIp === 'ip' ? 4 : 6}:${ip.split('.').at(-1)}`;
  const vxlan = `vxlan id 1 local ${own.host[nodeIp]} dev eth0 dstport 8472 nolearning`;
  return [
    `ip link add ${tunnel} address ${macOf(own)} mtu ${VXLAN_MTU} type ${vxlan}`,
    `ip address add ${firstIp(subnet)} dev ${tunnel}`,
    `ip link set ${tunnel} up`,
    `${iptables}-restore --noflush <<END\n${iptablesRules({ cluster: allPods, node: subnet })}END`,
    ...others.flatMap(({ node, subnets }) =>
      subnets
        .filter((remote) => familyOf(remote).tunnel === tunnel)
        .flatMap((remote) => [
          `ip neighbour add ${firstIp(remote)} lladdr ${macOf(node)} dev ${tunnel} nud permanent`,
          `bridge fdb add ${macOf(node)} dst ${node.host[nodeIp]} dev ${tunnel} self permanent`,
          `ip route add ${remote} via ${firstIp(remote)} dev ${tunnel} onlink`,
        ]),
    ),
  ];
}
