import type { EventNote, Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant, NEVER } from '../../../lib/time.ts';
import { OTHER_CONTROLLER_REMEDY, type UnwrittenStatus } from '../../messages/unwritten-status.ts';
import type { StatusWrite } from '../../plan/allocation-plan.ts';
import { StatusRestores } from './status-restores.ts';

/**
 * Writes the allocator's decisions to the statuses of Services, one write per Service at a time, with retries and Events.
 *
 *   (none) ──write──► writing ──written, stale, or Service deleted──► completed, until the Service changes
 *                        ├──failed──► backoff ──timer, or the API server recovers──► due ──write──► writing
 *                        └──failed with Retry-After──► throttled ──timer──► due
 *
 * An attempt belongs to one `resourceVersion`, which is the write's precondition, so any newer version shows the outcome. Until then,
 * the VIPs that it adds are reserved and those that it removes are not free: the API server may have accepted the write even if the
 * response was lost. `StatusRestores` rate limits restoring an overwritten status.
 */

const MIN_RETRY_MS = 500;
const MAX_RETRY_MS = 30_000;
const FAILURES_BEFORE_EVENT = 2;
/** The cap on the API server's `Retry-After`. */
const MAX_RETRY_AFTER_MS = 300_000;
/** Retry delay after a write found the Service changed or deleted. The watch normally delivers that much sooner. */
const RECHECK_MS = 5_000;

/** If another machine answers ARP or NDP for a VIP this soon after the status write, the Service gets a different VIP. */
const CONFLICT_WINDOW_MS = 250;
/** A new VIP with a conflict may be replaced until the first reconciliation after this time. Then the Service keeps it. */
const REPLACE_MS = 5_000;

export type WriteOutcome =
  | { readonly kind: 'written' }
  | { readonly kind: 'stale' }
  | { readonly kind: 'gone' }
  /** `retryAfterMs`: the API server's `Retry-After`, if it sent one. */
  | { readonly kind: 'failed'; readonly message: string; readonly retryAfterMs: number | undefined };

type Failed = Extract<WriteOutcome, { kind: 'failed' }>;

export type StatusWritesOptions = {
  readonly writeStatus: (write: StatusWrite) => Promise<WriteOutcome>;
  readonly event: (note: EventNote) => void;
  readonly logger: Logger;
  readonly now: () => Instant;
  /** Called with the newly allocated VIPs when their writes are sent. */
  readonly onAllocated: (ips: readonly Ip[]) => void;
  /** Called when a write has failed or can be retried, to trigger a reconciliation. */
  readonly onChange: () => void;
};

type Attempt = {
  readonly state: 'writing' | 'backoff' | 'throttled' | 'due' | 'completed';
  readonly write: StatusWrite;
  readonly failures: number;
  readonly timer: NodeJS.Timeout | undefined;
  /** Why the last write failed. */
  readonly error: string | undefined;
};

/**
 * A Service's newly allocated VIPs. They can still be replaced after a conflict: until `until`, and for as long as lbd has seen no
 * newer version of the Service.
 */
type NewVips = {
  readonly uid: string;
  readonly addresses: readonly Ip[];
  readonly until: Instant;
  /** The VIPs for which a conflict was found in time, while the next reconciliation was delayed. */
  readonly conflicts?: { readonly ips: readonly Ip[]; readonly until: Instant };
};

type Reservation = { readonly base: Service; readonly write: StatusWrite; readonly service: Service };

export class StatusWrites {
  readonly #options: StatusWritesOptions;
  /** The current write of each Service. An entry is dropped when its Service is deleted. */
  readonly #attempts = new Map<ServiceKey, Attempt>();
  /** Services that changed during a write. After the response, one more reconciliation must clear the attempt. */
  readonly #changedDuringWrite = new Set<ServiceKey>();
  /** Services whose backoff was cut short because the API server recovered. That happens once until a write succeeds. */
  readonly #retriedEarly = new Set<ServiceKey>();
  readonly #reservations = new Map<ServiceKey, Reservation>();
  readonly #restores: StatusRestores;
  /** Bounded by the number of Services. */
  readonly #newVips = new Map<ServiceKey, NewVips>();

  constructor(options: StatusWritesOptions) {
    this.#options = options;
    this.#restores = new StatusRestores(options.onChange);
  }

  /** Returns the Services as they will be once the pending writes succeed. Unchanged Services keep their identity. */
  reserve(services: ReadonlyMap<ServiceKey, Service>): Iterable<Service> {
    return this.#attempts.size === 0 ? services.values() : this.#withReservations(services);
  }

  /** Whether lbd has written, or may have written, a status for this version of the Service. */
  isReserved(service: Service): boolean {
    return this.#attemptOn(service) !== undefined;
  }

