/**
 * Caches one API resource, like client-go's reflector: it lists all objects in pages, then watches from the list's version.
 * (Kubernetes API concepts: "Efficient detection of changes", "410 Gone responses", "Watch bookmarks".)
 *
 *   phase        event                          → phase         effect
 *   idle         started                        → listing       list the first page
 *   listing      page listed, more to come      → listing       list the next page
 *                page listed, too many in all   → backing-off   – (the stored objects stay)
 *                page listed, the last          → watching      apply the list; watch from its version
 *                failed: 410                    → listing       list again, the first time without backoff, and in one
 *                                                               page, because a long list may expire each time
 *                failed: too large              → listing       request the same page with fewer objects
 *                failed: anything else          → backing-off   –
 *   watching     object changed, bookmarked     → watching      –
 *                closed (the server's timeout)  → watching      watch from the last version seen
 *                closed within a second         → backing-off   – (then watch)
 *                failed: 410, 400, 504, garbage → listing       list; backoff when it happens again
 *                failed: anything else          → backing-off   – (then watch from the last version seen)
 *                deadline: overdue              → watching      cancel; watch from the last version seen
 *                a second watch saw a change    → watching      – (this watch has MAX_WATCH_LAG_MS to deliver it)
 *                deadline: it did not arrive    → watching      cancel; watch from the last version seen
 *                deadline: confirm deletions    → listing       cancel; list
 *                bookmark or version check is   → listing       cancel; list (the server's data was restored)
 *                older than the last version
 *   backing-off  deadline                       → listing or watching
 *                server recovered               → the same, unless the server sent Retry-After
 *   any          list wanted                    → listing       cancel; list (in `backing-off`: after the backoff)
 *   any          object written                 – store the response to lbd's own write, ahead of the watch
 *   any          stopped                        → stopped       cancel
 *
 * Each request has an attempt number, and responses to earlier attempts are ignored. Only the store is mutated in place.
 */

import { assert, unreachable } from '../../lib/assert.ts';
import type { Random } from '../../lib/prng.ts';
import { after, earliest, type Instant, NEVER } from '../../lib/time.ts';
import { type ApiFailure, failureText, isAccessDenied, otherFailure } from '../api-failure.ts';
import { backoffMs } from '../backoff.ts';
import type { Item } from '../objects.ts';
import type { ReflectorStatus } from '../types.ts';
import {
  applyChange,
  applyList,
  applyWritten,
  checkStore,
  confirmationDeadline,
  emptyStore,
  forgetAll,
} from './object-store.ts';
import type {
  ReflectorConfig,
  ReflectorEffect,
  ReflectorEvent,
  ReflectorState,
  ReflectorStep,
} from './reflector-types.ts';
import { compareResourceVersions, isNotNewer } from './resource-version.ts';

export const DEFAULT_PAGE_SIZE = 100;
/** The most objects that lbd asks for in one page, as client-go does. */
export const MAX_PAGE_SIZE = 500;
/** The largest page of a list. Parsing blocks the event loop, so a larger page is requested again with fewer objects. */
export const MAX_PAGE_BYTES = 1_024 * 1_024;
/** The page size to aim for. It leaves room for larger objects in the next page. */
const TARGET_PAGE_BYTES = MAX_PAGE_BYTES / 2;
/** A longer list is taken to be endless. Kubernetes is tested with up to 10,000 Services and 5,000 Nodes. */
export const MAX_LISTED_OBJECTS = 200_000;
/** The delay after an endless list. It is long, because each attempt costs seconds of CPU time. */
const ENDLESS_LIST_DELAY_MS = 60_000;
/** The API's `limit` for an unpaginated list. */
const UNPAGINATED = 0;
const MIN_WATCH_MS = 5 * 60_000;
const MAX_WATCH_MS = 10 * 60_000;
/** How long a watch may stay open after its server-side timeout before lbd considers it dead and reopens it. */
const WATCH_GRACE_MS = 15_000;
/** How long lbd waits for the main watch to deliver a change that a test watch saw. It allows for a lagging API server replica. */
const MAX_WATCH_LAG_MS = 2_000;
/** A watch that closes sooner than this counts as a failure. */
const SHORT_WATCH_MS = 1_000;
/** A watch that lasts this long resets the backoff. */
const STEADY_WATCH_MS = 5_000;

