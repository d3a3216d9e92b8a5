/**
 * Imports Cilium's BGP control plane. A CiliumBGPClusterConfig lists peers, their CiliumBGPPeerConfigs select advertisements by
 * label, and those select Services. Before Cilium 1.16, one CiliumBGPPeeringPolicy held everything.
 *
 * - An advertisement that selects Services by namespace or name is imported only for pools that are restricted to those Services.
 *   The idiom `NotIn [never-used-value]` counts as no selector.
 * - A node that several configurations of one kind select gets none of their peers.
 * - A peer that gets only other routes, such as pod CIDRs, is omitted, and must stay in Cilium.
 */

import { BOTH_FAMILIES, type Family, parseRange, rangeSize } from '../../lib/ip.ts';
import { aggregateOf } from './addresses.ts';
import {
  communitiesOf,
  holdTime,
  MAX_ASN,
  MAX_PORT,
  MAX_U32,
  NO_LISTEN_WARNING,
  routerAddress,
  SECOND_SESSION_ADVICE,
  toPeerName,
} from './bgp.ts';
import { type NodeOverrides, readOverrides, withOverrides } from './cilium-overrides.ts';
import { exclusiveNodes, labelsOnly, simplifyFor } from './cilium-selectors.ts';
import { interfaceName } from './interfaces.ts';
import { secretPassword } from './passwords.ts';
import { type Advertisement, type ImportedPeer, type Routing, routingOf } from './routing.ts';
import { selectorIn } from './selector-fields.ts';
import { covers, EVERYTHING, matches, NOTHING, type Selection } from './selectors.ts';
import type { SourcePool } from './serving.ts';
import type { Aggregate, Labels, Resource } from './types.ts';
import type { FieldReader, ImportWarnings } from './warnings.ts';

/** An advertisement whose peers are not resolved yet. Without `pools`, it applies to all pools. */
type Advert = Omit<Advertisement, 'pools' | 'peers' | 'nodes'> & { readonly pools?: readonly string[] };

type FamilyAdvert = { readonly advert: Advert; readonly family: Family };

type PeerWithAdverts = {
  readonly neighbour: ImportedPeer;
  readonly offers: readonly FamilyAdvert[];
  /** What Cilium advertises to this peer besides VIPs, such as `PodCIDR`. */
  readonly otherRoutes: readonly string[];
};

type AdvertObject = {
  readonly spec: FieldReader;
  readonly labels: Labels;
  readonly adverts: readonly Advert[];
  readonly otherRoutes: readonly string[];
};

const VIPS_ONLY_WARNING = 'left out, because lbd advertises only VIPs of LoadBalancer Services';

export function ciliumRouters(
  resources: readonly Resource[],
  pools: readonly SourcePool[],
  secretNamespace: string,
  warnings: ImportWarnings,
): Routing {
  const ofKind = (kind: string): readonly Resource[] =>
    resources.filter(({ type }) => type === `cilium.io/${kind}`);
  const objects = ofKind('CiliumBGPAdvertisement').map((resource): AdvertObject => {
    const spec = warnings.specOf(resource);
    const entries = spec.tables('advertisements');
    return {
      spec,
      labels: resource.labels,
      adverts: entries.flatMap(advertOf),
      otherRoutes: entries.flatMap(otherRoutesOf),
    };
  });
  const peerConfigs = new Map(
    ofKind('CiliumBGPPeerConfig').map((resource) => [resource.name, warnings.specOf(resource)]),
  );
  const overrides = readOverrides(resources, warnings);
  const peerNames = new Set<string>();
  const routersOf = (
    kind: string,
    read: (spec: FieldReader, nodes: Selection) => readonly PeerWithAdverts[],
  ) => {
    const specs = ofKind(kind).map((resource) => warnings.specOf(resource));
    const nodes = exclusiveNodes(specs);
    return specs.flatMap((spec, index) => read(spec, nodes[index] ?? NOTHING));
  };
  const routers = [
    ...routersOf('CiliumBGPClusterConfig', (spec, nodes) =>
      clusterRouters(spec, nodes, peerNames, peerConfigs, objects, overrides, secretNamespace),
    ),
    ...routersOf('CiliumBGPPeeringPolicy', (spec, nodes) =>
      policyRouters(spec, nodes, peerNames, ofKind('CiliumLoadBalancerIPPool'), secretNamespace),
    ),
  ];
  const offers = Map.groupBy(
    routers.flatMap(({ neighbour, offers }) => offers.map((offer) => ({ ...offer, peer: neighbour.name }))),
    ({ advert }) => advert,
  );
  for (const { spec, adverts } of objects)
    if (adverts.some((advert) => !offers.has(advert)))
      spec.skipUnused('advertisements', 'left out, because no peer selects it');
  for (const config of peerConfigs.values())
    if (!routers.some(({ neighbour }) => neighbour.sources.includes(config)))
      config.skipUnused('families', 'left out, because no peer refers to it');
  const advertisements = [...offers].flatMap(([advert, peerOffers]) => {
    const byPeer = [...Map.groupBy(peerOffers, ({ peer }) => peer)];
    const peers = new Map(
      byPeer.map(([peer, list]) => [peer, [...new Set(list.map(({ family }) => family))]]),
    );
    return pools.flatMap((pool) => advertisementFor(advert, peers, pool, warnings));
  });
  return routingOf(
    peersForLbd(routers, warnings),
    advertisements,
    pools.map(({ table }) => table),
    resources.filter(({ type }) => type === 'Node'),
    warnings,
  );
}

