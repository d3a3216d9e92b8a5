import type { Family } from '../../lib/ip.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import { aggregateOf, familiesOf, validRangesOf } from './addresses.ts';
import { holdTime, MAX_ASN, NO_LISTEN_WARNING, ROUTER_ID_NOTE, routerAddress, toPeerName } from './bgp.ts';
import { interfaceName, interfaceNames, interfacePatterns } from './interfaces.ts';
import { rangesOutside } from './layer2.ts';
import { nodeInterfaces } from './node-interfaces.ts';
import { inlinePassword, secretPassword } from './passwords.ts';
import type { Project } from './project.ts';
import { type ImportedPeer, routingOf } from './routing.ts';
import { selectorIn } from './selector-fields.ts';
import {
  covers,
  difference,
  EVERYTHING,
  NOTHING,
  type Selection,
  selectionText,
  union,
} from './selectors.ts';
import { disablePool } from './serving.ts';
import type { PoolTable, Resource, Tables } from './types.ts';
import { type FieldReader, type ImportWarnings, isMapping, UNSUPPORTED_FIELD_REASON } from './warnings.ts';

/** Imports PureLB: the purelb.io v1 and v2 resources, and the BGPConfiguration of its BGP daemon k8gobgp. */
export const PURELB: Project = {
  title: 'PureLB',
  types: ['purelb.io/ServiceGroup', 'purelb.io/LBNodeAgent', 'bgp.purelb.io/BGPConfiguration'],
  isOwn: ({ image }) => /purelb.*(?:allocator|lbnodeagent)/.test(image),
  handles: (setting, { settings }) =>
    /^(?:PURELB_(?:HOST|NAMESPACE|ML_.*)|ML_.*|--(?:port|host|namespace))$/.test(setting) ||
    (setting === 'DEFAULT_ANNOUNCER' && settings.get(setting) === 'PureLB'),
  announces: (resources) => resources.some(({ type }) => type === 'purelb.io/LBNodeAgent'),
  ports: [7_472, 7_473, 7_474, 7_934],
  convert,
};

/** The PureLB ServiceGroup that a Service gets if it requests none and its namespace has none. */
const DEFAULT_GROUP = 'default';
/** The most ranges that an lbd pool may have with `multi`, which gives a Service one VIP from each range. */
const MAX_MULTI_RANGES = 16;
const DEFAULT_NAMESPACE = 'purelb-system';
const DEFAULT_DUMMY = 'kube-lb0';

type ServiceGroup = {
  readonly name: string;
  readonly origin: string;
  readonly spec: FieldReader;
  readonly namespaces: readonly string[];
  readonly isEnforced: boolean;
  /** True if this ServiceGroup is the default for its namespaces when several ServiceGroups list them. */
  readonly isNamespaceDefault: boolean;
  /** True if this ServiceGroup's VIPs may be routed instead of layer 2. That holds for `remote` groups and all purelb.io/v1 groups. */
  readonly mayBeRemote: boolean;
};

