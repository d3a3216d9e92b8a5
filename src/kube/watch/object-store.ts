/**
 * A reflector's cache of one resource. It is mutated in place, because copying 10,000 objects per event would be too slow.
 *
 * - An object is removed only when a watch reports DELETED or a complete list lacks it.
 * - Updates with an older resourceVersion are ignored, where versions are comparable.
 * - If a list lacks suspiciously many objects, they stay cached as "unconfirmed deletions" (safety rule 7). A second list must lack
 *   them too, at least CONFIRM_DELETION_AFTER_MS later. Watch events about them apply at once.
 * - An unconfirmed deletion is confirmed at once when another object gets the IP (a Service's VIP or a Pod's IP).
 */

import { assert } from '../../lib/assert.ts';
import { ListedMap } from '../../lib/reuse/listed-map.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import type { Item } from '../objects.ts';
import { isNotNewer } from './resource-version.ts';

export const CONFIRM_DELETION_AFTER_MS = 30_000;
const MIN_OBJECTS_FOR_MASS_DELETION = 10;

/** When a second list must confirm deletions. `each`: for every missing object. `most`: only if over half of 10 or more are missing. */
export type ConfirmDeletionsRule = 'each' | 'most';

export type ObjectStore<Value> = {
  readonly objects: Map<string, Value>;
  /** The resourceVersion of each stored object. */
  readonly versions: Map<string, string>;
  /** When each cached object was first missing from a list. These objects stay cached until a later list confirms their deletion. */
  readonly absentSince: Map<string, Instant>;
  readonly relistIfMissing: ConfirmDeletionsRule;
  readonly ownedIpsOf: OwnedIpsOf<Value>;
};

/** Returns the IPs that an object owns, such as a Service's VIPs. The reuse of such an IP proves that a missing object was deleted. */
export type OwnedIpsOf<Value> = (value: Value) => readonly string[];

export function emptyStore<Value>(
  relistIfMissing: ConfirmDeletionsRule,
  ownedIpsOf: OwnedIpsOf<Value> = () => [],
): ObjectStore<Value> {
  return {
    objects: new ListedMap(),
    versions: new Map(),
    absentSince: new Map(),
    relistIfMissing,
    ownedIpsOf,
  };
}

/** Clears the store, because its objects belong to another cluster. */
export function forgetAll<Value>(store: ObjectStore<Value>): void {
  for (const map of [store.objects, store.versions, store.absentSince]) map.clear();
}

/** Applies a watch event. Returns whether the stored objects changed. */
export function applyChange<Value>(store: ObjectStore<Value>, item: Item<Value>, deleted: boolean): boolean {
  const storedVersion = store.versions.get(item.key);
  // An object that the last list lacked accepts any resourceVersion, because its cached version may be from before an etcd restore.
  const isComparable = storedVersion !== undefined && !store.absentSince.has(item.key);
  if (isComparable && isNotNewer(item.resourceVersion, storedVersion)) return false;
  if (deleted || item.value === undefined) return remove(store, item.key);
  const isReplacing = removeReplaced(store, [item]);
  return put(store, item) || isReplacing;
}

/** Applies the response to lbd's own write, unless the object has since been removed or updated. */
export function applyWritten<Value>(store: ObjectStore<Value>, item: Item<Value>): boolean {
  const storedVersion = store.versions.get(item.key);
  if (storedVersion === undefined || !isNotNewer(storedVersion, item.resourceVersion)) return false;
  return applyChange(store, item, false);
}

/** Updates the cache from a complete list, and returns whether it changed. `written`: the objects that lbd wrote during the list. */
export function applyList<Value>(
  store: ObjectStore<Value>,
  listed: ReadonlyMap<string, Item<Value>>,
  written: ReadonlySet<string>,
  now: Instant,
): boolean {
  const unlistedKeys = [...store.objects.keys()].filter((key) => !listed.has(key) && !written.has(key));
  let changed = handleUnlisted(store, unlistedKeys, now);
  changed = removeReplaced(store, listed.values()) || changed;
  for (const item of listed.values()) {
    const storedVersion = store.versions.get(item.key);
    const listIsOlder = storedVersion !== undefined && isNotNewer(item.resourceVersion, storedVersion);
    if (written.has(item.key) && listIsOlder) continue;
    changed = (item.value === undefined ? remove(store, item.key) : put(store, item)) || changed;
  }
  return changed;
}

