import { MAX_PREPEND } from '../../config/schema/bgp-schema.ts';
import { BOTH_FAMILIES, type Family } from '../../lib/ip.ts';
import { closestMatch } from '../../lib/text/suggest.ts';
import { familiesOf, validRangesOf } from './addresses.ts';
import {
  bfdInterval,
  communitiesOf,
  holdTime,
  MAX_ASN,
  MAX_PORT,
  MAX_U32,
  ROUTER_ID_NOTE,
  routerAddress,
  toPeerName,
} from './bgp.ts';
import { MAX_RULES } from './bgp-rules.ts';
import { interfaceName, interfaceNames } from './interfaces.ts';
import {
  configMapsOf,
  DEFAULT_NAMESPACE,
  FRR_CONFIGURATION,
  hostTablesOf,
  isHandled,
  isMetalLb,
  namespaceOf,
  programsIn,
  reportSideObjects,
} from './metallb-programs.ts';
import { inlinePassword, secretPassword } from './passwords.ts';
import type { Project } from './project.ts';
import { parseDocuments } from './read.ts';
import { type Advertisement, type ImportedPeer, routingOf } from './routing.ts';
import { selectorIn, selectorsIn } from './selector-fields.ts';
import { EVERYTHING, intersection, matches, NOTHING, type Selection, selectionText } from './selectors.ts';
import { type Announcement, completePool, type SourcePool } from './serving.ts';
import type { Labels, PoolTable, Resource, Tables } from './types.ts';
import { type FieldReader, type ImportWarnings, isMapping, titleOf } from './warnings.ts';

/**
 * Imports MetalLB: the metallb.io v1beta1 and v1beta2 resources, the legacy AddressPool, and the ConfigMap of versions before 0.13.
 * In both legacy formats, a pool contains its protocol and advertisements.
 */
export const METALLB: Project = {
  title: 'MetalLB',
  types: [
    'metallb.io/IPAddressPool',
    'metallb.io/AddressPool',
    'metallb.io/L2Advertisement',
    'metallb.io/BGPPeer',
    'metallb.io/BGPAdvertisement',
    'metallb.io/BFDProfile',
    'metallb.io/Community',
    'ConfigMap',
  ],
  reportedTypes: [FRR_CONFIGURATION],
  isOwn: isMetalLb,
  handles: isHandled,
  configMaps: configMapsOf,
  announces: (resources) =>
    !resources.some(({ type }) => type === 'metallb.io/IPAddressPool') ||
    resources.some(({ type }) => /^metallb\.io\/(?:L2Advertisement|BGPPeer|AddressPool)$/.test(type)),
  ports: [7_472, 7_473, 7_946],
  convert,
};

/** A MetalLB resource, or an element of the legacy ConfigMap. */
type SourceObject = {
  readonly origin: string;
  readonly name: string;
  readonly labels: Labels;
  readonly fields: FieldReader;
};

/** A BGP peer, with the name that advertisements use for it and the address families of its session. */
type Peer = { readonly name: string; readonly families: readonly Family[]; readonly neighbour: ImportedPeer };

type L2Advert = Announcement & { readonly pools: readonly string[]; readonly hasServiceSelectors: boolean };

const LOWEST_PRIORITY = Number.MAX_SAFE_INTEGER;
const DEFAULT_BFD_MS = 300;
const SHARING_ANNOTATIONS = ['metallb.io/allow-shared-ip', 'metallb.universe.tf/allow-shared-ip'];

