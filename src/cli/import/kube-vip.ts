import { unsupportedAnnotations } from '../../lib/compat.ts';
import { parseRange } from '../../lib/ip.ts';
import { disjointRanges, networkAndBroadcastOf, validRangesOf } from './addresses.ts';
import { type KubeVipAgent, kubeVipAgents, kubeVipNic } from './kube-vip-agents.ts';
import {
  alertControlPlane,
  configMapsOf,
  hostTablesOf,
  isHandled,
  isKubeVip,
  servesServices,
} from './kube-vip-programs.ts';
import { layer2Key, nodeInSubnetOf } from './layer2.ts';
import { nodeInterfaces } from './node-interfaces.ts';
import type { Project } from './project.ts';
import { covers, EVERYTHING, NOTHING } from './selectors.ts';
import { disablePool } from './serving.ts';
import type { PoolTable, Resource, Tables } from './types.ts';
import {
  type FieldReader,
  type ImportWarnings,
  isMapping,
  titleOf,
  UNSUPPORTED_FIELD_REASON,
} from './warnings.ts';

/** Imports the ConfigMap of kube-vip-cloud-provider, kube-vip's allocator, and the mode and interface of kube-vip itself. */
export const KUBE_VIP: Project = {
  title: 'kube-vip',
  types: ['ConfigMap', 'apps/DaemonSet', 'Pod'],
  isOwn: isKubeVip,
  isSpeaker: servesServices,
  handles: isHandled,
  configMaps: configMapsOf,
  ports: [],
  convert,
};

/** A key of kube-vip's ConfigMap ends with a namespace, as in `cidr-shop`, or with this word for all other namespaces. */
const GLOBAL = 'global';
/** kube-vip's notation for a pool that uses DHCP. */
const DHCP_CIDR = '0.0.0.0/32';
const POOL_KEY = /^(cidr|range)-(.+)$/;

function convert(resources: readonly Resource[], warnings: ImportWarnings): Tables {
  const nodes = resources.filter(({ type }) => type === 'Node');
  const agents = kubeVipAgents(resources, warnings);
  const pools = resources.flatMap((resource) => {
    const data = isMapping(resource.body) ? resource.body['data'] : undefined;
    const keys = isMapping(data) ? Object.keys(data) : [];
    const hasPools = resource.name === 'kubevip' || keys.some((key) => POOL_KEY.test(key));
    if (resource.type !== 'ConfigMap' || !hasPools) return [];
    warnings.markRead(resource);
    const fields = warnings.fieldsOf(data, titleOf(resource), 'data');
    const tables = poolTables(fields, keys).map((table) => withLayer2(table, agents, nodes, warnings));
    return fields.isSafeToImport()
      ? tables
      : tables.map((table) => disablePool(table, UNSUPPORTED_FIELD_REASON, warnings));
  });
  // Services are read only to warn about their annotations.
  for (const service of resources.filter(({ type }) => type === 'Service')) {
    const warning = unsupportedAnnotations(service.annotations);
    const name = service.namespace === '' ? service.name : `${service.namespace}/${service.name}`;
    if (warning !== undefined) warnings.add(`Service ${name}`, 'metadata.annotations', warning);
  }
  alertControlPlane(resources, warnings);
  return { pool: pools, host: hostTablesOf(resources) };
}

/** Makes a pool layer 2 unless kube-vip routes. If the input does not show the mode, assumes ARP: a routed pool needs an edit anyway. */
function withLayer2(
  table: PoolTable,
  agents: readonly KubeVipAgent[],
  nodes: readonly Resource[],
  warnings: ImportWarnings,
): PoolTable {
  const arpAgents = agents.filter(({ usesArp }) => usesArp !== false);
  if (agents.length > 0 && arpAgents.length === 0) return table;
  if (!agents.some(({ usesArp }) => usesArp) && nodeInSubnetOf(table, nodes) === undefined) {
    const text =
      'the input has no DaemonSet or pod that shows the mode of kube-vip, so ARP is assumed: for BGP, delete "layer2" and "interfaces", and add [bgp] with a peer';
    warnings.add(table.origin, '', text);
  }
  // An interface in the ConfigMap becomes an annotation of the Service, which overrides kube-vip's own.
  const { interfaces: own, ...rest } = table;
  const { interfaces, node_interfaces } = own
    ? { interfaces: own, node_interfaces: undefined }
    : agentInterfaces(arpAgents, nodes, warnings);
  const bgpUse = arpAgents.length < agents.length ? 'without-peers' : 'none';
  return {
    ...rest,
    layer2: layer2Key({ ...table, interfaces }, bgpUse, nodes, warnings),
    interfaces,
    node_interfaces,
  };
}

/** The most common interface applies to all nodes, also to those without kube-vip, except where an agent has another one. */
function agentInterfaces(
  agents: readonly KubeVipAgent[],
  nodes: readonly Resource[],
  warnings: ImportWarnings,
): Pick<PoolTable, 'interfaces' | 'node_interfaces'> {
  const isGeneral = (group: readonly KubeVipAgent[]) =>
    Number(group.some((agent) => covers(agent.nodes, EVERYTHING)));
  const [usual = [], ...others] = [...Map.groupBy(agents, (agent) => agent.interfaces?.join()).values()].sort(
    (left, right) => isGeneral(right) - isGeneral(left) || right.length - left.length,
  );
  const interfaces = usual[0]?.interfaces;
  const { table, omitted } = nodeInterfaces({ nodes: NOTHING, interfaces }, others.flat(), nodes, warnings);
  for (const [{ origin }, reason] of omitted) warnings.add(origin, '', `only partly imported: ${reason}`);
  return { interfaces, node_interfaces: table };
}

