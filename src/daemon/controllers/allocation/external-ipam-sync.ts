/**
 * Keeps the records of one external IPAM in sync with the Services:
 *
 *   waiting ──a minute, or a Service that needs a record──► reading ──► writing what differs ──► reading …
 *      ▲                                                       ├──nothing differs──► waiting
 *      └───────────────────exponential backoff─────────────────┴──failed
 *
 * A Service gets its VIP only after lbd has read the new record back from the IPAM.
 */

import type { ExternalIpamConfig } from '../../../config/types.ts';
import { IpamSnapshot } from '../../../ipam/external/external-view.ts';
import {
  type IpamChanges,
  type ReconcileInput,
  reconcile,
  withoutChanged,
} from '../../../ipam/external/reconcile.ts';
import type {
  IpamClient,
  IpamContent,
  IpamPool,
  IpamRecord,
  WantedRecord,
} from '../../../ipam/external/types.ts';
import type { ServiceKey } from '../../../kube/types.ts';
import { errorText, LbdError } from '../../../lib/errors.ts';
import { fairOrder, namespaceOf } from '../../../lib/fair-share.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { after, exponentialBackoffMs, type Instant } from '../../../lib/time.ts';
import { runInSlices } from '../../../sys/time-slices.ts';

const SYNC_INTERVAL_MS = 60_000;
/** The most IPAM records created per sync cycle. Their Services get their VIPs while the next batch is created. */
export const MAX_CREATES = 250;
/** The most IPAM records to update per sync cycle, and the most to delete. Each takes a request or two, which delays new Services. */
export const MAX_CHANGES = 50;
const MIN_RETRY_MS = 1_000;
const MAX_RETRY_MS = 60_000;
/** How long lbd waits before it retries a write that the IPAM rejected for a specific IP or record. */
const REJECTION_TTL_MS = 10 * 60_000;
/** How long lbd skips a Service whose record the IPAM rejected. Just under the sync interval, so that the next sync retries it. */
const SERVICE_REJECTION_MS = SYNC_INTERVAL_MS - 10_000;

/** HTTP statuses that mean a bad token or an overloaded IPAM, and fail the whole sync. Others may concern only one record. */
const GLOBAL_ERROR_STATUSES: readonly unknown[] = [401, 403, 429, 503];

export type IpamSyncOptions = {
  readonly config: ExternalIpamConfig;
  readonly client: IpamClient;
  readonly pools: () => readonly IpamPool[];
  readonly wantedRecords: () => ReadonlyMap<Ip, WantedRecord>;
  readonly serviceExists: (service: ServiceKey) => boolean;
  readonly keepMs: (ip: Ip) => number | undefined;
  readonly quotaOf?: ReconcileInput['quotaOf'];
  /** Whether this host is still the allocator. */
  readonly mayWrite: () => boolean;
  /** Whether Services have vanished without the API server confirming their deletion. No IPAM record is deleted meanwhile. */
  readonly hasUnconfirmedDeletions: () => boolean;
  /** Triggers a reconciliation, because the IPAM's content or state may change the allocation. */
  readonly onChange: () => void;
  readonly logger: Logger;
  readonly now: () => Instant;
  /** Overrides the first retry delay, for tests. */
  readonly retryFirstMs?: number;
};

/** A write that the IPAM rejected. It blocks only the affected IP, Service or record. */
type Rejection = { readonly reason: string; readonly until: Instant };

const addressKey = (ip: Ip) => `refuses a record of ${ip}`;
const serviceKey = (service: ServiceKey) => `refuses a record for ${service}`;
const deletionKey = ({ ip, id }: IpamRecord) => `refuses to delete its record ${id} of ${ip}`;

export class IpamSync {
  readonly #options: IpamSyncOptions;
  #snapshot: IpamSnapshot | undefined;
  #fullRanges: IpamContent['fullyUsedRanges'] = [];
  #lastReadAt: Instant | undefined;
  /** The writes that the IPAM rejected, keyed by their description. Bounded by the writes within `REJECTION_TTL_MS`. */
  readonly #rejections = new Map<string, Rejection>();
  #unusedSince: ReadonlyMap<string, Instant> = new Map();
  /** The changes written in the last sync cycle. Used to detect an IPAM that accepts a change but does not store it. */
  #lastWrites: ReadonlySet<string> = new Set();
  #failureCount = 0;
  #lastSyncError: string | undefined;
  #nextSyncTimer: NodeJS.Timeout | undefined;
  #isRunning = false;
  #isClosed = false;

