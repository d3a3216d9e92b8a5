import type { ServiceKey } from '../../kube/types.ts';
import { namespaceOf } from '../../lib/fair-share.ts';
import type { Ip } from '../../lib/ip.ts';
import { after, type Instant } from '../../lib/time.ts';
import type { RegisterContent, RegisterRecord, WantedRecord } from './types.ts';

/**
 * Compares the records in a register with the wanted ones, and returns what to make, rename and remove. It always compares all
 * of them, so it also repairs what a crash left half done. It never changes records without our mark.
 * There may be 200,000 records, so it works in steps.
 */

/** How long lbd keeps a record of its own that is no longer wanted. `keep_released` of the pool overrides it. */
export const LEFTOVER_MS = 10 * 60_000;

export type ReconcileInput = {
  readonly wanted: ReadonlyMap<Ip, WantedRecord>;
  readonly records: readonly RegisterRecord[];
  /** Since when records are left over: `leftSince` of the last result. */
  readonly leftSince: ReadonlyMap<string, Instant>;
  readonly now: Instant;
  /** False while the list of Services is doubted. */
  readonly mayRemove: boolean;
  /** Whether the register refused this record lately. */
  readonly isRefused: (wanted: WantedRecord) => boolean;
  /** Whether the register refused lately to delete this record. */
  readonly isKept: (record: RegisterRecord) => boolean;
  /** `keep_released` of the pool of an address. */
  readonly keepMs: (ip: Ip) => number | undefined;
  /** `max_per_namespace` of the pool of an address, and a name for that pool and family. */
  readonly quotaOf?: ((ip: Ip) => { readonly name: string; readonly most: number } | undefined) | undefined;
  /** Whether lbd gives the Service addresses. */
  readonly exists: (service: ServiceKey) => boolean;
};

export type RegisterChanges = {
  readonly make: readonly WantedRecord[];
  readonly rename: readonly { readonly record: RegisterRecord; readonly wanted: WantedRecord }[];
  readonly remove: readonly RegisterRecord[];
  readonly leftSince: ReadonlyMap<string, Instant>;
};

export function* reconcile(input: ReconcileInput): Generator<undefined, RegisterChanges> {
  const { wanted, now, mayRemove } = input;
  const byIp = new Map<Ip, RegisterRecord[]>();
  for (const record of input.records) {
    const others = byIp.get(record.ip);
    if (others === undefined) byIp.set(record.ip, [record]);
    else others.push(record);
    yield;
  }
  const returning = yield* returningServices(input);
  const isWritable = (request: WantedRecord) =>
    request.isReady && request.pool !== undefined && !input.isRefused(request);
  const make = [...wanted.values()].filter(
    (request) =>
      !byIp.has(request.ip) && isWritable(request) && (request.isInUse || !returning.has(request.service)),
  );
  const isReturning = ({ service }: RegisterRecord, request: WantedRecord) =>
    !request.isInUse && service !== undefined && service !== request.service && returning.has(service);
  const rename: RegisterChanges['rename'][number][] = [];
  const remove: RegisterRecord[] = [];
  const leftSince = new Map<string, Instant>();
  const left: Leftover[] = [];
  for (const [ip, records] of byIp) {
    yield;
    const [first, ...others] = records.toSorted((left, right) => left.id - right.id);
    const request = wanted.get(ip);
    for (const record of first === undefined ? [] : [first, ...others]) {
      if (record.service === undefined) continue;
      if (request === undefined) {
        const since = input.leftSince.get(keyOf(record)) ?? now;
        leftSince.set(keyOf(record), since);
        const isOver = now >= after(since, input.keepMs(ip) ?? LEFTOVER_MS);
        if (!mayRemove || input.isKept(record)) continue;
        if (isOver) remove.push(record);
        else if (input.exists(record.service)) left.push({ record, service: record.service, since });
      } else if (record !== first) {
        // Somebody was faster, or an answer got lost and lbd made the record twice. The lowest id has the address.
        if (mayRemove && !input.isKept(record)) remove.push(record);
      } else if (isWritable(request) && differs(record, request) && !isReturning(record, request))
        rename.push({ record, wanted: request });
    }
  }
  return { make, rename, remove: [...(yield* beyondQuota(left, input)), ...remove], leftSince };
}

type Leftover = { readonly record: RegisterRecord; readonly service: ServiceKey; readonly since: Instant };

/**
 * A leftover record of a Service that exists keeps its address from all others. So a namespace keeps only its newest ones, as many as
 * its quota: otherwise one Service could use up the pool by asking for one address after the other.
 */
function* beyondQuota(left: Leftover[], { quotaOf }: ReconcileInput): Generator<undefined, RegisterRecord[]> {
  const counts = new Map<string, number>();
  const beyond: RegisterRecord[] = [];
  for (const { record, service } of left.sort((one, other) => other.since - one.since)) {
    yield;
    const quota = quotaOf?.(record.ip);
    if (quota === undefined) continue;
    const key = `${quota.name} ${namespaceOf(service)}`;
    const count = (counts.get(key) ?? 0) + 1;
    counts.set(key, count);
    if (count > quota.most) beyond.push(record);
  }
  return beyond;
}

/**
 * Waiting Services with a record of an address that `wanted` gives to another waiting Service. `wanted` is older than that
 * record: the next allocation gives the address to the Service in the record, and the other one gets another address.
 */
function* returningServices({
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

/**
 * The content without the records that `changes` rename or remove. While these are being written, allocation must not rely on
 * them, even if their Service comes back.
 */
export function withoutChanged(
  content: RegisterContent,
  { rename, remove }: RegisterChanges,
): RegisterContent {
  const unsure = new Set([...rename.map(({ record }) => record), ...remove]);
  return { ...content, records: content.records.filter((record) => !unsure.has(record)) };
}

function differs(record: RegisterRecord, { service, hostName }: WantedRecord): boolean {
  return record.service !== service || (hostName !== undefined && record.hostName.toLowerCase() !== hostName);
}

function keyOf({ ip, id }: RegisterRecord): string {
  return `${ip} ${id}`;
}
