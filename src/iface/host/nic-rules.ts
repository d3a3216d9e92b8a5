/** The configured rules that select which NICs may carry layer 2 VIPs. */

import {
  type Family,
  type Ip,
  type IpRange,
  type Prefix,
  parsePrefix,
  prefixContains,
} from '../../lib/ip.ts';
import { patternToRegExp } from '../../lib/text/glob.ts';

/** A NIC name with `*` and `?` wildcards, an alternative name, or a CIDR prefix, which selects the NICs with a subnet inside it. */
export type NicRule = string;

export type NicRules = {
  /** The NIC names and prefixes from `[local] interfaces`. If empty, lbd uses the NICs that first had the default route. */
  readonly interfaces: readonly NicRule[];
  readonly chosen?: NicChoice;
  /** True if Cilium's link was seen on this host earlier. After a boot, the link is missing until Cilium's agent starts. */
  readonly hadCilium?: boolean;
  /** True if this host knows no other member, alive or not. */
  readonly isAlone?: boolean;
  /** The load balancer that lbd replaces adds VIPs to NICs. */
  readonly hasForeignVips?: boolean;
  /** Per-pool rules, which override `interfaces` for the pool's VIPs. */
  readonly pools?: readonly PoolNicRules[];
  readonly vipNetworks?: readonly VipNetworkRule[];
  readonly ordinarySubnets?: OrdinarySubnets;
  /** `[gossip] bind`. A NIC with such an address is never closed. */
  readonly gossipBind?: readonly Prefix[];
};

/** The subnets in which a layer 2 pool without `subnets` has ordinary VIPs, and no VIP network. */
export type OrdinarySubnets = {
  readonly ofMembers: readonly Prefix[];
  /** This host's subnets as last seen, and those that it has lost with a NIC. */
  readonly own: readonly Prefix[];
};

/** For each family, the names of the NICs that had the default route when lbd first saw one. */
export type NicChoice = Readonly<Partial<Record<Family, readonly string[]>>> & {
  /** The last known InternalIPs of this host's Node. Their NIC also carries the pools in its subnets. */
  readonly nodeIps?: readonly Ip[];
};

/** The NIC name pattern that lbd chooses if the host has no default route: all NICs may then carry VIPs. */
export const EVERY_NIC = '*';

export type PoolNicRules = {
  readonly name: string;
  readonly ranges: readonly IpRange[];
  readonly interfaces: readonly NicRule[];
  /** The pool has `layer2 = true`. Unless interfaces are configured, it then also uses each NIC whose subnet has its addresses. */
  readonly isLayer2?: boolean;
};

/** The configuration of a VIP network (`vip-networks.ts`). */
export type VipNetworkRule = {
  /** The subnet, or else the pool, for messages. With `family`, it identifies the network on all hosts. */
  readonly name: string;
  readonly family: Family;
  readonly pools: readonly string[];
  /** The addresses on the network: all of `subnet`, or else the pool's ranges outside the hosts' subnets. */
  readonly ranges: readonly IpRange[];
  readonly subnet?: Prefix;
  /** The ranges of all pools within `subnet`. */
  readonly poolRanges?: readonly IpRange[];
  readonly gateway?: Ip;
  /** Why no host may use the network: its subnet overlaps the pods' or the Services'. */
  readonly conflict?: string;
  /** The NICs that this host may use for the network. If empty, the NIC that first had the default route. */
  readonly interfaces: readonly NicRule[];
};

/** The properties of a NIC that the patterns in an `interfaces` setting are matched against. */
export type MatchableNic = {
  readonly names: readonly string[];
  /** Wildcards do not apply to these. udev gives most NICs names such as `enp0s3`, so `en*` would select nearly every NIC. */
  readonly altNames?: readonly string[];
  readonly subnets: readonly Prefix[];
};

/** Returns a predicate for the NICs that any of the `rules` selects. */
export function nicMatcher(rules: readonly NicRule[]): (nic: MatchableNic) => boolean {
  const matchers = rules.map(matcherOf);
  return (nic) => matchers.some((matches) => matches(nic));
}

function matcherOf(rule: NicRule): (nic: MatchableNic) => boolean {
  const parsedPrefix = rule.includes('/') ? parsePrefix(rule) : undefined;
  if (parsedPrefix?.ok === true) {
    const { value } = parsedPrefix;
    return ({ subnets }) =>
      subnets.some((subnet) => subnet.length >= value.length && prefixContains(value, subnet.network));
  }
  const pattern = patternToRegExp(rule);
  return ({ names, altNames = [] }) => altNames.includes(rule) || names.some((name) => pattern.test(name));
}
