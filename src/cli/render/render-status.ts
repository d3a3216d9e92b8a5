import { migrationText } from '../../daemon/messages/migration-text.ts';
import { nodeStateText } from '../../daemon/messages/node-states.ts';
import { causesOnHost } from '../../daemon/messages/problems/cause-counts.ts';
import { headlineOf } from '../../daemon/messages/problems/headline.ts';
import { withoutSymptoms } from '../../daemon/messages/problems/root-causes.ts';
import {
  isPending,
  joinReasons,
  poolNoteOf,
  reasonOf,
  stateOf,
} from '../../daemon/messages/service-reason.ts';
import { blockedCount } from '../../daemon/status/blocked-count.ts';
import type {
  ConfigMapStatus,
  EbpfStatus,
  OwnerStatus,
  PoolStatus,
  Problem,
  ServiceStatus,
  StatusDocument,
} from '../../daemon/types.ts';
import type { AddressStatus, SysctlState } from '../../iface/types.ts';
import type { PoolUsage } from '../../ipam/types.ts';
import type { ReflectorStatus } from '../../kube/types.ts';
import { type Cell, dispensable, type Paint, renderColumns, type Style } from '../../lib/text/table.ts';
import { ListedProblems } from './listed-problems.ts';
import { type FamilyUsage, isFull, USAGE_HEADER, usageRows } from './pool-columns.ts';
import { bgpCell } from './render-bgp.ts';
import { renderUnmanaged } from './render-left-alone.ts';
import { membersCell } from './render-members.ts';
import { networkRows } from './render-networks.ts';
import { BRIEF_OWNER_COLUMNS, OWNER_COLUMNS, type OwnerColumns } from './render-owner.ts';
import { problemCountText, renderProblems } from './render-problems.ts';
import { RepeatedReasons, type RowReason } from './repeated-reasons.ts';
import { renderPage, type StatusTable } from './status-table.ts';
import { formatAge, formatShare, plural, printable } from './text.ts';

/** The most pool addresses listed as taken by hosts or other machines, per pool. `--json` lists them all. */
const MAX_BLOCKED_SHOWN = 5;

/** The terminal's size in characters. Without `rows`, the height is unlimited. */
export type ScreenSize = { readonly columns: number; readonly rows?: number };

export type RenderOptions = Partial<ScreenSize> & {
  /** Adds details such as sysctls, and omits no rows. Each row shows its full reason, even if a problem repeats it. */
  readonly verbose?: boolean;
};

type Kubernetes = StatusDocument['kubernetes'];

type RenderContext = { readonly isVerbose: boolean; readonly listedProblems: ListedProblems };

/**
 * Renders `lbctl status`, most urgent first: a summary line, the problems, the Services (unhealthy ones first), then the pools. With
 * `columns`, tables fit that width. With `rows`, healthy rows that do not fit are left out.
 */
export function renderStatus(document: StatusDocument, paint: Paint, options: RenderOptions = {}): string {
  const { columns: width, verbose: isVerbose = false } = options;
  const height = isVerbose ? undefined : options.rows;
  const problems = isVerbose ? document.problems : withoutSymptoms(document.problems);
  const effects = isVerbose ? [] : document.problems.filter(({ causedBy }) => causedBy !== undefined);
  const context = {
    isVerbose,
    listedProblems: new ListedProblems(isVerbose ? [] : [...problems, ...effects]),
  };
  const tables = [
    servicesTable(document, context),
    ...(isVerbose ? [sharesTable(document.election?.owners ?? [])] : []),
    poolsTable(document.pools, context),
    ...(isVerbose ? [sysctlsTable(document.sysctls)] : []),
  ];
  const topBlocks = [
    [
      summaryLine({ ...document, problems }, paint),
      ...renderColumns(headerRows(document, context), paint, width),
    ],
    [...renderProblems(problems, paint, width), ...effectLines(effects, paint, width)],
  ];
  const mustFitScreen = height !== undefined;
  const leftAlone = renderUnmanaged(document, paint, { width, isVerbose, mustFitScreen });
  return renderPage({ top: topBlocks, tables, bottom: leftAlone }, paint, width, height);
}

