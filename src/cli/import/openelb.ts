import { type Family, familyOf, formatPrefix, parseIp, prefixOf, prefixRange } from '../../lib/ip.ts';
import { familiesOf, overlapsAny, validRangesOf } from './addresses.ts';
import {
  holdTime,
  MAX_ASN,
  MAX_PORT,
  NO_LISTEN_WARNING,
  ROUTER_ID_NOTE,
  routerAddress,
  toPeerName,
} from './bgp.ts';
import { interfaceName } from './interfaces.ts';
import { inlinePassword } from './passwords.ts';
import type { Project } from './project.ts';
import { type ImportedPeer, routingOf } from './routing.ts';
import { labelsIn, selectorIn } from './selector-fields.ts';
import { EVERYTHING, MATCHES_NOTHING, selectionText } from './selectors.ts';
import { completePool, type SourcePool } from './serving.ts';
import type { Resource, Tables } from './types.ts';
import { type FieldReader, type ImportWarnings, titleOf } from './warnings.ts';

/** Imports OpenELB (formerly Porter): the network.kubesphere.io v1alpha1 and v1alpha2 resources. */
export const OPENELB: Project = {
  title: 'OpenELB',
  types: ['network.kubesphere.io/Eip', 'network.kubesphere.io/BgpConf', 'network.kubesphere.io/BgpPeer'],
  isOwn: ({ image }) =>
    /(?:^|\/)(?:openelb(?:-speaker|-controller)?|kubesphere\/porter)(?:[:@]|$)/.test(image),
  handles: (setting) =>
    /^(?:OPENELB_.*|MEMBER_LIST_SECRET|--(?:api-hosts|enable-layer2|leader-elect))$/.test(setting),
  ports: [7_946],
  convert,
};

const DEFAULT_ANNOTATION = 'eip.openelb.kubesphere.io/is-default-eip';
const EVERY_NODE_WARNING =
  'the router needs every node as a neighbour, and "node_selector" must not omit any that should get traffic: OpenELB advertised other nodes as next hops, but each lbd host advertises only itself';
const LOWEST_PRIORITY = Number.MAX_SAFE_INTEGER;

type SourceObject = { readonly resource: Resource; readonly spec: FieldReader };

function convert(resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const objectsOf = (kind: string): readonly SourceObject[] =>
    resources
      .filter(({ type }) => type === `network.kubesphere.io/${kind}`)
      .map((resource) => ({ resource, spec: warnings.specOf(resource) }));
  const eips = objectsOf('Eip')
    .map((eip) => ({ ...eip, priority: priorityOf(eip) }))
    .toSorted((left, right) => left.priority - right.priority);
  const sourcePools = eips.flatMap(sourcePool);
  const pool = sourcePools.map(({ table }) => table);
  if (pool.length > 0 && pool.every((table) => table.auto_assign === false)) {
    const text = `no Eip has the annotation ${DEFAULT_ANNOTATION}: lbd allocates VIPs only to Services that request a pool`;
    warnings.add('Eip', '', text);
  }
  const nodes = resources.filter(({ type }) => type === 'Node');
  const [bgpConf] = objectsOf('BgpConf').flatMap(configurationOf);
  const peerNames = new Set<string>();
  const peers = objectsOf('BgpPeer').flatMap((peer) => peerOf(peer, bgpConf, peerNames));
  const advertisement = {
    origin: 'Each Eip with protocol bgp',
    pools: sourcePools
      .filter(({ source }) => (source.text('protocol') ?? 'bgp') === 'bgp')
      .map(({ table }) => table.name),
    peers: new Map(peers.map(({ neighbour, families }) => [neighbour.name, families])),
    nodes: EVERYTHING,
    services: EVERYTHING,
    communities: [],
  };
  const neighbours = peers.map(({ neighbour }) => neighbour);
  for (const { origin } of neighbours) warnings.add(origin, '', EVERY_NODE_WARNING);
  const routing = routingOf(neighbours, [advertisement], pool, nodes, warnings);
  return {
    pool: sourcePools.map((each) => completePool(each, routing, resources, warnings)),
    bgp: routing.bgp,
  };
}

