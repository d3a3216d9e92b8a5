/** Decides to which hosts this host relays the path MTU errors for each routed VIP. Pure. */

import { constraintsOf } from '../../daemon/plan/routed-vips.ts';
import type { PlannedVip, VipPlan } from '../../daemon/plan/vip-plan.ts';
import { mayStay } from '../../iface/routed/routed-diff.ts';
import type { IfIndex } from '../../iface/types.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { NicPeers } from '../common/nic-peers.ts';

/** The most copies of one error. Few routers use more next hops for one route. */
export const MAX_RELAY_HOSTS = 64;
/** The most hosts in all groups of a family, each of which is a rule. Further VIPs share one group with all hosts on the NIC. */
export const MAX_RELAY_RULES = 1_024;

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

/** Groups the VIPs by NIC and by the other hosts that may have their connections. A VIP without such a host is left out. */
export function* relayGroups(
  vips: readonly Ip[],
  plan: Pick<VipPlan, 'hosts' | 'wanted'>,
  peers: readonly NicPeers[],
  /** The hosts of a ring keep connections to VIPs that they no longer advertise. */
  ringHosts: readonly { readonly name: string }[] = [],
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
      const ips = [...receivers, ...ringHosts].flatMap(({ name }) => ipByHost.get(name) ?? []);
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