function convert(input: readonly Resource[], warnings: ImportWarnings): Tables {
  const ownNamespace = ownNamespaceOf(input);
  const resources = inNamespace(ownNamespace, input, warnings);
  const programs = programsIn(input).filter(
    (each) => !ownNamespace || ['', ownNamespace].includes(namespaceOf(each)),
  );
  reportSideObjects(resources, warnings);
  const objectsOf = (kind: string): readonly SourceObject[] =>
    resources
      .filter(({ type }) => type === `metallb.io/${kind}`)
      .map((resource) => {
        const { name, labels } = resource;
        return { origin: titleOf(resource), name, labels, fields: warnings.specOf(resource) };
      });
  const legacyConfigs = resources.flatMap((resource) => legacyConfigOf(resource, warnings));
  const legacyPools = [
    ...objectsOf('AddressPool'),
    ...legacyConfigs.flatMap((config) => legacyObjects(config, 'addressPools')),
  ];
  const objects = [...objectsOf('IPAddressPool'), ...legacyPools];
  const l2Adverts = [
    ...objectsOf('L2Advertisement').map((item) =>
      announcementOf(item, poolsOf(item.fields, objects, NOTHING)),
    ),
    ...legacyPools.flatMap(legacyAnnouncement),
  ];
  const pools = objects
    .map((pool) => ({ pool, priority: priorityOf(pool) }))
    .toSorted((left, right) => left.priority - right.priority)
    .flatMap(({ pool }) => sourcePool(pool, l2Adverts));
  const profiles = bfdProfiles([
    ...objectsOf('BFDProfile'),
    ...legacyConfigs.flatMap((config) => legacyObjects(config, 'bfdProfiles')),
  ]);
  const peerNames = new Set<string>();
  const peerObjects = [
    ...objectsOf('BGPPeer'),
    ...legacyConfigs.flatMap((config) => legacyObjects(config, 'peers')),
  ];
  const peers = peerObjects.flatMap((item) => peerOf(item, profiles, peerNames, ownNamespace));
  const aliases = new Map([
    ...objectsOf('Community').flatMap(({ fields }) =>
      fields.tables('communities').map((one) => [one.text('name') ?? '', one.text('value') ?? ''] as const),
    ),
    ...legacyConfigs.flatMap((config) => Object.entries(config.labels('bgpCommunities'))),
  ]);
  const adverts = [
    ...objectsOf('BGPAdvertisement').map((item) => ({
      ...item,
      pools: poolsOf(item.fields, objects, EVERYTHING),
    })),
    ...legacyPools.flatMap(legacyAdverts),
  ].map((item) => advertisementOf(item, aliases, peers, peerObjects));
  const tables = pools.map(({ table }) => table);
  const routing = routingOf(
    peers.map(({ neighbour }) => neighbour),
    [...adverts, ...conflictsOf(adverts, tables, peers, warnings)],
    tables,
    resources.filter(({ type }) => type === 'Node'),
    warnings,
  );
  return {
    pool: pools.map((pool) => completePool(pool, routing, resources, warnings)),
    bgp: routing.bgp,
    host: hostTablesOf(programs, resources, warnings),
  };
}

/** Infers MetalLB's namespace from the pools. One that its pods read comes first. */
function ownNamespaceOf(resources: readonly Resource[]): string | undefined {
  const withPools = resources
    .filter(({ type, namespace }) => /^metallb\.io\/.*AddressPool$/.test(type) && namespace !== '')
    .map(({ namespace }) => namespace);
  const withPods = programsIn(resources)
    .map(namespaceOf)
    .filter((each) => withPools.includes(each));
  const candidates = withPods.length > 0 ? withPods : withPools;
  return candidates.includes(DEFAULT_NAMESPACE) ? DEFAULT_NAMESPACE : candidates[0];
}

/** Drops resources outside MetalLB's namespace, which it would not read. */
function inNamespace(
  ownNamespace: string | undefined,
  resources: readonly Resource[],
  warnings: ImportWarnings,
): readonly Resource[] {
  return resources.filter((resource) => {
    const { type, namespace } = resource;
    if (!ownNamespace || !type.startsWith('metallb.io/') || ['', ownNamespace].includes(namespace))
      return true;
    warnings.markRead(resource);
    const text = `left out, because it is in namespace "${resource.namespace}", and MetalLB reads only "${ownNamespace}"`;
    warnings.add(titleOf(resource), '', text);
    return false;
  });
}