/** Returns the sort key of an Eip (OpenELB's pool): the lowest priority comes first. */
function priorityOf({ spec }: SourceObject): number {
  return spec.number('priority', 0, LOWEST_PRIORITY) ?? 0;
}

function sourcePool({ resource, spec }: SourceObject): readonly SourcePool[] {
  const isDefault = resource.annotations[DEFAULT_ANNOTATION] === 'true';
  const namespaces = spec.texts('namespaces');
  const selector = labelsIn(spec, 'namespaceSelector');
  const isRestricted = namespaces.length + selector.length > 0;
  for (const key of ['namespaces', 'namespaceSelector'].filter((each) => spec.has(each))) {
    const text = isDefault
      ? 'left out, because this is the default Eip: Services of all other namespaces get its addresses, too'
      : 'in OpenELB, Services of other namespaces could request this Eip; in lbd they cannot';
    if (isDefault) spec.note(key, text);
    else spec.warn(key, text);
  }
  const isDisabled = spec.flag('disable');
  if (isDisabled)
    spec.note(
      'disable',
      '"service_selector" matches no Service, so existing Services keep their VIPs and new ones get none',
    );
  spec.noteIfSet('usingKnownIPs');
  const protocol = spec.text('protocol') ?? 'bgp';
  const isLayer2 = protocol === 'layer2' || protocol === 'vip';
  if (!isLayer2 && protocol !== 'bgp') spec.rejectInvalid('protocol', 'expected bgp, layer2 or vip');
  const addresses = validRangesOf(spec, 'address', [spec.text('address') ?? '']);
  if (!isLayer2) spec.ignore('interface');
  const interfaces = isLayer2 ? interfacesOf(spec, addresses) : undefined;
  if (addresses.length === 0) return [];
  const origin = titleOf(resource);
  const table = {
    origin,
    name: resource.name,
    addresses,
    auto_assign: (isDefault || isRestricted) && !isDisabled ? undefined : (false as const),
    namespaces: isDefault || namespaces.length === 0 ? undefined : namespaces,
    namespace_selector: isDefault ? undefined : selectionText([selector]),
    service_selector: isDisabled ? MATCHES_NOTHING : undefined,
  };
  const announcements = isLayer2 ? [{ origin, nodes: EVERYTHING, services: EVERYTHING, interfaces }] : [];
  return [{ table, source: spec, announcements }];
}

/** The longest prefixes that contain nearly every LAN. A prefix in `interfaces` selects only NICs whose whole subnet is inside it. */
const SITE_PREFIX_LENGTH = { v4: 16, v6: 48 } as const;

/** Converts an Eip's `interface`. `can_reach:IP` means the NIC of the route to that IP, which lbd can only approximate. */
function interfacesOf(spec: FieldReader, addresses: readonly string[]): readonly string[] | undefined {
  const [, target] = /^can_reach:(.*)$/.exec(spec.text('interface') ?? '') ?? [];
  if (target === undefined) {
    const nic = interfaceName(spec, 'interface');
    return nic === undefined ? undefined : [nic];
  }
  const ip = parseIp(target);
  if (ip === undefined) {
    spec.rejectInvalid('interface', 'expected an address after "can_reach:"');
    return undefined;
  }
  const site = prefixOf(ip, SITE_PREFIX_LENGTH[familyOf(ip)]);
  const isNearPool = overlapsAny(addresses)(prefixRange(site));
  const choice = isNearPool
    ? `a NIC with a subnet in ${formatPrefix(site)}`
    : 'the NIC with the default route';
  spec.warn(
    'interface',
    `lbd does not look up the route to ${ip}, and uses ${choice}: if that is wrong, set "interfaces"`,
  );
  return isNearPool ? [formatPrefix(site)] : undefined;
}