/** Warns about the sessions that Cilium still needs after the switch. Omits those without VIPs, which lbd could only disturb. */
function peersForLbd(routers: readonly PeerWithAdverts[], warnings: ImportWarnings): readonly ImportedPeer[] {
  return routers.flatMap(({ neighbour, offers, otherRoutes }) => {
    if (otherRoutes.length === 0) return [neighbour];
    const routes = `${[...new Set(otherRoutes)].join(' and ')} routes, which lbd does not advertise`;
    const hasVips = offers.some(({ advert }) => advert.services.length > 0);
    const text = hasVips
      ? `it also gets ${routes}. They are lost if you delete Cilium's BGP configuration. To keep them, make the switch by removing only the LoadBalancer IPs from what Cilium advertises. ${SECOND_SESSION_ADVICE}`
      : `left out, because it gets only ${routes}. Keep this peer in Cilium at the switch`;
    warnings.alert(neighbour.origin, '', text);
    return hasVips ? [neighbour] : [];
  });
}

/** Converts a Cilium advertisement for one pool. A namespace selector can be imported only if the pool has the same restriction. */
function advertisementFor(
  advert: Advert,
  peers: Advertisement['peers'],
  { table: { name, addresses }, allowedServices = EVERYTHING }: SourcePool,
  warnings: ImportWarnings,
): readonly Advertisement[] {
  if (advert.pools?.includes(name) === false) return [];
  const selected = simplifyFor(allowedServices, advert.services);
  const services = labelsOnly(selected);
  const aggregateLengths = aggregateWithin(addresses, advert.aggregateLengths ?? {}) ?? {};
  if (
    JSON.stringify(aggregateOf(addresses, advert.aggregateLengths ?? {}) ?? {}) !==
    JSON.stringify(aggregateLengths)
  ) {
    const text = `its aggregate is larger than pool "${name}", so lbd advertises each VIP instead`;
    warnings.add(advert.origin, '', text);
  }
  const selectsByLabelOnly = covers(selected, services);
  return [
    { ...advert, pools: [name], peers, nodes: EVERYTHING, services, aggregateLengths, selectsByLabelOnly },
  ];
}

/** Returns a pool's BGP aggregate prefix lengths. Omits an IP family if its aggregate would be larger than each of the pool's ranges. */
function aggregateWithin(addresses: readonly string[], lengths: Aggregate): Aggregate | undefined {
  const fillsAggregate = (entry: string): boolean => {
    const range = parseRange(entry);
    const [length = 0, bits] = entry.includes(':') ? [lengths.v6, 128] : [lengths.v4, 32];
    return range.ok && rangeSize(range.value) >= 1n << BigInt(bits - length);
  };
  return aggregateOf(addresses.filter(fillsAggregate), lengths);
}

const FAMILIES: ReadonlyMap<string, Family> = new Map([
  ['ipv4', 'v4'],
  ['ipv6', 'v6'],
]);

/** Reads an AFI and SAFI. Returns no family unless they mean IPv4 or IPv6 unicast. */
function familyIn(fields: FieldReader): readonly Family[] {
  const family = FAMILIES.get(fields.text('afi') ?? '');
  if (fields.text('safi') === 'unicast' && family !== undefined) return [family];
  fields.skip('afi', 'left out, because lbd advertises only IPv4 and IPv6 unicast routes');
  return [];
}

