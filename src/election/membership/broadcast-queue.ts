import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import type { MemberFailure, MemberName } from '../types.ts';
import { updateBytes } from '../wire/codec-updates.ts';
import { toFailureUpdate } from '../wire/failure.ts';
import type { ClaimUpdate, MemberUpdate, Update } from '../wire/message.ts';

/** The most queued member updates. Beyond it, the most retransmitted one is dropped; a full state exchange delivers it later. */
export const MAX_QUEUED_MEMBERS = 4_096;
export const MAX_QUEUED_CLAIMS = 16_384;
/** The share of a packet that member updates may fill before VIP claims, so that thousands of claims cannot delay them. */
const MEMBER_UPDATES_SHARE = 0.6;
/** The codec stores a packet's update count in one byte. */
const MAX_UPDATES_PER_PACKET = 255;
/** Stop filling a packet after this many queued updates were too large for its remaining room. */
const MAX_OVERSIZED_SKIPS = 8;

const NO_UPDATES: readonly Update[] = [];

type QueuedUpdate<K, U> = {
  readonly key: K;
  readonly update: U;
  readonly failure: MemberFailure | undefined;
  readonly bytes: number;
  transmits: number;
};

type Batch = { readonly updates: Update[]; bytesLeft: number };

/** The queue of updates to gossip, least sent first. Each is sent a limited number of times. A newer update replaces an older one. */
export class BroadcastQueue {
  readonly #memberUpdates = new UpdateQueue<MemberName, MemberUpdate>(MAX_QUEUED_MEMBERS);
  readonly #claimUpdates = new UpdateQueue<Ip, ClaimUpdate>(MAX_QUEUED_CLAIMS);

  get size(): number {
    return this.#memberUpdates.size + this.#claimUpdates.size;
  }

  /** Queues a member update. Its failure report is passed separately, so that the durations in it are computed at send time. */
  putMember(update: MemberUpdate, failure: MemberFailure | undefined): void {
    this.#memberUpdates.put(update.name, update, failure);
  }

  putClaim(update: ClaimUpdate): void {
    this.#claimUpdates.put(update.ip, update, undefined);
  }

  dropMember(name: MemberName): void {
    this.#memberUpdates.drop(name);
  }

  /** Drops the queued updates in which the member `by` declares others suspect or dead. */
  dropAccusations(by: MemberName): void {
    this.#memberUpdates.dropWhere((update) => update.by === by && update.state !== 'alive');
  }

  /** Drops the queued claims that name an owner. Releases stay, because no digest shows whether a member has them. */
  dropOwnedClaims(): void {
    this.#claimUpdates.dropWhere((update) => update.owner !== undefined);
  }

  /** Returns up to `maxBytes` of updates for one packet to `recipients` members. An update leaves the queue after `limit` transmissions. */
  take(maxBytes: number, recipients: number, limit: number, now: Instant): readonly Update[] {
    if (this.size === 0) return NO_UPDATES;
    const batch: Batch = { updates: [], bytesLeft: maxBytes };
    const bytesForClaims = this.#claimUpdates.size === 0 ? 0 : maxBytes * (1 - MEMBER_UPDATES_SHARE);
    batch.bytesLeft -= bytesForClaims;
    this.#memberUpdates.take(batch, recipients, limit, now);
    batch.bytesLeft += bytesForClaims;
    this.#claimUpdates.take(batch, recipients, limit, now);
    return batch.updates;
  }
}

/** A queue with one bucket per transmission count, each ordered oldest first. */
class UpdateQueue<K, U extends Update> {
  readonly #items = new Map<K, QueuedUpdate<K, U>>();
  readonly #buckets: Set<QueuedUpdate<K, U>>[] = [];
  readonly #maxSize: number;

  constructor(limit: number) {
    this.#maxSize = limit;
  }

  get size(): number {
    return this.#items.size;
  }

  put(key: K, update: U, failure: MemberFailure | undefined): void {
    this.drop(key);
    if (this.#items.size >= this.#maxSize) this.#dropMostSent();
    const item: QueuedUpdate<K, U> = { key, update, failure, bytes: updateBytes(update), transmits: 0 };
    this.#items.set(key, item);
    this.#bucket(0).add(item);
  }

  drop(key: K): void {
    const item = this.#items.get(key);
    if (item !== undefined) this.#remove(item);
  }

  dropWhere(matches: (update: U) => boolean): void {
    for (const item of this.#items.values()) if (matches(item.update)) this.#remove(item);
  }

  take(batch: Batch, recipients: number, limit: number, now: Instant): void {
    const taken: QueuedUpdate<K, U>[] = [];
    let oversizedCount = 0;
    for (const bucket of this.#buckets) {
      for (const item of bucket) {
        if (item.bytes > batch.bytesLeft) {
          oversizedCount += 1;
          if (oversizedCount >= MAX_OVERSIZED_SKIPS) break;
          continue;
        }
        if (batch.updates.length >= MAX_UPDATES_PER_PACKET) break;
        batch.bytesLeft -= item.bytes;
        batch.updates.push(toWireUpdate(item, now));
        taken.push(item);
      }
      if (oversizedCount >= MAX_OVERSIZED_SKIPS || batch.updates.length >= MAX_UPDATES_PER_PACKET) break;
    }
    for (const item of taken) this.#countTransmits(item, recipients, limit);
  }

  #countTransmits(item: QueuedUpdate<K, U>, recipients: number, limit: number): void {
    this.#bucket(item.transmits).delete(item);
    item.transmits += recipients;
    if (item.transmits >= limit) this.#items.delete(item.key);
    else this.#bucket(item.transmits).add(item);
  }

  #remove(item: QueuedUpdate<K, U>): void {
    this.#items.delete(item.key);
    this.#bucket(item.transmits).delete(item);
  }

  #dropMostSent(): void {
    for (let transmits = this.#buckets.length - 1; transmits >= 0; transmits--) {
      const oldest = this.#buckets[transmits]?.values().next();
      if (oldest === undefined || oldest.done === true) continue;
      this.#remove(oldest.value);
      return;
    }
  }

  #bucket(transmits: number): Set<QueuedUpdate<K, U>> {
    while (this.#buckets.length <= transmits) this.#buckets.push(new Set());
    return this.#buckets[transmits] ?? new Set();
  }
}

function toWireUpdate<K, U extends Update>({ update, failure }: QueuedUpdate<K, U>, now: Instant): Update {
  if (failure === undefined || update.kind === 'claim') return update;
  return { ...update, failure: toFailureUpdate(failure, now) };
}
