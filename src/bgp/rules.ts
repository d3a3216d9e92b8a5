import type { BgpRuleConfig } from '../config/types.ts';
import { familyOf } from '../lib/ip.ts';
import { appliesTo } from '../lib/text/glob.ts';
import type { AdvertisableRoute } from './routes.ts';
import { matches, type OwnLabels, selectorText, selectsNode, splitsAggregate } from './selectors.ts';
import type { LargeCommunity, RouteAttributes } from './types.ts';

/**
 * Evaluates `[[bgp.advertise]]`. For each route and peer, the first matching rule applies. By default, routed VIPs are advertised and
 * layer 2 VIPs are not. If Services share a VIP, any of their first rules can withhold it; otherwise the earliest applies.
 */

/** The properties of a route that the export rules match on. */
export type Subject = Pick<AdvertisableRoute, 'prefix' | 'aggregate' | 'isPart' | 'labels'> & {
  /** If several pools share an aggregate, this is the pool of its first VIP. */
  readonly pool: string | undefined;
  readonly isLocal: boolean;
  /** Ready endpoints on this host; undefined unless all Services of the route have externalTrafficPolicy Local. */
  readonly endpoints: number | undefined;
};

export type ExportDecision =
  | { readonly kind: 'advertise'; readonly attributes: RouteAttributes }
  /** `rule` is the index in `[[bgp.advertise]]`; undefined for a layer 2 VIP that no rule allows. */
  | { readonly kind: 'withhold'; readonly rule: number | undefined }
  /** The peer gets host routes instead of this aggregate, because `rule` has a `service_selector`. */
  | { readonly kind: 'split'; readonly rule: number }
  /** The peer gets the aggregate instead of this host route, which only other peers need. */
  | { readonly kind: 'covered' }
  /** The labels needed for the decision are unknown. The peer keeps the route if it already has it. */
  | { readonly kind: 'unknown' };

/** A selector that explains a decision. `text` looks like `node_selector "rack=7"`. */
export type SelectorResult = { readonly rule: number; readonly text: string; readonly isMatch: boolean };

/** The link bandwidth per ready endpoint, in bytes per second. FRR loses paths with a bandwidth of only a few bytes. */
const BANDWIDTH_OF_ENDPOINT = 1_000_000;

const NO_ATTRIBUTES: RouteAttributes = {
  communities: [],
  largeCommunities: [],
  med: undefined,
  localPref: undefined,
  prepend: 0,
  bandwidth: undefined,
};

const ADVERTISED: ExportDecision = { kind: 'advertise', attributes: NO_ATTRIBUTES };
const WITHHELD: ExportDecision = { kind: 'withhold', rule: undefined };
const COVERED: ExportDecision = { kind: 'covered' };
export const UNKNOWN: ExportDecision = { kind: 'unknown' };

/** This host's export rules for one peer. Equal attributes are returned as the same object, because `AdjRibOut` caches by identity. */
export class PeerRules {
  readonly #from: readonly BgpRuleConfig[];
  readonly #labels: OwnLabels;
  /** All rules for the peer, including rules for other hosts. */
  readonly #rules: readonly Prepared[];
  readonly #byBandwidth = new Map<Prepared, Map<number, RouteAttributes>>();
  /** Whether a rule for the peer has a `node_selector`. */
  readonly dependsOnNode: boolean;

