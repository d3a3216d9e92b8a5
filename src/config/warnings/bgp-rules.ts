/** Warnings about [[bgp.advertise]] rules and peer keys that have no effect. `src/bgp/rules.ts` applies the rules. */

import { FAMILY_NAMES } from '../../lib/ip.ts';
import { parseValidSelector } from '../../lib/label-selector.ts';
import { contradiction } from '../../lib/selector-mistakes.ts';
import { appliesTo, isPattern, nameMatcher } from '../../lib/text/glob.ts';
import { isRestriction, mayBeNamed, mayHaveOtherPeers, poolsRestrictedBy } from '../bgp-problems.ts';
import { isLayer2Pool } from '../config.ts';
import { HOST_KEYWORD } from '../defaults.ts';
import { NO_POOLS } from '../misreadings.ts';
import { type KeyPath, quote } from '../problem.ts';
import type { BgpDocument } from '../schema/bgp-schema.ts';
import type { ConfigDocument } from '../schema/schema.ts';
import { type Warning, type WarningCheck, type WarningContext, warnIf } from './types.ts';

export const BGP_RULE_CHECKS: readonly WarningCheck[] = [
  attributesOfWithheld,
  shadowedRules,
  lastRuleWithoutEffect,
  familiesWithoutPool,
  contradictorySelectors,
  prependOverIbgp,
  sourcesOfOtherFamily,
];

type Rule = BgpDocument['advertise'][number];

const ATTRIBUTE_KEYS = ['communities', 'med', 'local_pref', 'prepend', 'weight'] as const;
const OUTCOME_KEYS = [...ATTRIBUTE_KEYS, 'withhold'] as const;
const FILTER_KEYS = ['service_selector', 'node_selector', 'pools', 'peers', 'hosts', 'family'] as const;

function isSet(rule: Rule, key: (typeof ATTRIBUTE_KEYS | typeof FILTER_KEYS)[number]): boolean {
  const value = rule[key];
  if (key === 'prepend') return value !== 0;
  return Array.isArray(value) ? value.length > 0 : value !== undefined;
}

function rulePath(index: number, ...key: readonly string[]): KeyPath {
  return ['bgp', 'advertise', index, ...key];
}

function attributesOfWithheld({ bgp }: ConfigDocument): readonly Warning[] {
  return (bgp?.advertise ?? []).flatMap((rule, index) =>
    ATTRIBUTE_KEYS.flatMap((key) =>
      warnIf(rule.withhold && isSet(rule, key), rulePath(index, key), 'has no effect with withhold = true'),
    ),
  );
}

/**
 * Warns about rules that never apply because an earlier rule matches all their routes. An earlier `withhold` rule may be a deliberate
 * override, as from `lbctl import`. It is assumed to be one if the later rule also withholds, or the last rule is a catch-all.
 */
function shadowedRules({ bgp }: ConfigDocument, { locationOf }: WarningContext): readonly Warning[] {
  const rules = bgp?.advertise ?? [];
  const last = rules.at(-1);
  const hasCatchAll = last !== undefined && !FILTER_KEYS.some((key) => isSet(last, key));
  const coverageTests = rules.map((rule) => ({ withhold: rule.withhold, covers: coverageTestOf(rule) }));
  return rules.flatMap((rule, index) => {
    const allowsOverride = hasCatchAll || rule.withhold;
    const shadowingIndex = coverageTests
      .slice(0, index)
      .findIndex(({ withhold, covers }) => !(withhold && allowsOverride) && covers(rule));
    if (shadowingIndex < 0) return [];
    const message = `has no effect, because the rule on ${locationOf(rulePath(shadowingIndex))} matches all its routes first; merge the two, or put the more specific rule first`;
    const isRepetition = OUTCOME_KEYS.every(
      (key) => String(rule[key]) === String(rules[shadowingIndex]?.[key]),
    );
    // Attributes may wait behind a `withhold` rule that is only temporary.
    const isPaused = rules[shadowingIndex]?.withhold && ATTRIBUTE_KEYS.some((key) => isSet(rule, key));
    return [
      {
        path: rulePath(index),
        message,
        suspends: isRepetition || isPaused ? undefined : poolsRestrictedBy(rule),
      },
    ];
  });
}

/** Returns a test for whether `earlier` certainly matches every route that a later rule matches. */
function coverageTestOf(earlier: Rule): (later: Rule) => boolean {
  const nameTests = (['pools', 'peers', 'hosts'] as const).map((key) => {
    const earlierValues = earlier[key];
    const matches = nameMatcher(earlierValues);
    const covers = (name: string) => (isPattern(name) ? earlierValues.includes(name) : matches(name));
    return (later: Rule) =>
      earlierValues.length === 0 ||
      earlierValues.includes('*') ||
      (later[key].length > 0 && later[key].every(covers));
  });
  const selectorTests = (['node_selector', 'service_selector'] as const).map((key) => {
    const earlierValues = new Set([earlier[key]].flat());
    return (later: Rule) =>
      earlier[key] === undefined || [later[key]].flat().every((text) => earlierValues.has(text));
  });
  return (later) =>
    (earlier.local || !later.local) &&
    (earlier.family === undefined || earlier.family === later.family) &&
    [...nameTests, ...selectorTests].every((covers) => covers(later));
}

