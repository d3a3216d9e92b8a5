import type { AllocationInput } from '../../../ipam/allocate.ts';
import { FORMER_LIMIT, type Former, FormerAddresses, type Release } from '../../../ipam/former-addresses.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Steps } from '../../../lib/steps.ts';
import { after, type Instant, instant, NEVER } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { readRecord, recordText, type StateDocument, StateRecord } from '../../../sys/files/state-record.ts';
import { type StoredClock, StoredTimes } from '../../../sys/files/stored-times.ts';

/** Keeps `former-addresses.json` in the state directory: the last addresses of each Service. */

/** Enough for FORMER_LIMIT Services with the longest names and two addresses each. */
const FILE_BYTES_MAX = 16 * 1_024 * 1_024;

/** After this time, an allocator that knows a Service's address has written it back: it does so at least every ten minutes. */
const UNKNOWN_MS = 15 * 60_000;

export class FormerAddressFile {
  readonly #record: StateRecord<readonly Former[]>;
  /** Loaded at first use, so that the start does not wait for it. */
  #addresses: FormerAddresses | undefined;
  #written = 0;
  /** There was no record, so this host does not know which addresses Services had before it joined. */
  #isNew = false;
  /** Services without an address when this host joined, by uid. */
  #unknown: ReadonlyMap<string, ServiceKey> | undefined;
  #unknownUntil: Instant = NEVER;
  readonly #now: () => Instant;

  readonly #times: StoredTimes;

  constructor(
    directory: string,
    logger: Logger,
    now: () => Instant = bootTimeMs,
    times: StoredTimes = new StoredTimes(),
  ) {
    this.#now = now;
    this.#times = times;
    this.#record = new StateRecord({
      directory,
      name: 'former-addresses',
      bytesMax: FILE_BYTES_MAX,
      read: (document) => toAllFormer(document, times.reader(document['clock'], now())),
      text: () => formerText(this.addresses.all(), times.writer(now())),
      logger,
    });
  }

  /** Always current: the same object for the life of this process. */
  get addresses(): FormerAddresses {
    if (this.#addresses !== undefined) return this.#addresses;
    const remembered = this.#record.load();
    this.#isNew = remembered === undefined;
    this.#addresses = new FormerAddresses(remembered);
    return this.#addresses;
  }

  /**
   * Whether a Service may have had an address that this host does not know: another controller emptied the status before this
   * host joined. Other hosts may know the address.
   */
  mayLack(services: ReadonlyMap<ServiceKey, Service>): boolean {
    const { addresses } = this;
    if (!this.#isNew || this.#unknown === undefined) return this.#isNew;
    if (this.#now() >= this.#unknownUntil) return false;
    return this.#unknown
      .entries()
      .some(([uid, key]) => services.get(key)?.uid === uid && addresses.of(key)?.uid !== uid);
  }

  /** See `FormerAddresses.learn()`. If something is new, lbd writes the file within about a second. */
  *learn(allocations: readonly Allocation[], services: ReadonlyMap<ServiceKey, Service>): Steps<void> {
    yield* this.addresses.learnInSteps(allocations, services, this.#now());
    if (this.#unknown === undefined) {
      this.#unknown = withoutAddress(allocations, services);
      this.#unknownUntil = after(this.#now(), UNKNOWN_MS);
    }
    const { generation } = this.addresses;
    if (generation === this.#written && !this.#times.hasJumped(this.#now())) return;
    this.#written = generation;
    this.#record.changed();
  }

  /** What `allocate()` needs of this record. */
  get lookups(): Pick<AllocationInput, 'former' | 'releaseOf' | 'wantsOtherPool'> {
    const { addresses: former } = this;
    return {
      former,
      releaseOf: (ip, exists) => former.releaseOf(ip, this.#now(), exists),
      wantsOtherPool: (service) => former.wantsOtherPool(service),
    };
  }

  /** See `FormerAddresses.releaseOf()`. */
  releaseOf(ip: Ip): Release | undefined {
    return this.addresses.releaseOf(ip, this.#now(), () => true);
  }

  /** This host allocates, so that no other host knows more: its record counts as complete from now on, even if it is empty. */
  complete(): void {
    if (!this.#isNew) return;
    this.#isNew = false;
    this.#record.changed();
  }

  /** Writes pending changes and ends. Never rejects. */
  close(): Promise<void> {
    return this.#record.close();
  }
}

function withoutAddress(
  allocations: readonly Allocation[],
  services: ReadonlyMap<ServiceKey, Service>,
): ReadonlyMap<string, ServiceKey> {
  const lacking = allocations.filter((each) => each.kind !== 'release' && each.kind !== 'settled');
  return new Map(
    lacking.flatMap(({ service: key }) => {
      const uid = services.get(key)?.uid;
      return uid === undefined ? [] : [[uid, key] as const];
    }),
  );
}

type Writer = Pick<ReturnType<StoredTimes['writer']>, 'wallOf'> & { readonly clock?: StoredClock };
type InstantOf = ReturnType<StoredTimes['reader']>;

/**
 * One Service per line, oldest first: its name, its uid while the addresses still belong to it, its addresses, and an object with
 * the pools that it named for them and the time of day at which it released them.
 */
export function formerText(
  all: Iterable<Former>,
  { clock, wallOf }: Writer = { wallOf: (at) => at },
): string {
  const lines: string[] = [];
  for (const { service, uid, addresses, pools, releasedAt } of all) {
    const more = { pools, releasedAt: releasedAt && wallOf(releasedAt) };
    lines.push(JSON.stringify([service, uid ?? null, ...addresses, more]));
  }
  const head = recordText({ clock }).trimEnd().slice(0, -1);
  return `${head},"services":[\n${lines.join(',\n')}\n]}\n`;
}

/** Throws when the text is no record at all. Leaves out invalid entries. */
export function parseFormer(text: string): readonly Former[] {
  return toAllFormer(readRecord(text));
}

function toAllFormer({ services }: StateDocument, instantOf: InstantOf = instant): readonly Former[] {
  const entries: readonly unknown[] = Array.isArray(services) ? services.slice(-FORMER_LIMIT) : [];
  return entries.flatMap((entry) => toFormer(entry, instantOf) ?? []);
}

function toFormer(entry: unknown, instantOf: InstantOf): Former | undefined {
  if (!Array.isArray(entry)) return undefined;
  const [service, uid, ...rest] = entry as readonly unknown[];
  if (typeof service !== 'string' || (uid !== null && typeof uid !== 'string')) return undefined;
  const addresses = rest.flatMap((text) => (typeof text === 'string' ? (parseIp(text) ?? []) : []));
  if (addresses.length === 0) return undefined;
  const last = rest.at(-1);
  const { pools, releasedAt } =
    ((typeof last === 'object' ? last : null) as Readonly<Record<string, unknown>>) ?? {};
  return {
    service: service as ServiceKey,
    uid: uid ?? undefined,
    addresses,
    ...(typeof pools === 'string' ? { pools } : {}),
    ...(typeof releasedAt === 'number' ? { releasedAt: instantOf(releasedAt) } : {}),
  };
}
