/**
 * Builds the configuration summary that `lbctl config check` prints, with rows for each TOML table in schema order. A key without its
 * own wording in `TABLE_SUMMARIES` is shown as `key = value`, so that a newly added key or table is never omitted.
 */

import { formatDuration } from '../../config/duration.ts';
import type {
  Config,
  ConfigValue,
  GossipConfig,
  KubernetesConfig,
  LoadedConfig,
  PoolConfig,
  RoutedConfig,
  StaticAddressConfig,
} from '../../config/types.ts';
import { servedClasses } from '../../lib/compat.ts';
import { rangeSize } from '../../lib/ip.ts';
import { listNames } from '../../lib/text/list-names.ts';
import { plainPaint, renderColumns } from '../../lib/text/table.ts';
import { toToml } from '../render/render-config.ts';
import { formatCount, plural } from '../render/text.ts';

type Row = readonly [label: string, text: string];

/** One table of the configuration. `index` is its position in a list such as `[[pool]]`. */
type Table = { readonly name: string; readonly index: number; readonly values: readonly ConfigValue[] };

type TableSummary = {
  readonly coveredKeys: readonly string[];
  readonly rows: (config: Config, table: Table) => readonly Row[];
};

const TABLE_SUMMARIES: Readonly<Record<string, TableSummary>> = {
  host: { coveredKeys: ['name', 'node'], rows: ({ host }) => [['host', `${host.name}, Node ${host.node}`]] },
  kubernetes: {
    coveredKeys: ['kubeconfig', 'context', 'load_balancer_class', 'compat', 'lease_namespace', 'config_map'],
    rows: ({ kubernetes }) => kubernetesRows(kubernetes),
  },
  pool: {
    coveredKeys: ['name', 'addresses', 'auto_assign', 'ipam'],
    rows: (config, { values }) =>
      config.pools
        .filter(({ name }) => name === values.find(({ path }) => path.at(-1) === 'name')?.value)
        .map((pool) => [`pool ${pool.name}`, poolText(pool)]),
  },
  'pool.aggregate': {
    coveredKeys: ['v4', 'v6'],
    rows: (_, { values }) => {
      const lengths = values.flatMap(({ value }) => (value === undefined ? [] : [`/${value}`]));
      return rowIf(lengths.length > 0, '  aggregate', lengths.join(' and '));
    },
  },
  address: {
    coveredKeys: ['name', 'v4', 'v6', 'check'],
    rows: ({ addresses }, { index }) =>
      rowsOf(addresses?.[index], (vip) => [`VIP ${vip.name}`, vipText(vip)]),
  },
  ipam: {
    coveredKeys: ['name', 'type', 'url'],
    rows: ({ externalIpams }, { index }) =>
      rowsOf(externalIpams?.[index], ({ name, type, url }) => [`external IPAM ${name}`, `${type} at ${url}`]),
  },
  local: {
    coveredKeys: [
      'interfaces',
      'prefix',
      'lifetime',
      'keep_connections',
      'hand_over_on_cordon',
      'verify_vips',
    ],
    rows: ({ local, gossip }) => [
      ['layer 2 VIPs', `on ${interfacesText(local.interfaces)}, ${prefixText(local.prefix)}`],
      ['lifetime', lifetimeText(local.lifetimeMs)],
      ...rowIf(
        gossip !== undefined || !local.keepConnections,
        'kept connections',
        onOff(local.keepConnections),
      ),
      ...rowIf(!local.handOverOnCordon, 'cordon hand-over', 'off'),
      ...rowIf(!local.verifyVips, 'VIP verification', 'off'),
    ],
  },
  interface: {
    coveredKeys: ['name', 'source_routing'],
    rows: ({ interfaces }, { index }) =>
      rowsOf(interfaces[index], (nic) => [
        `interface ${nic.name}`,
        `source routing ${nic.sourceRouting === undefined ? 'automatic' : onOff(nic.sourceRouting)}`,
      ]),
  },
  virtual: {
    coveredKeys: ['interface', 'type', 'table', 'protocol'],
    rows: ({ virtual }) => [['routed VIPs', routedText(virtual)]],
  },
  egress: {
    coveredKeys: ['enabled'],
    rows: ({ egress }, table) => rowIf(hasExplicitValue(table), 'egress IP', onOff(egress !== undefined)),
  },
  dead_nodes: {
    coveredKeys: ['enabled', 'reset_early'],
    rows: ({ gossip, deadNodes: { enabled, resetEarly } }, table) =>
      rowIf(
        gossip !== undefined || hasExplicitValue(table),
        'dead node avoidance',
        gossip === undefined
          ? 'off, needs [gossip]'
          : `${onOff(enabled)}${resetEarly && enabled ? ', resets connections early' : ''}`,
      ),
  },
  ebpf: {
    coveredKeys: ['enabled'],
    rows: ({ ebpf }, table) => rowIf(hasExplicitValue(table), 'eBPF program', onOff(ebpf.enabled !== false)),
  },
  firewall: {
    coveredKeys: ['service_ports_only'],
    rows: ({ servicePortsOnly }) =>
      rowsOf(servicePortsOnly, (isFiltered) => [
        'firewall',
        isFiltered ? 'VIPs accept only Service ports' : 'no port filter',
      ]),
  },
  arp: {
    coveredKeys: ['enforce_sysctls'],
    rows: ({ arp }) => [['ARP sysctls', arp.enforceSysctls ? 'enforced' : 'only reported']],
  },
  gossip: {
    coveredKeys: ['seeds', 'discover', 'port', 'label', 'key_file', 'insecure', 'profile'],
    rows: ({ gossip }) => (gossip === undefined ? [] : gossipRows(gossip)),
  },
  bgp: {
    coveredKeys: ['asn'],
    rows: ({ bgp }) =>
      rowsOf(bgp, ({ asn, peers, rules }) => [
        'BGP',
        `AS ${asn}, ${plural(peers.length, 'peer')}, ${plural(rules.length, 'rule')}`,
      ]),
  },
  'bgp.peer': { coveredKeys: [], rows: (_, { index }) => [[`  peer ${index + 1}`, '']] },
  'bgp.advertise': {
    coveredKeys: [],
    rows: (_, table) => [[`  rule ${table.index + 1}`, hasExplicitValue(table) ? '' : 'all routes']],
  },
  control: { coveredKeys: ['socket'], rows: ({ control }) => [['control socket', control.socket]] },
  state: { coveredKeys: ['directory'], rows: ({ state }) => [['state directory', state.directory]] },
  log: { coveredKeys: ['level'], rows: ({ log }) => [['log level', log.level]] },
};