function headerRows(document: StatusDocument, context: RenderContext): readonly (readonly Cell[])[] {
  const { lbd, host, config, kubernetes } = document;
  const node = host.nodeName === host.name ? '' : `, Node ${host.nodeName}`;
  const ifVerbose = (rows: readonly (readonly Cell[])[]) => (context.isVerbose ? rows : []);
  return [
    ['  lbd', `${lbd.version} (${lbd.commit}), pid ${lbd.pid}, up ${formatAge(host.uptimeMs)}${node}`],
    ...(host.waitsFor === undefined ? [] : [['  booting', `waiting for ${host.waitsFor}`]]),
    ...ifVerbose(
      host.forwarding ? [['  forwarding', `IPv4 ${host.forwarding.v4}, IPv6 ${host.forwarding.v6}`]] : [],
    ),
    ['  API server', apiServerCell(kubernetes, context)],
    ...ifVerbose(tokenRows(kubernetes.token)),
    ...(hasCluster(document) ? kubernetes.reflectors : [])
      .filter(
        (one) => needsAttention(one) && (context.isVerbose || !isWatchErrorListed(one, kubernetes, context)),
      )
      .map((one) => [`  ${one.resource}`, reflectorCell(one)]),
    ...(hasCluster(document) ? [['  allocator', allocatorCell(kubernetes, context)]] : []),
    ...nodeRows(document),
    ...(document.election === undefined ? [] : [['  gossip', membersCell(document.election)]]),
    ...networkRows(document.election?.networks),
    ...ifVerbose([...conflictCheckRows(document.conflictCheckMs), ...routedLinkRows(document.virtual)]),
    ...(document.bgp === undefined ? [] : [['  BGP', bgpCell(document.bgp.peers)]]),
    ...(document.ebpf === undefined ? [] : [['  eBPF', ebpfCell(document.ebpf)]]),
    ...(document.migration === undefined ? [] : [['  migration', migrationText(document.migration)]]),
    ['  config', `${config.file} (digest ${config.digest}), loaded ${formatAge(config.loadedMsAgo)} ago`],
    ...(config.configMap === undefined ? [] : [['  ConfigMap', configMapCell(config.configMap)]]),
  ];
}

/** The row for cordoned and NotReady Nodes. Shown only if there are any. */
function nodeRows(document: StatusDocument): readonly (readonly Cell[])[] {
  const text = joinReasons([nodeStateText(document, 'notReady'), nodeStateText(document, 'cordoned')]);
  return text === undefined ? [] : [['  Nodes', { text, style: 'yellow' }]];
}

/** True if the problem list already explains a failing Kubernetes watch. Objects missing from a relist are always in that list. */
function isWatchErrorListed(
  { doubt, error }: ReflectorStatus,
  kubernetes: Kubernetes,
  context: RenderContext,
): boolean {
  const hasFailed = error !== undefined || (!kubernetes.reachable && kubernetes.error !== undefined);
  return doubt !== undefined || (hasFailed && context.listedProblems.has('api-unreachable', 'api-refuses'));
}

function configMapCell({ name, revision, refused }: ConfigMapStatus): Cell {
  if (refused !== undefined) {
    const text = `${name}, revision ${refused} refused, ${revision ?? 'none'} in use`;
    return { text, style: 'red' };
  }
  if (revision === undefined) return { text: `${name}, not read yet`, style: 'yellow' };
  return `${name}, revision ${revision}`;
}

/** The row that says how often each VIP is probed for IP conflicts. Shown only if there are so many VIPs that this is slow. */
function conflictCheckRows(intervalMs: number | undefined): readonly (readonly Cell[])[] {
  if (intervalMs === undefined) return [];
  return [['  conflicts', `each VIP is checked every ${formatAge(intervalMs)}`]];
}

/** The row for the interface that carries routed VIPs (kube-lb0 by default). Shown only if the host has it or needs it. */
function routedLinkRows(virtual: StatusDocument['virtual']): readonly (readonly Cell[])[] {
  const { interface: name, type, addresses, obstacle, note } = virtual;
  if (type === undefined) {
    return obstacle === undefined ? [] : [[`  ${name}`, { text: obstacle, style: 'red' }]];
  }
  const count = plural(addresses, 'routed VIP');
  const remark = obstacle ?? note;
  const text = `a ${type} with ${count}${remark === undefined ? '' : `; ${remark}`}`;
  return [[`  ${name}`, obstacle === undefined ? text : { text, style: 'red' }]];
}

function summaryLine(document: StatusDocument, paint: Paint): string {
  const name = paint('bold', printable(document.host.name));
  const headline = headlineOf(document.problems);
  const hosts = headline === undefined ? '' : `; ${printable(headline)}`;
  const count = problemCountText(causesOnHost(document.problems, document.host.name), paint);
  if (count !== undefined) return `${name}: ${count}${hosts}`;
  const unmanagedText = document.leftAlone === undefined ? '' : `; ${document.leftAlone.count} left alone`;
  return `${name}: ${paint('green', 'ok')}, ${countServices(document.services)}${unmanagedText}`;
}

