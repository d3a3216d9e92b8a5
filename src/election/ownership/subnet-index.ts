/** Groups members and VIPs by subnet and VIP network, so that ranking visits only a VIP's candidates. */

import { FAMILY_BITS, familyOf, type Ip, ipToNumber, isInRanges, type Prefix } from '../../lib/ip.ts';
import type { Candidate } from '../../placement/layer2/ranking.ts';
import { hashText } from '../../placement/rendezvous.ts';
import type { HostRule, NetworkScope, NodeChoice } from '../../placement/types.ts';
import { networkKey } from '../attachments.ts';
import { segmentKey } from '../segment-key.ts';
import type { MemberMeta, MemberName, SegmentKey, WantedVip } from '../types.ts';

export type CandidateHost = Candidate & { readonly name: MemberName };

export type SubnetGroup = {
  readonly key: SegmentKey;
  /** Whether an address is in the subnet; undefined for a VIP network. */
  readonly contains: ((number: number | bigint) => boolean) | undefined;
  readonly candidates: CandidateHost[];
  readonly vips: Set<VipPlacement>;
  /** The number of members in this subnet, including dead ones. This host's configuration of a VIP network counts as one more. */
  memberCount: number;
};

/** A VIP, the constraints on which hosts may own it, and the members' subnets that contain it. */
export type VipPlacement = {
  readonly ip: Ip;
  readonly hash: number;
  readonly number: number | bigint;
  nodes: ReadonlySet<string> | undefined;
  clusterServices: readonly string[] | undefined;
  isSpread: boolean;
  followsCordon: boolean;
  rule: HostRule | undefined;
  choice: NodeChoice | undefined;
  groups: readonly SubnetGroup[];
  /** Set if the VIP is on a VIP network, which is then its only group. */
  network: NetworkScope | undefined;
};

export class SubnetIndex {
  readonly #subnetGroups = new Map<SegmentKey, SubnetGroup>();
  readonly #vips = new Map<Ip, VipPlacement>();
  #networks: readonly { readonly scope: NetworkScope; readonly group: SubnetGroup }[] = [];
  /** The VIPs that have moved to or from a VIP network since `takeRegrouped()`. */
  readonly #regrouped = new Set<Ip>();