/** Handles cached objects that a list lacks: removes them, or keeps them until a later list if suspiciously many have vanished. */
function handleUnlisted<Value>(
  store: ObjectStore<Value>,
  unlistedKeys: readonly string[],
  now: Instant,
): boolean {
  const confirmed = unlistedKeys.filter((key) => {
    const since = store.absentSince.get(key);
    return since !== undefined && now >= after(since, CONFIRM_DELETION_AFTER_MS);
  });
  for (const key of confirmed) remove(store, key);
  const unconfirmed = unlistedKeys.filter((key) => store.objects.has(key));
  const storedCount = store.objects.size;
  const isMostMissing = storedCount >= MIN_OBJECTS_FOR_MASS_DELETION && unconfirmed.length * 2 > storedCount;
  const isSuspect = store.relistIfMissing === 'each' || (store.relistIfMissing === 'most' && isMostMissing);
  const previous = new Map(store.absentSince);
  store.absentSince.clear();
  let changed = confirmed.length > 0;
  for (const key of unconfirmed) {
    const since = previous.get(key);
    if (since !== undefined || isSuspect) store.absentSince.set(key, since ?? now);
    else changed = remove(store, key) || changed;
  }
  return changed;
}

/** Removes each missing object whose IP one of `items` has just got, because that proves its deletion. Call before storing `items`. */
function removeReplaced<Value>(store: ObjectStore<Value>, items: Iterable<Item<Value>>): boolean {
  if (store.absentSince.size === 0) return false;
  const gainedIps = new Set<string>();
  for (const { key, value } of items) {
    const stored = store.objects.get(key);
    const previousIps = stored === undefined ? [] : store.ownedIpsOf(stored);
    const currentIps = value === undefined ? [] : store.ownedIpsOf(value);
    for (const each of currentIps) if (!previousIps.includes(each)) gainedIps.add(each);
  }
  let changed = false;
  for (const key of store.absentSince.keys()) {
    const value = store.objects.get(key);
    const isReplaced = value !== undefined && store.ownedIpsOf(value).some((each) => gainedIps.has(each));
    if (isReplaced) changed = remove(store, key) || changed;
  }
  return changed;
}

/** Returns when to list again to confirm that missing objects were deleted. NEVER if no object is missing. */
export function confirmationDeadline<Value>(store: ObjectStore<Value>): Instant {
  let first: Instant = NEVER;
  for (const since of store.absentSince.values()) first = earliest(first, since);
  return first === NEVER ? NEVER : after(first, CONFIRM_DELETION_AFTER_MS);
}

function put<Value>(store: ObjectStore<Value>, item: Item<Value>): boolean {
  assert(item.value !== undefined, 'only an object with a value is kept');
  store.absentSince.delete(item.key);
  const stored = store.objects.get(item.key);
  const version = store.versions.get(item.key);
  store.versions.set(item.key, item.resourceVersion);
  if (stored !== undefined && (version === item.resourceVersion || sameJson(stored, item.value)))
    return false;
  store.objects.set(item.key, item.value);
  return true;
}

function remove<Value>(store: ObjectStore<Value>, key: string): boolean {
  store.absentSince.delete(key);
  store.versions.delete(key);
  return store.objects.delete(key);
}

/** Whether two cached objects are equal. Comparing JSON is enough, because one parser builds them, with the same key order. */
function sameJson(left: unknown, right: unknown): boolean {
  return JSON.stringify(left) === JSON.stringify(right);
}

export function checkStore<Value>(store: ObjectStore<Value>): void {
  assert(store.objects.size === store.versions.size, 'each kept object has one resourceVersion');
  for (const key of store.absentSince.keys()) assert(store.objects.has(key), `doubted but not kept: ${key}`);
}
