import type { Family } from '../../lib/ip.ts';
import { nameMatcher } from '../../lib/text/glob.ts';
import { aggregateOf, entriesOf, familiesOf } from './addresses.ts';
import {
  holdTime,
  LAST_ASN,
  NEVER_LISTENS,
  ONE_ROUTER_ID,
  passwordFile,
  peerName,
  routerAddress,
} from './bgp.ts';
import { interfaceName, interfaceNames, interfacePatterns } from './interfaces.ts';
import { type Fields, isMapping, type Leftovers, NOT_UNDERSTOOD } from './leftovers.ts';
import type { Project } from './project.ts';
import { type Neighbour, routingOf } from './routing.ts';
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
import { disabled } from './serving.ts';
import type { PoolTable, Resource, Tables } from './types.ts';

/** Imports PureLB: the purelb.io v1 and v2 resources, and the BGPConfiguration of its BGP daemon k8gobgp. */
export const PURELB: Project = {
  title: 'PureLB',
  types: ['purelb.io/ServiceGroup', 'purelb.io/LBNodeAgent', 'bgp.purelb.io/BGPConfiguration'],
  convert,
};

/** The ServiceGroup for Services that request none and whose namespace has none. */
const DEFAULT_GROUP = 'default';
/** lbd's limit on the number of ranges in a pool with `multi`. */
const MAX_MULTI = 16;
const DEFAULT_DUMMY = 'kube-lb0';

type Group = {
  readonly name: string;
  readonly origin: string;
  readonly spec: Fields;
  readonly namespaces: readonly string[];
  readonly isEnforced: boolean;
  /** True if the group is the default for its namespaces when several groups serve them. */
  readonly isMarked: boolean;
  /** True if the group's VIPs can be on the dummy interface, which holds for every group in v1. */
  readonly mayBeRemote: boolean;
};

function convert(resources: readonly Resource[], leftovers: Leftovers): Tables {
  const ofType = (type: string): readonly Resource[] =>
    resources.filter((resource) => resource.type === type);
  const groups = ofType('purelb.io/ServiceGroup')
    .map((resource) => groupOf(resource, leftovers.specOf(resource)))
    .toSorted((left, right) => Number(right.isMarked) - Number(left.isMarked));
  const pools = groups.flatMap((group) => poolTable(group, groups).map((table) => ({ group, table })));
  const agents = agentsOf(ofType('purelb.io/LBNodeAgent'), leftovers);
  const names = new Set<string>();
  const peers = ofType('bgp.purelb.io/BGPConfiguration').flatMap((resource) =>
    peersOf(leftovers.specOf(resource), agents.dummy, names),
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
    leftovers,
  );
  const pool = pools.map(({ group: { spec }, table }) => {
    const nodes = spec.has('remote') ? agents.remoteNodes : agents.localNodes;
    if (nodes.length === 0) return disabled(table, 'no imported LBNodeAgent announces it', leftovers);
    const served = { ...table, node_selector: selectionText(nodes) };
    return spec.isUnderstood() ? served : disabled(served, NOT_UNDERSTOOD, leftovers);
  });
  const { interfaces, dummy } = agents;
  return {
    local: interfaces?.length ? { interfaces } : undefined,
    virtual: dummy === DEFAULT_DUMMY ? undefined : { interface: dummy },
    pool,
    bgp,
  };
}

// --- Pools ---

function groupOf({ name, body }: Resource, spec: Fields): Group {
  return {
    name,
    origin: spec.resource,
    spec,
    namespaces: [...new Set(spec.texts('namespaces'))],
    isEnforced: spec.flag('enforceNamespaces'),
    isMarked: spec.flag('namespaceDefault'),
    mayBeRemote: spec.has('remote') || (isMapping(body) && body['apiVersion'] === 'purelb.io/v1'),
  };
}