function clusterRouters(
  spec: FieldReader,
  nodes: Selection,
  peerNames: Set<string>,
  peerConfigs: ReadonlyMap<string, FieldReader>,
  objects: readonly AdvertObject[],
  overrides: NodeOverrides,
  secretNamespace: string,
): readonly PeerWithAdverts[] {
  return spec.tables('bgpInstances').flatMap((instance) => {
    instance.markRead('name');
    if (instance.has('localPort')) instance.warn('localPort', NO_LISTEN_WARNING);
    const ownAsn = instance.number('localASN', 1, MAX_ASN);
    return instance.tables('peers').flatMap((peer): readonly PeerWithAdverts[] => {
      const configRef = peer.table('peerConfigRef');
      configRef.markRead('group', 'kind');
      const config = peerConfigs.get(configRef.text('name') ?? '');
      if (config === undefined && configRef.has('name'))
        configRef.error('name', 'the input has no such CiliumBGPPeerConfig');
      const name = toPeerName(peer.text('name') ?? '', peerNames);
      const address = routerAddress(peer, 'peerAddress');
      const discovery = peer.table('autoDiscovery');
      const nic =
        interfaceName(peer, 'peerInterface') ?? interfaceName(discovery.table('unnumbered'), 'interface');
      // Cilium auto-discovers this peer as the default gateway. An explicit address or interface takes precedence.
      const isGateway =
        discovery.text('mode') === 'DefaultGateway' && !peer.has('peerAddress') && nic === undefined;
      const gateway = FAMILIES.get(discovery.table('defaultGateway').text('addressFamily') ?? '');
      if (address === undefined && nic === undefined && !(isGateway && gateway !== undefined)) {
        peer.skip('peerAddress', 'without an address this peer is left out');
        return [];
      }
      const neighbour = {
        origin: `${spec.resource}, peer ${name}`,
        name,
        address,
        interface: address === undefined ? nic : undefined,
        gateway: isGateway ? gateway : undefined,
        port: config?.table('transport').number('peerPort', 1, MAX_PORT),
        asn: peer.number('peerASN', 1, MAX_ASN),
        ownAsn,
        ...(config && secretPassword(config, 'authSecretRef', name, secretNamespace)),
        hold_time: config && holdTime(config.table('timers'), 'holdTimeSeconds'),
        nodes,
        sources: config === undefined ? [peer] : [peer, config],
      };
      const routes =
        config === undefined ? { offers: [], otherRoutes: [] } : selectedAdvertsOf(config, objects);
      return withOverrides(neighbour, instance.text('name'), peer.text('name'), overrides).map((variant) => ({
        neighbour: variant,
        ...routes,
      }));
    });
  });
}

/** Returns the advertisements that a CiliumBGPPeerConfig selects for each IP family. Ignores its settings that lbd does not need. */
function selectedAdvertsOf(
  config: FieldReader,
  objects: readonly AdvertObject[],
): Omit<PeerWithAdverts, 'neighbour'> {
  config.ignore('ebgpMultihop');
  config.table('gracefulRestart').ignore('enabled', 'restartTimeSeconds');
  config.table('timers').ignore('keepAliveTimeSeconds');
  config.table('timers').noteIfSet('connectRetryTimeSeconds');
  const transport = config.table('transport');
  transport.warnIfSet('localPort');
  if (transport.has('sourceInterface'))
    transport.warn(
      'sourceInterface',
      `not imported, so the router may refuse lbd: set "source" in its [[bgp.peer]] to a prefix that contains only the hosts' addresses on that interface`,
    );
  const selected = config.tables('families').flatMap((fields) => {
    const selection = fields.isSet('advertisements') ? selectorIn(fields, 'advertisements') : NOTHING;
    const matching = objects.filter(({ labels }) => matches(selection, labels));
    return familyIn(fields).flatMap((family) => matching.map((object) => ({ ...object, family })));
  });
  return {
    offers: selected.flatMap(({ adverts, family }) => adverts.map((advert) => ({ advert, family }))),
    otherRoutes: selected.flatMap(({ otherRoutes }) => otherRoutes),
  };
}

function otherRoutesOf(fields: FieldReader): readonly string[] {
  const type = fields.text('advertisementType') ?? 'unknown';
  return type === 'Service'
    ? fields
        .table('service')
        .texts('addresses')
        .filter((kind) => kind !== 'LoadBalancerIP')
    : [type];
}

/** Parses one Cilium advertisement. Returns nothing unless it covers LoadBalancer IPs. */
function advertOf(fields: FieldReader): readonly Advert[] {
  if (fields.text('advertisementType') !== 'Service') {
    fields.skip('advertisementType', VIPS_ONLY_WARNING);
    return [];
  }
  const service = fields.table('service');
  const addresses = service.texts('addresses');
  const aggregateLengths = {
    v4: service.number('aggregationLengthIPv4', 0, 32),
    v6: service.number('aggregationLengthIPv6', 0, 128),
  };
  if (!addresses.includes('LoadBalancerIP')) {
    fields.skip('service', VIPS_ONLY_WARNING);
    return [];
  }
  if (!fields.isSet('selector')) {
    fields.skipUnused('selector', 'left out, because without a selector it matches no Service');
    return [];
  }
  const attributes = fields.table('attributes');
  return [
    {
      origin: fields.resource,
      source: fields,
      services: selectorIn(fields, 'selector', EVERYTHING),
      communities: listedCommunities(attributes.table('communities')),
      localPref: attributes.number('localPreference', 0, MAX_U32),
      aggregateLengths,
      hasCommunities: attributes.has('communities') || !attributes.isFullyParsed(),
    },
  ];
}

