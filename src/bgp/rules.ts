/**
 * Evaluates `[[bgp.advertise]]`. For each route and peer, the first matching rule applies. By default, routed VIPs are advertised and
 * layer 2 VIPs are not. If the Services on one VIP match different rules, a withholding rule wins, or else the earliest rule.
 *
 * Two rules keep a tenant from taking routes from others by changing a label. Under `max_prefixes`, a Service whose new labels match other
 * rules ranks as the newest, so it displaces no other. And whether a `service_selector` replaces an aggregate with host routes depends only
 * on the rule's `pools` and `peers`.
 */

import type { BgpRuleConfig } from '../config/types.ts';
import { familyOf } from '../lib/ip.ts';
import { appliesTo } from '../lib/text/glob.ts';
import type { AdvertisableRoute } from './routes.ts';
import {
  matchesAnySelector,
  type OwnLabels,
  selectorText,
  selectsNode,
  splitsAggregate,
} from './selectors.ts';
import type { LargeCommunity, RouteAttributes } from './types.ts';

/** The properties of a route that the export rules match on. */
export type RuleInput = Pick<AdvertisableRoute, 'prefix' | 'aggregate' | 'replacesAggregate' | 'labels'> & {
  /** The pool of the route's VIP. For an aggregate that spans several pools, the pool of its first VIP. */
  readonly pool: string | undefined;
  readonly isLayer2: boolean;
  /** Ready endpoints on this host; undefined unless all Services of the route have externalTrafficPolicy Local. */
  readonly endpoints: number | undefined;
};

export type ExportDecision =
  | { readonly kind: 'advertise'; readonly attributes: RouteAttributes }
  /** Do not advertise the route. `rule` is the index of the withholding rule, or undefined for a layer 2 VIP that matches no rule. */
  | { readonly kind: 'withhold'; readonly rule: number | undefined }
  /** The peer gets host routes instead of this aggregate, because `rule` has a `service_selector`. */
  | { readonly kind: 'split'; readonly rule: number }
  /** The peer gets the aggregate instead of this host route, which only other peers need. */
  | { readonly kind: 'covered' }
  /** The Node's or Service's labels are not known yet. The peer keeps the route if it has it, and does not get it otherwise. */
  | { readonly kind: 'unknown' };

/** The label selector that made a `[[bgp.advertise]]` rule match or not, for status output. `text` looks like `node_selector "rack=7"`. */
export type SelectorResult = { readonly rule: number; readonly text: string; readonly isMatch: boolean };

/** The link bandwidth (ECMP weight) to advertise per ready endpoint, in bytes per second. FRR loses paths with only a few bytes. */
const BANDWIDTH_PER_ENDPOINT = 1_000_000;

const NO_ATTRIBUTES: RouteAttributes = {
  communities: [],
  largeCommunities: [],
  med: undefined,
  localPref: undefined,
  prepend: 0,
  bandwidth: undefined,
};

const DEFAULT_ADVERTISE: ExportDecision = { kind: 'advertise', attributes: NO_ATTRIBUTES };
const DEFAULT_WITHHOLD: ExportDecision = { kind: 'withhold', rule: undefined };
const COVERED_BY_AGGREGATE: ExportDecision = { kind: 'covered' };
export const UNKNOWN_DECISION: ExportDecision = { kind: 'unknown' };

/** This host's export rules for one peer. Equal attributes are returned as the same object, because `AdjRibOut` caches by identity. */
export class PeerRules {
  readonly #ruleConfigs: readonly BgpRuleConfig[];
  readonly #nodeLabels: OwnLabels;
  /** The `[[bgp.advertise]]` rules that name this peer or no peer, including rules that apply only to other hosts. */
  readonly #rules: readonly PreparedRule[];
  readonly #weightedAttributeCache = new Map<PreparedRule, Map<number, RouteAttributes>>();
  readonly hasNodeSelector: boolean;

