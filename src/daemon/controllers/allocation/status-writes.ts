import type { EventNote, Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant, NEVER } from '../../../lib/time.ts';
import { OTHER_CONTROLLER_REMEDY, type UnwrittenStatus } from '../../messages/unwritten-status.ts';
import type { StatusWrite } from '../../plan/allocation-plan.ts';
import { StatusRestores } from './status-restores.ts';

/**
 * Carries out the allocator's decisions: writes the statuses of Services, one write per Service at a time, and reports the
 * outcome.
 *
 *   (none) ──write──► writing ──written, or stale, or Service gone──► answered, until the object changes
 *                        ├──failed──► waiting ──pause over, or the API server answers again──► due ──write──► writing
 *                        └──failed, and the API server said when to try again──► told ──then──► due
 *
 * An attempt belongs to one version of one Service. While lbd knows no newer version, the addresses that the attempt gives
 * are reserved (`reserve()`), and those that it takes away are not free yet: the API server may have accepted the write even
 * if its answer got lost or the watch has not brought it. A newer version shows the outcome, because each write requires the
 * version for which it was decided. `StatusRestores` sets the pace at which lbd writes back a status that another controller
 * changed.
 */

const RETRY_FIRST_MS = 500;
const RETRY_LAST_MS = 30_000;
const FAILURES_BEFORE_EVENT = 2;
/** Ignore a longer `Retry-After` of the API server. */
const RETRY_AFTER_MAX_MS = 300_000;
/** After `stale` or `gone`, the watch normally brings the newer version much sooner. If not, write again after this time. */
const RECHECK_MS = 5_000;

/** A machine that answers for an address this soon after the status was written keeps it, and the Service gets another one. */
const NEW_MS = 250;
/** Plans may replace such an address up to and including the first plan after this time. Then the Service keeps it. */
const REPLACE_MS = 5_000;

export type WriteOutcome =
  | { readonly kind: 'written' }
  | { readonly kind: 'stale' }
  | { readonly kind: 'gone' }
  /** `retryAfterMs`: the `Retry-After` of the API server, if it sent one. */
  | { readonly kind: 'failed'; readonly message: string; readonly retryAfterMs: number | undefined };

type Failed = Extract<WriteOutcome, { kind: 'failed' }>;

export type AllocatorOptions = {
  readonly writeStatus: (write: StatusWrite) => Promise<WriteOutcome>;
  readonly event: (note: EventNote) => void;
  readonly logger: Logger;
  readonly now: () => Instant;
  /** Services get these addresses by a write that is on its way. */
  readonly onGiven: (ips: readonly Ip[]) => void;
  /** A write failed or can be tried again: make a new plan. */
  readonly onChange: () => void;
};

type Attempt = {
  readonly state: 'writing' | 'waiting' | 'told' | 'due' | 'answered';
  readonly write: StatusWrite;
  readonly failures: number;
  readonly timer: NodeJS.Timeout | undefined;
  /** Why the last write failed. */
  readonly error: string | undefined;
};

/**
 * New addresses of a Service. A machine that answers for one of them keeps it until `until`, and as long as lbd knows no newer
 * version of the Service than the one to which it gave them.
 */
type Gift = {
  readonly uid: string;
  readonly addresses: readonly Ip[];
  readonly until: Instant;
  /** Those for which a machine answered before `until`, while the next plan had to wait. */
  readonly taken?: { readonly ips: readonly Ip[]; readonly until: Instant };
};

type Reservation = { readonly base: Service; readonly write: StatusWrite; readonly service: Service };

export class StatusWrites {
  readonly #options: AllocatorOptions;
  /** Bounded by the Services: an attempt goes when its Service goes. */
  readonly #attempts = new Map<ServiceKey, Attempt>();
  /** Services whose version changed while a write was under way. After its answer, one more plan has to end the attempt. */
  readonly #overtaken = new Set<ServiceKey>();
  /** Services whose pause ended early because the API server answered again: once until a write succeeds. */
  readonly #hurried = new Set<ServiceKey>();
  readonly #reservations = new Map<ServiceKey, Reservation>();
  readonly #restores: StatusRestores;
  /** Bounded by the Services. */
  readonly #gifts = new Map<ServiceKey, Gift>();