/** Returns a reflector's initial state. `cached` has objects saved before a restart, which are used until the first list. */
export function initialReflector<Value>(
  config: ReflectorConfig<Value>,
  cached: readonly Item<Value>[] = [],
): ReflectorState<Value> {
  const store = emptyStore<Value>(config.relistIfMissing, config.ownedIpsOf);
  for (const item of cached) applyChange(store, item, false);
  return {
    config,
    store,
    phase: { kind: 'idle' },
    attempt: 0,
    failures: 0,
    wasWokenEarly: false,
    expiredVersionCount: 0,
    pageLimit: config.pageLimit ?? DEFAULT_PAGE_SIZE,
    isUnpaginated: false,
    resourceVersion: undefined,
    synced: false,
    listedSince: undefined,
    deniedSince: undefined,
    relists: 0,
    lastResponseAt: undefined,
    error: undefined,
  };
}

/** Applies one event to the reflector, and returns the new state and the effects to run. `random` provides jitter. */
export function stepReflector<Value>(
  state: ReflectorState<Value>,
  event: ReflectorEvent<Value>,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  if (state.phase.kind === 'stopped') return { state, effects: [] };
  if ('attempt' in event && event.attempt !== state.attempt) return { state, effects: [] };
  const updated = isFromServer(event) ? { ...state, lastResponseAt: now } : state;
  switch (event.kind) {
    case 'started':
      return state.phase.kind === 'idle' ? startList(state, now) : { state, effects: [] };
    case 'page-listed':
      return onPage(updated, event, now, random);
    case 'watch-opened':
      return clearError(updated);
    case 'object-changed':
      return onChange(updated, event);
    case 'bookmarked':
      return onBookmark(updated, event.resourceVersion, now);
    case 'watch-closed':
      return onWatchClosed(updated, now, random);
    case 'request-failed':
      return onFailure(updated, event.failure, now, random);
    case 'change-verified':
      return onSecondWatchChange(state, event.resourceVersion, now);
    case 'version-checked':
      return onVersion(updated, event.resourceVersion, event.resumedFrom, now);
    case 'list-wanted':
      return onListWanted(state, now);
    case 'server-recovered':
      return onServerRecovered(state, now, random);
    case 'object-written':
      return onWritten(state, event.item);
    case 'deadline-passed':
      return onDeadline(state, now, random);
    case 'stopped':
      return { state: { ...state, phase: { kind: 'stopped' } }, effects: [{ kind: 'cancel' }] };
    default:
      return unreachable(event);
  }
}

function isFromServer<Value>(event: ReflectorEvent<Value>): boolean {
  if (event.kind === 'change-verified') return false;
  return event.kind === 'request-failed' ? event.failure.status !== undefined : 'attempt' in event;
}

/** Returns when to send `deadline-passed`, or NEVER while the reflector waits only for the server. */
export function reflectorDeadline<Value>(state: ReflectorState<Value>): Instant {
  if (state.phase.kind === 'backing-off') return state.phase.until;
  if (state.phase.kind === 'watching') {
    return earliest(
      state.phase.overdueAt,
      state.phase.expectedChange?.dueAt ?? NEVER,
      confirmationDeadline(state.store),
    );
  }
  return NEVER;
}

function startList<Value>(state: ReflectorState<Value>, now: Instant): ReflectorStep<Value> {
  const attempt = state.attempt + 1;
  return {
    state: {
      ...state,
      attempt,
      relists: state.synced ? state.relists + 1 : state.relists,
      phase: {
        kind: 'listing',
        since: now,
        items: new Map(),
        count: 0,
        resourceVersion: undefined,
        continueToken: undefined,
        written: new Map(),
      },
    },
    effects: [
      { kind: 'cancel' },
      {
        kind: 'list',
        attempt,
        limit: state.isUnpaginated ? UNPAGINATED : state.pageLimit,
        continueToken: undefined,
      },
    ],
  };
}