function poolTable(group: Group, groups: readonly Group[]): readonly PoolTable[] {
  const { name, origin, spec, namespaces } = group;
  for (const register of ['external', 'netbox', 'epic'])
    if (spec.has(register)) spec.leave(register, 'external IPAM is not imported: see [[ipam]]');
  const isRemote = spec.has('remote');
  const settings = spec.table(isRemote ? 'remote' : 'local');
  settings.drop('skipIPv6DAD');
  const ranges = rangesOf(settings);
  const addresses = ranges.flatMap((range) => entriesOf(range, 'pool', [range.text('pool') ?? '']));
  if (addresses.length === 0) return [];
  const isMulti = settings.flag('multiPool');
  if (isMulti && addresses.length > MAX_MULTI)
    settings.leave('multiPool', `lbd allocates at most ${MAX_MULTI} VIPs to a Service`);
  // If any group enforces one of this group's namespaces, this group serves no other namespaces.
  const isBoundary = groups.some(
    (other) => other.isEnforced && other.namespaces.some((namespace) => namespaces.includes(namespace)),
  );
  const isForAll = name === DEFAULT_GROUP && !isBoundary;
  if (namespaces.length > 0 && !isBoundary) {
    const text = isForAll
      ? 'left out, because Services of all other namespaces get addresses of this group, too'
      : 'in PureLB, Services of other namespaces could request this group; in lbd they cannot';
    spec.leave('namespaces', text);
  }
  const hasChoice = addresses.length > familiesOf(addresses).length;
  const isGiven = isForAll || namespaces.some((namespace) => groupFor(namespace, groups) === group);
  return [
    {
      origin,
      name,
      addresses,
      auto_assign: isGiven ? undefined : false,
      namespaces: isForAll || namespaces.length === 0 ? undefined : namespaces,
      confine: group.isEnforced || undefined,
      multi: isMulti && hasChoice && addresses.length <= MAX_MULTI ? true : undefined,
      order: settings.flag('balancePools') && hasChoice ? 'balanced' : undefined,
      aggregate: aggregateOf(addresses, {
        v4: lengthFor('v4', ranges, isRemote),
        v6: lengthFor('v6', ranges, isRemote),
      }),
    },
  ];
}

/** Returns a namespace's default ServiceGroup; undefined if that is the group named `default`. */
function groupFor(namespace: string, groups: readonly Group[]): Group | undefined {
  const serving = groups.filter(({ namespaces }) => namespaces.includes(namespace));
  const marked = serving.filter(({ isMarked }) => isMarked);
  return serving.length === 1 ? serving[0] : marked.length === 1 ? marked[0] : undefined;
}

/** Returns a group's ranges, each with `pool`, `subnet` and `aggregation`. The oldest format has these fields at the top level. */
function rangesOf(settings: Fields): readonly Fields[] {
  const ranges = ['v4pool', 'v6pool'].flatMap((key) => [
    ...(settings.has(key) ? [settings.table(key)] : []),
    ...settings.tables(`${key}s`),
  ]);
  return settings.has('pool') ? [settings, ...ranges] : ranges;
}

/**
 * Returns the prefix length of a group's routes: the longest among its ranges. For a remote group, `default` means the subnet's
 * length. Layer 2 VIPs have no routes, so in v1, which does not distinguish the two kinds, only an explicit length counts.
 */
function lengthFor(family: 'v4' | 'v6', ranges: readonly Fields[], isRemote: boolean): number | undefined {
  const lengths = ranges.flatMap((range) => {
    const subnet = range.text('subnet') ?? '';
    const aggregation = range.text('aggregation') ?? 'default';
    const written = aggregation === 'default' && isRemote ? subnet : aggregation;
    const [, length] = /\/(\d{1,3})$/.exec(written) ?? [];
    return subnet.includes(':') === (family === 'v6') && length !== undefined ? [Number(length)] : [];
  });
  if (new Set(lengths).size > 1)
    ranges[0]?.leave(
      'aggregation',
      `an lbd pool has one prefix length for ${family}: the longest of its ranges`,
    );
  return lengths.length === 0 ? undefined : Math.max(...lengths);
}