  constructor(options: AllocatorOptions) {
    this.#options = options;
    this.#restores = new StatusRestores(options.onChange);
  }

  /** The Services as they will be when the writes under way succeed. Returns the same objects as long as nothing changes. */
  reserve(services: ReadonlyMap<ServiceKey, Service>): Iterable<Service> {
    return this.#attempts.size === 0 ? services.values() : this.#withReservations(services);
  }

  /** Whether lbd has written a status for this version of the Service, or may have. */
  isReserved(service: Service): boolean {
    return this.#attemptOn(service) !== undefined;
  }

  /** Whether this host gave the address to the Service a moment ago, so that hardly anybody knows it yet. */
  isNew(service: Service, ip: Ip): boolean {
    const gift = this.#gifts.get(service.key);
    if (gift?.uid !== service.uid || !gift.addresses.includes(ip)) return false;
    return (
      this.#options.now() <= gift.until || gift.taken?.ips.includes(ip) === true || this.isReserved(service)
    );
  }

  /** Notes which new addresses are taken: they stay new for at least REPLACE_MS. Returns whether it found another one. */
  noteTaken(isTaken: (ip: Ip) => boolean): boolean {
    const now = this.#options.now();
    let isNews = false;
    for (const [key, gift] of this.#gifts) {
      const known = gift.taken?.ips ?? [];
      const found = now > gift.until ? [] : gift.addresses.filter((ip) => !known.includes(ip) && isTaken(ip));
      if (found.length === 0) continue;
      this.#gifts.set(key, { ...gift, taken: { ips: [...known, ...found], until: after(now, REPLACE_MS) } });
      isNews = true;
    }
    return isNews;
  }

  /** Whether a write for the Service is under way or waits: it needs the newest version of the Service. */
  isBusyWith(key: ServiceKey): boolean {
    return this.#attempts.has(key);
  }

