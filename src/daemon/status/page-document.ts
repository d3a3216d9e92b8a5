/** Builds the status page's data (`GET /status.json`) from the status document. Pure. */

import { HOST_KEYWORD } from '../../config/defaults.ts';
import type { AddressStatus } from '../../iface/types.ts';
import { type Family, familyOf, type Ip, ipToNumber } from '../../lib/ip.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import { absenceText, faultTexts } from '../messages/gossip-messages.ts';
import { nodeStateLabels } from '../messages/node-states.ts';
import {
  type CauseCounts,
  causesOnHost,
  groupedNamesOf,
  groupKeyOf,
} from '../messages/problems/cause-counts.ts';
import { headlineOf } from '../messages/problems/headline.ts';
import { remoteRemedy } from '../messages/problems/remote-remedy.ts';
import { withoutSymptoms } from '../messages/problems/root-causes.ts';
import { joinReasons, poolNoteOf, reasonOf, stateOf } from '../messages/service-reason.ts';
import type { EventMemory, LatestEvent } from '../state/event-memory.ts';
import type {
  BgpPeerStatus,
  FamilyCounts,
  MemberStatus,
  OwnerStatus,
  PoolStatus,
  Problem,
  ServiceStatus,
  StatusDocument,
} from '../types.ts';

export const PAGE_VERSION = 1;

/** The most VIPs that the status page lists; it shows only a count of the rest. The other sections have similar limits. */
export const MAX_ADDRESS_ROWS = 500;
export const MAX_HOST_ROWS = 100;
export const MAX_PROBLEM_ROWS = 100;
export const MAX_POOL_ROWS = 100;
export const MAX_HISTORY_ROWS = 50;
export const MAX_SERVICES_PER_ROW = 5;
export const MAX_RANGES_PER_ROW = 5;
/** The status page truncates texts to this length. `lbctl` shows them in full. */
export const MAX_TEXT_LENGTH = 400;

/** The rows of one section of the page, and the number of further rows that match the filter. */
type TruncatedList<Row> = { readonly rows: readonly Row[]; readonly more: number };

/** The page's data. Times are durations in milliseconds, so the browser does not depend on this host's clock. */
export type PageDocument = {
  readonly version: typeof PAGE_VERSION;
  /** The name of the host that serves the page. All data is that host's view of the cluster. */
  readonly host: string;
  readonly lbd: string;
  readonly uptimeMs: number;
  /** The problems of `lbctl status`, most urgent first. */
  readonly problems: TruncatedList<PageProblem>;
  /** The number of causes behind all problems, including those that are not listed. */
  readonly causes: CauseCounts;
  /** Names the hosts that run but fail their clients, as the first line of `lbctl status` does. */
  readonly headline?: string;
  /** How many Services are not announced, and how many are healthy but have a note, such as "no endpoint is ready". */
  readonly services: { readonly unannounced: number; readonly remarked: number };
  readonly hosts: TruncatedList<PageHost>;
  /** The search terms that `addresses` was filtered by, if any. */
  readonly filter?: string;
  /** The VIPs: unannounced ones first, then those with a note, and otherwise by IP. */
  readonly addresses: TruncatedList<PageAddress>;
  /** A row for each pool and IP family, with those first that have no free address. */
  readonly pools: TruncatedList<PagePool>;
  /** The BGP peers; absent without `[bgp]`. */
  readonly peers?: readonly PagePeer[];
  /** Recent VIP moves and membership changes, newest first. */
  readonly history: readonly LatestEvent[];
};

/** The log events that the page's history shows. */
const HISTORY_EVENTS: ReadonlySet<EventName> = new Set([
  'gossip.moved',
  'gossip.joined',
  'gossip.returned',
  'gossip.left',
  'gossip.died',
  'gossip.verdict',
  'gossip.isolated',
  'gossip.reconnected',
  'address.conflict',
]);

