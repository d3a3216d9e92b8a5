/** Messages about node selectors, for `lbctl status` and `lbd check`. Pure. */

import type { Config } from '../../config/types.ts';
import { matches } from '../../election/ownership/node-choice.ts';
import type { NodeSelector } from '../../election/types.ts';
import { decidingServices } from '../../ipam/deciding-services.ts';
import type { Service } from '../../kube/types.ts';
import { familyOf, type Ip } from '../../lib/ip.ts';
import type { LabelsByName } from '../../lib/label-selector.ts';
import { summarizeNames } from '../messages/endpoint-messages.ts';
import { type ProblemArguments, problem } from '../messages/problems/problem.ts';
import { hasNodeSelectors, nodeChoice, nodeSelector } from '../plan/node-choices.ts';
import type { Problem } from '../types.ts';

type SelectorUse = { readonly selector: NodeSelector; readonly effect: string };

/** A problem for each configured selector that matches no node. `labels` is undefined while the Nodes are not known. */
export function unmatchedSelectors(
  config: Pick<Config, 'pools' | 'bgp'>,
  labels: LabelsByName | undefined,
): readonly Problem[] {
  const isUnmatched = ({ selector }: SelectorUse) =>
    labels?.values().some((each) => matches(selector, each)) !== true;
  const variant = labels === undefined ? 'unknown' : 'unmatched';
  return selectorUsesOf(config)
    .filter(isUnmatched)
    .map(({ selector, effect }) => problem('node-selector', { variant, selector: selector.name, effect }));
}

/** A message for each configured selector that matches nodes, with their names. */
export function matchedSelectors(
  config: Pick<Config, 'pools' | 'bgp'>,
  labels: LabelsByName,
): readonly string[] {
  return selectorUsesOf(config).flatMap(({ selector }) => {
    const nodes = new Set(labels.keys().filter((node) => matches(selector, labels.get(node))));
    return nodes.size === 0 ? [] : `${selector.name} matches ${summarizeNames(nodes)}`;
  });
}

function selectorUsesOf({ pools, bgp }: Pick<Config, 'pools' | 'bgp'>): readonly SelectorUse[] {
  const uses = (selectors: readonly NodeSelector[] = [], effect: string) =>
    selectors.map((selector) => ({ selector, effect }));
  const ofTable = (name: string, texts: readonly string[] | undefined, effect: string) =>
    uses(texts && [nodeSelector(`node_selector of ${name}`, texts)], effect);
  return [
    ...pools.flatMap((pool) => [
      ...uses(nodeChoice(pool)?.required, 'the VIPs of the pool are withdrawn'),
      ...uses(nodeChoice(pool)?.preferred, 'this preference has no effect'),
    ]),
    ...(bgp?.peers ?? []).flatMap((peer, index) =>
      ofTable(`bgp.peer[${index}]`, peer.nodeSelector, 'no node has this peer'),
    ),
    ...(bgp?.rules ?? []).flatMap((rule, index) =>
      ofTable(`bgp.advertise[${index}]`, rule.nodeSelector, 'this rule applies to no node'),
    ),
  ];
}

/** Warns about each Service whose node selectors are ignored because an earlier Service in another namespace shares its VIP. */
export function overruledServices(ip: Ip, services: readonly Service[]): ProblemArguments<'node-selector'>[] {
  const [first] = decidingServices(services, familyOf(ip));
  return services
    .filter((service) => service.namespace !== first?.namespace && hasNodeSelectors(service))
    .map(({ key }) => ({ variant: 'overruled', service: key, address: ip, other: first?.key ?? '' }));
}
