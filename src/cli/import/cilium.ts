import { parseRange } from '../../lib/ip.ts';
import { endsOf, entriesOf } from './addresses.ts';
import { ciliumRouters } from './cilium-bgp.ts';
import { audienceKeys, NAME, NAMESPACE, within } from './cilium-selectors.ts';
import { interfacePatterns } from './interfaces.ts';
import { type Fields, isMapping, type Leftovers, titleOf } from './leftovers.ts';
import type { Project } from './project.ts';
import { selectorIn } from './selector-fields.ts';
import { MATCHES_NOTHING, matches, type Selection, type Selector } from './selectors.ts';
import { type Announcement, type SourcePool, servedPool } from './serving.ts';
import type { PoolTable, Resource, Tables } from './types.ts';

/** Imports Cilium's LB IPAM pools, L2 announcement policies and BGP control plane. */
export const CILIUM: Project = {
  title: 'Cilium',
  types: [
    'cilium.io/CiliumLoadBalancerIPPool',
    'cilium.io/CiliumL2AnnouncementPolicy',
    'cilium.io/CiliumBGPClusterConfig',
    'cilium.io/CiliumBGPPeerConfig',
    'cilium.io/CiliumBGPAdvertisement',
    'cilium.io/CiliumBGPPeeringPolicy',
  ],
  convert,
};

function convert(resources: readonly Resource[], leftovers: Leftovers): Tables {
  const specsOf = (kind: string) =>
    resources
      .filter(({ type }) => type === `cilium.io/${kind}`)
      .map((resource) => ({ resource, spec: leftovers.specOf(resource) }));
  const policies = specsOf('CiliumL2AnnouncementPolicy').flatMap(({ spec }) => announcementOf(spec));
  const pools = specsOf('CiliumLoadBalancerIPPool').flatMap(({ resource, spec }) =>
    sourcePool(resource, spec, policies, leftovers),
  );
  const routing = ciliumRouters(resources, pools, leftovers);
  return { pool: pools.map((pool) => servedPool(pool, routing, resources, leftovers)), bgp: routing.bgp };
}

function sourcePool(
  resource: Resource,
  spec: Fields,
  policies: readonly Announcement[],
  leftovers: Leftovers,
): readonly SourcePool[] {
  const { name } = resource;
  // `blocks` was called `cidrs` until Cilium 1.14.
  const blocks = [...spec.tables('cidrs'), ...spec.tables('blocks')];
  const prefixes = blocks.flatMap((block) =>
    entriesOf(block, 'cidr', block.has('cidr') ? [block.text('cidr') ?? ''] : []),
  );
  const ranges = blocks.flatMap((block) => {
    const [start, stop = start] = [block.text('start'), block.text('stop')];
    return start === undefined
      ? []
      : entriesOf(block, 'start', [start === stop ? start : `${start}-${stop}`]);
  });
  const addresses = [...prefixes, ...ranges];
  if (addresses.length === 0) {
    spec.leaveOut('blocks', 'without addresses this pool is left out');
    return [];
  }
  const exclude = givesEnds(resource, spec) ? [] : prefixes.flatMap(endsOf);
  const isDisabled = spec.flag('disabled');
  if (isDisabled)
    spec.leave(
      'disabled',
      '"service_selector" matches no Service, so existing Services keep their VIPs and new ones get none',
    );
  const audience = selectorIn(spec, 'serviceSelector');
  const keysFor = (services: Selection): Partial<PoolTable> => {
    const [only, another] = services;
    const isForNames = services.flat().some(({ key }) => key === NAME);
    const reserve = only && !another && !isDisabled ? reservationOf(only, addresses) : undefined;
    const isForNobody = isDisabled || (isForNames && reserve === undefined);
    const { keys, isWhole } = audienceKeys(services);
    if (isForNames && reserve === undefined) {
      const text =
        'an lbd pool cannot select Services by name, so "service_selector" matches none: list new ones in [pool.reserve]';
      spec.leave('serviceSelector', text);
    }
    if (!isWhole)
      leftovers.add(
        spec.resource,
        '',
        'its L2 policies differ in their namespaces: only the namespaces of the first policy get VIPs',
      );
    // By default, Cilium shares a VIP only between Services of the same namespace.
    return {
      ...keys,
      ...(isForNobody && { service_selector: MATCHES_NOTHING }),
      share: 'namespace',
      reserve,
    };
  };
  const table = {
    origin: titleOf(resource),
    name,
    addresses,
    exclude: exclude.length === 0 ? undefined : exclude,
    ...keysFor(audience),
  };
  return [
    {
      table,
      source: spec,
      audience,
      announcements: policies.map((policy) => ({ ...policy, services: within(audience, policy.services) })),
      narrowed: keysFor,
      isAnnounced: ({ labels, namespace, name: service }, services) =>
        matches(services, { ...labels, [NAMESPACE]: namespace, [NAME]: service }),
    },
  ];
}

/** True if the first and last IP of each block are allocated, the default since Cilium 1.16. Only `/v2` pools reveal their version. */
function givesEnds({ body }: Resource, spec: Fields): boolean {
  if (spec.has('allowFirstLastIPs')) return spec.flag('allowFirstLastIPs');
  const isNew = isMapping(body) && String(body['apiVersion']).endsWith('/v2');
  if (!isNew && !spec.has('cidrs')) {
    const text =
      'not set: "exclude" lists the first and last IP of each block, which Cilium allocates only since 1.16';
    spec.leave('allowFirstLastIPs', text);
  }
  return isNew;
}

/** Converts a single-IP pool that selects one Service by name into a reservation for that Service. */
function reservationOf(selector: Selector, addresses: readonly string[]): PoolTable['reserve'] {
  const [namespace, name] = [NAMESPACE, NAME].map((key) => {
    const rule = selector.find((one) => one.key === key && one.operator === 'In');
    return rule?.values.length === 1 ? rule.values[0] : undefined;
  });
  const single = addresses.flatMap((entry) => {
    const range = parseRange(entry);
    return range.ok && range.value.first === range.value.last ? [range.value.first] : [];
  });
  const families = new Set(single.map((ip) => ip.includes(':')));
  const isOneEach = single.length === addresses.length && families.size === single.length;
  return namespace === undefined || name === undefined || !isOneEach || selector.length > 2
    ? undefined
    : { [`${namespace}/${name}`]: single };
}

function announcementOf(spec: Fields): readonly Announcement[] {
  if (!spec.flag('loadBalancerIPs')) {
    spec.leaveOut('loadBalancerIPs', 'left out, because this policy does not cover LoadBalancer IPs');
    return [];
  }
  if (spec.has('externalIPs')) spec.leave('externalIPs', 'lbd announces only VIPs of LoadBalancer Services');
  const expressions = spec.texts('interfaces');
  return [
    {
      origin: spec.resource,
      source: spec,
      nodes: selectorIn(spec, 'nodeSelector'),
      services: selectorIn(spec, 'serviceSelector'),
      interfaces: expressions.length === 0 ? undefined : interfacePatterns(spec, 'interfaces', expressions),
    },
  ];
}
