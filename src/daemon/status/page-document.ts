import type { AddressStatus } from '../../iface/types.ts';
import { type Ip, parseIp } from '../../lib/ip.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import { PROBLEM_KINDS, type ProblemCode } from '../messages/problem-codes.ts';
import { reasonOf, stateOf } from '../messages/service-reason.ts';
import { silenceWords } from '../messages/silent-vip-messages.ts';
import type { EventMemory, LatestEvent } from '../state/event-memory.ts';
import type { OwnerStatus, Problem, ServiceStatus, StatusDocument } from '../types.ts';

/** `GET /status.json`: what the status page shows, from the status document. Pure. */

export const PAGE_VERSION = 1;

/** An answer lists at most this many of each, and counts the rest. */
export const ADDRESSES_MAX = 500;
export const HOSTS_MAX = 100;
export const PROBLEMS_MAX = 100;
export const HISTORY_MAX = 50;
/** Services listed for one address. */
export const SERVICES_MAX = 5;
/** Longer texts are cut. `lbctl` has all of them. */
export const TEXT_MAX = 400;

/** What one part of the page lists, and how many more there are that match the filter. */
type Listed<Row> = { readonly rows: readonly Row[]; readonly more: number };

/** Durations are in milliseconds, so that a reader does not need this host's clock. */
export type PageDocument = {
  readonly version: typeof PAGE_VERSION;
  /** The host that answers. All of the document is as this host sees it. */
  readonly host: string;
  readonly lbd: string;
  readonly uptimeMs: number;
  /** Most urgent first. */
  readonly problems: Listed<PageProblem>;
  /** How many Services are not announced, and how many only have a remark, such as that no endpoint is ready. */
  readonly services: { readonly unannounced: number; readonly remarked: number };
  readonly hosts: Listed<PageHost>;
  /** The words that the addresses were searched for; absent: none. */
  readonly filter?: string;
  /** Those that are not announced first. */
  readonly addresses: Listed<PageAddress>;
  /** Absent without `[bgp]`. */
  readonly peers?: readonly PagePeer[];
  /** The last moves of addresses, and what happened to hosts; the newest first. */
  readonly history: readonly LatestEvent[];
};

/** The events of the history. */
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
  /** Equal for problems that differ only in their subject. The page shows them as one. */
  readonly cause: string;
  /** The address, Service or host that the problem is about; absent when there is no such name. */
  readonly subject?: string;
};

export type PageHost = {
  readonly name: string;
  readonly state: 'alive' | 'suspect' | 'dead' | 'left';
  readonly sinceMs: number;
  /** How many addresses it owns, or has when it is alone. */
  readonly addresses: number;
  readonly version: string;
  /** Remarks, such as `drained`, or why the host counts as gone. */
  readonly notes: readonly string[];
};

export type PageAddress = {
  /** Absent when a Service has none. */
  readonly ip?: Ip;
  readonly services: readonly string[];
  /** How many more Services share it. */
  readonly moreServices?: number;
  readonly state: ServiceStatus['state'] | AddressStatus['state'];
  /** Absent while there is none, and for a virtual address, which several hosts have. */
  readonly owner?: string;
  /** How many other hosts serve its connections, too. */
  readonly otherSharers?: number;
  readonly isVirtual?: true;
  readonly sinceMs?: number;
  readonly heir?: string;
  readonly reason?: string;
  /** As in `ServiceStatus`: this state is normal. */
  readonly isIdle?: true;
  /** It is virtual, and none of its Services is announced, idle or left to other hosts. */
  readonly isUnserved?: true;
  readonly isLeftToOthers?: true;
};

export type PagePeer = {
  readonly name: string;
  readonly state: 'idle' | 'connecting' | 'established';
  readonly sinceMs?: number;
  /** How many routes it was told. */
  readonly routes: number;
  readonly reason?: string;
};

/** An address with the Services that share it, or a Service without an address. */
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

  /** `words` are in lower case. An address is listed when each of them is in its row. */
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

  /** Those that need attention first. */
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

/** One entry for each address, in the order of the Services. */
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

/** It is announced, or would be if it had an endpoint, or only other hosts know. */
function isWell({ state, isIdle, isLeftToOthers }: ServiceStatus): boolean {
  return state === 'announced' || isIdle === true || isLeftToOthers === true;
}

/** Those that are not announced come first, then those with a remark. */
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

/** What a filter looks at: all that the row shows, and the Services that it has no room for. */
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
