/** The limits of the redirect table, which namespaces share fairly (safety rule 14). */

import type { Service } from '../../kube/types.ts';
import { fairOrder } from '../../lib/fair-share.ts';
import { familyOf, formatPrefix, type Prefix } from '../../lib/ip.ts';
import { eachInSteps, type Steps } from '../../lib/steps.ts';
import type { Redirect } from './types.ts';

/**
 * Maximum number of (VIP, port, live pod) entries in the redirect table. Namespaces share this limit fairly. If a namespace exceeds
 * its share, lbd does not redirect its largest Services.
 */
export const MAX_TARGETS = 32_768;
export const MAX_RULES = 256;
/** Maximum number of (VIP, port, dead pod) combinations whose conntrack entries lbd deletes. Namespaces share this limit fairly. */
export const MAX_DEAD_TARGETS = 32_768;

export type ServiceRedirects = { readonly service: Service; readonly redirects: readonly Redirect[] };

/** How many live pods, dead pods and rules the redirects of one Service add to the table. */
type TableUsage = ServiceRedirects & {
  readonly liveTargetCount: number;
  readonly deadTargetCount: number;
  /** The number of rules in each nftables chain that the Service needs, by `chainKey()`. Other Services may share these chains. */
  readonly ruleCountByChain: ReadonlyMap<string, number>;
};

/** Returns the Services whose redirects fit into the table. */
export function* servicesThatFit(wanted: readonly ServiceRedirects[]): Steps<readonly ServiceRedirects[]> {
  const usages: TableUsage[] = [];
  for (const each of wanted) {
    const usage = yield* tableUsageOf(each);
    if (fractionOfLimits(usage, new Set()) <= 1) usages.push(usage);
    yield;
  }
  const accepted: ServiceRedirects[] = [];
  const chains = new Set<string>();
  const used = { targets: 0, deadPods: 0, rules: 0 };
  yield* eachInSteps(inFairOrder(usages), (usage) => {
    const targets = used.targets + usage.liveTargetCount;
    const deadPods = used.deadPods + usage.deadTargetCount;
    const rules = used.rules + newRuleCount(usage, chains);
    if (targets > MAX_TARGETS || deadPods > MAX_DEAD_TARGETS || rules > MAX_RULES) return;
    Object.assign(used, { targets, deadPods, rules });
    for (const chain of usage.ruleCountByChain.keys()) chains.add(chain);
    accepted.push(usage);
  });
  return accepted;
}

function* tableUsageOf({ service, redirects }: ServiceRedirects): Steps<TableUsage> {
  const ruleCountByChain = new Map<string, number>();
  let [liveTargetCount, deadTargetCount] = [0, 0];
  yield* eachInSteps(redirects, (redirect) => {
    const { sources, allowsVipSource, isSticky, deadPods } = redirect;
    liveTargetCount += targetCount(redirect);
    deadTargetCount += deadPods.reduce((sum, pods) => sum + pods.length, 0);
    const ruleCount = (sources?.length ?? 1) + (allowsVipSource ? 1 : 0) + (isSticky ? 1 : 0);
    ruleCountByChain.set(chainKey(redirect), ruleCount);
  });
  return { service, redirects, liveTargetCount, deadTargetCount, ruleCountByChain };
}

/** Orders Services for table space. Namespaces take turns, smallest Service first. A shared chain counts once per namespace. */
function inFairOrder(usages: readonly TableUsage[]): readonly TableUsage[] {
  const none = new Set<string>();
  const sized = usages.map((usage) => ({ usage, size: fractionOfLimits(usage, none) }));
  const sorted = sized.sort((left, right) => left.size - right.size).map(({ usage }) => usage);
  const chargedChains = new Map<string, Set<string>>();
  return fairOrder(
    sorted,
    ({ service }) => service.namespace,
    (usage) => {
      const chains = chargedChains.get(usage.service.namespace) ?? new Set();
      chargedChains.set(usage.service.namespace, chains);
      const share = fractionOfLimits(usage, chains);
      for (const chain of usage.ruleCountByChain.keys()) chains.add(chain);
      return share;
    },
  );
}

/** The share of the redirect table that a Service needs: the largest of its fractions of the three limits. Existing chains are free. */
function fractionOfLimits(usage: TableUsage, existingChains: ReadonlySet<string>): number {
  return Math.max(
    usage.liveTargetCount / MAX_TARGETS,
    usage.deadTargetCount / MAX_DEAD_TARGETS,
    newRuleCount(usage, existingChains) / MAX_RULES,
  );
}

function newRuleCount({ ruleCountByChain }: TableUsage, existingChains: ReadonlySet<string>): number {
  return ruleCountByChain
    .entries()
    .reduce((sum, [chain, rules]) => sum + (existingChains.has(chain) ? 0 : rules), 0);
}

export function targetCount({ targets }: Redirect): number {
  return targets.reduce((sum, { ips }) => sum + ips.length, 0);
}

/**
 * Identifies the nftables chain that a redirect needs. Redirects with the same family, traffic policy, pod count and allowed sources share
 * one. With session affinity, each has its own.
 */
export function chainKey(redirect: Redirect): string {
  const { vip, protocol, port, sources, isSticky, isLocal, allowsVipSource } = redirect;
  if (isSticky) return `${vip} ${protocol} ${port}`;
  const ranges =
    sources && sourceRangeTexts.getOrInsertComputed(sources, () => sources.map(formatPrefix).join());
  return `${familyOf(vip)} ${isLocal} ${targetCount(redirect)} ${allowsVipSource} ${ranges}`;
}

/** Caches formatted source ranges, because all ports of a VIP share one list, which may be long. */
const sourceRangeTexts = new WeakMap<readonly Prefix[], string>();
