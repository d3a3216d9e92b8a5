import type { LabHost } from '../lab/lab-host.ts';

/**
 * Rules as flannel writes them, in each of its modes. It masquerades what leaves the pods' networks, and has the kernel forward what comes from
 * pods or goes to them. What kube-proxy has marked is left to kube-proxy.
 */

/** With `EnableNFTables` in its configuration, flannel writes its rules by nftables. */
export type FlannelMode = 'iptables' | 'nftables';

export type PodNetworks = {
  /** Of all pods. */
  readonly cluster: string;
  /** Of the pods on this node. */
  readonly node: string;
};

/** flannel subtracts IPv4's overhead for both families. The kernel lowers the IPv6 tunnel to 1430, so TCP needs path MTU discovery there. */
export const VXLAN_MTU = 1_450;

export async function startFlannel(
  host: LabHost,
  mode: FlannelMode,
  { v4, v6 }: Readonly<Record<'v4' | 'v6', PodNetworks>>,
): Promise<void> {
  if (mode === 'nftables') {
    await host.run(['nft', '-f', '-'], { stdin: nftablesRules('ip', v4) + nftablesRules('ip6', v6) });
    return;
  }
  await host.run(['iptables-restore', '--noflush'], { stdin: iptablesRules(v4) });
  await host.run(['ip6tables-restore', '--noflush'], { stdin: iptablesRules(v6) });
}

function multicastOf(prefix: string): string {
  return prefix.includes(':') ? 'ff00::/8' : '224.0.0.0/4';
}

/** The input for `iptables-restore --noflush`, or its IPv6 twin. */
export function iptablesRules({ cluster, node }: PodNetworks): string {
  return `*nat
:FLANNEL-POSTRTG -
-A POSTROUTING -j FLANNEL-POSTRTG
-A FLANNEL-POSTRTG -m mark --mark 0x4000/0x4000 -j RETURN
-A FLANNEL-POSTRTG -s ${node} -d ${cluster} -j RETURN
-A FLANNEL-POSTRTG -s ${cluster} -d ${node} -j RETURN
-A FLANNEL-POSTRTG ! -s ${cluster} -d ${node} -j RETURN
-A FLANNEL-POSTRTG -s ${cluster} ! -d ${multicastOf(cluster)} -j MASQUERADE --random-fully
-A FLANNEL-POSTRTG ! -s ${cluster} -d ${cluster} -j MASQUERADE --random-fully
COMMIT
*filter
:FLANNEL-FWD -
-A FORWARD -j FLANNEL-FWD
-A FLANNEL-FWD -s ${cluster} -j ACCEPT
-A FLANNEL-FWD -d ${cluster} -j ACCEPT
COMMIT
`;
}

/** The fourth rule differs from that for iptables. */
function nftablesRules(ip: 'ip' | 'ip6', { cluster, node }: PodNetworks): string {
  return `table ${ip} flannel-${ip === 'ip' ? 'ipv4' : 'ipv6'} {
    chain postrtg {
      type nat hook postrouting priority srcnat
      meta mark 0x4000 return
      ${ip} saddr ${node} ${ip} daddr ${cluster} return
      ${ip} saddr ${cluster} ${ip} daddr ${node} return
      ${ip} saddr != ${node} ${ip} daddr ${cluster} return
      ${ip} saddr ${cluster} ${ip} daddr != ${multicastOf(cluster)} masquerade fully-random
      ${ip} saddr != ${cluster} ${ip} daddr ${cluster} masquerade fully-random
    }
    chain forward {
      type filter hook forward priority filter
      ${ip} saddr ${cluster} accept
      ${ip} daddr ${cluster} accept
    }
  }
  `;
}

/**
 * Shell commands for the VXLAN tunnel in the family of `subnet`, which has the pods of `own`. The tunnel's only address is the first of that
 * subnet. Nothing is learned: each other node has three static entries.
 */
export function tunnelCommands(
  own: LabHost,
  subnet: string,
  others: readonly { readonly host: LabHost; readonly subnets: readonly string[] }[],
): readonly string[] {
  const isV6 = subnet.includes(':');
  const tunnel = isV6 ? 'flannel-v6.1' : 'flannel.1';
  const nodeIp = (host: LabHost) => (isV6 ? host.ip6 : host.ip);
  const firstIp = (prefix: string) => prefix.replace(/\/.*/, '');
  // flannel keeps a tunnel's MAC over a reboot, in an annotation of the Node.
  const macOf = ({ ip }: LabHost) => `02:f1:00:00:0${isV6 ? 6 : 4}:${ip.split('.').at(-1)}`;
  const vxlan = `vxlan id 1 local ${nodeIp(own)} dev eth0 dstport 8472 nolearning`;
  return [
    `ip link add ${tunnel} address ${macOf(own)} mtu ${VXLAN_MTU} type ${vxlan}`,
    `ip address add ${firstIp(subnet)} dev ${tunnel}`,
    `ip link set ${tunnel} up`,
    ...others.flatMap(({ host, subnets }) =>
      subnets
        .filter((remote) => remote.includes(':') === isV6)
        .flatMap((remote) => [
          `ip neighbour add ${firstIp(remote)} lladdr ${macOf(host)} dev ${tunnel} nud permanent`,
          `bridge fdb add ${macOf(host)} dst ${nodeIp(host)} dev ${tunnel} self permanent`,
          `ip route add ${remote} via ${firstIp(remote)} dev ${tunnel} onlink`,
        ]),
    ),
  ];
}
