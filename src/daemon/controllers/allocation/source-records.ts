import { recordedSource } from '../../../ipam/status-records.ts';
import { MAX_MESSAGE_LENGTH } from '../../../kube/objects.ts';
import { ALLOCATED, type ConditionChanges, type Service, type ServiceKey } from '../../../kube/types.ts';
import {
  type RecordedLease,
  type SourceSpan,
  sourceText,
  withSource,
} from '../../../lib/allocated-message.ts';
import type { Ip } from '../../../lib/ip.ts';

export type SourceLookups = {
  readonly spanOf: (ip: Ip) => SourceSpan | undefined;
  /** The Service's DHCP lease, if a DHCP server has confirmed it to this host. */
  readonly leaseOf: (service: ServiceKey) => RecordedLease | undefined;
  /** A cache key: returns a new object whenever the pool ranges from `spanOf()` may have changed. */
  readonly cacheKey: () => unknown;
};

type CacheEntry = {
  readonly version: unknown;
  readonly lease: RecordedLease | undefined;
  readonly result: ConditionChanges;
};

/** Adds to a Service's `Allocated` condition the pool range or DHCP lease that its VIPs came from. Caches the results. */
export class SourceRecords {
  readonly #lookups: SourceLookups;
  readonly #cache = new WeakMap<ConditionChanges, CacheEntry>();

  constructor(lookups: SourceLookups) {
    this.#lookups = lookups;
  }

  add(conditions: ConditionChanges, service: Service, addresses: readonly Ip[]): ConditionChanges {
    if (addresses.length === 0) return conditions;
    const { spanOf, leaseOf } = this.#lookups;
    const [version, confirmed] = [this.#lookups.cacheKey(), leaseOf(service.key)];
    const cached = this.#cache.get(conditions);
    if (cached !== undefined && cached.version === version && cached.lease === confirmed)
      return cached.result;
    // Fall back to the DHCP lease recorded in the condition. A new allocator has no confirmed lease until the DHCP server replies.
    const lease = [confirmed, recordedSource(service).lease].find(
      (each) => each && addresses.includes(each.ip),
    );
    const text = sourceText({ spans: addresses.flatMap((ip) => spanOf(ip) ?? []), lease });
    const result = addSource(conditions, text);
    this.#cache.set(conditions, { version, lease: confirmed, result });
    return result;
  }
}

function addSource(conditions: ConditionChanges, text: string): ConditionChanges {
  const allocated = conditions[ALLOCATED];
  if (text === '' || allocated?.status !== 'True') return conditions;
  const message = withSource(allocated.message, text, MAX_MESSAGE_LENGTH);
  return { ...conditions, [ALLOCATED]: { ...allocated, message } };
}