export type PageProblem = Omit<Problem, 'subjects' | 'args'> & {
  /** The key by which the page groups problems: equal for those that differ only in their VIP, Service or pool. */
  readonly cause: string;
  /** The VIP, Service or pool that distinguishes this problem from others with the same `cause`, if any. */
  readonly subject?: string;
};

export type PageHost = {
  readonly name: string;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  readonly sinceMs: number;
  /** The number of VIPs that the host owns, or holds if it has no gossip. */
  readonly addresses: number;
  readonly version: string;
  /** Remarks, such as `drained` or why the host is considered down. */
  readonly notes: readonly string[];
};

export type PageAddress = {
  /** The VIP; absent in the row of a Service that has none. */
  readonly ip?: Ip;
  readonly services: readonly string[];
  /** How many more Services share the VIP than are listed in `services`. */
  readonly moreServices?: number;
  readonly state: ServiceStatus['state'] | AddressStatus['state'];
  /** The host that announces the VIP. Absent while there is none, and for a routed VIP, which several hosts serve. */
  readonly owner?: string;
  /** The number of other hosts that also serve this active-active VIP. */
  readonly otherActiveHosts?: number;
  readonly isVirtual?: true;
  readonly sinceMs?: number;
  readonly heir?: string;
  readonly reason?: string;
  /** The route is withdrawn because no endpoint is ready, which is normal. */
  readonly isIdle?: true;
  /** Set if a routed VIP serves none of its Services. Not set if the only cause is that no endpoint is ready. */
  readonly isUnserved?: true;
  readonly isLeftToOthers?: true;
};

export type PagePool = Pick<FamilyCounts, 'mode' | 'used' | 'free' | 'taken'> & {
  readonly name: string;
  /** Absent while the pool has no addresses, such as before the host has an IPv6 prefix. */
  readonly family?: Family;
  /** The pool's `addresses` of this family, as written in the configuration. */
  readonly ranges: readonly string[];
  /** How many more ranges there are than are listed in `ranges`. */
  readonly moreRanges?: number;
  /** The addresses that are reserved for a Service, or kept for the one that released them. */
  readonly reserved: number;
};

export type PagePeer = {
  readonly name: string;
  readonly state: 'idle' | 'connecting' | 'established';
  /** The load balancer that lbd replaces, while it has the session. */
  readonly heldBy?: string;
  readonly sinceMs?: number;
  /** The number of routes advertised to the peer. */
  readonly routes: number;
  readonly reason?: string;
};

/** A VIP with the Services that share it, or a Service without a VIP. */
type VipEntry = { readonly ip: Ip | undefined; readonly services: ServiceStatus[] };

/** One IP family of a pool, or a pool without addresses. */
type PoolEntry = { readonly pool: PoolStatus; readonly counts: FamilyCounts | undefined };

export class PageContent {
  readonly #status: StatusDocument;
  readonly #localStatuses: ReadonlyMap<Ip, AddressStatus>;
  readonly #owners: ReadonlyMap<Ip, OwnerStatus>;
  readonly #vips: readonly VipEntry[];
  readonly #history: readonly LatestEvent[];

  constructor(status: StatusDocument, events: Pick<EventMemory, 'latest'>) {
    this.#status = status;
    this.#history = events.latest(HISTORY_EVENTS, MAX_HISTORY_ROWS);
    this.#localStatuses = new Map(status.addresses.map((address) => [address.ip, address]));
    this.#owners = new Map(status.election?.owners.map((owner) => [owner.ip, owner]));
    this.#vips = inListOrder(vipEntriesOf(status.services));
  }