function listedCommunities(fields: FieldReader): readonly string[] {
  const keys = ['standard', 'wellKnown', 'large'];
  return [
    ...new Set(keys.flatMap((key) => communitiesOf(fields, key, fields.texts(key), key === 'wellKnown'))),
  ];
}

function policyRouters(
  spec: FieldReader,
  nodes: Selection,
  peerNames: Set<string>,
  pools: readonly Resource[],
  secretNamespace: string,
): readonly PeerWithAdverts[] {
  return spec.tables('virtualRouters').flatMap((router) => {
    const otherRoutes = [
      ...(router.flag('exportPodCIDR') ? ['PodCIDR'] : []),
      ...(router.isSet('podIPPoolSelector') ? ['CiliumPodIPPool'] : []),
      ...router.texts('serviceAdvertisements').filter((kind) => kind !== 'LoadBalancerIP'),
    ];
    const ownAsn = router.number('localASN', 1, MAX_ASN);
    const selected = selectorIn(router, 'serviceSelector');
    if (!router.has('serviceSelector'))
      router.warn('serviceSelector', 'empty, so lbd advertises nothing to these routers');
    const services = advertisesLoadBalancers(router) && router.has('serviceSelector') ? selected : NOTHING;
    const baseAdvert: Advert = { origin: spec.resource, services, communities: [] };
    return router.tables('neighbors').flatMap((fields): readonly PeerWithAdverts[] => {
      fields.ignore('eBGPMultihopTTL', 'keepAliveTimeSeconds');
      fields.noteIfSet('connectRetryTimeSeconds');
      fields.table('gracefulRestart').ignore('enabled', 'restartTimeSeconds');
      const address = routerAddress(fields, 'peerAddress');
      if (address === undefined) {
        fields.skip('peerAddress', 'without an address this peer is left out');
        return [];
      }
      const name = toPeerName(address, peerNames);
      const neighbour = {
        origin: `${spec.resource}, neighbour ${name}`,
        name,
        address,
        port: fields.number('peerPort', 1, MAX_PORT),
        asn: fields.number('peerASN', 1, MAX_ASN),
        ownAsn,
        ...secretPassword(fields, 'authSecretRef', name, secretNamespace),
        hold_time: holdTime(fields, 'holdTimeSeconds'),
        nodes,
        sources: [fields],
      };
      const familyTables = fields.tables('families');
      const families = familyTables.length === 0 ? BOTH_FAMILIES : familyTables.flatMap(familyIn);
      const attributeAdverts = fields
        .tables('advertisedPathAttributes')
        .flatMap((entry) => withAttributes(entry, baseAdvert, pools));
      const offers = [baseAdvert, ...attributeAdverts].flatMap((advert) =>
        families.map((family) => ({ advert, family })),
      );
      return [{ neighbour, offers, otherRoutes }];
    });
  });
}

/** True if a `virtualRouters` entry of a CiliumBGPPeeringPolicy advertises LoadBalancer IPs, which is the default. */
function advertisesLoadBalancers(router: FieldReader): boolean {
  const kinds = router.texts('serviceAdvertisements');
  const isIncluded = kinds.length === 0 || kinds.includes('LoadBalancerIP');
  if (!isIncluded)
    router.warn('serviceAdvertisements', 'has no LoadBalancerIP, so lbd advertises nothing to these routers');
  return isIncluded;
}

/** Converts one `advertisedPathAttributes` entry into a copy of `baseAdvert` with those attributes, for the pools it selects. */
function withAttributes(
  fields: FieldReader,
  baseAdvert: Advert,
  pools: readonly Resource[],
): readonly Advert[] {
  if (fields.text('selectorType') !== 'CiliumLoadBalancerIPPool') {
    fields.skipUnused('selectorType', 'left out, because these attributes are not for VIPs');
    return [];
  }
  const selection = selectorIn(fields, 'selector');
  return [
    {
      ...baseAdvert,
      pools: pools.filter(({ labels }) => matches(selection, labels)).map(({ name }) => name),
      communities: listedCommunities(fields.table('communities')),
      localPref: fields.number('localPreference', 0, MAX_U32),
    },
  ];
}