function countServices(services: readonly ServiceStatus[]): string {
  // Count the static VIPs (`[[address]]`), which are listed among the Services but have no namespace.
  const staticCount = services.filter(({ name }) => !name.includes('/')).length;
  const countTexts = [
    ...(staticCount === 0 ? [] : [`${staticCount} [[address]]`]),
    ...(staticCount === services.length ? [] : [plural(services.length - staticCount, 'Service')]),
  ];
  if (services.length === 0) return 'no Services';
  const byState = Map.groupBy(services, (one): string => (isPending(one) ? 'pending' : one.state));
  const states = ['pending', ...STATE_ORDER].filter((state) => byState.has(state));
  const parts = states.map((state) => `${byState.get(state)?.length} ${state}`);
  return `${countTexts.join(', ')}: ${parts.join(', ')}`;
}

/** False while lbd has no kubeconfig. It then serves only the static VIPs of `[[address]]`. */
function hasCluster({ kubernetes }: StatusDocument): boolean {
  return kubernetes.server !== undefined || kubernetes.error !== undefined;
}

function apiServerCell(kubernetes: Kubernetes, { listedProblems, isVerbose }: RenderContext): Cell {
  if (kubernetes.server === undefined && kubernetes.error === undefined)
    return 'no cluster yet: create a kubeconfig with "lbctl kubeconfig"';
  const server = kubernetes.server ?? 'unknown';
  if (kubernetes.reachable) return `${server}, ${reachableText(kubernetes.reflectors)}`;
  const error =
    kubernetes.error === undefined || listedProblems.has('api-unreachable') ? '' : `: ${kubernetes.error}`;
  const cache = kubernetes.fromCache && isVerbose ? '; using the Services cached in the state directory' : '';
  return { text: `${server}, unreachable${error}${cache}`, style: 'red' };
}

/** The row for the ServiceAccount token. Shown only if the token expires. */
function tokenRows(token: StatusDocument['kubernetes']['token']): readonly (readonly Cell[])[] {
  if (token === undefined) return [];
  const { account, expiresInMs, renewsInMs } = token;
  if (expiresInMs <= 0) {
    return [['  token', { text: `of ${account}, expired ${formatAge(-expiresInMs)} ago`, style: 'red' }]];
  }
  const renewal = renewsInMs > 0 ? `renewed in ${formatAge(renewsInMs)}` : 'renewal is due';
  const text = `of ${account}, ${renewal}, expires in ${formatAge(expiresInMs)}`;
  return [['  token', token.error === undefined ? text : { text, style: 'yellow' }]];
}

function reachableText(reflectors: readonly ReflectorStatus[]): string {
  const idleTimesMs = reflectors.flatMap(({ silentMs }) => (silentMs === undefined ? [] : [silentMs]));
  return idleTimesMs.length === 0
    ? 'reachable'
    : `reachable, last response ${formatAge(Math.min(...idleTimesMs))} ago`;
}

function needsAttention(reflector: ReflectorStatus): boolean {
  return reflector.phase !== 'watching' || !reflector.synced || reflector.error !== undefined;
}

function reflectorCell(reflector: ReflectorStatus): Cell {
  const { doubt } = reflector;
  const parts = [
    doubt === undefined
      ? reflector.phase
      : `${doubt.missing} of ${doubt.known} ${doubt.missing === 1 ? 'is' : 'are'} missing from the last list; waiting for a second list to confirm`,
    reflector.silentMs === undefined
      ? 'no response yet'
      : `last response ${formatAge(reflector.silentMs)} ago`,
  ];
  const error = reflector.error === undefined ? '' : `: ${reflector.error}`;
  return { text: `${parts.join(', ')}${error}`, style: 'yellow' };
}

function allocatorCell({ allocator }: Kubernetes, { listedProblems }: RenderContext): Cell {
  const { error } = allocator;
  if (error !== undefined)
    return { text: listedProblems.has('lease-failed', 'api-unreachable') ? 'unknown' : error, style: 'red' };
  if (allocator.self) return 'this host';
  if (allocator.holder === undefined) return { text: 'none: new Services get no VIP', style: 'yellow' };
  return allocator.holder;
}

