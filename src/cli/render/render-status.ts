import { blockedCount } from '../../daemon/tell/blocked-count.ts';
import type {
  ConfigMapStatus,
  OwnerStatus,
  PoolStatus,
  Problem,
  ServiceStatus,
  StatusDocument,
} from '../../daemon/types.ts';
import { reasonOf, stateOf } from '../../daemon/words/service-reason.ts';
import type { AddressStatus, SysctlState } from '../../iface/types.ts';
import type { PoolUsage } from '../../ipam/types.ts';
import type { ReflectorStatus } from '../../kube/types.ts';
import { bgpCell } from './render-bgp.ts';
import { renderLeftAlone } from './render-left-alone.ts';
import { membersCell } from './render-members.ts';
import { OWNER_HEADER, ownerCells } from './render-owner.ts';
import { fitHeight, leftOutText, renderStatusTable, type StatusTable } from './status-table.ts';
import { type Cell, dispensable, type Paint, renderColumns, type Style } from './table.ts';
import { formatAge, formatCount, formatShare, plural, printable } from './text.ts';

/** Further ones are only counted; the whole list is in `--json`. */
const MAX_BLOCKED_SHOWN = 5;

/** What a terminal has room for, in characters. Without `rows`, everything is shown. */
export type Room = { readonly columns: number; readonly rows?: number };

/**
 * Renders the status of one host, the most urgent first: whether there are problems, then the problems, then all Services
 * with the troubled ones first, then pools and sysctls. With `room`, tables fit its width, rows without a problem beyond its
 * height are only counted, and problems have their code and remedy.
 */
export function renderStatus(document: StatusDocument, paint: Paint, room?: Room): string {
  const width = room?.columns;
  const tables = [
    servicesTable(document),
    sharesTable(document.election?.owners ?? []),
    poolsTable(document.pools),
    sysctlsTable(document.sysctls),
  ];
  const top = [renderHeader(document, paint, width), renderProblems(document.problems, paint, width)];
  const leftAlone = renderLeftAlone(document, paint, room);
  const textOf = (shown: readonly StatusTable[]): string =>
    joinBlocks([...top, ...shown.map((table) => renderStatusTable(table, paint, width)), leftAlone]);
  if (room?.rows === undefined) return textOf(tables);
  const shown = fitHeight(tables, (some) => textOf(some).split('\n').length - 1, room.rows);
  const count = leftOutText(tables, shown);
  return count === undefined ? textOf(shown) : `${textOf(shown)}\n${paint('dim', count)}\n`;
}

/** The lines of all blocks, with an empty line between two blocks. */
function joinBlocks(blocks: readonly (readonly string[])[]): string {
  const lines = blocks.filter((block) => block.length > 0).flatMap((block) => [...block, '']);
  return lines.join('\n');
}

function renderHeader(document: StatusDocument, paint: Paint, width: number | undefined): readonly string[] {
  const { lbd, host, config } = document;
  const node = host.nodeName === host.name ? '' : `, Node ${host.nodeName}`;
  const rows: (readonly Cell[])[] = [
    ['  lbd', `${lbd.version} (${lbd.commit}), pid ${lbd.pid}, up ${formatAge(host.uptimeMs)}${node}`],
    ['  API server', apiServerCell(document.kubernetes)],
    ...tokenRows(document.kubernetes.token),
    ...(hasCluster(document) ? document.kubernetes.reflectors : [])
      .filter(isRemarkable)
      .map((one) => [`  ${one.resource}`, reflectorCell(one)]),
    ...(hasCluster(document) ? [['  allocator', allocatorCell(document.kubernetes.allocator)]] : []),
    ...(document.election === undefined ? [] : [['  gossip', membersCell(document.election)]]),
    ...conflictCheckRows(document.conflictCheckMs),
    ...virtualRows(document.virtual),
    ...(document.bgp === undefined ? [] : [['  BGP', bgpCell(document.bgp.peers)]]),
    ['  config', `${config.file} (${config.digest}), loaded ${formatAge(config.loadedMsAgo)} ago`],
    ...(config.configMap === undefined ? [] : [['  ConfigMap', configMapCell(config.configMap)]]),
  ];
  return [verdict(document, paint), ...renderColumns(rows, paint, width)];
}

