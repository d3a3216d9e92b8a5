/** Persists the last VIPs of each Service in `former-addresses.json` in the state directory. */

import type { AllocationInput } from '../../../ipam/allocate.ts';
import {
  FormerAddresses,
  type FormerVips,
  MAX_FORMER_ENTRIES,
  type VipRelease,
} from '../../../ipam/former-addresses.ts';
import type { Pools } from '../../../ipam/pools.ts';
import type { ReplacedVip } from '../../../ipam/replaced-vips.ts';
import type { Allocation } from '../../../ipam/types.ts';
import type { Service, ServiceKey } from '../../../kube/types.ts';
import { type Ip, parseIp } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import type { Steps } from '../../../lib/steps.ts';
import { after, type Instant, instant, NEVER } from '../../../lib/time.ts';
import { bootTimeMs } from '../../../sys/clock.ts';
import { readRecord, recordText, type StateDocument, StateRecord } from '../../../sys/files/state-record.ts';
import { type StoredClock, StoredTimes } from '../../../sys/files/stored-times.ts';

/** Enough for the maximum number of Services, with the longest names and two VIPs each. */
const MAX_FILE_BYTES = 16 * 1_024 * 1_024;

/** How long to wait for another host to restore a Service's cleared status. The allocating host retries at least every ten minutes. */
const WRITE_BACK_TIMEOUT_MS = 15 * 60_000;

type SavedVips = { readonly services: readonly FormerVips[]; readonly replaced: readonly ReplacedVip[] };

export class FormerAddressFile {
  readonly #stateFile: StateRecord<SavedVips>;
  /** Each Service's last VIPs. Loaded on first use, so that startup does not wait for the file. */
  #formerVips: FormerAddresses | undefined;
  #writtenGeneration = 0;
  /** True if there was no file, so this host does not know which VIPs Services had before it joined. */
  #wasFileMissing = false;
  /** The Services that had no VIP when this host joined the cluster, by UID. */
  #withoutVipAtJoin: ReadonlyMap<string, ServiceKey> | undefined;
  #writeBackDeadline: Instant = NEVER;
  readonly #now: () => Instant;

  readonly #storedTimes: StoredTimes;