/** Counts the problems that follow from the first one, which is a fault of this host's network. */
function effectLines(effects: readonly Problem[], paint: Paint, width?: number): readonly string[] {
  if (effects.length === 0) return [];
  const count = effects.reduce((sum, { omitted = 1 }) => sum + omitted, 0);
  const text = `The first error probably causes ${plural(count, 'more problem')}, which --verbose lists.`;
  return renderColumns([[{ text, style: 'dim' }]], paint, width);
}

/** The sort order of Service states, unhealthy ones first. */
const STATE_ORDER = [
  'refused',
  'partial',
  'probing',
  'allocated',
  'announced',
] as const satisfies readonly ServiceStatus['state'][];

const STATE_STYLES: Readonly<Record<ServiceStatus['state'], Style | undefined>> = {
  refused: 'red',
  partial: 'yellow',
  probing: 'yellow',
  allocated: undefined,
  announced: 'green',
};

function servicesTable(document: StatusDocument, { isVerbose, listedProblems }: RenderContext): StatusTable {
  const vipsByIp = new Map<string, AddressStatus>();
  for (const address of document.addresses) vipsByIp.set(address.ip, address);
  const owners = new Map(document.election?.owners.map((owner) => [owner.ip, owner]));
  const columns = document.election && (isVerbose ? OWNER_COLUMNS : BRIEF_OWNER_COLUMNS);
  const sorted = document.services.toSorted(
    (left, right) =>
      STATE_ORDER.indexOf(left.state) - STATE_ORDER.indexOf(right.state) ||
      compareText(left.name, right.name),
  );
  const serviceTables = sorted.map((service) => ({
    service,
    rows: serviceRows(service, { byIp: vipsByIp, owners, columns, listed: listedProblems }),
  }));
  const footnotes = new RepeatedReasons(isVerbose ? [] : serviceTables.flatMap(({ rows }) => rows));
  const groups = serviceTables.map(({ service, rows }) => ({
    rows: rows.map((row) => [...row.cells, footnotes.markOf(row) ?? row.reason]),
    // Healthy Services may be omitted to fit the screen. A reason in a footnote stays visible, so its rows may be omitted too.
    isHealthy:
      service.state === 'announced' &&
      rows.every((row) => row.reason === '' || footnotes.markOf(row) !== undefined),
  }));
  const header = ['NAMESPACE/NAME', 'VIP', 'STATE', dispensable('INTERFACE'), ...(columns?.header ?? [])];
  const hasReasons = serviceTables.some(({ rows }) => rows.some(({ reason }) => reason !== ''));
  const notes = footnotes.notes().map(printable);
  return { header: hasReasons ? [...header, 'REASON'] : header, groups, notes, groupNoun: 'Service' };
}

type ServiceRow = RowReason & { readonly cells: readonly Cell[] };

type RowSources = {
  readonly byIp: ReadonlyMap<string, AddressStatus>;
  readonly owners: ReadonlyMap<string, OwnerStatus>;
  /** The table columns for a VIP's owner; undefined without gossip, where no owner is elected. */
  readonly columns: OwnerColumns | undefined;
  readonly listed: ListedProblems;
};

/** One row for each VIP of the Service. Only the first row has the Service's name. */
function serviceRows(
  service: ServiceStatus,
  { byIp: vipsByIp, owners, columns, listed: listedProblems }: RowSources,
): readonly ServiceRow[] {
  const { name } = service;
  const rows = service.addresses.map((ip, index): ServiceRow => {
    const address = vipsByIp.get(ip);
    const owner = owners.get(ip);
    const vipReason = address?.reason ?? owner?.reason;
    const showsServiceReason = index === 0 || service.reasons !== undefined;
    const serviceReason = showsServiceReason ? reasonOf(service, ip) : undefined;
    const reason = joinReasons([serviceReason ?? vipReason, poolNoteOf(service, ip)]) ?? '';
    const state = stateCell(stateOf(service, ip, address?.state));
    const cells = [index === 0 ? name : '', ip, state, address?.interface ?? '-'];
    cells.push(...(columns?.cells(owner) ?? []));
    return { cells, ip, reason: listedProblems.shorten(reason, [name, ip]) };
  });
  if (rows.length > 0) return rows;
  const state: Cell = isPending(service) ? { text: 'pending', style: 'yellow' } : stateCell(service.state);
  const cells = [name, '-', state, '-', ...(columns?.cells(undefined) ?? [])];
  return [{ cells, ip: undefined, reason: listedProblems.shorten(service.reason ?? '', [name]) }];
}

function stateCell(state: ReturnType<typeof stateOf>): Cell {
  if (!isServiceState(state)) return addressStateCell(state);
  const style = STATE_STYLES[state];
  return style === undefined ? state : { text: state, style };
}

