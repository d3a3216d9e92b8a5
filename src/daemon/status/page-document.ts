import type { AddressStatus } from '../../iface/types.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import { PROBLEM_KINDS, type ProblemCode } from '../messages/problem-codes.ts';
import { reasonOf, stateOf } from '../messages/service-reason.ts';
import { silenceWords } from '../messages/silent-vip-messages.ts';
import type { EventMemory, LatestEvent } from '../state/event-memory.ts';
import type { OwnerStatus, Problem, ServiceStatus, StatusDocument } from '../types.ts';

/** Builds the status page's data (`GET /status.json`) from the status document. Pure. */

export const PAGE_VERSION = 1;

/** A response lists at most this many rows of each kind, and counts the rest. */
export const ADDRESSES_MAX = 500;
export const HOSTS_MAX = 100;
export const PROBLEMS_MAX = 100;
export const HISTORY_MAX = 50;
/** Limit on the Services listed for one VIP. */
export const SERVICES_MAX = 5;
/** Longer texts are truncated. `lbctl` shows them in full. */
export const TEXT_MAX = 400;

/** The rows of one section of the page, and the number of further rows that match the filter. */
type Listed<Row> = { readonly rows: readonly Row[]; readonly more: number };

/** The page's data. Times are durations in milliseconds, so the browser does not depend on this host's clock. */
export type PageDocument = {
  readonly version: typeof PAGE_VERSION;
  /** The responding host. The whole document reflects its view. */
  readonly host: string;
  readonly lbd: string;
  readonly uptimeMs: number;
  /** Sorted with the most urgent problem first. */
  readonly problems: Listed<PageProblem>;
  /** The number of Services that are not announced, and of those that only have a remark, such as "no endpoint is ready". */
  readonly services: { readonly unannounced: number; readonly remarked: number };
  readonly hosts: Listed<PageHost>;
  /** The search terms that `addresses` was filtered by, if any. */
  readonly filter?: string;
  /** The VIPs, with unannounced ones first. */
  readonly addresses: Listed<PageAddress>;
  /** The BGP peers; absent without `[bgp]`. */
  readonly peers?: readonly PagePeer[];
  /** Recent VIP moves and membership changes, newest first. */
  readonly history: readonly LatestEvent[];
};