function sourcePool(
  { fields, name, origin }: SourceObject,
  l2Adverts: readonly L2Advert[],
): readonly SourcePool[] {
  const addresses = validRangesOf(fields, 'addresses', fields.texts('addresses'));
  if (!fields.has('addresses')) fields.error('addresses', 'expected addresses, got none');
  const allocation = fields.table('serviceAllocation');
  const namespaces = allocation.texts('namespaces');
  const namespaceSelection = selectorsIn(allocation, 'namespaceSelectors');
  const allowedServices = selectorsIn(allocation, 'serviceSelectors');
  // Some MetalLB versions do not auto-assign from a pool whose `serviceAllocation` selects nothing.
  const selectsNothing =
    fields.has('serviceAllocation') &&
    !['namespaces', 'namespaceSelectors', 'serviceSelectors'].some((key) => allocation.has(key));
  if (selectsNothing)
    fields.warn(
      'serviceAllocation',
      'selects nothing, so "auto_assign" is false; newer versions of MetalLB treat it as all Services',
    );
  const namespaceSelector = selectionText(namespaceSelection);
  const selectsAllNamespaces = allocation.has('namespaceSelectors') && namespaceSelector === undefined;
  const table = {
    origin,
    name,
    addresses,
    avoid_buggy_ips: (fields.flag('avoidBuggyIPs') && familiesOf(addresses).includes('v4')) || undefined,
    auto_assign: fields.isOff('autoAssign') || selectsNothing ? (false as const) : undefined,
    namespaces: namespaces.length === 0 || selectsAllNamespaces ? undefined : namespaces,
    namespace_selector: namespaceSelector,
    service_selector: selectionText(allowedServices),
  };
  const announcements = l2Adverts.filter(({ pools }) => pools.includes(name));
  const isAnnounced = ({ labels, annotations }: Resource, services: Selection): boolean =>
    matches(services, labels) &&
    !(
      SHARING_ANNOTATIONS.some((key) => Object.hasOwn(annotations, key)) &&
      announcements.some((each) => each.hasServiceSelectors && matches(each.services, labels))
    );
  return addresses.length === 0
    ? []
    : [{ table, source: fields, allowedServices, announcements, isAnnounced }];
}

/** Returns a pool's sort key: the lowest priority comes first, and 0 or none comes last. */
function priorityOf({ fields }: SourceObject): number {
  return fields.table('serviceAllocation').number('priority', 0, LOWEST_PRIORITY) || LOWEST_PRIORITY;
}

/** Returns the names of the pools that an L2Advertisement or BGPAdvertisement selects. */
function poolsOf(
  fields: FieldReader,
  pools: readonly SourceObject[],
  fallback: Selection,
): readonly string[] {
  const names = fields.texts('ipAddressPools');
  const hasSelectors = fields.has('ipAddressPoolSelectors');
  const selection = selectorsIn(fields, 'ipAddressPoolSelectors', fallback);
  const selected = pools.filter(
    ({ name, labels }) =>
      names.includes(name) || ((hasSelectors || names.length === 0) && matches(selection, labels)),
  );
  reportMissing(fields, 'ipAddressPools', names, pools);
  if (hasSelectors && selected.length === 0)
    fields.warn('ipAddressPoolSelectors', 'selects no pool that is imported');
  return selected.map(({ name }) => name);
}

function reportMissing(
  fields: FieldReader,
  key: string,
  names: readonly string[],
  objects: readonly SourceObject[],
): void {
  const missing = names.filter((wanted) => !objects.some(({ name }) => name === wanted));
  if (missing.length === 0) return;
  const text = `refers to objects that the input lacks: ${missing.join(', ')}`;
  // MetalLB skips the name of a deleted object, so lists keep such names. Without any such object, a file is probably missing.
  const unlisted = objects.flatMap(({ name }) => (names.includes(name) ? [] : name));
  const isLeftover =
    objects.length > 0 && missing.every((name) => closestMatch(name, unlisted) === undefined);
  if (isLeftover) fields.warn(key, text);
  else fields.error(key, text);
}