function convert(resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const ofType = (type: string): readonly Resource[] =>
    resources.filter((resource) => resource.type === type);
  const groups = ofType('purelb.io/ServiceGroup')
    .map((resource) => groupOf(resource, warnings.specOf(resource)))
    .toSorted((left, right) => Number(right.isNamespaceDefault) - Number(left.isNamespaceDefault));
  const pools = groups.flatMap((group) => poolTable(group, groups).map((table) => ({ group, table })));
  const agents = agentsOf(ofType('purelb.io/LBNodeAgent'), ofType('Node'), warnings);
  const peerNames = new Set<string>();
  const peers = ofType('bgp.purelb.io/BGPConfiguration').flatMap((resource) =>
    peersOf(warnings.specOf(resource), agents.dummy, peerNames, resource.namespace || DEFAULT_NAMESPACE),
  );
  // k8gobgp advertises every address on the dummy interface to every peer.
  const advertisement = {
    origin: 'Each remote ServiceGroup',
    pools: groups.filter(({ mayBeRemote }) => mayBeRemote).map(({ name }) => name),
    peers: new Map(peers.map(({ neighbour, families }) => [neighbour.name, families])),
    nodes: EVERYTHING,
    services: EVERYTHING,
    communities: [],
  };
  const { bgp } = routingOf(
    peers.map(({ neighbour }) => neighbour),
    [advertisement],
    pools.map(({ table }) => table),
    ofType('Node'),
    warnings,
  );
  // No pool gets `layer2`, because PureLB announces a local VIP only on a NIC that has its subnet.
  const pool = pools.map(({ group: { spec }, table }) => {
    const nodes = spec.has('remote') ? agents.remoteNodes : agents.localNodes;
    if (nodes.length === 0) return disablePool(table, 'no imported LBNodeAgent announces it', warnings);
    const servedTable = {
      ...table,
      node_interfaces: spec.has('remote') ? undefined : agents.interfacesByNode,
      node_selector: selectionText(nodes),
    };
    return spec.isSafeToImport() ? servedTable : disablePool(servedTable, UNSUPPORTED_FIELD_REASON, warnings);
  });
  const { interfaces, dummy } = agents;
  for (const { group, table } of pools) {
    if (!group.mayBeRemote || !(group.spec.has('remote') || rangesOutside(table, ofType('Node')).length > 0))
      continue;
    const text = `lbd cannot add routed VIPs to a link that PureLB created: right after the switch, run "ip link delete ${dummy}" on every node`;
    warnings.add('PureLB', '', text);
    if (bgp === undefined)
      warnings.add(
        'PureLB',
        '',
        `no BGP peer is imported for its routed VIPs: keep the routing daemon that reads ${dummy}, or replace it by [bgp] with a peer`,
      );
  }
  return {
    local: interfaces?.length ? { interfaces } : undefined,
    virtual: dummy === DEFAULT_DUMMY ? undefined : { interface: dummy },
    pool,
    bgp,
  };
}

function groupOf({ name, body }: Resource, spec: FieldReader): ServiceGroup {
  return {
    name,
    origin: spec.resource,
    spec,
    namespaces: [...new Set(spec.texts('namespaces'))],
    isEnforced: spec.flag('enforceNamespaces'),
    isNamespaceDefault: spec.flag('namespaceDefault'),
    mayBeRemote: spec.has('remote') || (isMapping(body) && body['apiVersion'] === 'purelb.io/v1'),
  };
}

function poolTable(group: ServiceGroup, groups: readonly ServiceGroup[]): readonly PoolTable[] {
  const { name, origin, spec, namespaces } = group;
  for (const ipamKey of ['external', 'netbox', 'epic'])
    if (spec.has(ipamKey)) spec.warn(ipamKey, 'external IPAM is not imported: see [[ipam]]');
  const isRemote = spec.has('remote');
  const settings = spec.table(isRemote ? 'remote' : 'local');
  settings.noteIfSet('skipIPv6DAD');
  const ranges = rangesOf(settings);
  const addresses = ranges.flatMap((range) => validRangesOf(range, 'pool', [range.text('pool') ?? '']));
  if (addresses.length === 0) return [];
  const isMulti = settings.flag('multiPool');
  if (isMulti && addresses.length > MAX_MULTI_RANGES)
    settings.warn('multiPool', `lbd allocates at most ${MAX_MULTI_RANGES} VIPs to a Service`);
  // True if only the listed namespaces may use this ServiceGroup. `enforceNamespaces` in any group that shares a namespace causes that.
  const isRestricted = groups.some(
    (other) => other.isEnforced && other.namespaces.some((namespace) => namespaces.includes(namespace)),
  );
  const servesAll = name === DEFAULT_GROUP && !isRestricted;
  if (namespaces.length > 0 && !isRestricted) {
    const text = servesAll
      ? 'left out, because Services of all other namespaces get addresses of this group, too'
      : 'in PureLB, Services of other namespaces could request this group; in lbd they cannot';
    if (servesAll) spec.note('namespaces', text);
    else spec.warn('namespaces', text);
  }
  const hasSeveralRanges = addresses.length > familiesOf(addresses).length;
  const isAutoAssigned = servesAll || namespaces.some((namespace) => groupFor(namespace, groups) === group);
  return [
    {
      origin,
      name,
      addresses,
      auto_assign: isAutoAssigned ? undefined : false,
      namespaces: servesAll || namespaces.length === 0 ? undefined : namespaces,
      confine: group.isEnforced || undefined,
      multi: isMulti && hasSeveralRanges && addresses.length <= MAX_MULTI_RANGES ? true : undefined,
      order: settings.flag('balancePools') && hasSeveralRanges ? 'balanced' : undefined,
      aggregate: aggregateOf(addresses, {
        v4: aggregateLengthOf('v4', ranges, isRemote),
        v6: aggregateLengthOf('v6', ranges, isRemote),
      }),
    },
  ];
}

