import { parseRange, rangeSize } from '../../lib/ip.ts';
import { aggregateOf } from './addresses.ts';
import {
  type Advertisement,
  bgpTable,
  communitiesOf,
  holdTime,
  LAST_ASN,
  LAST_PORT,
  MAX_U32,
  NEVER_LISTENS,
  type Neighbour,
  passwordFile,
  peerName,
  routerAddress,
} from './bgp.ts';
import { interfaceName } from './interfaces.ts';
import type { Fields, Leftovers } from './leftovers.ts';
import { fits, hostsOf, type Selector, selectorOf } from './selectors.ts';
import type { Aggregate, PoolTable, Resource, Tables } from './types.ts';

/**
 * The BGP control plane of Cilium. A cluster configuration has peers, their peer configurations select advertisements by
 * labels, and these select Services. Before Cilium 1.16, a peering policy had it all.
 */

type Router = { readonly neighbour: Neighbour; readonly advertisements: readonly Advertisement[] };

/** What is told of the addresses of Services, and to which prefix length. */
type Advert = {
  readonly communities: readonly string[];
  readonly localPref: number | undefined;
  readonly lengths: Aggregate;
};

const ONLY_SERVICES = 'lbd announces only addresses of LoadBalancer Services; Cilium can go on with the rest';

/** Returns the pools with their aggregates, and the routers. */
export function ciliumRouters(
  resources: readonly Resource[],
  pools: readonly PoolTable[],
  leftovers: Leftovers,
): Pick<Tables, 'pool' | 'bgp'> {
  const ofKind = (kind: string): readonly Resource[] =>
    resources.filter(({ type }) => type === `cilium.io/${kind}`);
  const nodes = resources.filter(({ type }) => type === 'Node');
  const adverts = ofKind('CiliumBGPAdvertisement').map(({ labels, ...resource }) => {
    const spec = leftovers.specOf({ labels, ...resource });
    return { labels, adverts: spec.tables('advertisements').flatMap(advertOf) };
  });
  const peerConfigs = new Map(
    ofKind('CiliumBGPPeerConfig').map((resource) => [resource.name, leftovers.specOf(resource)]),
  );
  const names = new Set<string>();
  const routers = [
    ...ofKind('CiliumBGPClusterConfig').flatMap((resource) =>
      clusterRouters(leftovers.specOf(resource), names, nodes, (reference) => {
        const config = reference === undefined ? undefined : peerConfigs.get(reference);
        const selectors = (config?.tables('families') ?? []).flatMap((family) => {
          family.ignore('afi', 'safi');
          return family.isSet('advertisements') ? [selectorOf(family.table('advertisements'))] : [];
        });
        const selected = adverts.filter(({ labels }) => selectors.some((selector) => fits(selector, labels)));
        return { config, adverts: selected.flatMap((each) => each.adverts) };
      }),
    ),
    ...ofKind('CiliumBGPPeeringPolicy').flatMap((resource) =>
      policyRouters(leftovers.specOf(resource), names, nodes, resources),
    ),
  ];
  const [lengths = {}] = adverts.flatMap((each) => each.adverts).map((advert) => advert.lengths);
  const neighbours = routers.map(({ neighbour }) => neighbour);
  const rules = joinPeers(routers.flatMap(({ advertisements }) => advertisements));
  return {
    pool: pools.map((pool) => ({ ...pool, aggregate: aggregateWithin(pool.addresses, lengths) })),
    bgp: bgpTable(neighbours, rules, pools, leftovers),
  };
}

/** The aggregate, unless it is larger than each entry of the pool. */
function aggregateWithin(addresses: readonly string[], lengths: Aggregate): Aggregate | undefined {
  const isWithin = (entry: string): boolean => {
    const range = parseRange(entry);
    const [length = 0, bits] = entry.includes(':') ? [lengths.v6, 128] : [lengths.v4, 32];
    return range.ok && rangeSize(range.value) >= 1n << BigInt(bits - length);
  };
  return aggregateOf(addresses.filter(isWithin), lengths);
}