function announcementOf({ origin, fields }: SourceObject, pools: readonly string[]): L2Advert {
  fields.ignore('enableL2Lease');
  const hasServiceSelectors = fields.has('serviceSelectors');
  if (hasServiceSelectors)
    fields.note(
      'serviceSelectors',
      'lbd also announces those of these Services that have allow-shared-ip, which MetalLB does not',
    );
  return {
    origin,
    source: fields,
    pools,
    hasServiceSelectors,
    nodes: selectorsIn(fields, 'nodeSelectors'),
    services: selectorsIn(fields, 'serviceSelectors'),
    interfaces: interfaceNames(fields, 'interfaces'),
    preferences: fields.tables('preferredNodeSelectors').flatMap((preference) => {
      const [weight, nodes] = [preference.number('weight', 1, 100), selectorIn(preference, 'preference')];
      if (!preference.has('weight')) preference.rejectInvalid('weight', 'expected a number from 1 to 100');
      return weight === undefined ? [] : [{ weight, nodes }];
    }),
  };
}

function legacyAnnouncement({ origin, name, fields }: SourceObject): readonly L2Advert[] {
  if (fields.text('protocol') !== 'layer2') return [];
  const everywhere = { nodes: EVERYTHING, services: EVERYTHING, interfaces: undefined };
  return [{ origin, pools: [name], hasServiceSelectors: false, ...everywhere }];
}

type AdvertObject = Pick<SourceObject, 'origin' | 'fields'> & { readonly pools: readonly string[] };

/** Returns the BGP advertisements inside a legacy MetalLB pool. A BGP pool without any gets one with default values. */
function legacyAdverts({ origin, name, fields }: SourceObject): readonly AdvertObject[] {
  if (fields.text('protocol') !== 'bgp') return [];
  const listedAdverts = fields.tables('bgpAdvertisements');
  // If the pool lists no advertisement, use an empty one. Reading the nonexistent field `defaultAdvertisement` creates it.
  const adverts = listedAdverts.length === 0 ? [fields.table('defaultAdvertisement')] : listedAdverts;
  return adverts.map((advert) => ({ origin, fields: advert, pools: [name] }));
}

function advertisementOf(
  { origin, fields, pools }: AdvertObject,
  aliases: ReadonlyMap<string, string>,
  peers: readonly Peer[],
  peerObjects: readonly SourceObject[],
): Advertisement {
  const names = fields.texts('peers');
  reportMissing(fields, 'peers', names, peerObjects);
  const selectedPeers = peers.filter(({ name }) => names.length === 0 || names.includes(name));
  const communities = fields.texts('communities').map((text) => aliases.get(text) ?? text);
  return {
    origin,
    source: fields,
    pools,
    peers: new Map(selectedPeers.map(({ neighbour, families }) => [neighbour.name, families])),
    nodes: selectorsIn(fields, 'nodeSelectors', EVERYTHING),
    services: selectorsIn(fields, 'serviceSelectors', EVERYTHING),
    communities: communitiesOf(fields, 'communities', communities),
    hasCommunities: fields.has('communities'),
    localPref: fields.number('localPref', 0, MAX_U32),
    prepend: fields.number('asPathPrepend', 1, MAX_PREPEND),
    aggregateLengths: {
      v4: fields.number('aggregationLength', 0, 32) ?? 32,
      v6: fields.number('aggregationLengthV6', 0, 128) ?? 128,
    },
  };
}

/**
 * Finds the routes that MetalLB refuses to advertise (checkBGPAdvConflicts), so that lbd withholds them too. A route is in conflict
 * if two advertisements give it different values of localPref or asPathPrepend. Older MetalLB versions allow that if neither has
 * Service selectors.
 */