/** Returns a namespace's default ServiceGroup; undefined if that is the group named `default`. */
function groupFor(namespace: string, groups: readonly ServiceGroup[]): ServiceGroup | undefined {
  const listingGroups = groups.filter(({ namespaces }) => namespaces.includes(namespace));
  const defaults = listingGroups.filter(({ isNamespaceDefault }) => isNamespaceDefault);
  return listingGroups.length === 1 ? listingGroups[0] : defaults.length === 1 ? defaults[0] : undefined;
}

/** Returns a PureLB ServiceGroup's address ranges. The oldest format has a single range, whose fields are at the top level. */
function rangesOf(settings: FieldReader): readonly FieldReader[] {
  const ranges = ['v4pool', 'v6pool'].flatMap((key) => [
    ...(settings.has(key) ? [settings.table(key)] : []),
    ...settings.tables(`${key}s`),
  ]);
  return settings.has('pool') ? [settings, ...ranges] : ranges;
}

/**
 * Returns the BGP aggregate length for a PureLB ServiceGroup: the longest `aggregation` of its ranges. In a `remote` group, the value
 * `default` means the subnet's length. Other groups may be layer 2 and have no routes, so their `default` is ignored.
 */
function aggregateLengthOf(
  family: 'v4' | 'v6',
  ranges: readonly FieldReader[],
  isRemote: boolean,
): number | undefined {
  const lengths = ranges.flatMap((range) => {
    const subnet = range.text('subnet') ?? '';
    const aggregation = range.text('aggregation') ?? 'default';
    const lengthText = aggregation === 'default' && isRemote ? subnet : aggregation;
    const [, length] = /\/(\d{1,3})$/.exec(lengthText) ?? [];
    return subnet.includes(':') === (family === 'v6') && length !== undefined ? [Number(length)] : [];
  });
  if (new Set(lengths).size > 1)
    ranges[0]?.warn(
      'aggregation',
      `an lbd pool has one prefix length for ${family}: the longest of its ranges`,
    );
  return lengths.length === 0 ? undefined : Math.max(...lengths);
}

type Agent = {
  readonly spec: FieldReader;
  readonly nodes: Selection;
  /** The layer 2 interfaces; undefined selects the one with the default route. */
  readonly interfaces: readonly string[] | undefined;
  readonly dummy: string;
};

/** The result of merging PureLB's LBNodeAgents: the interfaces, and the nodes that serve layer 2 and routed VIPs. */
type Agents = Pick<Agent, 'interfaces' | 'dummy'> & {
  readonly interfacesByNode: PoolTable['node_interfaces'];
  readonly localNodes: Selection;
  readonly remoteNodes: Selection;
};

/**
 * Merges PureLB's LBNodeAgents. Each node uses the first agent that selects it, and announces nothing without one. Agents with a
 * selector come first; ties are sorted by namespace and name.
 */