function poolTables(data: FieldReader, keys: readonly string[]): readonly PoolTable[] {
  const names = new Set(keys.flatMap((key) => POOL_KEY.exec(key)?.[2] ?? []));
  const tables = [...names].flatMap((name) => poolTable(data, name));
  data.noteIfSet('search-order');
  data.markRead('skip-end-ips-in-cidr');
  for (const key of keys) {
    const [, setting, name = ''] = /^(interface|allow-share)-(.+)$/.exec(key) ?? [];
    if (setting === 'interface') data.markRead(key);
    if (
      setting === 'interface' &&
      name !== GLOBAL &&
      !names.has(name) &&
      data.text(key) !== data.text(`interface-${GLOBAL}`)
    )
      data.warn(
        key,
        'in lbd an interface belongs to a pool, and this namespace has none of its own: it gets no new VIPs',
      );
    if (setting === 'allow-share' && data.flag(key))
      data.warn(
        key,
        'in lbd, Services share a VIP when they have the same annotation lbd.io/sharing-key: add it to those that share one before you start lbd',
      );
  }
  // Find the namespaces with their own range or interface. They must not use the global pool. Usually `confine` in their own pool
  // ensures that. If one has no such pool, the global pool gets a `namespace_selector` that excludes them.
  const namespacesWithOwnPool = keys.flatMap((key) => {
    const [, setting, name = GLOBAL] = /^(cidr|range|interface)-([-a-z0-9]+)$/.exec(key) ?? [];
    const isSameInterface = setting === 'interface' && data.text(key) === data.text(`interface-${GLOBAL}`);
    return name === GLOBAL || isSameInterface || (setting === 'range' && data.has(`cidr-${GLOBAL}`))
      ? []
      : [name];
  });
  if (namespacesWithOwnPool.every((name) => tables.some((table) => table.name === name && table.confine)))
    return tables;
  const selector = `kubernetes.io/metadata.name notin (${[...new Set(namespacesWithOwnPool)].join(',')})`;
  return tables.map((table) => (table.name === GLOBAL ? { ...table, namespace_selector: selector } : table));
}

/** Imports a namespace's pool or the global one. kube-vip uses the first of `cidr-NS`, `cidr-global`, `range-NS`, `range-global`. */
function poolTable(data: FieldReader, name: string): readonly PoolTable[] {
  const key = data.has(`cidr-${name}`) ? `cidr-${name}` : `range-${name}`;
  const isUnused = key.startsWith('range-') && data.has(`cidr-${GLOBAL}`);
  if (key.startsWith('cidr-') && data.has(`range-${name}`))
    data.note(`range-${name}`, `kube-vip did not allocate these addresses, because ${key} takes precedence`);
  if (isUnused) {
    const text = `kube-vip did not allocate these addresses, because cidr-${GLOBAL} takes precedence; neither does lbd`;
    data.note(key, text);
  }
  const text = data.text(key) ?? '';
  if (text === DHCP_CIDR) {
    const message =
      'these addresses come from DHCP: add a [[pool]] with the range of the DHCP server and ipam = "dhcp". lbd requests leases with other MACs, so the VIPs may change';
    data.warn(key, message);
    return [];
  }
  const entries = text.replace(/,\s*$/, '').split(',');
  const trimmed = entries.map((entry) => entry.trim());
  const addresses = disjointRanges(validRangesOf(data, key, trimmed));
  if (addresses.length === 0) return [];
  const edgeIps = addresses.filter((entry) => !entry.includes(':')).flatMap(networkAndBroadcastOf);
  const exclude = data.flag('skip-end-ips-in-cidr') ? edgeIps : [];
  const isGlobal = name === GLOBAL;
  const nic = kubeVipNic(data, `interface-${data.has(`interface-${name}`) ? name : GLOBAL}`);
  return [
    {
      origin: `${data.resource}, ${key}`,
      name,
      addresses,
      exclude: exclude.length === 0 ? undefined : exclude,
      avoid_buggy_ips: addresses.some(hasBuggyIp) || undefined,
      auto_assign: isUnused ? false : undefined,
      namespaces: isGlobal ? undefined : [name],
      // `confine` limits the namespace to this pool, because in kube-vip a namespace with its own pool never gets a global address.
      confine: isGlobal || isUnused ? undefined : true,
      interfaces: nic === undefined ? undefined : [nic],
    },
  ];
}

/** True if a CIDR or range contains an IPv4 address that ends in .0 or .255, which kube-vip never allocates. */
function hasBuggyIp(entry: string): boolean {
  const range = parseRange(entry);
  if (!range.ok || entry.includes(':')) return false;
  const [first, last] = [range.value.first, range.value.last].map((ip) => ip.split('.'));
  const isOneBlock = first?.slice(0, 3).join() === last?.slice(0, 3).join();
  return !isOneBlock || first?.[3] === '0' || last?.[3] === '255';
}