function startWatch<Value>(state: ReflectorState<Value>, now: Instant, random: Random): ReflectorStep<Value> {
  const { resourceVersion } = state;
  if (resourceVersion === undefined) return startList(state, now);
  const attempt = state.attempt + 1;
  const timeoutMs = Math.round(MIN_WATCH_MS + (MAX_WATCH_MS - MIN_WATCH_MS) * random());
  const overdueAt = after(now, timeoutMs + WATCH_GRACE_MS);
  return {
    state: {
      ...state,
      attempt,
      phase: { kind: 'watching', since: now, overdueAt, expectedChange: undefined },
    },
    effects: [
      { kind: 'cancel' },
      { kind: 'watch', attempt, resourceVersion, timeoutMs },
      { kind: 'check-version', attempt, resumedFrom: resourceVersion },
    ],
  };
}

function onPage<Value>(
  state: ReflectorState<Value>,
  page: Extract<ReflectorEvent<Value>, { kind: 'page-listed' }>,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'listing') return { state, effects: [] };
  const { items, written, since } = state.phase;
  for (const item of page.items) items.set(item.key, item);
  const resourceVersion = state.phase.resourceVersion ?? page.resourceVersion;
  const { continueToken } = page;
  if (continueToken !== undefined) {
    const count = state.phase.count + Math.max(1, page.items.length);
    if (count >= MAX_LISTED_OBJECTS) {
      const failure = otherFailure('protocol', `the list has more than ${MAX_LISTED_OBJECTS} objects`);
      return onFailure(state, { ...failure, retryAfterMs: ENDLESS_LIST_DELAY_MS }, now, random);
    }
    const pageLimit = nextPageLimit(state.pageLimit, page.bytes ?? 0);
    const phase = { ...state.phase, count, resourceVersion, continueToken };
    return listPage({ ...state, pageLimit, phase }, continueToken);
  }
  if (page.isOtherCluster === true && !state.synced) forgetAll(state.store);
  const hadUnconfirmed = state.store.absentSince.size > 0;
  // Find the objects that lbd wrote after the list's resourceVersion, so that the list does not overwrite them with older data.
  const newer = new Set([...written].flatMap(([key, at]) => (isNotNewer(at, resourceVersion) ? [] : [key])));
  applyList(state.store, items, newer, now);
  const listed = clearError({
    ...state,
    synced: true,
    listedSince: since,
    deniedSince: undefined,
    failures: 0,
    wasWokenEarly: false,
    isUnpaginated: false,
    resourceVersion,
  });
  const watch = startWatch(listed.state, now, random);
  // Notify even if nothing changed, because callers wait for a complete list.
  const notify: readonly ReflectorEffect[] = [{ kind: 'notify' }];
  return {
    state: watch.state,
    effects: [...notify, ...listed.effects, ...doubtChange(state, hadUnconfirmed), ...watch.effects],
  };
}

/** Scales the page size towards `TARGET_PAGE_BYTES`. It at most doubles, because a few objects say little about the next ones. */
function nextPageLimit(limit: number, bytes: number): number {
  const fitting = Math.floor((limit * TARGET_PAGE_BYTES) / bytes);
  return Math.max(1, Math.min(fitting, 2 * limit, MAX_PAGE_SIZE));
}

/** Requests the page of the current list that starts at `continueToken`, or the first page. */
function listPage<Value>(
  state: ReflectorState<Value>,
  continueToken: string | undefined,
): ReflectorStep<Value> {
  const attempt = state.attempt + 1;
  return {
    state: { ...state, attempt },
    effects: [{ kind: 'list', attempt, limit: state.pageLimit, continueToken }],
  };
}

function doubtChange<Value>(
  { store }: ReflectorState<Value>,
  hadUnconfirmed: boolean,
): readonly ReflectorEffect[] {
  return store.absentSince.size > 0 === hadUnconfirmed ? [] : [{ kind: 'status-changed' }];
}

