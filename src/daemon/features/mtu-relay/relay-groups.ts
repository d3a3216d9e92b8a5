/** Decides to which hosts this host relays the path MTU errors for each routed VIP. Pure. */

import { segmentsOf } from '../../../election/member-segments.ts';
import type { Member } from '../../../election/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import { mayStay } from '../../../iface/routed/routed-diff.ts';
import type { IfIndex } from '../../../iface/types.ts';
import { type Family, familyOf, type Ip, prefixContains } from '../../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../../lib/steps.ts';
import { constraintsOf } from '../../plan/routed-vips.ts';
import type { PlannedVip, VipPlan } from '../../plan/vip-plan.ts';

/** The most copies of one error. Few routers use more next hops for one route. */
export const MAX_RELAY_HOSTS = 64;
/** The most hosts in all groups of a family, each of which is a rule. Further VIPs share one group with all hosts on the NIC. */
export const MAX_RELAY_RULES = 1_024;

/** The other hosts in the subnets of one NIC: the IP of each, by host name. */
export type NicPeers = { readonly ifIndex: IfIndex; readonly ipByHost: ReadonlyMap<string, Ip> };

/** Errors for `vips` that arrive on the NIC are copied to `hosts`, through the same NIC. So they pass those hosts' `rp_filter`. */
export type RelayGroup = {
  readonly ifIndex: IfIndex;
  readonly hosts: readonly Ip[];
  readonly vips: ReadonlySet<Ip>;
};

/** The groups of one family, by a key that stands for their NIC and hosts. */
export type RelayGroups = ReadonlyMap<string, RelayGroup>;

/** The routed VIPs for which routers may send packets to this host. A drained host still has its routes for a while. */
export function receivedVips({ addresses }: Pick<VipPlan, 'addresses'>, family: Family): readonly Ip[] {
  const isReceived = (vip: PlannedVip) =>
    vip.kind === 'virtual' && familyOf(vip.ip) === family && (mayStay(vip) || vip.isDrained === true);
  return addresses.filter(isReceived).map(({ ip }) => ip);
}

/** Finds the members on each NIC that has any. The NIC need not be one on which the hosts gossip. */
export function* peersByNic(
  { nics, ownAddresses }: Pick<HostView, 'nics' | 'ownAddresses'>,
  members: Iterable<Member>,
  family: Family,
): Steps<readonly NicPeers[]> {
  const peers = nics.map(({ ifIndex, subnets }) => ({ ifIndex, subnets, ipByHost: new Map<string, Ip>() }));
  const withSubnets = peers.filter(({ subnets }) => subnets.length > 0);
  yield* eachInSteps(members, (member) => {
    // This skips this host itself, and addresses that every host has, such as that of docker0.
    const ips = [...segmentsOf(member), ...(member.meta.others ?? [])]
      .map(({ ip }) => ip)
      .filter((ip) => familyOf(ip) === family && !ownAddresses.has(ip));
    for (const { subnets, ipByHost } of withSubnets) {
      const ip = ips.find((each) => subnets.some((subnet) => prefixContains(subnet, each)));
      if (ip !== undefined) ipByHost.set(member.name, ip);
    }
  });
  return peers.filter(({ ipByHost }) => ipByHost.size > 0);
}

/** Groups the VIPs by NIC and by the other hosts that may have their connections. A VIP without such a host is left out. */
export function* relayGroups(
  vips: readonly Ip[],
  plan: Pick<VipPlan, 'hosts' | 'wanted'>,
  peers: readonly NicPeers[],
): Steps<RelayGroups> {
  const groups = new Map<string, RelayGroup & { readonly vips: Set<Ip> }>();
  let ruleCount = 0;
  const groupOf = (ifIndex: IfIndex, ips: Iterable<Ip>, maxRules: number) => {
    // Sort, so that the key does not depend on the order in which members joined.
    const hosts = [...new Set(ips)].sort().slice(0, MAX_RELAY_HOSTS);
    const key = `${ifIndex} ${hosts}`;
    if (!groups.has(key) && ruleCount + hosts.length <= maxRules) {
      groups.set(key, { ifIndex, hosts, vips: new Set() });
      ruleCount += hosts.length;
    }
    return groups.get(key);
  };
  for (const { ifIndex, ipByHost } of peers) {
    // Thousands of VIPs may share one array of receivers.
    const groupByReceivers = new Map<object, ReturnType<typeof groupOf>>();
    let allHosts: ReturnType<typeof groupOf>;
    const groupFor = (receivers: readonly { readonly name: string }[]) => {
      const ips = receivers.flatMap(({ name }) => ipByHost.get(name) ?? []);
      if (ips.length === 0) return undefined;
      const group = groupOf(ifIndex, ips, MAX_RELAY_RULES);
      if (group === undefined) allHosts ??= groupOf(ifIndex, ipByHost.values(), Number.POSITIVE_INFINITY);
      return group ?? allHosts;
    };
    yield* eachInSteps(vips, (ip) => {
      const receivers = plan.hosts.otherReceivers(constraintsOf(ip, plan.wanted.addresses));
      if (!groupByReceivers.has(receivers)) groupByReceivers.set(receivers, groupFor(receivers));
      groupByReceivers.get(receivers)?.vips.add(ip);
    });
  }
  return groups;
}