  /** Builds the status page's data. A VIP is listed if its row contains all of the lower-case search `terms`. */
  document(terms: readonly string[]): PageDocument {
    const { host, lbd, problems, services, pools, bgp } = this.#status;
    const healthy = services.filter(isHealthy);
    const shown = withoutSymptoms(problems);
    const headline = headlineOf(shown);
    return {
      version: PAGE_VERSION,
      host: host.name,
      lbd: lbd.version,
      uptimeMs: host.uptimeMs,
      problems: truncateList(withCauses(shown, host.name), MAX_PROBLEM_ROWS, (each) => each),
      causes: causesOnHost(shown, host.name),
      ...(headline !== undefined && { headline: truncate(headline) }),
      services: {
        unannounced: services.length - healthy.length,
        remarked: healthy.filter(({ reason }) => reason !== undefined).length,
      },
      hosts: truncateList(this.#hostRows(), MAX_HOST_ROWS, (each) => each),
      ...(terms.length > 0 && { filter: terms.join(' ') }),
      addresses: this.#addressRows(terms),
      pools: truncateList(poolEntriesOf(pools), MAX_POOL_ROWS, toPool),
      ...(bgp && { peers: bgp.peers.map(toPeer) }),
      history: this.#history.map((event) => ({ ...event, text: truncate(event.text) })),
    };
  }

  /** The rows of all VIPs and pending Services, with unannounced ones first. */
  *allAddresses(): Iterable<PageAddress> {
    for (const entry of this.#vips) yield this.#row(entry);
  }

  #addressRows(terms: readonly string[]): PageDocument['addresses'] {
    if (terms.length === 0) return truncateList(this.#vips, MAX_ADDRESS_ROWS, (entry) => this.#row(entry));
    const rows: PageAddress[] = [];
    let more = 0;
    for (const entry of this.#vips) {
      const row = this.#row(entry);
      const text = searchText(row, entry);
      if (!terms.every((word) => text.includes(word))) continue;
      if (rows.length < MAX_ADDRESS_ROWS) rows.push(row);
      else more += 1;
    }
    return { rows, more };
  }

  #row(entry: VipEntry): PageAddress {
    const { ip, services } = entry;
    const owner = ip && this.#owners.get(ip);
    const local = ip && this.#localStatuses.get(ip);
    const unannouncedService = services.find(({ state }) => state !== 'announced');
    const [first] = services;
    const reason = joinReasons([
      (unannouncedService && reasonOf(unannouncedService, ip)) ??
        local?.reason ??
        owner?.reason ??
        (first && reasonOf(first, ip)),
      first && poolNoteOf(first, ip),
    ]);
    const more = services.length - MAX_SERVICES_PER_ROW;
    const isUnserved =
      local?.kind === 'virtual' &&
      services.every((each) => !isHealthy(each) && stateOf(each, ip, local.state) !== 'announced');
    return {
      ...(ip && { ip }),
      services: services.slice(0, MAX_SERVICES_PER_ROW).map(({ name }) => truncate(name)),
      ...(more > 0 && { moreServices: more }),
      state: unannouncedService === undefined ? 'announced' : stateOf(unannouncedService, ip, local?.state),
      ...this.#ownerFields(local, owner),
      ...(reason !== undefined && { reason: truncate(reason) }),
      ...(isUnserved && { isUnserved }),
      ...(unannouncedService?.isIdle && { isIdle: true }),
      ...(unannouncedService?.isLeftToOthers && { isLeftToOthers: true }),
    };
  }

  #ownerFields(
    local: AddressStatus | undefined,
    owner: OwnerStatus | undefined,
  ): Pick<PageAddress, 'owner' | 'otherActiveHosts' | 'sinceMs' | 'heir' | 'isVirtual'> {
    // The last claim stays while no host can take over. A running owner has lost the subnet, but a silent one may still serve the VIP.
    if (owner?.state === 'nobody' && this.#isRunning(owner.owner)) return {};
    if (owner !== undefined)
      return {
        ...(owner.owner !== undefined && { owner: owner.owner }),
        ...(owner.otherActiveHosts !== undefined && { otherActiveHosts: owner.otherActiveHosts }),
        ...(owner.sinceMs !== undefined && { sinceMs: owner.sinceMs }),
        ...(owner.heir !== undefined && { heir: owner.heir }),
      };
    if (local === undefined) return {};
    const since = local.heldSinceMs === undefined ? {} : { sinceMs: Math.round(local.heldSinceMs) };
    if (local.kind === 'virtual') return { isVirtual: true, ...since };
    return local.heldSinceMs === undefined ? {} : { owner: this.#status.host.name, ...since };
  }

  #isRunning(host: string | undefined): boolean {
    const member = this.#status.election?.members.find(({ name }) => name === host);
    return member?.state === 'alive' && member.silence === undefined;
  }

  /** The rows for the hosts, with dead, suspect and failing hosts first. */
  #hostRows(): readonly PageHost[] {
    const { host, lbd, kubernetes, election, addresses, nodes } = this.#status;
    const { holder, self } = kubernetes.allocator;
    if (election === undefined) {
      const heldCount = addresses.filter(({ heldSinceMs }) => heldSinceMs !== undefined).length;
      const notes = [...nodeStateLabels(nodes, host.nodeName), ...(self ? [ALLOCATOR_NOTE] : [])];
      const { name, uptimeMs: sinceMs } = host;
      return [{ name, state: 'alive', sinceMs, addresses: heldCount, version: lbd.version, notes }];
    }
    const needsAttention = (member: MemberStatus) =>
      Number(member.state === 'dead' || member.state === 'suspect' || faultTexts(member).length > 0);
    const members = election.members.toSorted((one, other) => needsAttention(other) - needsAttention(one));
    return members.map((member): PageHost => {
      const { name, state, sinceMs, version } = member;
      const downReason = absenceText(member);
      const notes = [
        ...(downReason === undefined ? [] : [downReason]),
        ...faultTexts(member),
        ...(member.drained && member.isStopping !== true ? ['drained'] : []),
        ...nodeStateLabels(nodes, member.node),
        ...(member.udpLost ? ['reachable over TCP only'] : []),
        ...(member.drift === undefined ? [] : [`configuration differs: ${member.drift}`]),
        ...(name === holder || (member.isSelf && self) ? [ALLOCATOR_NOTE] : []),
      ];
      return { name, state, sinceMs, addresses: member.addresses, version, notes: notes.map(truncate) };
    });
  }
}