function onChange<Value>(
  state: ReflectorState<Value>,
  event: Extract<ReflectorEvent<Value>, { kind: 'object-changed' }>,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'watching') return { state, effects: [] };
  const { resourceVersion } = event.item;
  // A watch reports changes in order, so an event that is not newer than the last one is a duplicate.
  if (state.resourceVersion !== undefined && isNotNewer(resourceVersion, state.resourceVersion)) {
    return { state, effects: [] };
  }
  const changed = applyChange(state.store, event.item, event.deleted);
  const next = resourceVersion === '' ? state.resourceVersion : resourceVersion;
  return {
    state: { ...state, resourceVersion: next, expiredVersionCount: 0 },
    effects: changed ? [{ kind: 'notify' }] : [],
  };
}

function onBookmark<Value>(
  state: ReflectorState<Value>,
  resourceVersion: string,
  now: Instant,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'watching') return { state, effects: [] };
  const relist = onVersion(state, resourceVersion, state.resourceVersion ?? '', now);
  if (relist.effects.length > 0) return relist;
  return { state: { ...state, resourceVersion, expiredVersionCount: 0 }, effects: [] };
}

/** Lists again if the server's resourceVersion has gone backwards, as after an etcd restore. */
function onVersion<Value>(
  state: ReflectorState<Value>,
  resourceVersion: string,
  shown: string,
  now: Instant,
): ReflectorStep<Value> {
  const order = compareResourceVersions(resourceVersion, shown);
  if (state.phase.kind !== 'watching' || order === undefined || order >= 0) return { state, effects: [] };
  const list = startList(state, now);
  const fields = { resource: state.config.resource, shown, now: resourceVersion };
  return {
    state: list.state,
    effects: [{ kind: 'log', level: 'warn', event: 'kube.history.went-back', fields }, ...list.effects],
  };
}

function onWatchClosed<Value>(
  state: ReflectorState<Value>,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'watching') return { state, effects: [] };
  const lifetimeMs = now - state.phase.since;
  if (lifetimeMs >= SHORT_WATCH_MS) return startWatch(resetIfStable(state, lifetimeMs), now, random);
  return backOff(state, 'watch', undefined, now, random);
}

function resetIfStable<Value>(state: ReflectorState<Value>, lifetimeMs: number): ReflectorState<Value> {
  return lifetimeMs >= STEADY_WATCH_MS
    ? { ...state, failures: 0, wasWokenEarly: false, expiredVersionCount: 0 }
    : state;
}

function onFailure<Value>(
  state: ReflectorState<Value>,
  failure: ApiFailure,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  const watching = state.phase.kind === 'watching';
  if (!watching && state.phase.kind !== 'listing') return { state, effects: [] };
  // If a page of the list is too large, request it again with fewer objects instead of backing off.
  if (state.phase.kind === 'listing' && failure.kind === 'too-large') {
    const { continueToken } = state.phase;
    if (state.isUnpaginated) return listPage({ ...state, isUnpaginated: false }, continueToken);
    if (state.pageLimit > 1)
      return listPage({ ...state, pageLimit: Math.ceil(state.pageLimit / 5) }, continueToken);
  }
  const current =
    state.phase.kind === 'watching'
      ? resetIfStable(state, now - state.phase.since)
      : unpaginateIfExpired(state, failure);
  // The first 410 after a stable watch is normal, so list again without backoff.
  if (failure.status === 410 && current.expiredVersionCount === 0)
    return startList({ ...current, expiredVersionCount: 1 }, now);
  const deniedSince =
    state.phase.kind === 'listing' && isAccessDenied(failure) ? state.phase.since : undefined;
  const failed = recordFailure(
    { ...current, deniedSince, isForbidden: failure.status === 403 },
    failure,
    watching ? 'watch' : 'list',
  );
  // If the first list was denied, notify the callers that wait for it, so that they can continue without these objects.
  const notify: readonly ReflectorEffect[] =
    deniedSince === undefined || state.synced ? [] : [{ kind: 'notify' }];
  const withFailureEffects = (step: ReflectorStep<Value>) => ({
    ...step,
    effects: [...failed.effects, ...notify, ...step.effects],
  });
  if (failure.status === 410) return withFailureEffects(onExpiredAgain(failed.state, now, random));
  const next = watching && !invalidatesVersion(failure) ? 'watch' : 'list';
  // If an unpaginated list timed out, go back to pages.
  const isTooSlow = !watching && (failure.kind === 'timeout' || failure.kind === 'network');
  return withFailureEffects(
    backOff(
      isTooSlow ? { ...failed.state, isUnpaginated: false } : failed.state,
      next,
      failure.retryAfterMs,
      now,
      random,
    ),
  );
}