/** Display names for keys whose feature has a different name in the manual. */
const FEATURE_NAMES: Readonly<Record<string, string>> = {
  spread: 'active-active',
  status_page: 'status page',
};
/** A summary row shows at most this many settings, followed by "and N more". `[pool.reserve]` can have many. */
const MAX_KEYS_SHOWN = 25;

/** Summarizes a configuration in plain English, including the most important defaults. */
export function describeConfig({ config, values }: Pick<LoadedConfig, 'config' | 'values'>): string {
  const rows = tablesOf(values()).flatMap((table) => describeTable(config, table));
  return renderColumns(rows, plainPaint)
    .map((line) => `  ${line}\n`)
    .join('');
}

function tablesOf(values: readonly ConfigValue[]): readonly Table[] {
  return [...Map.groupBy(values, ({ path }) => path.slice(0, -1).join('.')).values()].map((tableValues) => {
    const path = tableValues[0]?.path.slice(0, -1) ?? [];
    const name = path.filter((part) => typeof part === 'string').join('.');
    return { name, index: path.findLast((part) => typeof part === 'number') ?? 0, values: tableValues };
  });
}

function describeTable(config: Config, table: Table): readonly Row[] {
  const summary = TABLE_SUMMARIES[table.name];
  const rows = summary?.rows(config, table) ?? [];
  const settings = table.values.flatMap(({ path, value, origin }) => {
    const key = String(path.at(-1));
    if (origin === undefined || value === undefined || summary?.coveredKeys.includes(key) === true) return [];
    return [(value === true && FEATURE_NAMES[key]) || `${key} = ${toToml(value)}`];
  });
  if (settings.length === 0) return rows;
  const shown = listNames(settings, MAX_KEYS_SHOWN, { separator: ', ' });
  // If the TOML table has no summary row, label the row with the table's name. Show a nested table's last name part, indented.
  const [label, text] = rows[0] ?? [table.name.replace(/^.*\./, '  '), ''];
  return [[label, `${text}${text && '; '}${shown}`], ...rows.slice(1)];
}