function configMapCell({ name, revision, refused }: ConfigMapStatus): Cell {
  if (refused !== undefined) {
    const text = `${name}, revision ${refused} refused, ${revision ?? 'none'} in use`;
    return { text, style: 'red' };
  }
  if (revision === undefined) return { text: `${name}, not read yet`, style: 'yellow' };
  return `${name}, revision ${revision}`;
}

/** A row only if the host has so many addresses that a conflict may show late. */
function conflictCheckRows(roundMs: number | undefined): readonly (readonly Cell[])[] {
  if (roundMs === undefined) return [];
  return [['  conflicts', `each address is checked every ${formatAge(roundMs)}`]];
}

/** A row only if the host has the link or needs it. */
function virtualRows(virtual: StatusDocument['virtual']): readonly (readonly Cell[])[] {
  if (virtual === undefined) return [];
  const { interface: name, type, addresses, obstacle, note } = virtual;
  if (type === undefined) {
    return obstacle === undefined ? [] : [[`  ${name}`, { text: obstacle, style: 'red' }]];
  }
  const count = addresses === 1 ? '1 virtual address' : `${formatCount(BigInt(addresses))} virtual addresses`;
  const more = obstacle ?? note;
  const text = `a ${type} with ${count}${more === undefined ? '' : `; ${more}`}`;
  return [[`  ${name}`, obstacle === undefined ? text : { text, style: 'red' }]];
}

/** The first line, which says whether there are problems. */
function verdict(document: StatusDocument, paint: Paint): string {
  const errors = document.problems.filter((problem) => problem.severity === 'error').length;
  const warnings = document.problems.length - errors;
  const name = paint('bold', printable(document.host.name));
  if (errors > 0) {
    const rest = warnings > 0 ? `, ${plural(warnings, 'warning')}` : '';
    return `${name}: ${paint('red', plural(errors, 'error'))}${rest}`;
  }
  if (warnings > 0) return `${name}: ${paint('yellow', plural(warnings, 'warning'))}`;
  const left = document.leftAlone === undefined ? '' : `; ${document.leftAlone.count} left alone`;
  return `${name}: ${paint('green', 'ok')}, ${countServices(document.services)}${left}`;
}

function countServices(services: readonly ServiceStatus[]): string {
  // Those of [[address]] have no namespace.
  const addresses = services.filter(({ name }) => !name.includes('/')).length;
  const counted = [
    ...(addresses === 0 ? [] : [`${addresses} [[address]]`]),
    ...(addresses === services.length ? [] : [plural(services.length - addresses, 'Service')]),
  ];
  if (services.length === 0) return 'no Services';
  const counts = STATE_ORDER.map(
    (state) => [state, services.filter((one) => one.state === state).length] as const,
  );
  const parts = counts.filter(([, count]) => count > 0).map(([state, count]) => `${count} ${state}`);
  return `${counted.join(', ')}: ${parts.join(', ')}`;
}

/** False while lbd serves addresses of [[address]] only, because there is no kubeconfig. */
function hasCluster({ kubernetes }: StatusDocument): boolean {
  return kubernetes.server !== undefined || kubernetes.error !== undefined;
}

function apiServerCell(kubernetes: StatusDocument['kubernetes']): Cell {
  if (kubernetes.server === undefined && kubernetes.error === undefined)
    return 'no cluster yet: make a kubeconfig with "lbctl kubeconfig"';
  const server = kubernetes.server ?? 'unknown';
  if (kubernetes.reachable) return `${server}, ${heard(kubernetes.reflectors)}`;
  const error = kubernetes.error === undefined ? '' : `: ${kubernetes.error}`;
  const cache = kubernetes.fromCache ? '; Services as last known, from the state directory' : '';
  return { text: `${server}, not reachable${error}${cache}`, style: 'red' };
}