/** If a list failed with 410 Gone between two pages, makes the next list unpaginated, as client-go does. */
function unpaginateIfExpired<Value>(
  state: ReflectorState<Value>,
  failure: ApiFailure,
): ReflectorState<Value> {
  const hasPages = state.phase.kind === 'listing' && state.phase.resourceVersion !== undefined;
  return hasPages && failure.status === 410 ? { ...state, isUnpaginated: true } : state;
}

/** Backs off after repeated 410s without a watch event between them, because the server may be overloaded. */
function onExpiredAgain<Value>(
  state: ReflectorState<Value>,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  const expiredVersionCount = state.expiredVersionCount + 1;
  const failures = Math.max(state.failures, state.expiredVersionCount - 1);
  return backOff({ ...state, expiredVersionCount, failures }, 'list', undefined, now, random);
}

/** Whether lbd must list again, because the server cannot resume from this version or the stream is corrupt. */
function invalidatesVersion(failure: ApiFailure): boolean {
  if (failure.kind === 'protocol' || failure.kind === 'too-large') return true;
  return failure.status === 400 || failure.status === 504 || failure.status === 422;
}

/** Records a failure, and reports it if it differs from the previous one. */
function recordFailure<Value>(
  state: ReflectorState<Value>,
  failure: ApiFailure,
  verb: 'list' | 'watch',
): ReflectorStep<Value> {
  const error = failureText(failure, verb, state.config.resource);
  const connectionError = failure.kind === 'network' ? failure.message : undefined;
  return {
    state: { ...state, error, connectionError },
    effects: error === state.error ? [] : [{ kind: 'status-changed' }],
  };
}

function clearError<Value>(state: ReflectorState<Value>): ReflectorStep<Value> {
  if (state.error === undefined) return { state, effects: [] };
  return {
    state: { ...state, error: undefined, connectionError: undefined },
    effects: [{ kind: 'status-changed' }, { kind: 'recovered' }],
  };
}

function backOff<Value>(
  state: ReflectorState<Value>,
  next: 'list' | 'watch',
  retryAfterMs: number | undefined,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  const failures = state.failures + 1;
  const waitMs = Math.max(backoffMs(failures, random), retryAfterMs ?? 0);
  return {
    state: {
      ...state,
      failures,
      attempt: state.attempt + 1,
      phase: {
        kind: 'backing-off',
        until: after(now, waitMs),
        next,
        isRetryAfter: retryAfterMs !== undefined,
      },
    },
    effects: [{ kind: 'cancel' }],
  };
}

function onListWanted<Value>(state: ReflectorState<Value>, now: Instant): ReflectorStep<Value> {
  const { phase } = state;
  if (phase.kind === 'idle') return { state, effects: [] };
  if (phase.kind === 'backing-off')
    return { state: { ...state, phase: { ...phase, next: 'list' } }, effects: [] };
  return startList(state, now);
}

function onWritten<Value>(state: ReflectorState<Value>, item: Item<Value>): ReflectorStep<Value> {
  if (state.phase.kind === 'listing' && state.store.objects.has(item.key)) {
    state.phase.written.set(item.key, item.resourceVersion);
  }
  return { state, effects: applyWritten(state.store, item) ? [{ kind: 'notify' }] : [] };
}

