/**
 * Types and target selection for connectivity tests, which check that clients receive packets that this host sends from another host's VIP.
 */

import type { GossipConfig } from '../../config/types.ts';
import type { MemberName } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { type Ip, type Prefix, prefixContains } from '../../lib/ip.ts';

/** The port to test on a machine without lbd: DNS, which is often open. If it refuses, only the first packet is known to arrive. */
const DNS_PORT = 53;

/** The machine that a connectivity test connects to: another lbd host (`runsLbd`), or else a gateway or reference, which may refuse. */
export type TestTarget = { readonly ip: Ip; readonly port: number; readonly runsLbd: boolean };

/** The result of a connectivity test: whether clients receive the packets that this host sends from another host's VIP. */
export type ConnectivityState = 'untried' | 'works' | 'blocked';

/** Another host that owns VIPs in one subnet, with what this host needs to test a connection from one of those VIPs. */
export type TestedOwner = {
  readonly name: MemberName;
  /** One of the owner's VIPs, used as the source IP of the test connection. */
  readonly vip: Ip;
  /** A second VIP of the same owner. While connectivity tests fail, they alternate between `vip` and this one. */
  readonly spareVip?: Ip | undefined;
  readonly localIp: Ip;
  readonly ports: readonly number[];
  readonly targets: readonly TestTarget[];
};

/** The key for test results, per subnet and VIP owner: the network may drop packets from an owner's VIPs in one subnet only. */
export function pathKey(subnet: Prefix, owner: MemberName): string {
  return `${subnet.network} ${owner}`;
}

/** The IPs in `gossip.reference` that are not VIPs. kube-proxy would serve a test to a VIP on this host, so it would prove nothing. */
export function testableReferences(
  gossip: Pick<GossipConfig, 'reference'> | undefined,
  claims: Pick<ReadonlyMap<Ip, unknown>, 'get'>,
): readonly Ip[] {
  return gossip?.reference?.filter((ip) => claims.get(ip) === undefined) ?? [];
}

/**
 * The machines that a connectivity test connects to: the subnet's `members`, or else its gateways and `references`. Omit this host and
 * the VIP's owner from `members`.
 * With IPVS, members cannot act as clients: the VIP is local on each of them, so they drop packets from it as martians.
 */
export function targetsIn(
  subnet: Prefix,
  members: Iterable<Omit<TestTarget, 'runsLbd'>>,
  { gateways, hasIpvs, ownAddresses }: Pick<HostView, 'gateways' | 'hasIpvs' | 'ownAddresses'>,
  references: readonly Ip[],
): readonly TestTarget[] {
  const inSubnet = [...members].filter(({ ip }) => prefixContains(subnet, ip));
  if (inSubnet.length > 0 && hasIpvs !== true)
    return inSubnet.map(({ ip, port }) => ({ ip, port, runsLbd: true }));
  return [...new Set([...gateways, ...references])]
    .filter((ip) => prefixContains(subnet, ip) && !ownAddresses.has(ip))
    .map((ip) => ({ ip, port: DNS_PORT, runsLbd: false }));
}