type BgpConf = { readonly spec: FieldReader; readonly asn: number | undefined };

function configurationOf({ resource, spec }: SourceObject): readonly BgpConf[] {
  if (resource.name !== 'default') {
    spec.skipUnused('as', 'left out, because OpenELB uses only the BgpConf named "default"');
    return [];
  }
  spec.ignore('families', 'useMultiplePaths', 'gracefulRestart');
  spec.warnIfSet('listenAddresses');
  if (spec.has('asPerRack'))
    spec.warn(
      'asPerRack',
      'not imported, so routers that expect these AS numbers refuse lbd: replace each [[bgp.peer]] with one for each rack, with its own "node_selector" and "local_asn"',
    );
  spec.rejectIfSet('policy');
  if (spec.has('routerId')) spec.note('routerId', ROUTER_ID_NOTE);
  if (spec.has('listenPort')) spec.warn('listenPort', NO_LISTEN_WARNING);
  return [{ spec, asn: spec.number('as', 1, MAX_ASN) }];
}

type Peer = { readonly neighbour: ImportedPeer; readonly families: readonly Family[] };

function peerOf(
  { resource, spec }: SourceObject,
  configuration: BgpConf | undefined,
  peerNames: Set<string>,
): readonly Peer[] {
  spec.ignore('gracefulRestart');
  spec.table('ebgpMultihop').ignore('enabled', 'multihopTtl');
  const conf = spec.table('conf');
  conf.markRead('description');
  conf.noteIfSet('peerType', 'routeFlapDamping', 'sendCommunity', 'allowOwnAs');
  conf.warnIfSet('removePrivateAs', 'replacePeerAs');
  conf.rejectIfSet('peerGroup', 'neighborInterface', 'vrf', 'adminDown');
  const transport = spec.table('transport');
  transport.warnIfSet('mtuDiscovery', 'remoteAddress', 'tcpMss');
  const timers = spec.table('timers').table('config');
  timers.ignore('keepaliveInterval');
  timers.noteIfSet('connectRetry', 'minimumAdvertisementInterval');
  if (transport.has('passiveMode')) transport.warn('passiveMode', NO_LISTEN_WARNING);
  const address = routerAddress(conf, 'neighborAddress');
  const name = toPeerName(resource.name, peerNames);
  const ownAsn = conf.number('localAs', 1, MAX_ASN) ?? configuration?.asn;
  const neighbour = {
    origin: titleOf(resource),
    name,
    address,
    port: transport.number('remotePort', 1, MAX_PORT),
    asn: conf.number('peerAs', 1, MAX_ASN),
    ownAsn,
    ...inlinePassword(conf, 'authPassword', name),
    hold_time: holdTime(timers, 'holdTime'),
    nodes: selectorIn(spec, 'nodeSelector'),
    sources: configuration === undefined ? [spec] : [spec, configuration.spec],
  };
  const afiSafis = spec.tables('afiSafis');
  const families = afiSafis.flatMap(familyIn);
  if (ownAsn === undefined)
    conf.skip('localAs', 'import the BgpConf, too: without an ASN this peer is left out');
  else if (address === undefined) conf.skip('neighborAddress', 'without an address this peer is left out');
  else return [{ neighbour, families: afiSafis.length === 0 ? familiesOf([address]) : families }];
  return [];
}

function familyIn(afiSafi: FieldReader): readonly Family[] {
  // ADD-PATH is unnecessary, because each host advertises its own path.
  afiSafi.ignore('addPaths', 'mpGracefulRestart');
  const config = afiSafi.table('config');
  const [afi, safi] = ['afi', 'safi'].map((key) => config.table('family').text(key));
  if (config.isOff('enabled')) return [];
  if (safi === 'SAFI_UNICAST' && (afi === 'AFI_IP' || afi === 'AFI_IP6'))
    return [afi === 'AFI_IP' ? 'v4' : 'v6'];
  config.warn('family', 'left out, because lbd advertises only IPv4 and IPv6 unicast routes');
  return [];
}