/** Ends the backoff, which may have grown to 30 s, because another reflector reached the server. */
function onServerRecovered<Value>(
  state: ReflectorState<Value>,
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'backing-off' || state.phase.isRetryAfter || state.wasWokenEarly)
    return { state, effects: [] };
  return retry({ ...state, wasWokenEarly: true }, state.phase.next, now, random);
}

function retry<Value>(
  state: ReflectorState<Value>,
  next: 'list' | 'watch',
  now: Instant,
  random: Random,
): ReflectorStep<Value> {
  return next === 'list' ? startList(state, now) : startWatch(state, now, random);
}

function onDeadline<Value>(state: ReflectorState<Value>, now: Instant, random: Random): ReflectorStep<Value> {
  if (now < reflectorDeadline(state)) return { state, effects: [] };
  if (state.phase.kind === 'backing-off') return retry(state, state.phase.next, now, random);
  if (state.phase.kind !== 'watching') return { state, effects: [] };
  if (now >= confirmationDeadline(state.store)) return startList(state, now);
  const { expectedChange } = state.phase;
  if (expectedChange !== undefined && now >= expectedChange.dueAt && now < state.phase.overdueAt) {
    if (hasSeen(state, expectedChange.resourceVersion)) {
      return { state: { ...state, phase: { ...state.phase, expectedChange: undefined } }, effects: [] };
    }
    const fields = {
      resource: state.config.resource,
      seen: state.resourceVersion,
      missing: expectedChange.resourceVersion,
    };
    const watch = startWatch(state, now, random);
    return {
      state: watch.state,
      effects: [{ kind: 'log', level: 'warn', event: 'kube.watch.dead', fields }, ...watch.effects],
    };
  }
  return startWatch(state, now, random);
}

function onSecondWatchChange<Value>(
  state: ReflectorState<Value>,
  resourceVersion: string,
  now: Instant,
): ReflectorStep<Value> {
  if (state.phase.kind !== 'watching' || state.phase.expectedChange !== undefined)
    return { state, effects: [] };
  if (hasSeen(state, resourceVersion)) return { state, effects: [] };
  const expectedChange = { resourceVersion, dueAt: after(now, MAX_WATCH_LAG_MS) };
  return { state: { ...state, phase: { ...state.phase, expectedChange } }, effects: [] };
}

function hasSeen<Value>(state: ReflectorState<Value>, resourceVersion: string): boolean {
  const seen = state.resourceVersion;
  return seen === resourceVersion || (seen !== undefined && isNotNewer(resourceVersion, seen));
}

export function reflectorStatus<Value>(state: ReflectorState<Value>, now: Instant): ReflectorStatus {
  const { store } = state;
  return {
    resource: state.config.resource,
    phase: phaseForStatus(state),
    synced: state.synced,
    objects: store.objects.size,
    resourceVersion: state.resourceVersion,
    silentMs:
      state.lastResponseAt === undefined ? undefined : Math.max(0, Math.round(now - state.lastResponseAt)),
    relists: state.relists,
    error: state.error,
    ...(state.connectionError !== undefined && { connectionError: state.connectionError }),
    doubt:
      store.absentSince.size === 0
        ? undefined
        : { missing: store.absentSince.size, known: store.objects.size },
  };
}

function phaseForStatus<Value>(state: ReflectorState<Value>): ReflectorStatus['phase'] {
  const { kind } = state.phase;
  if (kind === 'backing-off') return 'backing-off';
  if (kind !== 'watching') return 'listing';
  return state.store.absentSince.size > 0 ? 'doubting' : 'watching';
}

export function checkReflector<Value>(state: ReflectorState<Value>): void {
  checkStore(state.store);
  const { phase } = state;
  if (phase.kind === 'watching') {
    assert(state.synced, 'a watch follows a complete list');
    assert(state.resourceVersion !== undefined, 'a watch starts from a known version');
  }
  assert(state.pageLimit >= 1, 'a page holds at least one object');
}