// --- Nodes and interfaces ---

type Agent = {
  readonly spec: Fields;
  readonly nodes: Selection;
  /** The layer 2 interfaces; undefined selects the one with the default route. */
  readonly interfaces: readonly string[] | undefined;
  readonly dummy: string;
};

/** The interfaces of the most general LBNodeAgent, and the nodes that use them for local and for remote groups. */
type Agents = Pick<Agent, 'interfaces' | 'dummy'> & {
  readonly localNodes: Selection;
  readonly remoteNodes: Selection;
};

/** Merges the LBNodeAgents. A node uses the first match (agents with a selector first, then by namespace and name), or announces nothing. */
function agentsOf(resources: readonly Resource[], leftovers: Leftovers): Agents {
  const keyOf = ({ namespace, name }: Resource): string => `${namespace}/${name}`;
  const isGeneral = ({ spec, nodes }: Agent): boolean =>
    spec.table('nodeSelector').isReadable() && covers(nodes, EVERYTHING);
  const agents = resources
    .toSorted((left, right) => (keyOf(left) < keyOf(right) ? -1 : 1))
    .flatMap((resource) => agentOf(leftovers.specOf(resource)))
    .toSorted((left, right) => Number(isGeneral(left)) - Number(isGeneral(right)));
  const understood = agents.filter(({ spec }) => spec.isUnderstood());
  const { interfaces, dummy = DEFAULT_DUMMY } =
    understood.find(isGeneral) ?? understood[0] ?? agents.at(-1) ?? {};
  for (const { spec } of agents.filter((agent) => !understood.includes(agent)))
    leftovers.add(spec.resource, '', `its nodes serve no pool, because ${NOT_UNDERSTOOD}`);
  const nodesWith = (key: 'interfaces' | 'dummy', value: unknown, kind: string): Selection =>
    agents.reduceRight((nodes, agent) => {
      const isSame = JSON.stringify(agent[key]) === JSON.stringify(value);
      if (!understood.includes(agent)) return difference(nodes, agent.nodes);
      if (!isSame)
        agent.spec.leave(
          'local',
          `its nodes serve no ${kind} group, because they need other interfaces: set these in the files of these hosts, and widen "node_selector"`,
        );
      return isSame ? union(agent.nodes, nodes) : difference(nodes, agent.nodes);
    }, NOTHING);
  return {
    interfaces,
    dummy,
    localNodes: interfaces?.length === 0 ? NOTHING : nodesWith('interfaces', interfaces, 'local'),
    remoteNodes: nodesWith('dummy', dummy, 'remote'),
  };
}

function agentOf(spec: Fields): readonly Agent[] {
  if (!spec.isSet('local')) {
    spec.leaveOut('local', 'left out, because PureLB skips an agent without it');
    return [];
  }
  const local = spec.table('local');
  local.ignore('sendgarp');
  local.drop('garpConfig', 'addressConfig');
  if (local.isSet('addressGuard'))
    local.doubt('addressGuard', 'this filter is not imported: see "service_ports_only" in [firewall]');
  const dummy = interfaceName(local, 'dummyInterface') ?? interfaceName(local, 'extlbint') ?? DEFAULT_DUMMY;
  const key = local.has('localInterface') ? 'localInterface' : 'localint';
  const chosen = local.text(key) ?? 'default';
  const more = interfaceNames(local, 'interfaces') ?? [];
  if (chosen === 'default' && more.length > 0)
    local.leave('interfaces', 'set "interfaces" in [local] to these and the one with the default route');
  const interfaces =
    chosen === 'default' ? undefined : [...new Set([...interfacePatterns(local, key, [chosen]), ...more])];
  return [{ spec, nodes: selectorIn(spec, 'nodeSelector', EVERYTHING), interfaces, dummy }];
}