function agentsOf(
  resources: readonly Resource[],
  inputNodes: readonly Resource[],
  warnings: ImportWarnings,
): Agents {
  const keyOf = ({ namespace, name }: Resource): string => `${namespace}/${name}`;
  const isGeneral = ({ spec, nodes }: Agent): boolean =>
    spec.table('nodeSelector').isFullyParsed() && covers(nodes, EVERYTHING);
  const agents = resources
    .toSorted((left, right) => (keyOf(left) < keyOf(right) ? -1 : 1))
    .flatMap((resource) => agentOf(warnings.specOf(resource)))
    .toSorted((left, right) => Number(isGeneral(left)) - Number(isGeneral(right)));
  const safeAgents = agents.filter(({ spec }) => spec.isSafeToImport());
  const { interfaces, dummy = DEFAULT_DUMMY } =
    safeAgents.find(isGeneral) ?? safeAgents[0] ?? agents.at(-1) ?? {};
  for (const { spec } of agents.filter((agent) => !safeAgents.includes(agent)))
    warnings.add(spec.resource, '', `its nodes serve no pool, because ${UNSUPPORTED_FIELD_REASON}`);
  const nodesWith = (key: 'interfaces' | 'dummy', value: unknown): Selection =>
    agents.reduceRight(
      (nodes, agent) =>
        safeAgents.includes(agent) && isSame(agent[key], value)
          ? union(agent.nodes, nodes)
          : difference(nodes, agent.nodes),
      NOTHING,
    );
  for (const { spec } of safeAgents.filter((agent) => agent.dummy !== dummy)) {
    const text =
      'its nodes serve no remote group, because they need other interfaces: add them to "node_selector", and let their routing daemon read the same link as on the other nodes';
    spec.warn('local', text);
  }
  const withOtherNics = safeAgents
    .filter((agent) => !isSame(agent.interfaces, interfaces) && agent.interfaces?.length !== 0)
    .map((agent) => {
      const earlierNodes = agents.slice(0, agents.indexOf(agent)).flatMap(({ nodes }) => nodes);
      return {
        origin: agent.spec.resource,
        interfaces: agent.interfaces,
        nodes: difference(agent.nodes, earlierNodes),
      };
    });
  const usualNodes = interfaces?.length === 0 ? NOTHING : nodesWith('interfaces', interfaces);
  const { nodes, table, omitted } = nodeInterfaces(
    { nodes: usualNodes, interfaces },
    withOtherNics,
    inputNodes,
    warnings,
  );
  for (const [{ origin }, reason] of omitted)
    warnings.add(origin, '', `left out for local groups: ${reason}`);
  return {
    interfaces,
    interfacesByNode: table,
    dummy,
    localNodes: nodes,
    remoteNodes: nodesWith('dummy', dummy),
  };
}

function isSame(left: unknown, right: unknown): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}

function agentOf(spec: FieldReader): readonly Agent[] {
  if (!spec.isSet('local')) {
    spec.skipUnused('local', 'left out, because PureLB skips an agent without it');
    return [];
  }
  const local = spec.table('local');
  local.ignore('sendgarp');
  local.noteIfSet('garpConfig', 'addressConfig');
  if (local.isSet('addressGuard'))
    local.reject(
      'addressGuard',
      'this filter is not imported: by default, the VIPs of Services accept only their ports',
    );
  const dummy = interfaceName(local, 'dummyInterface') ?? interfaceName(local, 'extlbint') ?? DEFAULT_DUMMY;
  const key = local.has('localInterface') ? 'localInterface' : 'localint';
  const nicPattern = local.text(key) ?? 'default';
  const nics = interfaceNames(local, 'interfaces') ?? [];
  if (nicPattern === 'default' && nics.length > 0)
    local.warn('interfaces', 'set "interfaces" in [local] to these and the one with the default route');
  const interfaces =
    nicPattern === 'default'
      ? undefined
      : [...new Set([...interfacePatterns(local, key, [nicPattern]), ...nics])];
  return [{ spec, nodes: selectorIn(spec, 'nodeSelector', EVERYTHING), interfaces, dummy }];
}

type Peer = { readonly neighbour: ImportedPeer; readonly families: readonly Family[] };

