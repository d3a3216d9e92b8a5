/** A route class is a group of routed VIPs that all BGP rules treat alike. Rules are evaluated and gossiped once per class. Pure. */

import type { RuleInput } from '../../bgp/rules.ts';
import { matchesAnySelector } from '../../bgp/selectors.ts';
import type { BgpRuleConfig } from '../../config/types.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import { decidingServices } from '../../ipam/deciding-services.ts';
import type { Service, ServiceKey } from '../../kube/types.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import { FAMILY_BITS, familyOf, type Ip } from '../../lib/ip.ts';
import type { Labels } from '../../lib/label-selector.ts';
import { familyScope } from '../../placement/facts/routes.ts';
import type { RouteClass } from '../../placement/routed/eligible-hosts.ts';
import type { PeerReach } from '../../placement/types.ts';

export type ClassSources = {
  readonly rules: readonly Pick<BgpRuleConfig, 'serviceSelector'>[];
  readonly services: ReadonlyMap<ServiceKey, Service>;
  readonly poolOf: (ip: Ip) => string | undefined;
  readonly reachOf: (subject: RuleInput) => PeerReach;
};

const NO_LABELS: Labels = {};

/** Returns a cached lookup of a VIP's route class, which says which BGP peers get its route. Valid for one reconciliation. */
export function routeClasses(sources: ClassSources): (address: DesiredAddress) => RouteClass {
  const selectors = sources.rules.flatMap(({ serviceSelector }) =>
    serviceSelector ? [serviceSelector] : [],
  );
  const matchedSelectors = (labels: Labels) =>
    selectors.filter((selector) => matchesAnySelector(selector, labels)).join(';');
  const classesByKey = new Map<string, RouteClass>();
  return (address) => {
    const { ip } = address;
    const [family, pool] = [familyOf(ip), sources.poolOf(ip)];
    const labels = selectors.length === 0 ? [] : serviceLabels(address, sources.services);
    const poolKey = `routes ${family} of ${pool ?? ''}`;
    const key = `${poolKey} matching ${labels?.map(matchedSelectors).sort().join('|')}`;
    const routeClass = classesByKey.get(key) ?? {
      key,
      scopes: [familyScope(family), poolKey, key],
      ...sources.reachOf({
        prefix: { network: ip, length: FAMILY_BITS[family] },
        pool,
        labels,
        isLayer2: false,
        endpoints: undefined,
      }),
    };
    classesByKey.set(key, routeClass);
    return routeClass;
  };
}

/** The labels of the VIP's Services, for matching a BGP rule's `service_selector`. Empty for an `[[address]]`; undefined if unknown. */
export function serviceLabels(
  { ip, services: keys }: Pick<DesiredAddress, 'ip' | 'services'>,
  all: ReadonlyMap<ServiceKey, Service>,
): readonly Labels[] | undefined {
  if (keys.some((key) => namespaceOf(key) === '')) return [];
  const services = keys.flatMap((key) => all.get(key as ServiceKey) ?? []);
  if (services.length === 0 || services.length < keys.length) return undefined;
  return decidingServices(services, familyOf(ip)).map(({ labels = NO_LABELS }) => labels);
}