function conflictsOf(
  adverts: readonly Advertisement[],
  pools: readonly PoolTable[],
  peers: readonly Peer[],
  warnings: ImportWarnings,
): readonly Advertisement[] {
  const families = new Map(pools.map(({ name, addresses }) => [name, familiesOf(addresses)]));
  const allPeers = new Map(peers.map(({ neighbour }) => [neighbour.name, BOTH_FAMILIES]));
  const conflicts: Advertisement[] = [];
  for (const [index, one] of adverts.entries()) {
    for (const other of adverts.slice(0, index)) {
      if (other.localPref === one.localPref && other.prepend === one.prepend) continue;
      const field = other.localPref === one.localPref ? 'asPathPrepend' : 'localPref';
      const [names = [], others = []] = [one, other].map(({ source }) => source?.texts('peers'));
      if (names.length > 0 && others.length > 0 && !names.some((name) => others.includes(name))) continue;
      const isSameLength = (family: Family): boolean =>
        one.aggregateLengths?.[family] === other.aggregateLengths?.[family];
      const sharedPools = one.pools.filter(
        (name) => other.pools.includes(name) && families.get(name)?.some(isSameLength),
      );
      const nodes = intersection(one.nodes, other.nodes) ?? one.nodes;
      const services = intersection(one.services, other.services) ?? one.services;
      if (sharedPools.length === 0 || nodes.length === 0 || services.length === 0) continue;
      const isWithheld = [one, other].some(({ source }) => source?.has('serviceSelectors'));
      const effect = isWithheld
        ? 'MetalLB does not advertise what both select, nor does lbd'
        : 'lbd sends the higher one';
      warnings.note(one.origin, '', `its ${field} differs from that of ${other.origin}: ${effect}`);
      if (!isWithheld) continue;
      const conflict = {
        origin: `${other.origin} conflicts with ${one.origin}`,
        peers: allPeers,
        communities: [],
        isWithheld,
      };
      if (conflicts.length < MAX_RULES) conflicts.push({ ...conflict, pools: sharedPools, nodes, services });
      else {
        const text = `more than ${MAX_RULES} pairs of advertisements differ in ${field}, so all routes are withheld`;
        warnings.add(one.origin, '', text);
        return [{ ...conflict, pools: [...families.keys()], nodes: EVERYTHING, services: EVERYTHING }];
      }
    }
  }
  return conflicts;
}

function peerOf(
  { origin, name, fields }: SourceObject,
  profiles: ReadonlyMap<string, string>,
  peerNames: Set<string>,
  ownNamespace: string | undefined,
): readonly Peer[] {
  fields.ignore('ebgpMultiHop', 'enableGracefulRestart', 'disableMP');
  fields.noteIfSet('connectTime');
  fields.rejectIfSet('vrf');
  const ownAsn = fields.number('myASN', 1, MAX_ASN);
  const localAsn = fields.number('localASN', 1, MAX_ASN);
  const address = routerAddress(fields, 'peerAddress');
  const nic = interfaceName(fields, 'interface');
  const peer = toPeerName(name, peerNames);
  const isInternal = fields.text('dynamicASN') === 'internal';
  // MetalLB looks for the Secret in its own namespace, whatever the reference says.
  const secretNamespace =
    ownNamespace || fields.reference('passwordSecret')['namespace'] || DEFAULT_NAMESPACE;
  const neighbour = {
    origin,
    name: peer,
    address,
    interface: address === undefined ? nic : undefined,
    port: fields.number('peerPort', 1, MAX_PORT),
    asn: fields.number('peerASN', 1, MAX_ASN) ?? (isInternal ? (localAsn ?? ownAsn) : undefined),
    ownAsn,
    local_asn: localAsn,
    source: fields.address('sourceAddress'),
    ...(inlinePassword(fields, 'password', peer) ??
      secretPassword(fields, 'passwordSecret', peer, secretNamespace)),
    hold_time: holdTime(fields, 'holdTime'),
    bfd: bfdOf(fields, profiles),
    nodes: selectorsIn(fields, 'nodeSelectors'),
    sources: [fields],
  };
  if (fields.has('routerID')) fields.note('routerID', ROUTER_ID_NOTE);
  if (fields.has('keepaliveTime')) fields.note('keepaliveTime', 'lbd sends three keepalives per "hold_time"');
  const isDualStack = fields.flag('dualStackAddressFamily') || address === undefined;
  const families = isDualStack ? BOTH_FAMILIES : familiesOf([address]);
  if (address !== undefined || nic !== undefined) return [{ name, families, neighbour }];
  fields.skip('peerAddress', 'without an address or an interface this peer is left out');
  return [];
}

