import { type Family, type IpRange, type Prefix, parsePrefix, prefixContains } from '../../lib/ip.ts';
import { patternToRegExp } from '../../lib/text/glob.ts';

/** The rules of the configuration for which NICs may carry addresses. */

/** A name with `*` and `?`, or a CIDR prefix, which selects the NICs that have a subnet in it. */
export type NicRule = string;

export type NicRules = {
  /** Empty: the NICs in `chosen`, or those with the default route. */
  readonly interfaces: readonly NicRule[];
  readonly chosen?: NicChoice;
  /** Cilium's link was on this host earlier. After a boot it is missing until the agent starts. */
  readonly hadCilium?: boolean;
  /** Used instead of `interfaces` for the addresses of a pool. */
  readonly pools?: readonly PoolNicRules[];
};

/** The names of the NICs that the default route selected when lbd first saw one, for each family. */
export type NicChoice = Readonly<Partial<Record<Family, readonly string[]>>>;

/** Stands in a `NicChoice` for all NICs of a host that had no default route. */
export const EVERY_NIC = '*';

export type PoolNicRules = {
  readonly name: string;
  readonly ranges: readonly IpRange[];
  readonly interfaces: readonly NicRule[];
};

/** The facts about a NIC that a rule checks. */
export type Candidate = { readonly names: readonly string[]; readonly subnets: readonly Prefix[] };

/** Whether one of `rules` selects a NIC. */
export function nicMatcher(rules: readonly NicRule[]): (nic: Candidate) => boolean {
  const matchers = rules.map(matcherOf);
  return (nic) => matchers.some((matches) => matches(nic));
}

function matcherOf(rule: NicRule): (nic: Candidate) => boolean {
  const within = rule.includes('/') ? parsePrefix(rule) : undefined;
  if (within?.ok === true) {
    const { value } = within;
    return ({ subnets }) =>
      subnets.some((subnet) => subnet.length >= value.length && prefixContains(value, subnet.network));
  }
  const pattern = patternToRegExp(rule);
  return ({ names }) => names.some((name) => pattern.test(name));
}