/** The log events that the page's history shows. */
const HISTORY: ReadonlySet<EventName> = new Set([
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

export type PageProblem = Problem & {
  /** A grouping key, equal for problems that differ only in their subject. The page shows each group as one entry. */
  readonly cause: string;
  /** The VIP, Service or pool that distinguishes this problem within its group, if any. */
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
  /** Absent for a Service without a VIP. */
  readonly ip?: Ip;
  readonly services: readonly string[];
  /** The number of further Services that share the VIP. */
  readonly moreServices?: number;
  readonly state: ServiceStatus['state'] | AddressStatus['state'];
  /** Absent while the VIP has no owner, and for a routed VIP, which several hosts serve. */
  readonly owner?: string;
  /** The number of other hosts that also serve this active-active VIP. */
  readonly otherSharers?: number;
  readonly isVirtual?: true;
  readonly sinceMs?: number;
  readonly heir?: string;
  readonly reason?: string;
  /** The route is withdrawn because no endpoint is ready, which is normal. */
  readonly isIdle?: true;
  /** The VIP is routed, and none of its Services is announced, idle or left to other hosts. */
  readonly isUnserved?: true;
  readonly isLeftToOthers?: true;
};

export type PagePeer = {
  readonly name: string;
  readonly state: 'idle' | 'connecting' | 'established';
  readonly sinceMs?: number;
  /** The number of routes advertised to the peer. */
  readonly routes: number;
  readonly reason?: string;
};

/** A VIP with the Services that share it, or a Service without a VIP. */
type Entry = { readonly ip: Ip | undefined; readonly services: ServiceStatus[] };

export class PageContent {
  readonly #status: StatusDocument;
  readonly #local: ReadonlyMap<Ip, AddressStatus>;
  readonly #owners: ReadonlyMap<Ip, OwnerStatus>;
  readonly #entries: readonly Entry[];
  readonly #history: readonly LatestEvent[];

  constructor(status: StatusDocument, events: Pick<EventMemory, 'latest'>) {
    this.#status = status;
    this.#history = events.latest(HISTORY, HISTORY_MAX);
    this.#local = new Map(status.addresses.map((address) => [address.ip, address]));
    this.#owners = new Map(status.election?.owners.map((owner) => [owner.ip, owner]));
    const entries = entriesOf(status.services);
    this.#entries = entries.toSorted((one, other) => urgencyOf(other) - urgencyOf(one));
  }

  /** Builds the document. A VIP is listed if its row contains all of the lower-case search `terms`. */
  document(words: readonly string[]): PageDocument {
    const { host, lbd, problems, services, bgp } = this.#status;
    const well = services.filter(isWell);
    return {
      version: PAGE_VERSION,
      host: host.name,
      lbd: lbd.version,
      uptimeMs: host.uptimeMs,
      problems: listed(withCauses(problems), PROBLEMS_MAX, (each) => each),
      services: {
        unannounced: services.length - well.length,
        remarked: well.filter(({ reason }) => reason !== undefined).length,
      },
      hosts: listed(this.#hosts(), HOSTS_MAX, (each) => each),
      ...(words.length > 0 && { filter: words.join(' ') }),
      addresses: this.#addresses(words),
      ...(bgp && { peers: bgp.peers.map(toPeer) }),
      history: this.#history.map((event) => ({ ...event, text: cut(event.text) })),
    };
  }

  #addresses(words: readonly string[]): PageDocument['addresses'] {
    if (words.length === 0) return listed(this.#entries, ADDRESSES_MAX, (entry) => this.#row(entry));
    const rows: PageAddress[] = [];
    let more = 0;
    for (const entry of this.#entries) {
      const row = this.#row(entry);
      const text = searchText(row, entry);
      if (!words.every((word) => text.includes(word))) continue;
      if (rows.length < ADDRESSES_MAX) rows.push(row);
      else more += 1;
    }
    return { rows, more };
  }

  #row(entry: Entry): PageAddress {
    const { ip, services } = entry;
    const owner = ip && this.#owners.get(ip);
    const local = ip && this.#local.get(ip);
    const troubled = services.find(({ state }) => state !== 'announced');
    const [first] = services;
    const reason =
      (troubled && reasonOf(troubled, ip)) ??
      local?.reason ??
      owner?.reason ??
      (first && reasonOf(first, ip));
    const more = services.length - SERVICES_MAX;
    const isUnserved =
      local?.kind === 'virtual' &&
      services.every((each) => !isWell(each) && stateOf(each, ip, local.state) !== 'announced');
    return {
      ...(ip && { ip }),
      services: services.slice(0, SERVICES_MAX).map(({ name }) => cut(name)),
      ...(more > 0 && { moreServices: more }),
      state: troubled === undefined ? 'announced' : stateOf(troubled, ip, local?.state),
      ...this.#whereabouts(local, owner),
      ...(reason !== undefined && { reason: cut(reason) }),
      ...(isUnserved && { isUnserved }),
      ...(troubled?.isIdle && { isIdle: true }),
      ...(troubled?.isLeftToOthers && { isLeftToOthers: true }),
    };
  }

  #whereabouts(
    local: AddressStatus | undefined,
    owner: OwnerStatus | undefined,
  ): Pick<PageAddress, 'owner' | 'otherSharers' | 'sinceMs' | 'heir' | 'isVirtual'> {
    if (owner !== undefined) {
      return {
        ...(owner.owner !== undefined && { owner: owner.owner }),
        ...(owner.otherSharers !== undefined && { otherSharers: owner.otherSharers }),
        ...(owner.sinceMs !== undefined && { sinceMs: owner.sinceMs }),
        ...(owner.heir !== undefined && { heir: owner.heir }),
      };
    }
    if (local === undefined) return {};
    const since = local.heldSinceMs === undefined ? {} : { sinceMs: Math.round(local.heldSinceMs) };
    if (local.kind === 'virtual') return { isVirtual: true, ...since };
    return local.heldSinceMs === undefined ? {} : { owner: this.#status.host.name, ...since };
  }

  /** The rows for the hosts, with dead and suspect hosts first. */
  #hosts(): readonly PageHost[] {
    const { host, lbd, kubernetes, election, addresses } = this.#status;
    const { holder, self } = kubernetes.allocator;
    if (election === undefined) {
      const held = addresses.filter(({ heldSinceMs }) => heldSinceMs !== undefined).length;
      const notes = self ? [ALLOCATES] : [];
      const { name, uptimeMs: sinceMs } = host;
      return [{ name, state: 'alive', sinceMs, addresses: held, version: lbd.version, notes }];
    }
    const hosts = election.members.map((member): PageHost => {
      const { name, state, sinceMs, version } = member;
      const silence = silenceWords(member.silence);
      const notes = [
        ...(silence === undefined ? [] : [silence]),
        ...(member.drained && member.isStopping !== true ? ['drained'] : []),
        ...(member.udpLost ? ['reachable over TCP only'] : []),
        ...(member.drift === undefined ? [] : [`configuration differs: ${member.drift}`]),
        ...(name === holder || (member.isSelf && self) ? [ALLOCATES] : []),
      ];
      return { name, state, sinceMs, addresses: member.addresses, version, notes: notes.map(cut) };
    });
    const isGone = ({ state }: PageHost): boolean => state === 'dead' || state === 'suspect';
    return [...hosts.filter(isGone), ...hosts.filter((each) => !isGone(each))];
  }
}

const ALLOCATES = 'allocator';

/** One entry for each VIP, in the order of the Services. */
function entriesOf(services: readonly ServiceStatus[]): readonly Entry[] {
  const entries = new Map<Ip | ServiceStatus, Entry>();
  for (const service of services) {
    if (service.addresses.length === 0) entries.set(service, { ip: undefined, services: [service] });
    for (const ip of service.addresses) {
      const known = entries.get(ip);
      if (known === undefined) entries.set(ip, { ip, services: [service] });
      else known.services.push(service);
    }
  }
  return [...entries.values()];
}

/** Whether the Service is announced, lacks only a ready endpoint, or is left to other hosts. */
function isWell({ state, isIdle, isLeftToOthers }: ServiceStatus): boolean {
  return state === 'announced' || isIdle === true || isLeftToOthers === true;
}

/** Sort key: unannounced VIPs come first, then VIPs with a remark. */
function urgencyOf({ services }: Entry): number {
  if (!services.every(isWell)) return 2;
  return services.some(({ reason }) => reason !== undefined) ? 1 : 0;
}

/**
 * The page groups problems that differ only in the subject that their remedy inspects, as in `lbctl explain {address}`. The
 * cause is the text with that subject masked.
 */
function withCauses(problems: readonly Problem[]): readonly PageProblem[] {
  const rows: PageProblem[] = [];
  for (const each of problems) {
    const { text, code, omitted } = each;
    const last = rows.at(-1);
    const names = groupedSubjects(each).filter((name) => text.includes(name));
    const cause = `${code ?? ''} ${cut(names.reduce((masked, name) => masked.replaceAll(name, '…'), text))}`;
    const grouping =
      omitted !== undefined && last !== undefined && last.code === code
        ? { cause: last.cause, subject: `${omitted} more` }
        : { cause, ...(names.length > 0 && { subject: names.join(' ') }) };
    rows.push({ ...each, text: cut(text), ...grouping });
  }
  return rows;
}

function groupedSubjects({ code, text, subjects = {} }: Problem): readonly string[] {
  const remedy = PROBLEM_KINDS[code as ProblemCode]?.remedy ?? '';
  const inspected = Object.entries(subjects).find(([kind]) => remedy.endsWith(`{${kind}}`))?.[1];
  // A refusal may come from the allocator's condition on the Service, which is plain text. Mask any address in it.
  const refusedIp = code === 'service-refused' ? text.split(/:? /).find((word) => parseIp(word)) : undefined;
  const address = code === 'pool-skips' ? subjects.address : refusedIp;
  return [inspected, address].filter((name) => name !== undefined);
}

/** The text that the filter searches: everything in the row, plus the Services that do not fit in it. */
function searchText(
  { ip, state, owner = '', heir = '', reason = '' }: PageAddress,
  { services }: Entry,
): string {
  const names = services.map(({ name }) => name).join('\n');
  return `${ip ?? ''}\n${names}\n${state}\n${owner}\n${heir}\n${reason}`.toLowerCase();
}

function toPeer({
  name,
  state,
  sinceMs,
  told,
  reason,
}: NonNullable<StatusDocument['bgp']>['peers'][number]): PagePeer {
  return {
    name: cut(name),
    state,
    ...(sinceMs !== undefined && { sinceMs: Math.round(sinceMs) }),
    routes: told.v4 + told.v6,
    ...(reason !== undefined && { reason: cut(reason) }),
  };
}

function listed<Item, Row>(items: readonly Item[], most: number, toRow: (item: Item) => Row): Listed<Row> {
  return { rows: items.slice(0, most).map(toRow), more: Math.max(0, items.length - most) };
}

function cut(text: string): string {
  return text.length > TEXT_MAX ? `${text.slice(0, TEXT_MAX)}…` : text;
}