  /** Sets the VIP networks of this host's configuration. */
  networksChanged(scopes: readonly NetworkScope[]): void {
    const previous = this.#networks;
    if (scopes.length === previous.length && scopes.every((scope, index) => scope === previous[index]?.scope))
      return;
    this.#networks = scopes.map((scope) => ({
      scope,
      group: this.#joinGroup(networkKey(scope.id), undefined),
    }));
    for (const vip of this.#vips.values()) this.#regroup(vip);
    this.leaveGroups(previous.map(({ group }) => group));
  }

  /** Returns the VIPs whose candidates have changed since the last call, because they moved to or from a VIP network. */
  takeRegrouped(): readonly Ip[] {
    const ips = [...this.#regrouped];
    this.#regrouped.clear();
    return ips;
  }

  addVip(wanted: WantedVip): VipPlacement {
    const vip = this.placementOf(wanted);
    for (const group of vip.groups) group.vips.add(vip);
    this.#vips.set(wanted.ip, vip);
    return vip;
  }

  /** Places a VIP without adding it. */
  placementOf({
    ip,
    nodes,
    clusterServices,
    isSpread = false,
    followsCordon = false,
    rule,
    choice,
  }: WantedVip): VipPlacement {
    const number = familyOf(ip) === 'v4' ? Number(ipToNumber(ip)) : ipToNumber(ip);
    const constraints = { nodes, clusterServices, isSpread, followsCordon, rule, choice };
    return { ip, hash: hashText(ip), number, ...constraints, ...this.#groupsOf(ip, number) };
  }

  /** The address's VIP network, or else the members' subnets that contain it. */
  #groupsOf(ip: Ip, number: number | bigint): Pick<VipPlacement, 'groups' | 'network'> {
    const network = this.#networks.find(({ scope }) => isInRanges(ip, scope.ranges));
    if (network !== undefined) return { groups: [network.group], network: network.scope };
    return { groups: [...this.#subnetGroups.values()].filter((group) => group.contains?.(number)), network };
  }

  #regroup(vip: VipPlacement): void {
    const { groups, network } = this.#groupsOf(vip.ip, vip.number);
    if (network?.id !== vip.network?.id) this.#regrouped.add(vip.ip);
    for (const group of vip.groups) if (!groups.includes(group)) group.vips.delete(vip);
    for (const group of groups) group.vips.add(vip);
    vip.groups = groups;
    vip.network = network;
  }

  removeVip(vip: VipPlacement): void {
    this.#vips.delete(vip.ip);
    for (const group of vip.groups) group.vips.delete(vip);
  }

  vipsIn(key: SegmentKey): ReadonlySet<VipPlacement> {
    return this.#subnetGroups.get(key)?.vips ?? NO_VIPS;
  }

  /** The live members on any of this host's VIP networks. */
  networkCandidates(): readonly CandidateHost[] {
    return this.#networks.flatMap(({ group }) => group.candidates);
  }

  joinGroups({ segments, networks = [] }: MemberMeta): readonly SubnetGroup[] {
    return [
      ...segments.map(({ subnet }) => this.#joinGroup(segmentKey(subnet), subnet)),
      ...networks
        .filter(({ state }) => state !== 'down')
        .map(({ id }) => this.#joinGroup(networkKey(id), undefined)),
    ];
  }

  #joinGroup(key: SegmentKey, subnet: Prefix | undefined): SubnetGroup {
    const group = this.#subnetGroups.get(key) ?? this.#newGroup(key, subnet);
    group.memberCount += 1;
    return group;
  }

  #newGroup(key: SegmentKey, subnet: Prefix | undefined): SubnetGroup {
    const contains = subnet && subnetMatcher(subnet);
    const group: SubnetGroup = { key, contains, candidates: [], vips: new Set(), memberCount: 0 };
    this.#subnetGroups.set(key, group);
    if (contains !== undefined)
      for (const vip of this.#vips.values()) if (contains(vip.number)) this.#regroup(vip);
    return group;
  }

  leaveGroups(groups: readonly SubnetGroup[]): void {
    for (const group of groups) {
      group.memberCount -= 1;
      if (group.memberCount > 0) continue;
      this.#subnetGroups.delete(group.key);
      for (const vip of group.vips) this.#regroup(vip);
    }
  }
}

/** Replaces, adds or removes a member's candidate in each of its groups. */
export function replaceCandidate(
  groups: readonly SubnetGroup[],
  previous: CandidateHost | undefined,
  next: CandidateHost | undefined,
): void {
  for (const { candidates } of groups) {
    const index = previous === undefined ? -1 : candidates.indexOf(previous);
    if (next !== undefined) candidates[index < 0 ? candidates.length : index] = next;
    else if (index >= 0) removeAt(candidates, index);
  }
}

export function sharesSubnet(vip: VipPlacement, groups: readonly SubnetGroup[]): boolean {
  for (const group of vip.groups) if (groups.includes(group)) return true;
  return false;
}

/** Returns a test for whether an address is in the subnet. IPv4 uses numbers, which are ten times as fast as IPv6's bigints. */
function subnetMatcher({ network, length }: Prefix): NonNullable<SubnetGroup['contains']> {
  const family = familyOf(network);
  const hostBits = FAMILY_BITS[family] - length;
  if (family === 'v4') {
    const size = 2 ** hostBits;
    const value = Math.floor(Number(ipToNumber(network)) / size);
    return (number) => typeof number === 'number' && Math.floor(number / size) === value;
  }
  const shift = BigInt(hostBits);
  const value = ipToNumber(network) >> shift;
  return (number) => typeof number === 'bigint' && number >> shift === value;
}

function removeAt(candidates: CandidateHost[], index: number): void {
  const last = candidates.pop();
  if (last !== undefined && index < candidates.length) candidates[index] = last;
}

const NO_VIPS: ReadonlySet<VipPlacement> = new Set();