/** A row only for a token that expires. */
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

function heard(reflectors: readonly ReflectorStatus[]): string {
  const silences = reflectors.flatMap(({ silentMs }) => (silentMs === undefined ? [] : [silentMs]));
  return silences.length === 0 ? 'reachable' : `reachable, heard ${formatAge(Math.min(...silences))} ago`;
}

function isRemarkable(reflector: ReflectorStatus): boolean {
  return reflector.phase !== 'watching' || !reflector.synced || reflector.error !== undefined;
}

function reflectorCell(reflector: ReflectorStatus): Cell {
  const { doubt } = reflector;
  const parts = [
    doubt === undefined
      ? reflector.phase
      : `${doubt.missing} of ${doubt.known} are missing from the last list; lbd asks again before it believes this`,
    reflector.silentMs === undefined ? 'never heard' : `heard ${formatAge(reflector.silentMs)} ago`,
  ];
  const error = reflector.error === undefined ? '' : `: ${reflector.error}`;
  return { text: `${parts.join(', ')}${error}`, style: 'yellow' };
}

function allocatorCell(allocator: StatusDocument['kubernetes']['allocator']): Cell {
  if (allocator.error !== undefined) return { text: allocator.error, style: 'red' };
  if (allocator.self) return 'this host';
  if (allocator.holder === undefined) return { text: 'nobody: no address is allocated', style: 'yellow' };
  return allocator.holder;
}

function renderProblems(
  problems: readonly Problem[],
  paint: Paint,
  width: number | undefined,
): readonly string[] {
  if (problems.length === 0) return [];
  const rows = problems.flatMap(({ severity, text, code, remedy }, index): (readonly Cell[])[] => {
    const mark: Cell = { text: severity.toUpperCase(), style: severity === 'error' ? 'red' : 'yellow' };
    if (width === undefined || code === undefined) return [[mark, text]];
    // Problems of one kind follow each other, and have the same remedy for other names.
    if (remedy === undefined || problems[index - 1]?.code === code) return [[mark, text]];
    return [
      [mark, `${text} [${code}]`],
      ['', { text: remedy, style: 'bold' }],
    ];
  });
  return renderColumns(rows, paint, width);
}

/** States with problems first. */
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

function servicesTable(document: StatusDocument): StatusTable {
  const byIp = new Map<string, AddressStatus>();
  for (const address of document.addresses) byIp.set(address.ip, address);
  const owners = document.election && new Map(document.election.owners.map((owner) => [owner.ip, owner]));
  const sorted = document.services.toSorted(
    (left, right) =>
      STATE_ORDER.indexOf(left.state) - STATE_ORDER.indexOf(right.state) ||
      compareText(left.name, right.name),
  );
  const columns = owners === undefined ? [] : OWNER_HEADER;
  return {
    header: ['NAMESPACE/NAME', 'ADDRESS', 'STATE', dispensable('INTERFACE'), ...columns, 'REASON'],
    groups: sorted.map((service) => {
      const rows = serviceRows(service, byIp, owners);
      return { rows, isWell: service.state === 'announced' && rows.every((row) => row.at(-1) === '') };
    }),
    unit: 'Service',
  };
}

/** One row for each address. The first row also has the Service's own data. */
function serviceRows(
  service: ServiceStatus,
  byIp: ReadonlyMap<string, AddressStatus>,
  owners: ReadonlyMap<string, OwnerStatus> | undefined,
): readonly (readonly Cell[])[] {
  const rows = service.addresses.map((ip, index): readonly Cell[] => {
    const address = byIp.get(ip);
    const owner = owners?.get(ip);
    const own = address?.reason ?? owner?.reason;
    const isSaid = index === 0 || service.reasons !== undefined;
    const reason = (isSaid ? reasonOf(service, ip) : undefined) ?? own;
    const state = stateCell(stateOf(service, ip, address?.state));
    const cells = [index === 0 ? service.name : '', ip, state, address?.interface ?? '-'];
    return owners === undefined ? cells.concat(reason ?? '') : [...cells, ...ownerCells(owner), reason ?? ''];
  });
  if (rows.length > 0) return rows;
  const columns = owners === undefined ? [] : ownerCells(undefined);
  return [[service.name, '-', stateCell(service.state), '-', ...columns, service.reason ?? '']];
}