const ALLOCATOR_NOTE = 'allocator';
const IPV4_COUNT = 2n ** 32n;

/** Sorts by urgency, then by IP. The sort is stable, so Services without a VIP come first and stay sorted by name. */
function inListOrder(entries: readonly VipEntry[]): readonly VipEntry[] {
  // `compareIps()` would parse each IPv6 address again for every comparison.
  const keyOf = (ip: Ip | undefined) =>
    ip === undefined ? -1n : ipToNumber(ip) + (familyOf(ip) === 'v6' ? IPV4_COUNT : 0n);
  return entries
    .map((entry) => ({ entry, urgency: urgencyOf(entry), key: keyOf(entry.ip) }))
    .sort((one, other) => other.urgency - one.urgency || ascending(one.key, other.key))
    .map(({ entry }) => entry);
}

function ascending<Key extends bigint | string>(one: Key, other: Key): number {
  return one < other ? -1 : Number(one > other);
}

/** One entry for each VIP. The entries and their Services are in the order of the Services' names. */
function vipEntriesOf(services: readonly ServiceStatus[]): readonly VipEntry[] {
  const entries = new Map<Ip | ServiceStatus, VipEntry>();
  for (const service of services.toSorted((one, other) => ascending(one.name, other.name))) {
    if (service.addresses.length === 0) entries.set(service, { ip: undefined, services: [service] });
    for (const ip of service.addresses) {
      const entry = entries.get(ip);
      if (entry === undefined) entries.set(ip, { ip, services: [service] });
      else entry.services.push(service);
    }
  }
  return [...entries.values()];
}

/** Whether the Service needs no attention: it is announced, lacks only a ready endpoint, or is expected to be served by other hosts. */
function isHealthy({ state, isIdle, isLeftToOthers }: ServiceStatus): boolean {
  return state === 'announced' || isIdle === true || isLeftToOthers === true;
}

