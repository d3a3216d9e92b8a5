import type { Move } from '../../election/effects.ts';
import type { Acquisition } from '../../election/types.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import { CONFLICT_ADVICE } from '../../iface/layer2/address-defence.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Allocation, IgnoredService } from '../../ipam/types.ts';
import { MAX_NOTE_LENGTH, MAX_QUEUED_EVENTS } from '../../kube/events.ts';
import {
  type EventContent,
  type EventNote,
  isReleased,
  type Service,
  type ServiceKey,
} from '../../kube/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { itemsOverLimit } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { changesBetween } from '../../lib/reuse/list-changes.ts';
import { mapInSteps, type Steps } from '../../lib/steps.ts';
import { moveReasonText } from '../../lib/text/move-reasons.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { inOneLine, requestsOtherLb, unmanagedMessage } from '../messages/left-alone.ts';
import { problem } from '../messages/problems/problem.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import type { UnmatchedPreference } from '../status/selector-problems.ts';
import { unadvertisedText } from '../status/unadvertised.ts';

/**
 * The most Events per batch about Services that lbd ignores (reason `LeftAlone`). A second load balancer may have thousands of
 * Services. Their Events must leave room in the queue for those about lbd's own Services.
 */
export const MAX_UNMANAGED_EVENTS = MAX_QUEUED_EVENTS / 4;
export const UNMANAGED_BATCH_MS = 30_000;
/** Delay before a `NotAdvertised` Event: other hosts need a moment to report that they advertise a new VIP. */
export const UNADVERTISED_AFTER_MS = 2_000;

/** Emits Kubernetes Events on Services about their VIPs. An Event is not repeated while its cause lasts. */
export class EventReporter {
  readonly #emit: (note: EventNote) => void;
  readonly #hostName: string;
  readonly #refusalEvents = new EventDeduplicator();
  readonly #unservedEvents = new EventDeduplicator();
  readonly #unmanagedEvents = new EventDeduplicator();
  readonly #unadvertisedEvents = new EventDeduplicator();
  readonly #preferenceEvents = new EventDeduplicator();
  #unadvertisedDue: ReadonlyMap<Ip, Instant> = new Map();
  /** When the next batch of Events about unmanaged Services may be sent; undefined if none is pending. */
  #nextBatchAt: Instant | undefined;
  /** Caches the Event of each unmanaged Service, so that thousands are not formatted again in every reconciliation. */
  readonly #unmanagedEventCache = new WeakMap<Service, CachedNote>();
  /** Callbacks that emit a VIP's Event once the election reports why the VIP moved. That takes only seconds, which bounds the map. */
  readonly #awaitingMoveReason = new Map<Ip, (move: Move) => void>();
  /** Each Service's last known VIPs, so that the `Released` Event of a deleted Service can name them. */
  readonly #vipsByService = new Map<
    ServiceKey,
    { readonly reference: EventNote['service']; readonly addresses: readonly Ip[] }
  >();
  /** The allocations from which `#vipsByService` was built. */
  #allocations: readonly Allocation[] = [];

  constructor(write: (note: EventNote) => void, host: string) {
    this.#emit = write;
    this.#hostName = host;
  }

  get droppedEventCount(): number {
    return this.#refusalEvents.droppedEventCount + this.#unservedEvents.droppedEventCount;
  }

  /** Given all current allocation warnings, emits an Event for each new one. */
  emitRefusals(notes: readonly EventNote[]): Steps<void> {
    const keyed = notes.values().map((note) => [`${note.service.uid} ${note.reason}`, note] as const);
    return this.#refusalEvents.write(keyed, this.#emit);
  }

