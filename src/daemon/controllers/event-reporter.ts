import type { Move } from '../../election/effects.ts';
import type { Acquisition } from '../../election/types.ts';
import type { NamedReport } from '../../iface/io/layer2-driver.ts';
import { CONFLICT_ADVICE } from '../../iface/layer2/address-defence.ts';
import type { DesiredAddress } from '../../iface/types.ts';
import type { Allocation, LeftAlone } from '../../ipam/types.ts';
import { MAX_NOTE_LENGTH, MAX_QUEUED_EVENTS } from '../../kube/events.ts';
import { type EventNote, isReleased, type Service, type ServiceKey } from '../../kube/types.ts';
import type { ServedClasses } from '../../lib/compat.ts';
import { itemsOverLimit } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { mapInSteps, type Steps } from '../../lib/steps.ts';
import { moveReasonText } from '../../lib/text/move-reasons.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { inOneLine, requestsOtherLb, unmanagedMessage } from '../messages/left-alone.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import { unadvertisedText } from '../status/unadvertised.ts';

/**
 * At most so many Events at once say that lbd leaves a Service alone. A second load balancer may have thousands of Services, and
 * their Events must leave room in the queue for those of lbd's own. The others follow in batches.
 */
export const LEFT_ALONE_EVENTS_MAX = MAX_QUEUED_EVENTS / 4;
export const LEFT_ALONE_PAUSE_MS = 30_000;
/** Other hosts need a moment to say that they advertise a new VIP, and an Event cannot be taken back. */
export const UNADVERTISED_AFTER_MS = 2_000;

/** Writes Events on the Services whose addresses something happened to. Does not repeat an Event while its reason holds. */
export class EventReporter {
  readonly #write: (note: EventNote) => void;
  readonly #host: string;
  readonly #refusals = new LastingEvents();
  readonly #unserved = new LastingEvents();
  readonly #leftAlone = new LastingEvents();
  readonly #unadvertised = new LastingEvents();
  /** When the Event of each VIP that nothing advertises is due. */
  #unadvertisedDue: ReadonlyMap<Ip, Instant> = new Map();
  /** When the next batch may be written; undefined while no Service waits for one. */
  #nextBatchAt: Instant | undefined;
  /** The Event of each Service that is left alone, so that a plan does not word thousands of them again. */
  readonly #notes = new WeakMap<Service, WordedNote>();
  /** Bounded by the pending moves, each of which the election reports within seconds. */
  readonly #awaitingReason = new Map<Ip, (move: Move) => void>();
  /** Bounded by the Services. */
  #allocated = new Map<
    ServiceKey,
    { readonly reference: EventNote['service']; readonly addresses: readonly Ip[] }
  >();

  constructor(write: (note: EventNote) => void, host: string) {
    this.#write = write;
    this.#host = host;
  }

  /** How many Events were left out since the start, because more arose at once than can wait. */
  get skipped(): number {
    return this.#refusals.skipped + this.#unserved.skipped;
  }

  /** Takes all refusals that hold now. */
  refused(notes: readonly EventNote[]): Steps<void> {
    const keyed = notes.values().map((note) => [`${note.service.uid} ${note.reason}`, note] as const);
    return this.#refusals.write(keyed, this.#write);
  }