function peersOf(
  spec: FieldReader,
  dummy: string,
  peerNames: Set<string>,
  namespace: string,
): readonly Peer[] {
  const global = spec.table('global');
  global.ignore('families', 'gracefulRestart', 'useMultiplePaths', 'nodeStatus', 'routerIDPool');
  global.warnIfSet('listenAddresses', 'routeSelectionOptions', 'defaultRouteDistance', 'confederation');
  global.rejectIfSet('applyPolicy', 'bindToDevice');
  // These fields do not disable the peers. They restrict no route without a field such as `applyPolicy`, which is rejected.
  spec.warnIfSet(
    'peerGroups',
    'dynamicNeighbors',
    'vrfs',
    'policyDefinitions',
    'definedSets',
    'netlinkExport',
  );
  if (global.has('routerID')) global.note('routerID', ROUTER_ID_NOTE);
  if (global.has('listenPort')) global.warn('listenPort', NO_LISTEN_WARNING);
  const asn = global.number('asn', 1, MAX_ASN);
  const netlinkImport = spec.table('netlinkImport');
  netlinkImport.rejectIfSet('vrf');
  const isListed = nameMatcher(netlinkImport.texts('interfaceList'))(dummy);
  const hasRoutes = netlinkImport.flag('enabled') && isListed;
  if (netlinkImport.flag('enabled') && netlinkImport.texts('interfaceList').some((name) => name !== dummy))
    netlinkImport.warn(
      'interfaceList',
      'lbd advertises only VIPs, so the routes of other interfaces end with PureLB',
    );
  if (!hasRoutes)
    spec.warn('netlinkImport', `does not import ${dummy}, so lbd advertises nothing to these routers`);
  return spec.tables('neighbors').flatMap((fields): readonly Peer[] => {
    const config = fields.table('config');
    const address = routerAddress(config, 'neighborAddress');
    const nic = interfaceName(config, 'neighborInterface');
    const transport = fields.table('transport');
    const timers = fields.table('timers').table('config');
    timers.ignore('keepaliveInterval');
    timers.noteIfSet('connectRetry', 'minimumAdvertisementInterval');
    fields.ignore('ebgpMultihop', 'gracefulRestart');
    fields.warnIfSet('routeReflector');
    fields.rejectIfSet('applyPolicy');
    config.markRead('description', 'authPassword');
    config.rejectIfSet('peerGroup', 'vrf');
    transport.rejectIfSet('bindInterface');
    if (transport.has('passiveMode')) transport.warn('passiveMode', NO_LISTEN_WARNING);
    const name = toPeerName(address ?? nic ?? '', peerNames);
    const neighbour = {
      origin: `${spec.resource}, neighbour ${name}`,
      name,
      address,
      interface: address === undefined ? nic : undefined,
      asn: config.number('peerAsn', 1, MAX_ASN),
      ownAsn: config.number('localAsn', 1, MAX_ASN) ?? asn,
      source: transport.address('localAddress'),
      ...(secretPassword(config, 'authPasswordSecretRef', name, namespace) ??
        inlinePassword(config, 'authPassword', name)),
      hold_time: holdTime(timers, 'holdTime'),
      nodes: selectorIn(fields, 'nodeSelector'),
      sources: [fields, global, netlinkImport],
    };
    const afiSafis = fields.tables('afiSafis');
    // Without `afiSafis`, GoBGP uses the family of the peer's address.
    const families = afiSafis.length === 0 ? familiesOf([address ?? '::']) : afiSafis.flatMap(familyIn);
    if (config.has('adminDown')) config.skipUnused('adminDown', 'this neighbour is left out');
    else if (address === undefined && nic === undefined)
      config.skip('neighborAddress', 'without an address or an interface this neighbour is left out');
    else return [{ neighbour, families: hasRoutes ? families : [] }];
    return [];
  });
}

function familyIn(afiSafi: FieldReader): readonly Family[] {
  afiSafi.ignore('addPaths');
  afiSafi.noteIfSet('prefixLimit');
  const family = afiSafi.text('family');
  if (afiSafi.flag('enabled') && (family === 'ipv4-unicast' || family === 'ipv6-unicast'))
    return [family === 'ipv4-unicast' ? 'v4' : 'v6'];
  const text = 'left out, because lbd advertises only enabled families of IPv4 and IPv6 unicast routes';
  afiSafi.warn('family', text);
  return [];
}