function bfdOf(fields: FieldReader, profiles: ReadonlyMap<string, string>): string | undefined {
  const name = fields.text('bfdProfile');
  if (name !== undefined)
    fields.warn(
      'bfdProfile',
      'if the router runs BIRD, set "error wait time 1, 10;" in its BGP protocols before the switch, or it can refuse nodes for a minute. BFD stays off until MetalLB is uninstalled',
    );
  const interval = name === undefined ? undefined : profiles.get(name);
  if (name !== undefined && interval === undefined)
    fields.error('bfdProfile', 'the input has no such BFDProfile');
  return interval;
}

function bfdProfiles(objects: readonly SourceObject[]): ReadonlyMap<string, string> {
  return new Map(
    objects.map(({ name, fields }) => {
      const [receive = DEFAULT_BFD_MS, transmit = DEFAULT_BFD_MS] = [
        'receiveInterval',
        'transmitInterval',
      ].map((key) => fields.number(key, 10, 60_000));
      fields.noteIfSet('echoInterval', 'echoMode', 'passiveMode', 'minimumTtl');
      if (fields.has('detectMultiplier') && fields.text('detectMultiplier') !== '3')
        fields.note('detectMultiplier', 'in lbd a BFD session goes down after three missed packets');
      if (receive !== transmit)
        fields.note('receiveInterval', 'lbd has one interval for both directions, and uses the longer one');
      return [name, bfdInterval(fields, 'transmitInterval', Math.max(receive, transmit))];
    }),
  );
}

/** Parses MetalLB's legacy ConfigMap, which has the same fields as its custom resources, but in kebab-case. */
function legacyConfigOf(resource: Resource, warnings: ImportWarnings): readonly FieldReader[] {
  const { type, name, body } = resource;
  const data = type === 'ConfigMap' && isMapping(body) ? body['data'] : undefined;
  const text = isMapping(data) ? data['config'] : undefined;
  if (typeof text !== 'string') return [];
  warnings.markRead(resource);
  const origin = `ConfigMap ${name}`;
  const parsed = parseDocuments(text);
  if (parsed.ok) return parsed.value.map((config) => warnings.fieldsOf(config, origin, '', kebabCase));
  // Other programs have an entry `config` too.
  if (/^config$|metallb/.test(name)) warnings.error(origin, 'data.config', parsed.error);
  else warnings.add(origin, 'data.config', parsed.error);
  return [];
}

function legacyObjects(config: FieldReader, key: string): readonly SourceObject[] {
  return config.tables(key).map((fields, index) => {
    const rawName = fields.text('name') ?? `peer${index + 1}`;
    const name = rawName.toLowerCase().replaceAll(/[^a-z0-9.-]+/g, '-');
    if (name !== rawName)
      fields.warn('name', `"${name}" in lbd; update the Service annotations that refer to it`);
    return { origin: `${config.resource}, ${name}`, name, labels: {}, fields };
  });
}

const IRREGULAR_SPELLINGS: Readonly<Record<string, string>> = {
  ebgpMultiHop: 'ebgp-multihop',
  localPref: 'localpref',
};

function kebabCase(key: string): string {
  return IRREGULAR_SPELLINGS[key] ?? key.replaceAll(/([a-z0-9])([A-Z])/g, '$1-$2').toLowerCase();
}