  /** Whether this host allocated the VIP to the Service so recently that it can still be replaced. */
  isNewVip(service: Service, ip: Ip): boolean {
    const newVips = this.#newVips.get(service.key);
    if (newVips?.uid !== service.uid || !newVips.addresses.includes(ip)) return false;
    return (
      this.#options.now() <= newVips.until ||
      newVips.conflicts?.ips.includes(ip) === true ||
      this.isReserved(service)
    );
  }

  /** Keeps new VIPs with a conflict replaceable for `REPLACE_MS`. Returns whether it found a new conflict. */
  noteConflicts(isTaken: (ip: Ip) => boolean): boolean {
    const now = this.#options.now();
    let hasNewConflict = false;
    for (const [key, newVips] of this.#newVips) {
      const knownIps = newVips.conflicts?.ips ?? [];
      const conflicting =
        now > newVips.until ? [] : newVips.addresses.filter((ip) => !knownIps.includes(ip) && isTaken(ip));
      if (conflicting.length === 0) continue;
      this.#newVips.set(key, {
        ...newVips,
        conflicts: { ips: [...knownIps, ...conflicting], until: after(now, REPLACE_MS) },
      });
      hasNewConflict = true;
    }
    return hasNewConflict;
  }

  /** Whether a write for the Service is pending or awaits a retry, and so needs its latest version. */
  hasAttemptFor(key: ServiceKey): boolean {
    return this.#attempts.has(key);
  }

  *#withReservations(services: ReadonlyMap<ServiceKey, Service>): Iterable<Service> {
    for (const service of services.values()) {
      const attempt = this.#attemptOn(service);
      yield attempt === undefined ? service : this.#reserved(service, attempt.write);
    }
  }

  /**
   * Starts new writes, retries the due ones, and drops attempts for deleted Services. A host that is no longer the allocator drops
   * all attempts. Returns whether any request is being sent.
   */
  startWrites(
    writes: readonly StatusWrite[],
    services: ReadonlyMap<ServiceKey, Service>,
    mayAllocate: boolean,
  ): boolean {
    let isWriting = false;
    const allocatedIps: Ip[] = [];
    const write = (each: StatusWrite, failures: number) => {
      isWriting = true;
      void this.#write(each, failures);
    };
    const wanted = new Map(writes.map((write) => [write.service.key, this.#asRestore(write)]));
    const now = this.#options.now();
    for (const [key, { uid, until, conflicts }] of this.#newVips) {
      const isExpired =
        until < now && (conflicts === undefined || conflicts.until < now) && !this.#attempts.has(key);
      if (isExpired || services.get(key)?.uid !== uid) this.#newVips.delete(key);
    }
    for (const [key, attempt] of this.#attempts) {
      const service = services.get(key);
      if (attempt.state === 'writing') {
        // If the watch delivers no further change after the response, nothing else would trigger a reconciliation.
        if (service?.resourceVersion !== attempt.write.service.resourceVersion)
          this.#changedDuringWrite.add(key);
        continue;
      }
      if (!mayAllocate || service?.uid !== attempt.write.service.uid) this.#forget(key);
      else if (this.#attemptOn(service) !== undefined) {
        // The reservation makes the allocation treat this write as done, so `writes` has an entry only if it changed its mind.
        if (attempt.state === 'due') write(wanted.get(key) ?? attempt.write, attempt.failures);
      } else if (attempt.state === 'completed' || !wanted.has(key)) this.#forget(key);
    }
    for (const [key, each] of wanted) {
      const attempt = this.#attempts.get(key);
      if (attempt !== undefined && attempt.state !== 'due') continue;
      if (each.isRestored) {
        if (!this.#restores.isDue(each.service)) continue;
        this.#restores.noteRestore(each.service);
      }
      write(each, attempt?.failures ?? 0);
      allocatedIps.push(...this.#recordNewVips(each));
    }
    if (allocatedIps.length > 0) this.#options.onAllocated(allocatedIps);
    return isWriting;
  }

  /** Counts a repeated replacement as a restore. The other controller may overwrite lbd's status before any host has seen it. */
  #asRestore(write: StatusWrite): StatusWrite {
    return isReplacement(write) && this.#restores.isContested(write.service)
      ? { ...write, isRestored: true }
      : write;
  }

  /** Records and returns the VIPs that this write adds to the Service. */
  #recordNewVips({ service, addresses, isRestored }: StatusWrite): readonly Ip[] {
    if (isRestored) return [];
    const added = addresses.filter((ip) => service.ingress.every((entry) => entry.ip !== ip));
    if (added.length === 0) return added;
    // A replaced VIP stays marked as new, so that the Service does not return to it after a conflict.
    const replaced = this.#newVips.get(service.key)?.addresses.filter((ip) => !addresses.includes(ip)) ?? [];
    this.#newVips.set(service.key, { uid: service.uid, addresses: [...replaced, ...added], until: NEVER });
    return added;
  }

  /** The API server is reachable again: cuts short the first backoff of each Service, unless the server requested it. */
  serverRecovered(): void {
    const waiting = [...this.#attempts].filter(
      ([key, { state }]) => state === 'backoff' && !this.#retriedEarly.has(key),
    );
    for (const [key, attempt] of waiting) {
      this.#retriedEarly.add(key);
      clearTimeout(attempt.timer);
      this.#attempts.set(key, { ...attempt, state: 'due', timer: undefined });
    }
    if (waiting.length > 0) this.#options.onChange();
  }

  /** The status writes that failed and will be retried. */
  failures(): readonly UnwrittenStatus[] {
    return [...this.#attempts].flatMap(([service, { error }]) => {
      return error === undefined ? [] : [{ service, error }];
    });
  }

  /** The errors of `failures()` by Service. */
  errors(): ReadonlyMap<string, string> {
    return new Map(this.failures().map(({ service, error }) => [service, error]));
  }

  /** Services whose status another controller recently overwrote. */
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
    const cached = this.#reservations.get(base.key);
    if (cached?.base === base && cached.write === write) return cached.service;
    // VIPs that this write removes are not free until the API server confirms it.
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
    const newVips = this.#newVips.get(service.key);
    // A failed write may still have been stored, and other hosts may already serve the VIP. So it is not replaceable.
    const windowMs = outcome.kind === 'written' ? CONFLICT_WINDOW_MS : 0;
    if (newVips !== undefined)
      this.#newVips.set(service.key, { ...newVips, until: after(this.#options.now(), windowMs) });
    if (this.#attempts.get(service.key)?.write !== write) return;
    if (outcome.kind === 'failed') this.#retryLater(write, failures + 1, outcome);
    else this.#complete(write, outcome);
    if (outcome.kind === 'written') this.#retriedEarly.delete(service.key);
    if (outcome.kind === 'written' && isReplacement(write)) this.#restores.noteReplacement(service);
    // A successful write needs no trigger: it updates the Service cache, which reports the change.
    const changedDuringWrite = this.#changedDuringWrite.delete(service.key);
    if (outcome.kind === 'written') this.#reportWrite(write);
    if (outcome.kind !== 'written' || changedDuringWrite) this.#options.onChange();
  }

  #retryLater(write: StatusWrite, failures: number, outcome: Failed): void {
    const { key } = write.service;
    const backoffMs = exponentialBackoffMs(failures, MIN_RETRY_MS, MAX_RETRY_MS);
    const pauseMs = Math.max(backoffMs, Math.min(outcome.retryAfterMs ?? 0, MAX_RETRY_AFTER_MS));
    const fields = { service: key, addresses: write.addresses, error: outcome.message, pauseMs };
    this.#options.logger.warn(fields, 'status.write-failed');
    const timer = this.#dueAfter(pauseMs, write, failures, outcome.message);
    const state = outcome.retryAfterMs === undefined ? 'backoff' : 'throttled';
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

  #complete(write: StatusWrite, outcome: Exclude<WriteOutcome, Failed>): void {
    const timer = outcome.kind === 'written' ? undefined : this.#dueAfter(RECHECK_MS, write, 0, undefined);
    this.#attempts.set(write.service.key, {
      state: 'completed',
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
    this.#changedDuringWrite.delete(key);
    this.#retriedEarly.delete(key);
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

/** Whether the write replaces all VIPs that another controller wrote. */
function isReplacement({ service, addresses, kind }: StatusWrite): boolean {
  const isKept = service.ingress.some(({ ip }) => addresses.includes(ip as Ip));
  return kind === 'assign' && service.ingressManager !== undefined && !isKept;
}

function overwrittenEvent(service: Service, addresses: readonly Ip[], before: readonly string[]): EventNote {
  const { namespace, name, uid, ingressManager } = service;
  const manager = ingressManager === undefined ? '' : `, ${ingressManager},`;
  const oldStatus = before.length === 0 ? 'was cleared' : `listed ${before.join(', ')}`;
  return {
    service: { namespace, name, uid },
    type: 'Warning',
    reason: 'StatusOverwritten',
    action: 'Allocate',
    note: `another controller${manager} writes the status of this Service: it ${oldStatus}, but lbd allocated ${addresses.join(', ')}. ${OTHER_CONTROLLER_REMEDY}`,
  };
}