function hasExplicitValue({ values }: Table): boolean {
  return values.some(({ origin }) => origin !== undefined);
}

function rowIf(isShown: boolean, ...row: Row): readonly Row[] {
  return isShown ? [row] : [];
}

function rowsOf<Value>(value: Value | undefined, row: (value: Value) => Row): readonly Row[] {
  return value === undefined ? [] : [row(value)];
}

function onOff(isOn: boolean): string {
  return isOn ? 'on' : 'off';
}

function kubernetesRows(kubernetes: KubernetesConfig): readonly Row[] {
  const { kubeconfig, context, configMap, leaseNamespace, compat } = kubernetes;
  const classes = servedClasses(kubernetes).map((each) =>
    each === undefined ? 'without loadBalancerClass' : `with loadBalancerClass ${each}`,
  );
  const compatSuffix = compat.length === 0 ? '' : `; also reads the annotations of ${compat.join(', ')}`;
  return [
    ['Services', `type LoadBalancer ${classes.join(' or ')}${compatSuffix}`],
    ['API server', `${kubeconfig}, ${context === undefined ? 'current context' : `context ${context}`}`],
    ...rowsOf(configMap, (name) => ['ConfigMap', name]),
    ['allocator', `the holder of the Lease ${leaseNamespace}/lbd-allocator`],
  ];
}

function gossipRows({ seeds, discover, port, label, keyFile, profile }: GossipConfig): readonly Row[] {
  const names = seeds.map((seed) => (seed.port === port ? seed.host : `${seed.host} port ${seed.port}`));
  const sources = [...names, ...(discover === 'kubernetes' ? ['the Nodes of the cluster'] : [])];
  return [
    ['gossip', `port ${port}, label ${label}, profile ${profile}, ${keyFile ?? 'not encrypted'}`],
    ['discovery', sources.length === 0 ? 'none: other hosts must contact this one' : sources.join(', ')],
  ];
}

function poolText({ addresses, ranges, autoAssign, rules }: PoolConfig): string {
  const size = ranges.reduce((sum, range) => sum + rangeSize(range), 0n);
  const count = `${formatCount(size)} ${size === 1n ? 'address' : 'addresses'}`;
  return [
    rules?.isOfHost ? "the host's own address" : `${addresses.join(', ')}: ${count}`,
    ...(rules?.maxLeases === undefined ? [] : ['leased from a DHCP server']),
    ...(rules?.externalIpam === undefined ? [] : [`reserved in external IPAM ${rules.externalIpam}`]),
    ...(autoAssign ? [] : ['only for Services that request it']),
  ].join(', ');
}

function vipText({ ips, check }: StaticAddressConfig): string {
  return `${ips.join(' and ')}, ${check === undefined ? 'no health check' : `health check ${check.text}`}`;
}

function routedText({ interface: name, type, routes }: RoutedConfig): string {
  const kind = type === 'auto' ? 'dummy or bridge' : type;
  const suffix = routes === undefined ? '' : `, routes in table ${routes.table}, protocol ${routes.protocol}`;
  return `on ${name} (${kind})${suffix}`;
}

function interfacesText(interfaces: readonly string[]): string {
  return interfaces.length === 0
    ? 'the interface that had the default route at the first start'
    : interfaces.join(', ');
}

function prefixText(prefix: Config['local']['prefix']): string {
  return prefix === 'host' ? 'as /32 or /128' : 'with the prefix length of their subnet';
}

function lifetimeText(lifetimeMs: number): string {
  if (lifetimeMs === 0) return 'permanent: layer 2 VIPs never expire';
  return `layer 2 VIPs expire ${formatDuration(lifetimeMs)} after lbd last renewed them`;
}