  constructor(rules: readonly BgpRuleConfig[], hostName: string, peerName: string, labels?: OwnLabels) {
    this.#ruleConfigs = rules;
    this.#nodeLabels = labels;
    this.#rules = rules.flatMap((rule, index) => {
      if (!appliesTo(rule.peers, peerName)) return [];
      const isForHost = appliesTo(rule.hosts, hostName) && selectsNode(rule.nodeSelector, labels);
      return [{ rule, index, isForHost, attributes: attributesOf(rule) }];
    });
    this.hasNodeSelector = this.#rules.some(({ rule }) => rule.nodeSelector !== undefined);
  }

  /** Whether the configured rules and Node labels are still the same objects, so that this instance and its caches can be reused. */
  isBuiltFrom(rules: readonly BgpRuleConfig[], labels: OwnLabels): boolean {
    return this.#ruleConfigs === rules && this.#nodeLabels === labels;
  }

  decide(route: RuleInput): ExportDecision {
    const { isLayer2, endpoints } = route;
    const aggregateDecision = this.#aggregationDecision(route);
    if (aggregateDecision !== undefined) return aggregateDecision;
    const matched = this.#decidingRule(route);
    if (matched === 'unknown') return UNKNOWN_DECISION;
    if (matched === undefined) return isLayer2 ? DEFAULT_WITHHOLD : DEFAULT_ADVERTISE;
    if (matched.rule.withhold) return { kind: 'withhold', rule: matched.index };
    const isWeighted = matched.rule.weight === 'endpoints' && endpoints !== undefined && endpoints > 0;
    return {
      kind: 'advertise',
      attributes: isWeighted ? this.#weightedAttributes(matched, endpoints) : matched.attributes,
    };
  }

  /** Whether this node withholds a route that a node with other labels may advertise. */
  leavesToOtherNodes(route: RuleInput): boolean {
    const decision = this.decide(route);
    if (decision.kind !== 'withhold') return false;
    const decidingIndex = decision.rule ?? Number.POSITIVE_INFINITY;
    return this.#rules.some(
      ({ rule, index }) =>
        rule.nodeSelector !== undefined &&
        (index === decidingIndex || (index < decidingIndex && !rule.withhold)) &&
        isForRoute(rule, route) &&
        selectsService(rule, route.labels) === true,
    );
  }

  /** Returns the label selector that explains the route's export decision, for status output. */
  selectorOf(route: RuleInput): SelectorResult | undefined {
    const matched = this.#decidingRule(route);
    if (matched === 'unknown' || this.#aggregationDecision(route) !== undefined) return undefined;
    const { nodeSelector, serviceSelector } = matched?.rule ?? {};
    const texts = [
      ...(nodeSelector === undefined ? [] : [selectorText('node_selector', nodeSelector)]),
      ...(serviceSelector === undefined ? [] : [selectorText('service_selector', serviceSelector)]),
    ];
    if (matched !== undefined && texts.length > 0)
      return { rule: matched.index, text: texts.join(' and '), isMatch: true };
    for (const { rule, index } of this.#rules) {
      if (index === matched?.index) break;
      if (!isForRoute(rule, route)) continue;
      if (selectsNode(rule.nodeSelector, this.#nodeLabels) === false)
        return { rule: index, text: selectorText('node_selector', rule.nodeSelector), isMatch: false };
      if (route.labels?.some((labels) => !selectsService(rule, [labels])))
        return { rule: index, text: selectorText('service_selector', rule.serviceSelector), isMatch: false };
    }
    return undefined;
  }

  /** Withholds the form of a route that this peer does not get: a peer gets either an aggregate or its host routes. */
  #aggregationDecision({ aggregate, replacesAggregate }: RuleInput): ExportDecision | undefined {
    if (aggregate === undefined) return undefined;
    const splittingRule = this.#rules.find(({ rule }) => splitsAggregate(rule, aggregate.pools));
    if (splittingRule === undefined) return replacesAggregate ? COVERED_BY_AGGREGATE : undefined;
    if (replacesAggregate) return undefined;
    // Just after a reload, the host routes that replace the aggregate may not exist yet. Until they do, leave the aggregate as it is.
    return aggregate.needsHostRoutes ? { kind: 'split', rule: splittingRule.index } : UNKNOWN_DECISION;
  }

  #decidingRule(route: RuleInput): PreparedRule | 'unknown' | undefined {
    const { labels, isLayer2 } = route;
    if (labels === undefined || labels.length <= 1) return this.#firstMatch(route, labels);
    const firstMatches = labels.map((each) => this.#firstMatch(route, [each]));
    const matchedRules = this.#rules.filter((prepared) => firstMatches.includes(prepared));
    const withholding = matchedRules.find(({ rule }) => rule.withhold);
    if (withholding !== undefined || (isLayer2 && firstMatches.includes(undefined))) return withholding;
    return firstMatches.includes('unknown') ? 'unknown' : matchedRules[0];
  }

  #firstMatch(route: RuleInput, labels: RuleInput['labels']): PreparedRule | 'unknown' | undefined {
    for (const prepared of this.#rules) {
      const { rule, isForHost } = prepared;
      if (isForHost === false || !isForRoute(rule, route)) continue;
      const isForService = selectsService(rule, labels);
      if (isForService !== false) return isForHost && isForService ? prepared : 'unknown';
    }
    return undefined;
  }

  #weightedAttributes(prepared: PreparedRule, endpoints: number): RouteAttributes {
    const byEndpoints = this.#weightedAttributeCache.get(prepared) ?? new Map<number, RouteAttributes>();
    this.#weightedAttributeCache.set(prepared, byEndpoints);
    const attributes = byEndpoints.get(endpoints) ?? {
      ...prepared.attributes,
      bandwidth: endpoints * BANDWIDTH_PER_ENDPOINT,
    };
    byEndpoints.set(endpoints, attributes);
    return attributes;
  }
}

type PreparedRule = {
  readonly rule: BgpRuleConfig;
  readonly index: number;
  /** Whether `hosts` and `node_selector` match this host; undefined while the Node's labels are unknown. */
  readonly isForHost: boolean | undefined;
  readonly attributes: RouteAttributes;
};

function isForRoute({ local, pools, family }: BgpRuleConfig, { isLayer2, pool, prefix }: RuleInput): boolean {
  if (family !== undefined && family !== familyOf(prefix.network)) return false;
  return (!isLayer2 || local) && (pools.length === 0 || appliesTo(pools, pool ?? ''));
}

/** Whether the rule's `service_selector` matches any of a VIP's Services; undefined if labels are unknown. `[[address]]` never matches. */
function selectsService(
  { serviceSelector }: BgpRuleConfig,
  labels: RuleInput['labels'],
): boolean | undefined {
  return serviceSelector === undefined || labels?.some((each) => matchesAnySelector(serviceSelector, each));
}

function attributesOf(rule: BgpRuleConfig): RouteAttributes {
  return {
    communities: rule.communities.filter((community) => typeof community === 'number'),
    largeCommunities: rule.communities.filter((community): community is LargeCommunity => {
      return typeof community !== 'number';
    }),
    med: rule.med,
    localPref: rule.localPref,
    prepend: rule.prepend,
    bandwidth: undefined,
  };
}