/** Rules that differ only in their peers become one. */
function joinPeers(rules: readonly Advertisement[]): readonly Advertisement[] {
  const groups = Map.groupBy(rules, ({ pools, communities, local_pref }) =>
    JSON.stringify([pools, communities, local_pref]),
  );
  return [...groups.values()].flatMap(([first, ...more]) => {
    const peers = [first, ...more].flatMap((rule) => rule?.peers ?? []);
    return first === undefined ? [] : [{ ...first, peers: [...new Set(peers)] }];
  });
}

// --- Since 1.16 ---

const GATEWAYS: ReadonlyMap<string, 'v4' | 'v6'> = new Map([
  ['ipv4', 'v4'],
  ['ipv6', 'v6'],
]);

/** What a peer configuration says, and what it selects. */
type PeerSettings = { readonly config: Fields | undefined; readonly adverts: readonly Advert[] };

function clusterRouters(
  spec: Fields,
  names: Set<string>,
  nodes: readonly Resource[],
  settingsOf: (reference: string | undefined) => PeerSettings,
): readonly Router[] {
  const hosts = hostsOf(spec, 'nodeSelector', [selectorOf(spec.table('nodeSelector'))], nodes);
  return spec.tables('bgpInstances').flatMap((instance) => {
    instance.ignore('name');
    if (instance.has('localPort')) instance.leave('localPort', NEVER_LISTENS);
    const ownAsn = instance.number('localASN', 1, LAST_ASN);
    return instance.tables('peers').flatMap((peer): readonly Router[] => {
      const { config, adverts } = settingsOf(peer.table('peerConfigRef').text('name'));
      config?.ignore('gracefulRestart', 'ebgpMultihop');
      config?.table('timers').ignore('keepAliveTimeSeconds');
      const name = ownName(peer.text('name') ?? '', names);
      const address = routerAddress(peer, 'peerAddress');
      const discovery = peer.table('autoDiscovery');
      const nic =
        interfaceName(peer, 'peerInterface') ?? interfaceName(discovery.table('unnumbered'), 'interface');
      // Without an address and an interface, lbd connects to the default gateway.
      const isGateway = discovery.text('mode') === 'DefaultGateway';
      const family = discovery.table('defaultGateway').text('addressFamily');
      if (address === undefined && nic === undefined && !isGateway) {
        peer.leaveOut('peerAddress', 'without an address this peer is left out');
        return [];
      }
      const neighbour = {
        origin: `${spec.resource}, peer ${name}`,
        name,
        address,
        interface: address === undefined ? nic : undefined,
        gateway: isGateway ? GATEWAYS.get(family ?? '') : undefined,
        port: config?.table('transport').number('peerPort', 1, LAST_PORT),
        asn: peer.number('peerASN', 1, LAST_ASN),
        ownAsn,
        password_file: config && passwordFile(config, 'authSecretRef', name),
        hold_time: config && holdTime(config.table('timers'), 'holdTimeSeconds'),
        hosts,
      };
      return [{ neighbour, advertisements: adverts.length === 0 ? [] : [jointRule(adverts, name)] }];
    });
  });
}

/** Where several advertisements select a Service, it is told with all communities and the highest preference. */
function jointRule(adverts: readonly Advert[], peer: string): Advertisement {
  const communities = [...new Set(adverts.flatMap((advert) => advert.communities))];
  const preferences = adverts.flatMap(({ localPref }) => localPref ?? []);
  return {
    origin: 'CiliumBGPAdvertisement',
    peers: [peer],
    communities: communities.length === 0 ? undefined : communities,
    local_pref: preferences.length === 0 ? undefined : Math.max(...preferences),
  };
}

/** None when it is not for addresses of LoadBalancer Services. */
function advertOf(fields: Fields): readonly Advert[] {
  const service = fields.table('service');
  const addresses = service.texts('addresses');
  if (fields.text('advertisementType') !== 'Service') {
    fields.leaveOut('advertisementType', ONLY_SERVICES);
    return [];
  }
  if (addresses.some((kind) => kind !== 'LoadBalancerIP')) service.leave('addresses', ONLY_SERVICES);
  if (!addresses.includes('LoadBalancerIP')) return [];
  if (!fields.isSet('selector')) {
    fields.leaveOut('selector', 'left out, because without a selector it is for no Service');
    return [];
  }
  reportSelector(fields, 'selector', selectorOf(fields.table('selector')));
  const attributes = fields.table('attributes');
  return [
    {
      communities: listedCommunities(attributes.table('communities')),
      localPref: attributes.number('localPreference', 0, MAX_U32),
      lengths: {
        v4: service.number('aggregationLengthIPv4', 0, 32),
        v6: service.number('aggregationLengthIPv6', 0, 128),
      },
    },
  ];
}