  constructor(options: IpamSyncOptions) {
    this.#options = options;
  }

  get view(): IpamSnapshot | undefined {
    return this.#snapshot;
  }

  get readAt(): Instant | undefined {
    return this.#lastReadAt;
  }

  /** The IP ranges that the IPAM marks as fully used. Returns the same array while they are unchanged. */
  get fullRanges(): IpamContent['fullyUsedRanges'] {
    return this.#fullRanges;
  }

  get isRunning(): boolean {
    return this.#isRunning;
  }

  get error(): string | undefined {
    return this.#lastSyncError;
  }

  /** The IPAM's recent rejections as text, such as "refuses a record of 192.0.2.1: …". */
  rejections(): readonly string[] {
    return [...this.#rejections].map(([key, { reason }]) => `${key}: ${reason}`);
  }

  /** Why the IPAM rejects any record for the Service, whatever the IP. */
  refusalFor(service: ServiceKey): string | undefined {
    return this.#rejections.get(serviceKey(service))?.reason;
  }

  /** Starts a sync if a Service is waiting for an IPAM record. Does nothing during the backoff after a failed sync. */
  schedule(): void {
    if (this.#isRunning || this.#isClosed || this.#failureCount > 0) return;
    // Sync only if a record can be written now. Otherwise a Service that waits for something else would cause endless syncs.
    const needsRecord = (request: WantedRecord) =>
      !request.isInUse &&
      request.mayBeWritten &&
      request.pool !== undefined &&
      !this.#isRefused(request) &&
      this.#snapshot?.needsRecord(request.ip, request.service) === true;
    if (this.#snapshot === undefined || this.#options.wantedRecords().values().some(needsRecord))
      void this.#runSync();
  }

  close(): void {
    this.#isClosed = true;
    clearTimeout(this.#nextSyncTimer);
    this.#options.client.close();
  }

  async #runSync(): Promise<void> {
    const { logger, onChange, mayWrite } = this.#options;
    this.#isRunning = true;
    clearTimeout(this.#nextSyncTimer);
    let delayMs = SYNC_INTERVAL_MS;
    try {
      while (!this.#isClosed && mayWrite() && (await this.#runCycle()));
      this.#failureCount = 0;
      this.#lastSyncError = undefined;
    } catch (error) {
      if (!(error instanceof LbdError)) throw error;
      this.#failureCount++;
      this.#lastWrites = new Set();
      delayMs = exponentialBackoffMs(
        this.#failureCount,
        this.#options.retryFirstMs ?? MIN_RETRY_MS,
        MAX_RETRY_MS,
      );
      this.#lastSyncError = errorText(error);
      logger.problemsChanged();
    }
    this.#isRunning = false;
    if (this.#isClosed) return;
    this.#nextSyncTimer = setTimeout(() => void this.#runSync(), delayMs);
    onChange();
  }

  /** Reads the IPAM's records, and writes those that differ from the Services. Returns whether another cycle must follow. */
  async #runCycle(): Promise<boolean> {
    const { client, pools, mayWrite, onChange, now } = this.#options;
    const content = await client.read(pools());
    this.#lastReadAt = now();
    if (this.#isClosed || !mayWrite()) return false;
    const changes = await runInSlices(this.#computeChanges(content));
    if (this.#isClosed || !mayWrite()) return false;
    if (changes === undefined) return true;
    onChange();
    const writing = new Set(describeChanges(changes));
    const notStored = [...writing].find((text) => this.#lastWrites.has(text));
    if (notStored !== undefined) {
      const { name } = this.#options.config;
      const message = `${name} accepted this change, but does not list it: ${notStored}`;
      throw new LbdError('register.not-kept', message, { fields: { name } });
    }
    this.#lastWrites = writing;
    await this.#writeChanges(changes);
    return writing.size > 0;
  }

  /**
   * Caches the IPAM's content, and returns the records to create, update and delete. Returns undefined if Services changed their VIPs
   * during the comparison, which makes the result outdated.
   */
  *#computeChanges(content: IpamContent): Generator<undefined, IpamChanges | undefined> {
    const { config, wantedRecords, serviceExists, keepMs, quotaOf, hasUnconfirmedDeletions, now } =
      this.#options;
    for (const [key, { until }] of this.#rejections) if (now() >= until) this.#rejections.delete(key);
    const requests = wantedRecords();
    yield;
    const all = yield* reconcile({
      wanted: requests,
      records: content.records,
      unusedSince: this.#unusedSince,
      now: now(),
      mayDeleteRecords: !hasUnconfirmedDeletions(),
      isRefused: (request) => this.#isRefused(request),
      isDeletionRefused: (record) => this.#rejections.has(deletionKey(record)),
      keepMs,
      quotaOf,
      exists: serviceExists,
    });
    // Serve namespaces round-robin, so that one with many changes does not delay the others.
    const changes = {
      ...all,
      create: fairOrder(all.create, ({ service }) => namespaceOf(service)).slice(0, MAX_CREATES),
      update: fairOrder(all.update, ({ wanted }) => namespaceOf(wanted.service)).slice(0, MAX_CHANGES),
      remove: all.remove.slice(0, MAX_CHANGES),
    };
    const refusalOf = (ip: Ip) => this.#rejections.get(addressKey(ip))?.reason;
    const unchanged = withoutChanged(content, changes);
    const view = yield* IpamSnapshot.of({
      name: config.name,
      content: unchanged,
      refusalOf,
      exists: serviceExists,
    });
    yield;
    const changed = [...changes.update.map(({ record }) => record), ...changes.remove];
    const latest = changed.length === 0 ? requests : wantedRecords();
    if (changed.some(({ ip }) => latest.get(ip)?.service !== requests.get(ip)?.service)) return undefined;
    this.#unusedSince = changes.unusedSince;
    this.#snapshot = view;
    if (JSON.stringify(content.fullyUsedRanges) !== JSON.stringify(this.#fullRanges))
      this.#fullRanges = content.fullyUsedRanges;
    return changes;
  }

  async #writeChanges({ create, update, remove }: IpamChanges): Promise<void> {
    const { client, mayWrite, hasUnconfirmedDeletions, now } = this.#options;
    const noteRejection = (key: string, reason: string | undefined, forMs = REJECTION_TTL_MS) => {
      if (reason !== undefined) this.#rejections.set(key, { reason, until: after(now(), forMs) });
    };
    for (const { ip, service, reason, isAboutAddress } of await client.create(create)) {
      if (isAboutAddress) noteRejection(addressKey(ip), reason);
      else noteRejection(serviceKey(service), reason, SERVICE_REJECTION_MS);
    }
    for (const { record, wanted } of update)
      if (mayWrite()) noteRejection(addressKey(record.ip), await refusalOf(client.update(record, wanted)));
    for (const record of remove)
      if (mayWrite() && !hasUnconfirmedDeletions())
        noteRejection(deletionKey(record), await refusalOf(client.remove(record)));
  }

  #isRefused({ ip, service }: WantedRecord): boolean {
    return this.#rejections.has(addressKey(ip)) || this.#rejections.has(serviceKey(service));
  }
}

/** Awaits a change to one IPAM record. Returns why it failed, or undefined on success. Throws if the error affects all records. */
async function refusalOf(change: Promise<string | undefined>): Promise<string | undefined> {
  try {
    return await change;
  } catch (error) {
    const status = error instanceof LbdError ? error.fields['status'] : undefined;
    if (status === undefined || GLOBAL_ERROR_STATUSES.includes(status)) throw error;
    return errorText(error);
  }
}

function describeChanges({ create, update, remove }: IpamChanges): readonly string[] {
  const textOf = ({ ip, service, hostName }: WantedRecord) =>
    `${ip} for ${service}${hostName === undefined ? '' : ` with the host name ${hostName}`}`;
  return [
    ...create.map(textOf),
    ...update.map(({ wanted }) => textOf(wanted)),
    ...remove.map(({ ip, id }) => `the deletion of record ${id} of ${ip}`),
  ];
}