  *#withReservations(services: ReadonlyMap<ServiceKey, Service>): Iterable<Service> {
    for (const service of services.values()) {
      const attempt = this.#attemptOn(service);
      yield attempt === undefined ? service : this.#reserved(service, attempt.write);
    }
  }

  /**
   * Starts new writes, retries those whose pause is over, and forgets attempts for Services that are gone. A host that may
   * not allocate forgets all attempts, because another host decides now. Returns whether requests are about to leave.
   */
  carryOut(
    writes: readonly StatusWrite[],
    services: ReadonlyMap<ServiceKey, Service>,
    mayAllocate: boolean,
  ): boolean {
    let isWriting = false;
    const given: Ip[] = [];
    const write = (each: StatusWrite, failures: number) => {
      isWriting = true;
      void this.#write(each, failures);
    };
    const wanted = new Map(writes.map((write) => [write.service.key, this.#asRestore(write)]));
    const now = this.#options.now();
    for (const [key, { uid, until, taken }] of this.#gifts) {
      const isOver = until < now && (taken === undefined || taken.until < now) && !this.#attempts.has(key);
      if (isOver || services.get(key)?.uid !== uid) this.#gifts.delete(key);
    }
    for (const [key, attempt] of this.#attempts) {
      const service = services.get(key);
      if (attempt.state === 'writing') {
        // If the watch shows no further change after the answer, nothing else asks for a plan.
        if (service?.resourceVersion !== attempt.write.service.resourceVersion) this.#overtaken.add(key);
        continue;
      }
      if (!mayAllocate || service?.uid !== attempt.write.service.uid) this.#forget(key);
      else if (this.#attemptOn(service) !== undefined) {
        // The reservation makes the plan see this write as done. So the plan lists it only if it decided otherwise since.
        if (attempt.state === 'due') write(wanted.get(key) ?? attempt.write, attempt.failures);
      } else if (attempt.state === 'answered' || !wanted.has(key)) this.#forget(key);
    }
    for (const [key, each] of wanted) {
      const attempt = this.#attempts.get(key);
      if (attempt !== undefined && attempt.state !== 'due') continue;
      if (each.isRestored) {
        if (!this.#restores.isDue(each.service)) continue;
        this.#restores.begin(each.service);
      }
      write(each, attempt?.failures ?? 0);
      given.push(...this.#give(each));
    }
    if (given.length > 0) this.#options.onGiven(given);
    return isWriting;
  }

  /** Another controller may write its status back before any plan has seen lbd's, so that no host remembers the addresses. */
  #asRestore(write: StatusWrite): StatusWrite {
    return isReplacement(write) && this.#restores.isContested(write.service)
      ? { ...write, isRestored: true }
      : write;
  }

  /** The addresses that the Service gets by this write and did not have before. */
  #give({ service, addresses, isRestored }: StatusWrite): readonly Ip[] {
    if (isRestored) return [];
    const added = addresses.filter((ip) => service.ingress.every((entry) => entry.ip !== ip));
    if (added.length === 0) return added;
    // An address that this write replaces stays new: the Service must not go back to it if a machine has answered for it.
    const replaced = this.#gifts.get(service.key)?.addresses.filter((ip) => !addresses.includes(ip)) ?? [];
    this.#gifts.set(service.key, { uid: service.uid, addresses: [...replaced, ...added], until: NEVER });
    return added;
  }

  /** The API server answers again: ends the first pause after failures, unless it asked for that pause. */
  serverRecovered(): void {
    const waiting = [...this.#attempts].filter(
      ([key, { state }]) => state === 'waiting' && !this.#hurried.has(key),
    );
    for (const [key, attempt] of waiting) {
      this.#hurried.add(key);
      clearTimeout(attempt.timer);
      this.#attempts.set(key, { ...attempt, state: 'due', timer: undefined });
    }
    if (waiting.length > 0) this.#options.onChange();
  }

  /** Statuses that lbd could not write and tries again. */
  failures(): readonly UnwrittenStatus[] {
    return [...this.#attempts].flatMap(([service, { error }]) => {
      return error === undefined ? [] : [{ service, error }];
    });
  }

  /** The errors of `failures()` by Service. */
  errors(): ReadonlyMap<string, string> {
    return new Map(this.failures().map(({ service, error }) => [service, error]));
  }

  /** Services whose status another controller changed lately. */
  overwritten(): readonly ServiceKey[] {
    return this.#restores.services();
  }

  close(): void {
    this.#restores.close();
    for (const key of [...this.#attempts.keys()]) this.#forget(key);
  }

  #attemptOn({ key, uid, resourceVersion }: Service): Attempt | undefined {
    const attempt = this.#attempts.get(key);
    if (attempt?.write.service.uid !== uid) return undefined;
    return attempt.write.service.resourceVersion === resourceVersion ? attempt : undefined;
  }

  #reserved(base: Service, write: StatusWrite): Service {
    const known = this.#reservations.get(base.key);
    if (known?.base === base && known.write === write) return known.service;
    // Addresses that this write removes are not free until the API server confirms it.
    const written = write.addresses.map((ip) => ({ ip, hostname: undefined, ipMode: 'VIP' }));
    const ingress = [...written, ...base.ingress.filter(({ ip }) => !write.addresses.includes(ip as Ip))];
    const service = { ...base, ingress };
    this.#reservations.set(base.key, { base, write, service });
    return service;
  }

  async #write(write: StatusWrite, failures: number): Promise<void> {
    const { service } = write;
    const error = this.#attempts.get(service.key)?.error;
    this.#attempts.set(service.key, { state: 'writing', write, failures, timer: undefined, error });
    const outcome = await this.#options.writeStatus(write);
    const gift = this.#gifts.get(service.key);
    // A write that failed may be in the status all the same, and others may know the address long before this host does.
    const newMs = outcome.kind === 'written' ? NEW_MS : 0;
    if (gift !== undefined)
      this.#gifts.set(service.key, { ...gift, until: after(this.#options.now(), newMs) });
    if (this.#attempts.get(service.key)?.write !== write) return;
    if (outcome.kind === 'failed') this.#retryLater(write, failures + 1, outcome);
    else this.#answered(write, outcome);
    if (outcome.kind === 'written') this.#hurried.delete(service.key);
    if (outcome.kind === 'written' && isReplacement(write)) this.#restores.replaced(service);
    // After a successful write the store has the new status and reports the change itself.
    const wasOvertaken = this.#overtaken.delete(service.key);
    if (outcome.kind === 'written') this.#reportWrite(write);
    if (outcome.kind !== 'written' || wasOvertaken) this.#options.onChange();
  }

  #retryLater(write: StatusWrite, failures: number, outcome: Failed): void {
    const { key } = write.service;
    const ownPauseMs = exponentialBackoffMs(failures, RETRY_FIRST_MS, RETRY_LAST_MS);
    const pauseMs = Math.max(ownPauseMs, Math.min(outcome.retryAfterMs ?? 0, RETRY_AFTER_MAX_MS));
    const fields = { service: key, addresses: write.addresses, error: outcome.message, pauseMs };
    this.#options.logger.warn(fields, 'status.write-failed');
    const timer = this.#dueAfter(pauseMs, write, failures, outcome.message);
    const state = outcome.retryAfterMs === undefined ? 'waiting' : 'told';
    this.#attempts.set(key, { state, write, failures, timer, error: outcome.message });
    // No Event for the first failure: the next try often succeeds.
    if (failures === FAILURES_BEFORE_EVENT) this.#reportFailure(write, outcome.message);
  }

  #reportFailure({ service, addresses }: StatusWrite, error: string): void {
    const what = addresses.length === 0 ? 'clear its status' : `write ${addresses.join(', ')} to its status`;
    this.#options.event({
      service: { namespace: service.namespace, name: service.name, uid: service.uid },
      type: 'Warning',
      reason: 'AllocationFailed',
      action: 'Allocate',
      note: `Cannot ${what}: ${error}`,
    });
  }

  #answered(write: StatusWrite, outcome: Exclude<WriteOutcome, Failed>): void {
    const timer = outcome.kind === 'written' ? undefined : this.#dueAfter(RECHECK_MS, write, 0, undefined);
    this.#attempts.set(write.service.key, {
      state: 'answered',
      write,
      failures: 0,
      timer,
      error: undefined,
    });
  }

  #dueAfter(
    pauseMs: number,
    write: StatusWrite,
    failures: number,
    error: string | undefined,
  ): NodeJS.Timeout {
    return setTimeout(() => {
      this.#attempts.set(write.service.key, { state: 'due', write, failures, timer: undefined, error });
      this.#options.onChange();
    }, pauseMs);
  }

  #forget(key: ServiceKey): void {
    clearTimeout(this.#attempts.get(key)?.timer);
    this.#attempts.delete(key);
    this.#reservations.delete(key);
    this.#overtaken.delete(key);
    this.#hurried.delete(key);
  }

  #reportWrite(write: StatusWrite): void {
    const { service, addresses, kind, pool } = write;
    const before = service.ingress.flatMap(({ ip }) => (ip === undefined ? [] : [ip]));
    const fields = { service: service.key, addresses, before, pool };
    if (write.isRestored) {
      this.#options.logger.warn({ ...fields, manager: service.ingressManager }, 'service.restored');
      this.#options.event(overwrittenEvent(service, addresses, before));
      return;
    }
    this.#options.logger.info(fields, kind === 'assign' ? 'service.allocated' : 'service.released');
    const from = pool === undefined ? '' : ` from pool "${pool}"`;
    this.#options.event({
      service: { namespace: service.namespace, name: service.name, uid: service.uid },
      type: 'Normal',
      reason: kind === 'assign' ? 'Allocated' : 'Released',
      action: kind === 'assign' ? 'Allocate' : 'Release',
      note: kind === 'assign' ? `Allocated ${addresses.join(', ')}${from}` : `Released ${before.join(', ')}`,
    });
  }
}

/** Whether the write gives other addresses than all that another controller wrote. */
function isReplacement({ service, addresses, kind }: StatusWrite): boolean {
  const isKept = service.ingress.some(({ ip }) => addresses.includes(ip as Ip));
  return kind === 'assign' && service.ingressManager !== undefined && !isKept;
}

function overwrittenEvent(service: Service, addresses: readonly Ip[], before: readonly string[]): EventNote {
  const { namespace, name, uid, ingressManager } = service;
  const who = ingressManager === undefined ? '' : `, ${ingressManager},`;
  const said = before.length === 0 ? 'was cleared' : `listed ${before.join(', ')}`;
  return {
    service: { namespace, name, uid },
    type: 'Warning',
    reason: 'StatusOverwritten',
    action: 'Allocate',
    note: `another controller${who} writes the status of this Service: it ${said}, but lbd allocated ${addresses.join(', ')}. ${OTHER_CONTROLLER_REMEDY}`,
  };
}