  /** Emits a batch of Events for the LoadBalancer Services that lbd ignores. Returns when the next batch is due, if there is one. */
  *emitUnmanaged(
    all: readonly IgnoredService[],
    served: ServedClasses,
    now: Instant,
  ): Steps<Instant | undefined> {
    if (this.#nextBatchAt !== undefined && now < this.#nextBatchAt) return this.#nextBatchAt;
    const notes = yield* mapInSteps(all, (ignored) => this.#unmanagedNote(ignored, served));
    const isDone = yield* this.#unmanagedEvents.writeSome(notes, this.#emit, MAX_UNMANAGED_EVENTS);
    this.#nextBatchAt = isDone ? undefined : after(now, UNMANAGED_BATCH_MS);
    return this.#nextBatchAt;
  }

  #unmanagedNote(ignored: IgnoredService, served: ServedClasses): KeyedNote {
    const { service, cause, hasPoolAddress } = ignored;
    const cached = this.#unmanagedEventCache.get(service);
    if (cached?.served === served && cached.cause === cause && cached.hasPoolAddress === hasPoolAddress)
      return cached.keyed;
    const { namespace, name, uid } = service;
    const advice = unmanagedMessage(ignored, served);
    const text = `lbd ignores this Service: ${inOneLine(advice)}`;
    // Leave out the advice if the Event's text would be truncated. Half a shell command could do harm.
    const isTooLong = Buffer.byteLength(text) > MAX_NOTE_LENGTH;
    const note: EventNote = {
      service: { namespace, name, uid },
      type: requestsOtherLb(ignored) ? 'Normal' : 'Warning',
      reason: 'LeftAlone',
      action: 'Allocate',
      note: isTooLong
        ? `lbd ignores this Service, see "lbctl explain ${service.key}": ${advice.reason}`
        : text,
    };
    const keyed = [uid, note] as const;
    this.#unmanagedEventCache.set(service, { served, cause, hasPoolAddress, keyed });
    return keyed;
  }

  /** Emits a `NoEligibleHost` Event for each VIP that has newly stopped serving its Services. Pass all unserved VIPs. */
  emitUnserved(addresses: readonly UnservedVip[]): Steps<void> {
    return this.#unservedEvents.write(addressNotes(addresses, 'NoEligibleHost'), this.#emit);
  }

  /** Given all Services that prefer nodes that do not exist, emits an `AnnotationIgnored` Event for each new one. */
  *emitUnmatchedPreferences(all: readonly UnmatchedPreference[]): Steps<void> {
    const notes = yield* mapInSteps(all, ({ service: { namespace, name, uid }, args }): KeyedNote => {
      const { text } = problem('node-selector', args);
      const service = { namespace, name, uid };
      return [uid, { service, type: 'Warning', reason: 'AnnotationIgnored', action: 'Announce', note: text }];
    });
    yield* this.#preferenceEvents.write(notes, this.#emit);
  }

  /** Emits the due `NotAdvertised` Events for routed VIPs that no host advertises. Returns when the next Event is due. */
  *emitUnadvertised(
    addresses: readonly DesiredAddress[],
    services: ReadonlyMap<ServiceKey, Service>,
    now: Instant,
  ): Steps<Instant> {
    const dueAt = (ip: Ip) => this.#unadvertisedDue.get(ip) ?? after(now, UNADVERTISED_AFTER_MS);
    this.#unadvertisedDue = new Map(addresses.map(({ ip }) => [ip, dueAt(ip)]));
    const overdueVips = yield* mapInSteps(
      addresses.filter(({ ip }) => dueAt(ip) <= now),
      ({ ip, services: keys }) => ({
        ip,
        note: unadvertisedText([ip]),
        services: keys.flatMap((key) => services.get(key as ServiceKey) ?? []),
      }),
    );
    yield* this.#unadvertisedEvents.write(addressNotes(overdueVips, 'NotAdvertised'), this.#emit);
    return this.#unadvertisedDue.values().reduce((next, at) => (at > now ? earliest(next, at) : next), NEVER);
  }

  /** Given all allocations, emits a `Released` Event for each Service that has disappeared since the last call. */
  emitReleases(allocations: readonly Allocation[], services: ReadonlyMap<ServiceKey, Service>): void {
    // A Service that has disappeared also loses its allocation, at the latest in the next reconciliation.
    const { added, removed } = changesBetween(this.#allocations, allocations);
    this.#allocations = allocations;
    for (const { service: key } of removed) {
      const [known, service] = [this.#vipsByService.get(key), services.get(key)];
      this.#vipsByService.delete(key);
      if (known === undefined || (service?.uid === known.reference.uid && !isReleased(service))) continue;
      const note = `Released ${known.addresses.join(', ')}: the Service was deleted or is no longer of type LoadBalancer`;
      this.#emit({ service: known.reference, type: 'Normal', reason: 'Released', action: 'Release', note });
    }
    for (const allocation of added) {
      const service = services.get(allocation.service);
      if (service === undefined || allocation.kind !== 'settled') continue;
      const reference = { namespace: service.namespace, name: service.name, uid: service.uid };
      this.#vipsByService.set(service.key, { reference, addresses: allocation.addresses });
    }
  }

  /** Forgets which Events were emitted. Called while another host is the allocator, because that host emits them. */
  resetAllocatorState(): void {
    this.#vipsByService.clear();
    this.#allocations = [];
    this.#unservedEvents.forget();
    this.#unmanagedEvents.forget();
    this.#unadvertisedEvents.forget();
    this.#preferenceEvents.forget();
    this.#unadvertisedDue = new Map();
  }

  /**
   * Emits an Event on `services` when their layer 2 VIP was announced, lost or found in conflict. If `move` is `pending`, the Event
   * waits until the election reports why the VIP moved to this host.
   */
  emitVipReport(
    vipReport: NamedReport,
    services: readonly Service[],
    entry?: Acquisition,
    move?: Move | 'pending',
  ): void {
    if (move === 'pending') {
      this.#awaitingMoveReason.set(vipReport.report.ip, (knownMove) =>
        this.emitVipReport(vipReport, services, entry, knownMove),
      );
      return;
    }
    const content = eventFor(vipReport, this.#hostName, entry && { entry, move });
    if (content === undefined) return;
    for (const { namespace, name, uid } of services)
      this.#emit({ service: { namespace, name, uid }, ...content });
  }

  moved(moves: readonly Move[]): void {
    for (const move of moves) {
      this.#awaitingMoveReason.get(move.ip)?.(move);
      this.#awaitingMoveReason.delete(move.ip);
    }
  }
}

type WarningReason = Extract<EventNote, { type: 'Warning' }>['reason'];

type Arrival = { readonly entry: Acquisition; readonly move: Move | undefined };

/** An Event, with a key that identifies what it is about. It replaces an earlier Event with the same key. */
type KeyedNote = readonly [key: string, note: EventNote];

type CachedNote = Omit<IgnoredService, 'service'> & {
  readonly served: ServedClasses;
  readonly keyed: KeyedNote;
};

/** Deduplicates Events about lasting problems: emits one when a problem begins, and again only when its text changes. */
class EventDeduplicator {
  droppedEventCount = 0;
  /** The text of the last Event for each key. Bounded by the problems that currently exist. */
  #lastTextByKey = new Map<string, string>();
  /** Events that wait to be emitted. Capped at the size of the Event queue, which would drop the older ones anyway. */
  #pendingEvents: KeyedNote[] = [];

  /** Emits an Event for each problem that is new, one per step. `notes` lists all current problems. Unsent Events stay queued. */
  *write(notes: Iterable<KeyedNote>, write: (note: EventNote) => void): Steps<void> {
    this.droppedEventCount += this.#enqueueNew(notes, MAX_QUEUED_EVENTS).size;
    yield* this.#flush(write);
  }

  /** Emits at most `limit` new Events, and defers the rest to the next call. Returns true if none were deferred. */
  *writeSome(notes: Iterable<KeyedNote>, write: (note: EventNote) => void, limit: number): Steps<boolean> {
    const deferred = this.#enqueueNew(notes, limit);
    for (const [key] of deferred) this.#lastTextByKey.delete(key);
    yield* this.#flush(write);
    return deferred.size === 0;
  }

  /** Queues the new Events, and returns those that exceed `limit`. */
  #enqueueNew(notes: Iterable<KeyedNote>, limit: number): ReadonlySet<KeyedNote> {
    const texts = new Map<string, string>();
    for (const [key, note] of notes) {
      if (this.#lastTextByKey.get(key) !== note.note) this.#pendingEvents.push([key, note]);
      texts.set(key, note.note);
    }
    this.#lastTextByKey = texts;
    this.#pendingEvents = this.#pendingEvents.filter(([key, { note }]) => texts.get(key) === note);
    // Choose which Events to drop above the limit. Within a namespace, keep warnings first, and then the newest.
    const { Warning = [], Normal = [] } = Object.groupBy(
      this.#pendingEvents.toReversed(),
      ([, { type }]) => type,
    );
    const excess = itemsOverLimit([...Warning, ...Normal], limit, ([, note]) => note.service.namespace);
    this.#pendingEvents = this.#pendingEvents.filter((each) => !excess.has(each));
    return excess;
  }

  *#flush(write: (note: EventNote) => void): Steps<void> {
    for (let next = this.#pendingEvents.shift(); next !== undefined; next = this.#pendingEvents.shift()) {
      write(next[1]);
      yield;
    }
  }

  forget(): void {
    this.#lastTextByKey = new Map();
    this.#pendingEvents = [];
  }
}

function* addressNotes(addresses: readonly UnservedVip[], reason: WarningReason): Iterable<KeyedNote> {
  for (const { ip, note, services } of addresses) {
    for (const { namespace, name, uid } of services) {
      const service = { namespace, name, uid };
      yield [`${uid} ${ip}`, { service, type: 'Warning', reason, action: 'Announce', note }];
    }
  }
}

export type UnservedVip = { readonly ip: Ip; readonly note: string; readonly services: readonly Service[] };

/** Builds the Event text for each Service VIP that has no eligible host. */
export function unplacedVipNotes(
  unplaced: readonly { readonly ip: Ip; readonly reason: string | undefined }[],
  desired: readonly DesiredAddress[],
  services: ReadonlyMap<ServiceKey, Service>,
): readonly UnservedVip[] {
  if (unplaced.length === 0) return [];
  const reasons = new Map(unplaced.map(({ ip, reason = '' }) => [ip, reason]));
  return desired.flatMap(({ ip, services: keys }) => {
    const reason = reasons.get(ip);
    if (reason === undefined) return [];
    const note = `no host announces ${ip}: ${reason}`;
    return [{ ip, note, services: keys.flatMap((key) => services.get(key as ServiceKey) ?? []) }];
  });
}

/** Builds the Event text for each Service that gets no traffic, because its shared VIP is on a host without its endpoints. */
export function noTrafficNotes(
  unserved: readonly UnservedService[],
  services: ReadonlyMap<ServiceKey, Service>,
): readonly UnservedVip[] {
  return unserved.flatMap(({ ip, key, reason }) => {
    const service = services.get(key);
    return service === undefined
      ? []
      : [{ ip, note: `${ip} does not serve this Service: ${reason}`, services: [service] }];
  });
}

/** Describes a VIP's previous owner and why the VIP moved here; undefined if it had none. `isDirect`: by failover or hand-over. */
function originOf({
  entry,
  move,
}: Arrival): { readonly text: string; readonly isDirect: boolean } | undefined {
  const why = move === undefined ? '' : `: ${moveReasonText(move)}`;
  switch (entry.kind) {
    case 'hand-over':
      return { text: `handed over by ${entry.from}${why}`, isDirect: true };
    case 'take-over':
      return { text: `after a failover from ${entry.previousOwner.name}${why}`, isDirect: true };
    case 'first':
      return move && { text: `moved from ${move.from}${why}`, isDirect: false };
    case 'return':
      return undefined;
    default:
      return entry satisfies never;
  }
}

function eventFor(
  vipReport: NamedReport,
  host: string,
  arrival: Arrival | undefined,
): EventContent<'Service'> | undefined {
  const { report } = vipReport;
  const where = vipReport.interface === undefined ? `on ${host}` : `on ${vipReport.interface} of ${host}`;
  const warning = (reason: WarningReason, note: string) => ({
    type: 'Warning' as const,
    reason,
    action: 'Announce',
    note,
  });
  switch (report.kind) {
    case 'held': {
      if (report.how === 'adopted') return undefined;
      const origin = arrival && originOf(arrival);
      const note = `Announced ${report.ip} ${where}${origin === undefined ? '' : `, ${origin.text}`}`;
      const reason = origin?.isDirect === true ? 'OwnershipChanged' : 'Announced';
      return { type: 'Normal', reason, action: 'Announce', note };
    }
    case 'waiting':
      return warning('NotAnnounced', `${report.ip} is not announced by ${host}: ${report.reason}`);
    case 'conflict':
      return warning(
        'AddressConflict',
        `${report.ip} is not announced: ${vipReport.other ?? report.mac} answers for it ${where}`,
      );
    case 'rival-heard':
      return warning(
        'AddressConflict',
        `${vipReport.other ?? report.mac} also uses ${report.ip}, which is announced ${where}: ${CONFLICT_ADVICE}`,
      );
    case 'add-failed':
      return warning('NotAnnounced', `${report.ip} could not be added ${where}: ${report.reason}`);
    case 'lost':
      return warning(
        'AddressLost',
        `${report.ip} ${where} expired before it was renewed; lbd probes it and adds it again`,
      );
    case 'repaired':
      return warning(
        'AddressRepaired',
        `${report.ip} was ${report.was} ${where} by ${vipReport.by ?? 'another program'}; lbd restored it`,
      );
    case 'still-served':
    case 'renew-failed':
    case 'remove-failed':
    case 'dropped':
      return undefined;
    default:
      return report satisfies never;
  }
}