// --- BGP peers ---

type Peer = { readonly neighbour: Neighbour; readonly families: readonly Family[] };

function peersOf(spec: Fields, dummy: string, names: Set<string>): readonly Peer[] {
  const global = spec.table('global');
  global.ignore('families', 'gracefulRestart', 'useMultiplePaths', 'nodeStatus', 'routerIDPool');
  global.drop('listenAddresses', 'routeSelectionOptions', 'defaultRouteDistance', 'confederation');
  global.miss('applyPolicy', 'bindToDevice');
  // These definitions take effect only through fields such as `applyPolicy`, which are rejected where they occur.
  spec.drop('peerGroups', 'dynamicNeighbors', 'vrfs', 'policyDefinitions', 'definedSets', 'netlinkExport');
  if (global.has('routerID')) global.leave('routerID', ONE_ROUTER_ID);
  if (global.has('listenPort')) global.leave('listenPort', NEVER_LISTENS);
  const asn = global.number('asn', 1, LAST_ASN);
  const routes = spec.table('netlinkImport');
  routes.miss('vrf');
  const isListed = nameMatcher(routes.texts('interfaceList'))(dummy);
  const hasRoutes = routes.flag('enabled') && isListed;
  if (!hasRoutes)
    spec.leave('netlinkImport', `does not import ${dummy}, so lbd advertises nothing to these routers`);
  return spec.tables('neighbors').flatMap((fields): readonly Peer[] => {
    const config = fields.table('config');
    const address = routerAddress(config, 'neighborAddress');
    const nic = interfaceName(config, 'neighborInterface');
    const transport = fields.table('transport');
    const timers = fields.table('timers').table('config');
    timers.ignore('keepaliveInterval');
    timers.drop('connectRetry', 'minimumAdvertisementInterval');
    fields.ignore('ebgpMultihop', 'gracefulRestart');
    fields.drop('routeReflector');
    fields.miss('applyPolicy');
    config.ignore('description');
    config.miss('peerGroup', 'vrf');
    transport.miss('bindInterface');
    if (transport.has('passiveMode')) transport.leave('passiveMode', NEVER_LISTENS);
    const name = peerName(address ?? nic ?? '', names);
    const neighbour = {
      origin: `${spec.resource}, neighbour ${name}`,
      name,
      address,
      interface: address === undefined ? nic : undefined,
      asn: config.number('peerAsn', 1, LAST_ASN),
      ownAsn: config.number('localAsn', 1, LAST_ASN) ?? asn,
      source: transport.address('localAddress'),
      password_file:
        passwordFile(config, 'authPassword', name) ?? passwordFile(config, 'authPasswordSecretRef', name),
      hold_time: holdTime(timers, 'holdTime'),
      nodes: selectorIn(fields, 'nodeSelector'),
      sources: [fields, global, routes],
    };
    const listed = fields.tables('afiSafis');
    // Without `afiSafis`, GoBGP uses the family of the peer's address.
    const families = listed.length === 0 ? familiesOf([address ?? '::']) : listed.flatMap(familyIn);
    if (config.has('adminDown')) config.leaveOut('adminDown', 'this neighbour is left out');
    else if (address === undefined && nic === undefined)
      config.leaveOut('neighborAddress', 'without an address or an interface this neighbour is left out');
    else return [{ neighbour, families: hasRoutes ? families : [] }];
    return [];
  });
}

function familyIn(afiSafi: Fields): readonly Family[] {
  afiSafi.ignore('addPaths');
  afiSafi.drop('prefixLimit');
  const family = afiSafi.text('family');
  if (afiSafi.flag('enabled') && (family === 'ipv4-unicast' || family === 'ipv6-unicast'))
    return [family === 'ipv4-unicast' ? 'v4' : 'v6'];
  afiSafi.leave(
    'family',
    'left out, because lbd advertises only enabled families of IPv4 and IPv6 unicast routes',
  );
  return [];
}
