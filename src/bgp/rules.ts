import type { BgpRuleConfig } from '../config/types.ts';
import { appliesTo } from '../lib/text/glob.ts';
import type { LargeCommunity, RouteAttributes } from './types.ts';

/**
 * The rules of [[bgp.advertise]]. For each route and peer, the first matching rule applies. Without a matching rule, the peer
 * gets the route of a virtual address and not that of a local one.
 */

/** The properties of a route that rules use. */
export type Subject = {
  /** If pools share an aggregate, the pool of the first address. */
  readonly pool: string | undefined;
  readonly isLocal: boolean;
  /** Ready endpoints on this host; undefined unless all Services of the route have externalTrafficPolicy Local. */
  readonly endpoints: number | undefined;
};

export type ExportDecision =
  | { readonly kind: 'tell'; readonly attributes: RouteAttributes }
  /** `rule`: the index of the rule in [[bgp.advertise]]. Undefined: no rule allows this local address. */
  | { readonly kind: 'withhold'; readonly rule: number | undefined };

/** Bytes per second for each ready endpoint. FRR loses paths with a bandwidth of only a few bytes. */
const BANDWIDTH_OF_ENDPOINT = 1_000_000;

const NO_ATTRIBUTES: RouteAttributes = {
  communities: [],
  largeCommunities: [],
  med: undefined,
  localPref: undefined,
  prepend: 0,
  bandwidth: undefined,
};

const ADVERTISED: ExportDecision = { kind: 'tell', attributes: NO_ATTRIBUTES };
const WITHHELD: ExportDecision = { kind: 'withhold', rule: undefined };

/** The rules of this host for one peer. Returns the same object for the same attributes, because `AdjRibOut` compares objects. */
export class PeerRules {
  readonly #from: readonly BgpRuleConfig[];
  readonly #rules: readonly Prepared[];
  readonly #byBandwidth = new Map<Prepared, Map<number, RouteAttributes>>();

  constructor(rules: readonly BgpRuleConfig[], hostName: string, peerName: string) {
    this.#from = rules;
    this.#rules = rules.flatMap((rule, index) => {
      const isOurs = appliesTo(rule.hosts, hostName) && appliesTo(rule.peers, peerName);
      return isOurs ? [{ rule, index, attributes: attributesOf(rule) }] : [];
    });
  }

  /** Whether this was made from the same rules object, so that attributes stay the same objects. */
  isOf(rules: readonly BgpRuleConfig[]): boolean {
    return this.#from === rules;
  }

  verdict({ pool, isLocal, endpoints }: Subject): ExportDecision {
    const found = this.#rules.find(
      ({ rule }) =>
        (!isLocal || rule.local) && (rule.pools.length === 0 || appliesTo(rule.pools, pool ?? '')),
    );
    if (found === undefined) return isLocal ? WITHHELD : ADVERTISED;
    if (found.rule.withhold) return { kind: 'withhold', rule: found.index };
    const isWeighted = found.rule.weight === 'endpoints' && endpoints !== undefined && endpoints > 0;
    return { kind: 'tell', attributes: isWeighted ? this.#weighted(found, endpoints) : found.attributes };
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
  readonly attributes: RouteAttributes;
};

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