  constructor(directory: string, logger: Logger, now: () => Instant = bootTimeMs, times = new StoredTimes()) {
    this.#now = now;
    this.#storedTimes = times;
    this.#stateFile = new StateRecord({
      directory,
      name: 'former-addresses',
      maxBytes: MAX_FILE_BYTES,
      read: (document) => {
        const instantOf = times.reader(document['clock'], now());
        return {
          services: parseFormerList(document, instantOf),
          replaced: parseReplaced(document, instantOf),
        };
      },
      text: () => serializeFormer(this.addresses.all(), times.writer(now()), this.addresses.replaced()),
      logger,
    });
  }

  /** Each Service's last VIPs. Returns the same mutable object for the life of the process. */
  get addresses(): FormerAddresses {
    if (this.#formerVips !== undefined) return this.#formerVips;
    const saved = this.#stateFile.load();
    this.#wasFileMissing = saved === undefined;
    this.#formerVips = new FormerAddresses(saved?.services, saved?.replaced);
    return this.#formerVips;
  }

  /** Whether the file may lack a Service's former VIP. That happens if the Service's status was cleared before this host joined. */
  mayBeIncomplete(services: ReadonlyMap<ServiceKey, Service>): boolean {
    const { addresses } = this;
    if (!this.#wasFileMissing || this.#withoutVipAtJoin === undefined) return this.#wasFileMissing;
    if (this.#now() >= this.#writeBackDeadline) return false;
    return this.#withoutVipAtJoin
      .entries()
      .some(([uid, key]) => services.get(key)?.uid === uid && addresses.of(key)?.uid !== uid);
  }

  /** Records the Services' current VIPs. Changes are written to the file within about a second. */
  *recordCurrentVips(
    allocations: readonly Allocation[],
    services: ReadonlyMap<ServiceKey, Service>,
    pools: Pools,
  ): Steps<void> {
    yield* this.addresses.learnInSteps(allocations, services, this.#now());
    this.addresses.forgetSurplus(pools);
    if (this.#withoutVipAtJoin === undefined) {
      this.#withoutVipAtJoin = servicesWithoutVip(allocations, services);
      this.#writeBackDeadline = after(this.#now(), WRITE_BACK_TIMEOUT_MS);
    }
    const { generation } = this.addresses;
    if (generation === this.#writtenGeneration && !this.#storedTimes.hasClockJumped(this.#now())) return;
    this.#writtenGeneration = generation;
    this.#stateFile.changed();
  }

  /** What one run of `allocate()` needs to look up the VIPs that Services had before. */
  get lookups(): Pick<AllocationInput, 'former' | 'now' | 'releaseOf' | 'wantsOtherPool'> {
    const { addresses: former } = this;
    return {
      former,
      now: this.#now(),
      releaseOf: (ip, exists) => former.releaseOf(ip, this.#now(), exists),
      wantsOtherPool: (service) => former.wantsOtherPool(service),
    };
  }

  /** Which Service last released the address, and when. */
  releaseOf(ip: Ip): VipRelease | undefined {
    return this.addresses.releaseOf(ip, this.#now(), () => true);
  }

  /** Marks the record of former VIPs as complete. Call when this host holds the allocator Lease: no other host knows more. */
  markComplete(): void {
    if (!this.#wasFileMissing) return;
    this.#wasFileMissing = false;
    this.#stateFile.changed();
  }

  /** Writes pending changes and closes the file. Never rejects. */
  close(): Promise<void> {
    return this.#stateFile.close();
  }
}

function servicesWithoutVip(
  allocations: readonly Allocation[],
  services: ReadonlyMap<ServiceKey, Service>,
): ReadonlyMap<string, ServiceKey> {
  const pending = allocations.filter((each) => each.kind !== 'release' && each.kind !== 'settled');
  return new Map(
    pending.flatMap(({ service: key }) => {
      const uid = services.get(key)?.uid;
      return uid === undefined ? [] : [[uid, key] as const];
    }),
  );
}

type Writer = Pick<ReturnType<StoredTimes['writer']>, 'toWallClockMs'> & { readonly clock?: StoredClock };
type InstantOf = ReturnType<StoredTimes['reader']>;

/**
 * Serializes the former VIPs, one Service per line, oldest first. A line has the name, the UID (null after a release), the VIPs, and
 * an object with the requested pools and the time of the release. A replaced VIP has the Service's name, the VIP and that time.
 */
export function serializeFormer(
  all: Iterable<FormerVips>,
  { clock, toWallClockMs }: Writer = { toWallClockMs: (at) => at },
  replacedVips: Iterable<ReplacedVip> = [],
): string {
  const lines: string[] = [];
  for (const { service, uid, addresses, pools, releasedAt } of all) {
    const details = { pools, releasedAt: releasedAt && toWallClockMs(releasedAt) };
    lines.push(JSON.stringify([service, uid ?? null, ...addresses, details]));
  }
  const replaced = Array.from(replacedVips, (vip) => [vip.service, vip.ip, toWallClockMs(vip.releasedAt)]);
  const head = recordText({ clock, ...(replaced.length > 0 && { replaced }) })
    .trimEnd()
    .slice(0, -1);
  return `${head},"services":[\n${lines.join(',\n')}\n]}\n`;
}

/** Parses the file, skipping invalid entries. Throws if the text is not a state file. */
export function parseFormer(text: string): readonly FormerVips[] {
  return parseFormerList(readRecord(text));
}

function parseFormerList({ services }: StateDocument, instantOf: InstantOf = instant): readonly FormerVips[] {
  const entries: readonly unknown[] = Array.isArray(services) ? services.slice(-MAX_FORMER_ENTRIES) : [];
  return entries.flatMap((entry) => parseFormerEntry(entry, instantOf) ?? []);
}

function parseReplaced({ replaced }: StateDocument, instantOf: InstantOf): readonly ReplacedVip[] {
  const entries: readonly unknown[] = Array.isArray(replaced) ? replaced : [];
  return entries.flatMap((entry) => {
    const [service, text, releasedAt]: readonly unknown[] = Array.isArray(entry) ? entry : [];
    const ip = typeof text === 'string' ? parseIp(text) : undefined;
    if (typeof service !== 'string' || ip === undefined || typeof releasedAt !== 'number') return [];
    return { ip, service: service as ServiceKey, releasedAt: instantOf(releasedAt) };
  });
}

function parseFormerEntry(entry: unknown, instantOf: InstantOf): FormerVips | undefined {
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