function isServiceState(state: string): state is ServiceStatus['state'] {
  return state in STATE_STYLES;
}

/** The STATE cell of a VIP. `held` (configured on this host) is shown as "announced", to match the Service's state. */
export function addressStateCell(state: AddressStatus['state']): Cell {
  if (state === 'held') return { text: 'announced', style: 'green' };
  if (state === 'elsewhere') return state;
  const isTransient = state === 'probing' || state === 'adding' || state === 'removing';
  return { text: state, style: isTransient ? 'yellow' : 'red' };
}

/** The table of planned and measured traffic shares per host, for this host's active-active VIPs that have had connections. */
function sharesTable(owners: readonly OwnerStatus[]): StatusTable {
  return {
    header: ['SPREAD', 'CONNECTIONS', 'HOST', 'PLANNED', 'MEASURED'],
    groups: owners.flatMap(({ ip, measured }) => {
      if (measured === undefined) return [];
      const first = [ip, `${measured.connections} in ${formatAge(measured.forMs)}`];
      const rows = measured.hosts.map(({ name, planned, share }, index) => [
        ...(index === 0 ? first : ['', '']),
        name,
        formatShare(planned),
        formatShare(share),
      ]);
      return [{ rows, isHealthy: true }];
    }),
    groupNoun: 'measured VIP',
  };
}

function poolsTable(pools: readonly PoolStatus[], { isVerbose }: RenderContext): StatusTable {
  return {
    header: [...USAGE_HEADER, 'ADDRESSES'],
    groups: pools.map((pool) => {
      const families = usageOf(pool);
      return {
        rows: usageRows(pool.name, families, pool.addresses.join(', ')),
        isHealthy: !families.some(isFull) && pool.blocked.length === 0,
      };
    }),
    notes: isVerbose ? pools.flatMap(blockedLines) : [],
    groupNoun: 'pool',
  };
}

/** A pool's usage by IP family. Falls back to the totals for a pool without addresses. */
function usageOf(pool: PoolStatus): readonly FamilyUsage[] {
  const { families, size, allocated: used, withheld = '0' } = pool;
  if (families.length > 0) return families;
  const taken = blockedCount(pool);
  const free = BigInt(size) - BigInt(used) - BigInt(withheld) - BigInt(taken);
  return [{ used, free: String(free), reserved: 0, kept: 0, taken }];
}

function blockedLines(pool: PoolUsage): readonly string[] {
  const lines = pool.blocked
    .slice(0, MAX_BLOCKED_SHOWN)
    .map(({ ip, reason }) => printable(`  ${ip} of ${pool.name} is taken: ${reason}`));
  const rest = pool.blocked.length - lines.length;
  return rest > 0 ? [...lines, printable(`  and ${rest} more of ${pool.name}`)] : lines;
}

function sysctlsTable(sysctls: readonly SysctlState[]): StatusTable {
  return {
    header: ['SYSCTL', 'VALUE', dispensable('BEFORE LBD'), 'RESTORED', 'ERROR'],
    groups: sysctls.map((sysctl) => ({
      rows: [
        [
          `${sysctl.key} of ${sysctl.interface}`,
          sysctlValueCell(sysctl),
          sysctl.before ?? '-',
          sysctl.drifts === 0 ? '-' : String(sysctl.drifts),
          sysctl.error ?? '',
        ],
      ],
      isHealthy: sysctl.error === undefined && sysctl.drifts === 0,
    })),
    groupNoun: 'sysctl',
  };
}

/** The VALUE cell of a sysctl. It is red only on an error, because an unexpected value may be stricter than needed or not enforced. */
function sysctlValueCell({ current, expected, error }: SysctlState): Cell {
  const value = current ?? 'unknown';
  // `expected` is `1 or 2` if several values are acceptable.
  const isExpected = expected.split(' or ').includes(value);
  const text = isExpected ? value : `${value} (expected ${expected})`;
  return error === undefined ? text : { text, style: 'red' };
}

function compareText(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0;
}

function ebpfCell({ state, nics, reason }: EbpfStatus): Cell {
  if (state === 'unavailable') return { text: `unavailable: ${reason}`, style: 'yellow' };
  if (state === 'off') return `off: ${reason}`;
  const attached = `attached to ${nics.join(', ')}`;
  return state === 'attached'
    ? attached
    : `off, but ${attached} until the connections that need it have closed${reason === undefined ? '' : `: ${reason}`}`;
}