function listedCommunities(fields: Fields): readonly string[] {
  return ['standard', 'wellKnown', 'large'].flatMap(
    (key) => communitiesOf(fields, key, fields.texts(key)) ?? [],
  );
}

/** The usual selector for every Service is a label that has not a value that nobody uses. */
function reportSelector(fields: Fields, key: string, selector: Selector): void {
  if (selector.every(({ operator }) => operator === 'NotIn')) return;
  fields.leave(
    key,
    'lbd chooses what it announces by pools, not by labels of Services: here it announces all',
  );
}

// --- Before 1.16 ---

function policyRouters(
  spec: Fields,
  names: Set<string>,
  nodes: readonly Resource[],
  resources: readonly Resource[],
): readonly Router[] {
  const hosts = hostsOf(spec, 'nodeSelector', [selectorOf(spec.table('nodeSelector'))], nodes);
  return spec.tables('virtualRouters').flatMap((router) => {
    for (const key of ['exportPodCIDR', 'podIPPoolSelector'])
      if (router.has(key)) router.leave(key, ONLY_SERVICES);
    const ownAsn = router.number('localASN', 1, LAST_ASN);
    const isForServices = router.has('serviceSelector') && advertisesLoadBalancers(router);
    reportSelector(router, 'serviceSelector', selectorOf(router.table('serviceSelector')));
    return router.tables('neighbors').flatMap((fields): readonly Router[] => {
      fields.ignore('gracefulRestart', 'eBGPMultihopTTL', 'families', 'keepAliveTimeSeconds');
      const address = routerAddress(fields, 'peerAddress');
      if (address === undefined) return [];
      const name = ownName(address, names);
      const neighbour = {
        origin: `${spec.resource}, neighbour ${name}`,
        name,
        address,
        port: fields.number('peerPort', 1, LAST_PORT),
        asn: fields.number('peerASN', 1, LAST_ASN),
        ownAsn,
        password_file: passwordFile(fields, 'authSecretRef', name),
        hold_time: holdTime(fields, 'holdTimeSeconds'),
        hosts,
      };
      const attributes = fields
        .tables('advertisedPathAttributes')
        .flatMap((one) => attributeRule(one, name, resources));
      const all = { origin: `${spec.resource}`, peers: [name] };
      return [{ neighbour, advertisements: isForServices ? [...attributes, all] : [] }];
    });
  });
}

/** Without a list, Cilium advertises only these addresses. */
function advertisesLoadBalancers(router: Fields): boolean {
  const kinds = router.texts('serviceAdvertisements');
  const isIncluded = kinds.length === 0 || kinds.includes('LoadBalancerIP');
  if (!isIncluded)
    router.leave('serviceAdvertisements', 'has no LoadBalancerIP, so lbd announces nothing to these routers');
  else if (kinds.length > 1) router.leave('serviceAdvertisements', ONLY_SERVICES);
  return isIncluded;
}

function attributeRule(
  fields: Fields,
  peer: string,
  resources: readonly Resource[],
): readonly Advertisement[] {
  if (fields.text('selectorType') !== 'CiliumLoadBalancerIPPool') {
    fields.leaveOut('selectorType', ONLY_SERVICES);
    return [];
  }
  const selector = selectorOf(fields.table('selector'));
  const pools = resources.filter(
    ({ type, labels }) => type === 'cilium.io/CiliumLoadBalancerIPPool' && fits(selector, labels),
  );
  const communities = listedCommunities(fields.table('communities'));
  return [
    {
      origin: fields.resource,
      pools: pools.map(({ name }) => name),
      peers: [peer],
      communities: communities.length === 0 ? undefined : communities,
      local_pref: fields.number('localPreference', 0, MAX_U32),
    },
  ];
}

/** A name that no other peer has. */
function ownName(wanted: string, names: Set<string>): string {
  const name = peerName(wanted);
  let own = name;
  for (let count = 2; names.has(own); count++) own = `${name.slice(0, 58)}-${count}`;
  names.add(own);
  return own;
}
