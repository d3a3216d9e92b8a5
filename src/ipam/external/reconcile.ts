/**
 * Computes which external IPAM records to create, update and delete. It compares all records, so it also repairs work that a crash
 * interrupted. It changes only records that this cluster's lbd wrote. It yields often, because there may be 200,000 records.
 */

import type { ServiceKey } from '../../kube/types.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { IpamContent, IpamRecord, WantedRecord } from './types.ts';

/** How long lbd keeps an external IPAM record that no Service needs any more. The pool's `keep_released` overrides this. */
export const KEEP_UNUSED_MS = 10 * 60_000;

export type ReconcileInput = {
  readonly wanted: ReadonlyMap<Ip, WantedRecord>;
  readonly records: readonly IpamRecord[];
  /** When each record became unused, as returned by the previous call. */
  readonly unusedSince: ReadonlyMap<string, Instant>;
  readonly now: Instant;
  /** Whether unused records may be deleted. False while the list of Services may be incomplete. */
  readonly mayDeleteRecords: boolean;
  /** Whether the external IPAM recently refused to write this record. */
  readonly isRefused: (wanted: WantedRecord) => boolean;
  /** Whether the external IPAM recently refused to delete this record. */
  readonly isDeletionRefused: (record: IpamRecord) => boolean;
  /** Returns how long to keep an unused record of the address: its pool's `keep_released`, if set. */
  readonly keepMs: (ip: Ip) => number | undefined;
  /** Returns `max_per_namespace` of the address's pool, with a name that identifies the pool and family. */
  readonly quotaOf?: ((ip: Ip) => { readonly name: string; readonly limit: number } | undefined) | undefined;
  /** Whether the Service exists and lbd manages it. */
  readonly exists: (service: ServiceKey) => boolean;
};

export type IpamChanges = {
  readonly create: readonly WantedRecord[];
  readonly update: readonly { readonly record: IpamRecord; readonly wanted: WantedRecord }[];
  readonly remove: readonly IpamRecord[];
  readonly unusedSince: ReadonlyMap<string, Instant>;
};

export function* reconcile(input: ReconcileInput): Generator<undefined, IpamChanges> {
  const { wanted, now, mayDeleteRecords } = input;
  const byIp = new Map<Ip, IpamRecord[]>();
  for (const record of input.records) {
    const others = byIp.get(record.ip);
    if (others === undefined) byIp.set(record.ip, [record]);
    else others.push(record);
    yield;
  }
  const returning = yield* servicesWithDisplacedRecord(input);
  const isWritable = (request: WantedRecord) =>
    request.mayBeWritten && request.pool !== undefined && !input.isRefused(request);
  const create = [...wanted.values()].filter(
    (request) =>
      !byIp.has(request.ip) && isWritable(request) && (request.isInUse || !returning.has(request.service)),
  );
  const isReturning = ({ service }: IpamRecord, request: WantedRecord) =>
    !request.isInUse && service !== undefined && service !== request.service && returning.has(service);
  const update: IpamChanges['update'][number][] = [];
  const remove: IpamRecord[] = [];
  const unusedSince = new Map<string, Instant>();
  const unused: UnusedRecord[] = [];
  for (const [ip, records] of byIp) {
    yield;
    const [first, ...others] = records.toSorted((left, right) => left.id - right.id);
    const request = wanted.get(ip);
    for (const record of first === undefined ? [] : [first, ...others]) {
      if (record.service === undefined) continue;
      if (request === undefined) {
        const since = input.unusedSince.get(recordKey(record)) ?? now;
        unusedSince.set(recordKey(record), since);
        const isExpired = now >= after(since, input.keepMs(ip) ?? KEEP_UNUSED_MS);
        if (!mayDeleteRecords || input.isDeletionRefused(record)) continue;
        if (isExpired) remove.push(record);
        else if (input.exists(record.service)) unused.push({ record, service: record.service, since });
      } else if (record !== first) {
        // The address has several records, after a race or a retried request. Delete lbd's duplicate; the record with the lowest id stays.
        if (mayDeleteRecords && !input.isDeletionRefused(record)) remove.push(record);
      } else if (isWritable(request) && needsUpdate(record, request) && !isReturning(record, request))
        update.push({ record, wanted: request });
    }
  }
  return { create, update, remove: [...(yield* recordsOverQuota(unused, input)), ...remove], unusedSince };
}

type UnusedRecord = { readonly record: IpamRecord; readonly service: ServiceKey; readonly since: Instant };

/**
 * Returns the oldest unused records beyond a namespace's quota. An unused record blocks its address while its Service exists. Without
 * this limit, one Service could exhaust the pool by requesting one address after another.
 */
function* recordsOverQuota(
  unused: UnusedRecord[],
  { quotaOf }: ReconcileInput,
): Generator<undefined, IpamRecord[]> {
  const counts = new Map<string, number>();
  const excess: IpamRecord[] = [];
  for (const { record, service } of unused.sort((one, other) => other.since - one.since)) {
    yield;
    const quota = quotaOf?.(record.ip);
    if (quota === undefined) continue;
    const key = `${quota.name} ${namespaceOf(service)}`;
    const count = (counts.get(key) ?? 0) + 1;
    counts.set(key, count);
    if (count > quota.limit) excess.push(record);
  }
  return excess;
}

/** Finds waiting Services whose recorded address was just chosen for another Service. The next allocation run corrects that choice. */
function* servicesWithDisplacedRecord({
  wanted,
  records,
  exists,
}: ReconcileInput): Generator<undefined, ReadonlySet<ServiceKey>> {
  const requests = wanted.values().filter(({ service, isInUse }) => !isInUse && exists(service));
  const waiting = new Set(requests.map(({ service }) => service));
  const returning = new Set<ServiceKey>();
  for (const { ip, service } of records) {
    yield;
    const request = wanted.get(ip);
    const isForOther = request !== undefined && !request.isInUse && request.service !== service;
    if (service !== undefined && isForOther && waiting.has(service)) returning.add(service);
  }
  return returning;
}

/** Drops the records that are being updated or deleted, so that the allocator does not give their addresses to a recreated Service. */
export function withoutChanged(content: IpamContent, { update, remove }: IpamChanges): IpamContent {
  const changing = new Set([...update.map(({ record }) => record), ...remove]);
  return { ...content, records: content.records.filter((record) => !changing.has(record)) };
}

function needsUpdate(record: IpamRecord, { service, hostName }: WantedRecord): boolean {
  return record.service !== service || (hostName !== undefined && record.hostName.toLowerCase() !== hostName);
}

function recordKey({ ip, id }: IpamRecord): string {
  return `${ip} ${id}`;
}
