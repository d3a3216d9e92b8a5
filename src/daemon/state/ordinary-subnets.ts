/**
 * Finds the subnets in which the addresses of a layer 2 pool without `subnets` are ordinary VIPs, beyond those that this host has now.
 * A host in another rack must not take such a VIP, and no host may move it to another NIC while a switch is down (ADR 23). Pure.
 *
 * A subnet counts while a member has it, alive or not. If a host loses it together with a NIC's carrier, it counts until that NIC
 * works again. An address that is removed from a working NIC leaves nothing behind.
 *
 * An extra address, as for a test, changes nothing on its wire: if only one host has the subnet, beside one that it shares with members on
 * the network's NIC, and has no gateway in it, that host keeps gossiping the network. So do the members that share the other subnet. A
 * starting host decides this from its saved members. Only at its very first start does the subnet count until it has met them.
 */

import { linkOf, macsOf } from '../../election/attachments.ts';
import { segmentsOf } from '../../election/member-segments.ts';
import type { Member, MemberMeta, MemberName, Segment } from '../../election/types.ts';
import type { OrdinarySubnets, VipNetworkRule } from '../../iface/host/nic-rules.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { containsNetwork, hasSubnet, nicFor } from '../../iface/host/vip-networks.ts';
import { SUBNET_RETENTION_MS } from '../../iface/routed/known-subnets.ts';
import type { IfIndex } from '../../iface/types.ts';
import { vipNetworkId } from '../../layer2-coordinator/own-networks.ts';
import { formatPrefix, isSamePrefix, type Prefix } from '../../lib/ip.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';

/** How long a NIC that is up again may take to get its address back. Spanning tree can block DHCP for 30 s. */
export const ADDRESS_WAIT_MS = 60_000;
/** How long a NIC that was taken down and has lost its address may stay so while a network manager restarts. */
export const DISABLED_WAIT_MS = 10_000;

/** `until` is NEVER while the host has the subnet. `since` is undefined if it had the subnet when lbd started. */
type OwnSubnet = {
  readonly subnet: Prefix;
  readonly ifIndex: IfIndex;
  readonly since: Instant | undefined;
  readonly until: Instant;
};
/** `meta` is the last metadata in which the member had the subnet. */
type MemberSubnet = { readonly segment: Segment; readonly meta: MemberMeta; readonly until: Instant };

export type SubnetInputs = {
  readonly host: HostView;
  readonly rules: readonly VipNetworkRule[];
  /** All gossip members except this host. */
  readonly members: Iterable<Member>;
};

export class OrdinarySubnetWatch {
  #own: readonly OwnSubnet[] = [];
  #ofMembers: ReadonlyMap<MemberName, readonly MemberSubnet[]> = new Map();

  update({ host, rules, members }: SubnetInputs, now: Instant): OrdinarySubnets {
    this.#own = ownSubnets(this.#own, host, now);
    this.#ofMembers = new Map(
      Array.from(members, (member) => {
        const previous = this.#ofMembers.get(member.name) ?? [];
        const isExtra = (segment: Segment) => rules.some((rule) => isOnSameWire(segment, member, rule, host));
        return [member.name, memberSubnets(previous, member, isExtra, now)];
      }),
    );
    return {
      own: distinct(this.#own.map(({ subnet }) => subnet)),
      ofMembers: distinct([...this.#ofMembers.values()].flat().map(({ segment }) => segment.subnet)),
    };
  }

  /** When a lost subnet next stops counting, so that `update()` must run. */
  deadline(): Instant {
    const entries = [this.#own, ...this.#ofMembers.values()].flat();
    return entries.reduce((at, { until }) => earliest(at, until), NEVER);
  }
}

function ownSubnets(previous: readonly OwnSubnet[], host: HostView, now: Instant): readonly OwnSubnet[] {
  const lost = previous.flatMap((entry) => {
    const nic = host.nics.find(({ ifIndex }) => ifIndex === entry.ifIndex);
    if (nic === undefined || hasSubnet(nic, entry.subnet) || (nic.up && entry.until === NEVER)) return [];
    // A subnet that the host has had only briefly, as for a test, is kept only as long.
    const heldMs = Math.min(
      SUBNET_RETENTION_MS,
      entry.since === undefined ? Number.POSITIVE_INFINITY : now - entry.since,
    );
    const downMs = nic.isDisabled ? DISABLED_WAIT_MS : Math.max(DISABLED_WAIT_MS, heldMs);
    const until = earliest(entry.until, after(now, nic.up ? ADDRESS_WAIT_MS : downMs));
    return now < until ? { ...entry, until } : [];
  });
  const isExtra = (subnet: Prefix) =>
    host.vipNetworks?.some((network) => network.subnet === undefined && containsNetwork(subnet, network));
  const sinceOf = (subnet: Prefix) => {
    const known = previous.find((entry) => isSamePrefix(entry.subnet, subnet));
    return known === undefined && previous.length > 0 ? now : known?.since;
  };
  const present = host.nics.flatMap(({ ifIndex, subnets }) =>
    subnets.flatMap((subnet) =>
      isExtra(subnet) ? [] : { subnet, ifIndex, since: sinceOf(subnet), until: NEVER },
    ),
  );
  return [...present, ...lost];
}

function memberSubnets(
  previous: readonly MemberSubnet[],
  member: Member,
  isExtra: (segment: Segment) => boolean,
  now: Instant,
): readonly MemberSubnet[] {
  const segments = segmentsOf(member);
  const lost = previous.flatMap((entry) => {
    if (segments.some(({ subnet }) => isSamePrefix(subnet, entry.segment.subnet))) return [];
    const until = Math.min(entry.until, after(now, SUBNET_RETENTION_MS)) as Instant;
    return now < until && !hasGivenUp(entry, member.meta) ? { ...entry, until } : [];
  });
  const present = segments.flatMap((segment) =>
    isExtra(segment) ? [] : { segment, meta: member.meta, until: NEVER },
  );
  return [...present, ...lost];
}

/** Whether a member does without a subnet that it had: it uses the same NIC, or has a VIP network in place of the subnet. */
function hasGivenUp({ segment, meta: before }: MemberSubnet, meta: MemberMeta): boolean {
  if (meta.isBooting === true) return false;
  const hasNewNetwork = meta.networks?.some(({ id }) => linkOf(before, id) === undefined) === true;
  return hasNewNetwork || macsOf(meta).includes(segment.mac);
}

/** Whether the member keeps the VIP network despite its extra address there (`vip-networks.ts`), on a wire that this host shares. */
function isOnSameWire({ subnet }: Segment, member: Member, rule: VipNetworkRule, host: HostView): boolean {
  if (member.meta.networks === undefined || rule.subnet !== undefined || !containsNetwork(subnet, rule))
    return false;
  const [link, nic] = [linkOf(member.meta, vipNetworkId(rule)), nicFor(rule, host)];
  if (link === undefined || nic === undefined || hasSubnet(nic, subnet)) return false;
  return segmentsOf(member).some((segment) => segment.mac === link.mac && hasSubnet(nic, segment.subnet));
}

/** Sorted, so that equal sets are equal lists. */
function distinct(subnets: readonly Prefix[]): readonly Prefix[] {
  return [...new Map(subnets.map((subnet) => [formatPrefix(subnet), subnet]))]
    .sort(([left], [right]) => (left < right ? -1 : 1))
    .map(([, subnet]) => subnet);
}