  constructor(rules: readonly BgpRuleConfig[], hostName: string, peerName: string, labels?: OwnLabels) {
    this.#from = rules;
    this.#labels = labels;
    this.#rules = rules.flatMap((rule, index) => {
      if (!appliesTo(rule.peers, peerName)) return [];
      const isForHost = appliesTo(rule.hosts, hostName) && selectsNode(rule.nodeSelector, labels);
      return [{ rule, index, isForHost, attributes: attributesOf(rule) }];
    });
    this.dependsOnNode = this.#rules.some(({ rule }) => rule.nodeSelector !== undefined);
  }

  /** Whether this instance was built from the same objects. Reusing it keeps the identity of its attribute objects stable. */
  isOf(rules: readonly BgpRuleConfig[], labels: OwnLabels): boolean {
    return this.#from === rules && this.#labels === labels;
  }

  verdict(subject: Subject): ExportDecision {
    const { isLocal, endpoints } = subject;
    const replaced = this.#otherForm(subject);
    if (replaced !== undefined) return replaced;
    const found = this.#decisive(subject);
    if (found === 'unknown') return UNKNOWN;
    if (found === undefined) return isLocal ? WITHHELD : ADVERTISED;
    if (found.rule.withhold) return { kind: 'withhold', rule: found.index };
    const isWeighted = found.rule.weight === 'endpoints' && endpoints !== undefined && endpoints > 0;
    return {
      kind: 'advertise',
      attributes: isWeighted ? this.#weighted(found, endpoints) : found.attributes,
    };
  }

  /** Whether this node withholds a route that a node with other labels may advertise. */
  leavesToOtherNodes(subject: Subject): boolean {
    const verdict = this.verdict(subject);
    if (verdict.kind !== 'withhold') return false;
    const last = verdict.rule ?? Number.POSITIVE_INFINITY;
    return this.#rules.some(
      ({ rule, index }) =>
        rule.nodeSelector !== undefined &&
        (index === last || (index < last && !rule.withhold)) &&
        isForRoute(rule, subject) &&
        selectsService(rule, subject.labels) === true,
    );
  }

  /** The selectors of the rule that applies or, if it has none, the first selector that made an earlier rule not match. */
  selectorOf(subject: Subject): SelectorResult | undefined {
    const found = this.#decisive(subject);
    if (found === 'unknown' || this.#otherForm(subject) !== undefined) return undefined;
    const { nodeSelector, serviceSelector } = found?.rule ?? {};
    const texts = [
      ...(nodeSelector === undefined ? [] : [selectorText('node_selector', nodeSelector)]),
      ...(serviceSelector === undefined ? [] : [selectorText('service_selector', serviceSelector)]),
    ];
    if (found !== undefined && texts.length > 0)
      return { rule: found.index, text: texts.join(' and '), isMatch: true };
    for (const { rule, index } of this.#rules) {
      if (index === found?.index) break;
      if (!isForRoute(rule, subject)) continue;
      if (selectsNode(rule.nodeSelector, this.#labels) === false)
        return { rule: index, text: selectorText('node_selector', rule.nodeSelector), isMatch: false };
      if (subject.labels?.some((labels) => !selectsService(rule, [labels])))
        return { rule: index, text: selectorText('service_selector', rule.serviceSelector), isMatch: false };
    }
    return undefined;
  }

  /** A peer gets either an aggregate or its host routes. Returns the decision for the form that it does not get, otherwise undefined. */
  #otherForm({ aggregate, isPart }: Subject): ExportDecision | undefined {
    if (aggregate === undefined) return undefined;
    const splitter = this.#rules.find(({ rule }) => splitsAggregate(rule, aggregate.pools));
    if (splitter === undefined) return isPart ? COVERED : undefined;
    if (isPart) return undefined;
    // After a reload, the new rules arrive before the host routes that they need.
    return aggregate.hasParts ? { kind: 'split', rule: splitter.index } : UNKNOWN;
  }

  #decisive(subject: Subject): Prepared | 'unknown' | undefined {
    const { labels, isLocal } = subject;
    if (labels === undefined || labels.length <= 1) return this.#first(subject, labels);
    const firsts = labels.map((each) => this.#first(subject, [each]));
    const known = this.#rules.filter((prepared) => firsts.includes(prepared));
    const withholding = known.find(({ rule }) => rule.withhold);
    if (withholding !== undefined || (isLocal && firsts.includes(undefined))) return withholding;
    return firsts.includes('unknown') ? 'unknown' : known[0];
  }

  #first(subject: Subject, labels: Subject['labels']): Prepared | 'unknown' | undefined {
    for (const prepared of this.#rules) {
      const { rule, isForHost } = prepared;
      if (isForHost === false || !isForRoute(rule, subject)) continue;
      const isForService = selectsService(rule, labels);
      if (isForService !== false) return isForHost && isForService ? prepared : 'unknown';
    }
    return undefined;
  }

  #weighted(prepared: Prepared, endpoints: number): RouteAttributes {
    const known = this.#byBandwidth.get(prepared) ?? new Map<number, RouteAttributes>();
    this.#byBandwidth.set(prepared, known);
    const attributes = known.get(endpoints) ?? {
      ...prepared.attributes,
      bandwidth: endpoints * BANDWIDTH_OF_ENDPOINT,
    };
    known.set(endpoints, attributes);
    return attributes;
  }
}

type Prepared = {
  readonly rule: BgpRuleConfig;
  readonly index: number;
  /** Whether `hosts` and `node_selector` match this host; undefined while the Node's labels are unknown. */
  readonly isForHost: boolean | undefined;
  readonly attributes: RouteAttributes;
};

function isForRoute({ local, pools, family }: BgpRuleConfig, { isLocal, pool, prefix }: Subject): boolean {
  if (family !== undefined && family !== familyOf(prefix.network)) return false;
  return (!isLocal || local) && (pools.length === 0 || appliesTo(pools, pool ?? ''));
}

/** Returns undefined while the Services' labels are unknown. An `[[address]]` matches no selector. */
function selectsService({ serviceSelector }: BgpRuleConfig, labels: Subject['labels']): boolean | undefined {
  return serviceSelector === undefined || labels?.some((each) => matches(serviceSelector, each));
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