/** Sort key, highest first: 2 for a VIP that is not announced, 1 for a VIP with a note, otherwise 0. */
function urgencyOf({ ip, services }: VipEntry): number {
  if (!services.every(isHealthy)) return 2;
  // That other hosts serve a VIP is a note only on this host, and all hosts must list the VIPs alike.
  const hasNote = (each: ServiceStatus) =>
    (each.reason !== undefined && !each.isLeftToOthers) || poolNoteOf(each, ip) !== undefined;
  return Number(services.some(hasNote));
}

/** Gives each problem a `cause`, so that the page can group them. */
function withCauses(problems: readonly Problem[], host: string): readonly PageProblem[] {
  const causes = new Map<string, string>();
  const rows: PageProblem[] = [];
  for (const problem of problems) {
    // Publish neither subjects nor arguments: the page needs no login, and they may include the API server's whole URL.
    const { subjects: _subjects, args: _args, ...fields } = problem;
    const { text, code, remedy, omitted } = fields;
    const last = rows.at(-1);
    const names = groupedNamesOf(problem);
    const key = groupKeyOf(problem);
    const cause = causes.get(key) ?? `${code} ${causes.size}`;
    causes.set(key, cause);
    const grouping =
      omitted !== undefined && last !== undefined && last.code === code
        ? { cause: last.cause, subject: `${omitted} more` }
        : { cause, ...(names.length > 0 && { subject: names.join(' ') }) };
    rows.push({
      ...fields,
      text: truncate(text),
      ...(remedy && { remedy: remoteRemedy(remedy, host) }),
      ...grouping,
    });
  }
  return rows;
}

/** The text that the filter searches: everything in the row, plus the Services that do not fit in it. */
function searchText(row: PageAddress, { services }: VipEntry): string {
  const { ip, state, owner = '', heir: standby = '', reason = '' } = row;
  const names = services.map(({ name }) => name).join('\n');
  return `${ip ?? ''}\n${names}\n${state}\n${owner}\n${standby}\n${reason}`.toLowerCase();
}

/** Full pools come first, so that the limit on rows does not hide them. */
function poolEntriesOf(pools: readonly PoolStatus[]): readonly PoolEntry[] {
  const entries = pools.flatMap((pool): readonly PoolEntry[] =>
    pool.families.length > 0
      ? pool.families.map((counts) => ({ pool, counts }))
      : [{ pool, counts: undefined }],
  );
  const hasFree = ({ counts }: PoolEntry): number => Number(BigInt(counts?.free ?? 0) > 0n);
  return entries.sort((one, other) => hasFree(one) - hasFree(other));
}

function toPool({ pool, counts }: PoolEntry): PagePool {
  const { family, mode, used = 0, free = '0', reserved = 0, kept = 0, taken = 0 } = counts ?? {};
  const isInRow = (text: string): boolean =>
    family === undefined || text === HOST_KEYWORD || text.includes(':') === (family === 'v6');
  const { rows: ranges, more } = truncateList(pool.addresses.filter(isInRow), MAX_RANGES_PER_ROW, truncate);
  return {
    name: truncate(pool.name),
    ...(family && { family }),
    ranges,
    ...(more > 0 && { moreRanges: more }),
    ...(mode && { mode }),
    used,
    free,
    reserved: reserved + kept,
    taken,
  };
}

function toPeer({ name, state, sinceMs, advertised, heldBy, reason }: BgpPeerStatus): PagePeer {
  return {
    name: truncate(name),
    state,
    ...(sinceMs !== undefined && { sinceMs: Math.round(sinceMs) }),
    routes: advertised.v4 + advertised.v6,
    ...(heldBy !== undefined && { heldBy }),
    ...(reason !== undefined && { reason: truncate(reason) }),
  };
}

function truncateList<Item, Row>(
  items: readonly Item[],
  maxRows: number,
  toRow: (item: Item) => Row,
): TruncatedList<Row> {
  return { rows: items.slice(0, maxRows).map(toRow), more: Math.max(0, items.length - maxRows) };
}

function truncate(text: string): string {
  return text.length > MAX_TEXT_LENGTH ? `${text.slice(0, MAX_TEXT_LENGTH)}…` : text;
}