  /** Takes all LoadBalancer Services that lbd leaves alone now. Returns when to call it again; undefined if all have their Event. */
  *leftAlone(all: readonly LeftAlone[], served: ServedClasses, now: Instant): Steps<Instant | undefined> {
    if (this.#nextBatchAt !== undefined && now < this.#nextBatchAt) return this.#nextBatchAt;
    const notes = yield* mapInSteps(all, (left) => this.#leftAloneNote(left, served));
    const isDone = yield* this.#leftAlone.writeSome(notes, this.#write, LEFT_ALONE_EVENTS_MAX);
    this.#nextBatchAt = isDone ? undefined : after(now, LEFT_ALONE_PAUSE_MS);
    return this.#nextBatchAt;
  }

  #leftAloneNote(left: LeftAlone, served: ServedClasses): KeyedNote {
    const { service, cause, hasPoolAddress } = left;
    const known = this.#notes.get(service);
    if (known?.served === served && known.cause === cause && known.hasPoolAddress === hasPoolAddress)
      return known.keyed;
    const { namespace, name, uid } = service;
    const words = unmanagedMessage(left, served);
    const text = `lbd ignores this Service: ${inOneLine(words)}`;
    // Half a command would do harm.
    const isTooLong = Buffer.byteLength(text) > MAX_NOTE_LENGTH;
    const note: EventNote = {
      service: { namespace, name, uid },
      type: requestsOtherLb(left) ? 'Normal' : 'Warning',
      reason: 'LeftAlone',
      action: 'Allocate',
      note: isTooLong
        ? `lbd ignores this Service, see "lbctl explain ${service.key}": ${words.reason}`
        : text,
    };
    const keyed = [uid, note] as const;
    this.#notes.set(service, { served, cause, hasPoolAddress, keyed });
    return keyed;
  }

  /** Takes all Services with an address that does not serve them now. */
  unserved(addresses: readonly UnservingAddress[]): Steps<void> {
    return this.#unserved.write(addressNotes(addresses, 'NoEligibleHost'), this.#write);
  }

  /** Takes all routed VIPs that nothing advertises now. Returns when to call it again. */
  *unadvertised(
    addresses: readonly DesiredAddress[],
    services: ReadonlyMap<ServiceKey, Service>,
    now: Instant,
  ): Steps<Instant> {
    const dueAt = (ip: Ip) => this.#unadvertisedDue.get(ip) ?? after(now, UNADVERTISED_AFTER_MS);
    this.#unadvertisedDue = new Map(addresses.map(({ ip }) => [ip, dueAt(ip)]));
    const lasting = yield* mapInSteps(
      addresses.filter(({ ip }) => dueAt(ip) <= now),
      ({ ip, services: keys }) => ({
        ip,
        note: unadvertisedText([ip]),
        services: keys.flatMap((key) => services.get(key as ServiceKey) ?? []),
      }),
    );
    yield* this.#unadvertised.write(addressNotes(lasting, 'NotAdvertised'), this.#write);
    return this.#unadvertisedDue.values().reduce((next, at) => (at > now ? earliest(next, at) : next), NEVER);
  }

  /** Takes all Services that have an address now. A Service that disappeared since the last call has released its addresses. */
  allocated(allocations: readonly Allocation[], services: ReadonlyMap<ServiceKey, Service>): void {
    for (const [key, { reference, addresses }] of this.#allocated) {
      const service = services.get(key);
      if (service?.uid === reference.uid && !isReleased(service)) continue;
      const note = `Released ${addresses.join(', ')}: the Service was deleted or is no longer of type LoadBalancer`;
      this.#write({ service: reference, type: 'Normal', reason: 'Released', action: 'Release', note });
    }
    this.#allocated = new Map();
    for (const allocation of allocations) {
      const service = allocation.kind === 'settled' ? services.get(allocation.service) : undefined;
      if (service === undefined || allocation.kind !== 'settled') continue;
      const reference = { namespace: service.namespace, name: service.name, uid: service.uid };
      this.#allocated.set(service.key, { reference, addresses: allocation.addresses });
    }
  }

  /** Another host is the allocator now, and writes these Events. */
  notAllocating(): void {
    this.#allocated.clear();
    this.#unserved.forget();
    this.#leftAlone.forget();
    this.#unadvertised.forget();
    this.#unadvertisedDue = new Map();
  }

  /**
   * Something happened to an address that `services` use. `entry` and `move` say how this host got an address that it holds now. While
   * the reason for the move is pending, the Event waits for `moved()`.
   */
  reported(
    named: NamedReport,
    services: readonly Service[],
    entry?: Acquisition,
    move?: Move | 'pending',
  ): void {
    if (move === 'pending') {
      this.#awaitingReason.set(named.report.ip, (known) => this.reported(named, services, entry, known));
      return;
    }
    const wording = wordsFor(named, this.#host, entry && { entry, move });
    if (wording === undefined) return;
    for (const { namespace, name, uid } of services)
      this.#write({ service: { namespace, name, uid }, ...wording });
  }

  moved(moves: readonly Move[]): void {
    for (const move of moves) {
      this.#awaitingReason.get(move.ip)?.(move);
      this.#awaitingReason.delete(move.ip);
    }
  }
}

type Arrival = { readonly entry: Acquisition; readonly move: Move | undefined };

/** An Event, and what it is about: it replaces an earlier one with the same key. */
type KeyedNote = readonly [key: string, note: EventNote];

type WordedNote = Omit<LeftAlone, 'service'> & { readonly served: ServedClasses; readonly keyed: KeyedNote };

/** Events about states that last. Each is written when its state begins, and when its text changes. */
class LastingEvents {
  skipped = 0;
  /** The text for each key. Bounded by the states that hold now. */
  #known = new Map<string, string>();
  /** At most MAX_QUEUED_EVENTS. After a start there may be thousands, and the queue would drop all but the last. */
  #unwritten: KeyedNote[] = [];

  /** Takes all that hold now, and writes one a step. If the caller stops early, the next call writes those that still hold. */
  *write(notes: Iterable<KeyedNote>, write: (note: EventNote) => void): Steps<void> {
    this.skipped += this.#admit(notes, MAX_QUEUED_EVENTS).size;
    yield* this.#flush(write);
  }

  /** The same, but those beyond the limit are left for the next call. Returns whether there were none. */
  *writeSome(notes: Iterable<KeyedNote>, write: (note: EventNote) => void, limit: number): Steps<boolean> {
    const deferred = this.#admit(notes, limit);
    for (const [key] of deferred) this.#known.delete(key);
    yield* this.#flush(write);
    return deferred.size === 0;
  }

  /** Returns the new Events that exceed the limit. */
  #admit(notes: Iterable<KeyedNote>, limit: number): ReadonlySet<KeyedNote> {
    const known = new Map<string, string>();
    for (const [key, note] of notes) {
      if (this.#known.get(key) !== note.note) this.#unwritten.push([key, note]);
      known.set(key, note.note);
    }
    this.#known = known;
    this.#unwritten = this.#unwritten.filter(([key, { note }]) => known.get(key) === note);
    // Within a namespace, warnings get room first, and then the newest.
    const { Warning = [], Normal = [] } = Object.groupBy(
      this.#unwritten.toReversed(),
      ([, { type }]) => type,
    );
    const excess = itemsOverLimit([...Warning, ...Normal], limit, ([, note]) => note.service.namespace);
    this.#unwritten = this.#unwritten.filter((each) => !excess.has(each));
    return excess;
  }

  *#flush(write: (note: EventNote) => void): Steps<void> {
    for (let next = this.#unwritten.shift(); next !== undefined; next = this.#unwritten.shift()) {
      write(next[1]);
      yield;
    }
  }

  forget(): void {
    this.#known = new Map();
    this.#unwritten = [];
  }
}

function* addressNotes(addresses: readonly UnservingAddress[], reason: string): Iterable<KeyedNote> {
  for (const { ip, note, services } of addresses) {
    for (const { namespace, name, uid } of services) {
      const service = { namespace, name, uid };
      yield [`${uid} ${ip}`, { service, type: 'Warning', reason, action: 'Announce', note }];
    }
  }
}

export type UnservingAddress = {
  readonly ip: Ip;
  readonly note: string;
  readonly services: readonly Service[];
};

/** The addresses of `homeless` that Services use, each with its Services. */
export function homelessOf(
  homeless: readonly { readonly ip: Ip; readonly reason: string | undefined }[],
  desired: readonly DesiredAddress[],
  services: ReadonlyMap<ServiceKey, Service>,
): readonly UnservingAddress[] {
  const reasons = new Map(homeless.map(({ ip, reason = '' }) => [ip, reason]));
  return desired.flatMap(({ ip, services: keys }) => {
    const reason = reasons.get(ip);
    if (reason === undefined) return [];
    const note = `no host announces ${ip}: ${reason}`;
    return [{ ip, note, services: keys.flatMap((key) => services.get(key as ServiceKey) ?? []) }];
  });
}

/** The same for Services without traffic on a shared address, because the address follows the endpoints of others. */
export function withoutTrafficOf(
  unserved: readonly UnservedService[],
  services: ReadonlyMap<ServiceKey, Service>,
): readonly UnservingAddress[] {
  return unserved.flatMap(({ ip, key, reason }) => {
    const service = services.get(key);
    return service === undefined
      ? []
      : [{ ip, note: `${ip} does not serve this Service: ${reason}`, services: [service] }];
  });
}

/** How this host got an address, in words, and whether a failover or a hand-over brought it. Undefined if no host had it before. */
function originOf({
  entry,
  move,
}: Arrival): { readonly text: string; readonly isDirect: boolean } | undefined {
  const why = move === undefined ? '' : `: ${moveReasonText(move)}`;
  switch (entry.kind) {
    case 'hand-over':
      return { text: `handed over by ${entry.from}${why}`, isDirect: true };
    case 'take-over':
      return { text: `after a failover from ${entry.predecessor.name}${why}`, isDirect: true };
    case 'first':
      return move && { text: `moved from ${move.from}${why}`, isDirect: false };
    case 'return':
      return undefined;
    default:
      return entry satisfies never;
  }
}

function wordsFor(
  named: NamedReport,
  host: string,
  arrival: Arrival | undefined,
): Omit<EventNote, 'service'> | undefined {
  const { report } = named;
  const where = `on ${named.interface} of ${host}`;
  const warning = (reason: string, note: string) => ({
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
        `${report.ip} is not announced: ${named.other ?? report.mac} answers for it ${where}`,
      );
    case 'rival-heard':
      return warning(
        'AddressConflict',
        `${named.other ?? report.mac} claims ${report.ip}, which is announced ${where}: ${CONFLICT_ADVICE}`,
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
        `${report.ip} was ${report.was} ${where} by ${named.by ?? 'another program'}; lbd restored it`,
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