/** Warns if the last rule sets no attributes. MetalLB users mean it as an allowlist, but lbd advertises unmatched routed VIPs too. */
function lastRuleWithoutEffect(
  { bgp, pool: pools }: ConfigDocument,
  context: WarningContext,
): readonly Warning[] {
  const rules = bgp?.advertise ?? [];
  const rule = rules.at(-1);
  if (rule === undefined || rule.withhold || rule.local || ATTRIBUTE_KEYS.some((key) => isSet(rule, key)))
    return [];
  const filter = FILTER_KEYS.find((key) => isSet(rule, key));
  if (filter === undefined)
    return [
      {
        path: rulePath(rules.length - 1),
        message: 'has no effect, because lbd advertises routed VIPs without a rule',
      },
    ];
  const message =
    'expected a rule with withhold = true after this one, got none: a routed VIP that matches no rule is advertised as well';
  const isListed = nameMatcher(
    rules.flatMap((each) =>
      FILTER_KEYS.some((key) => key !== 'pools' && isSet(each, key)) ? [] : each.pools,
    ),
  );
  const unlisted = pools.filter((pool) => !isLayer2Pool(pool) && !isListed(pool.name));
  // Without `layer2`, only the hosts' subnets tell whether a pool is routed, unless an aggregate or this rule presumes it.
  const isMisread =
    !context.lacksConfigMap &&
    unlisted.some(
      ({ name, layer2, aggregate }) =>
        layer2 === false || (aggregate?.v4 ?? aggregate?.v6) !== undefined || appliesTo(rule.pools, name),
    );
  return [
    {
      path: rulePath(rules.length - 1, filter),
      message,
      suspends: isMisread ? unlisted.map(({ name }) => name) : undefined,
    },
  ];
}

function familiesWithoutPool(
  { bgp, pool: pools }: ConfigDocument,
  { lacksConfigMap }: WarningContext,
): readonly Warning[] {
  if (lacksConfigMap) return [];
  const rules = bgp?.advertise ?? [];
  return rules.flatMap((rule, index) => {
    const { family, pools: names } = rule;
    if (family === undefined || names.length === 0) return [];
    const matches = nameMatcher(names);
    const texts = pools.flatMap(({ name, addresses = [] }) => (matches(name) ? addresses : []));
    const isAbsent = texts.every((text) => text !== HOST_KEYWORD && text.includes(':') !== (family === 'v6'));
    const message = `the rule matches no route, because its pools have no ${FAMILY_NAMES[family]} addresses`;
    if (texts.length === 0 || !isAbsent) return [];
    // A pair of rules, one for each family, is ready for pools that become dual-stack.
    const hasTwin = rules.some(
      (other) =>
        other.family !== undefined && other.family !== family && String(other.pools) === String(names),
    );
    return [
      { path: rulePath(index, 'family'), message, suspends: hasTwin ? undefined : poolsRestrictedBy(rule) },
    ];
  });
}

/** Finds selectors that no labels can match. In a rule that restricts routes, such a selector lets them leak. */
function contradictorySelectors({ bgp }: ConfigDocument): readonly Warning[] {
  return (bgp?.advertise ?? []).flatMap((rule, index) =>
    (['node_selector', 'service_selector'] as const).flatMap((key) =>
      [rule[key] ?? []].flat().flatMap((text) => {
        const cause = contradiction(parseValidSelector(text));
        if (cause === undefined) return [];
        const message = `expected a selector that can match, got ${quote(text)}: ${cause}`;
        const suspends = isRestriction(rule) ? poolsRestrictedBy(rule) : undefined;
        return { path: rulePath(index, key), message, suspends };
      }),
    ),
  );
}

function prependOverIbgp({ bgp }: ConfigDocument, context: WarningContext): readonly Warning[] {
  if (bgp === undefined || context.lacksConfigMap) return [];
  return bgp.advertise.flatMap(({ prepend, withhold, peers: names }, index) => {
    if (prepend === 0 || withhold) return [];
    const peers = bgp.peer.filter((peer) => mayBeNamed(peer, names));
    const areAllIbgp = peers.every(({ asn, local_asn = bgp.asn }) => asn === local_asn);
    const message = 'has no effect, because all peers of this rule use iBGP: use local_pref';
    const suspends = context.hasHostFile && !mayHaveOtherPeers(bgp, index, context) ? NO_POOLS : undefined;
    return peers.length > 0 && areAllIbgp ? [{ path: rulePath(index, 'prepend'), message, suspends }] : [];
  });
}

function sourcesOfOtherFamily({ bgp }: ConfigDocument): readonly Warning[] {
  return (bgp?.peer ?? []).flatMap(({ address, source }, index) => {
    if (address === undefined || source === undefined || address.includes(':') === source.includes(':'))
      return [];
    const family = FAMILY_NAMES[address.includes(':') ? 'v6' : 'v4'];
    const message = `expected an ${family} source for the peer ${address}, got ${quote(source)}`;
    return [{ path: ['bgp', 'peer', index, 'source'], message, suspends: NO_POOLS }];
  });
}