function stateCell(state: ReturnType<typeof stateOf>): Cell {
  if (!isServiceState(state)) return addressStateCell(state);
  const style = STATE_STYLES[state];
  return style === undefined ? state : { text: state, style };
}

function isServiceState(state: string): state is ServiceStatus['state'] {
  return state in STATE_STYLES;
}

/** Shows `held` as "announced", the word for the Service's state; other states are shown as they are. */
export function addressStateCell(state: AddressStatus['state']): Cell {
  if (state === 'held') return { text: 'announced', style: 'green' };
  if (state === 'elsewhere') return state;
  return {
    text: state,
    style: state === 'probing' || state === 'adding' || state === 'removing' ? 'yellow' : 'red',
  };
}

/** The VIPs of this host with `spread` that had connections. */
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
      return [{ rows, isWell: true }];
    }),
    unit: 'measured VIP',
  };
}

function poolsTable(pools: readonly PoolStatus[]): StatusTable {
  return {
    header: ['POOL', 'USED', 'OF', dispensable('BLOCKED'), 'ADDRESSES'],
    groups: pools.map((pool) => ({
      rows: [
        [
          pool.name,
          useCell(pool),
          formatCount(BigInt(pool.size)),
          pool.blocked.length === 0 ? '-' : formatCount(BigInt(blockedCount(pool))),
          pool.addresses.join(', '),
        ],
      ],
      isWell: fullText(pool) === undefined && pool.blocked.length === 0,
    })),
    notes: pools.flatMap(blockedLines),
    unit: 'pool',
  };
}

function useCell(pool: PoolStatus): Cell {
  const full = fullText(pool);
  return full === undefined ? String(pool.allocated) : { text: `${pool.allocated} (${full})`, style: 'red' };
}

/** `full`, or `v4 full` when the pool has free addresses of the other family; undefined when it has some of each. */
function fullText({ families, size, allocated, withheld = '0', blocked }: PoolStatus): string | undefined {
  if (families === undefined) {
    const free = BigInt(size) - BigInt(allocated) - BigInt(withheld) - BigInt(blocked.length);
    return free > 0n ? undefined : 'full';
  }
  const full = families.filter(({ free }) => BigInt(free) <= 0n).map(({ family }) => family);
  if (full.length === 0) return undefined;
  return full.length === families.length ? 'full' : `${full.join()} full`;
}

function blockedLines(pool: PoolUsage): readonly string[] {
  const lines = pool.blocked
    .slice(0, MAX_BLOCKED_SHOWN)
    .map(({ ip, reason }) => printable(`  ${ip} of ${pool.name} is skipped: ${reason}`));
  const rest = pool.blocked.length - lines.length;
  return rest > 0 ? [...lines, printable(`  and ${rest} more of ${pool.name}`)] : lines;
}

function sysctlsTable(sysctls: readonly SysctlState[]): StatusTable {
  return {
    header: ['SYSCTL', 'VALUE', dispensable('BEFORE LBD'), 'SET BACK', 'ERROR'],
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
      isWell: sysctl.error === undefined && sysctl.drifts === 0,
    })),
    unit: 'sysctl',
  };
}

/** A value may differ without an error: it is stricter than needed, or lbd does not enforce the sysctls. */
function sysctlValueCell({ current, expected, error }: SysctlState): Cell {
  const value = current ?? 'unknown';
  // `expected` is `1 or 2` if several values are right.
  const isRight = expected.split(' or ').includes(value);
  const text = isRight ? value : `${value} (expected ${expected})`;
  return error === undefined ? text : { text, style: 'red' };
}

function compareText(left: string, right: string): number {
  return left < right ? -1 : left > right ? 1 : 0;
}
