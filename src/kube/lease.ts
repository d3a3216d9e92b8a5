/**
 * Elects the allocator with one Lease (coordination.k8s.io/v1), like client-go's leaderelection package. A candidate acquires the
 * Lease after seeing no renewal for its duration, by its own monotonic clock; clocks of different hosts are never compared. Every
 * write carries the resourceVersion of the last read, so that one of two concurrent writers fails. A host is "outvoted" if more hosts
 * share a different configuration than share its own.
 *
 *   phase     event                               → phase     effect
 *   idle      started                             → reading   read
 *   waiting   deadline                            → reading   read (candidate); writing, write (holder)
 *   reading   read: absent                        → writing   create
 *             read: released, expired, ours       → writing   write
 *             read: held by another host          → waiting   –
 *             read: free, but this host defers    → waiting   – (at most DEFER_ACQUIRE_MS or OUTVOTED_DEFER_MS)
 *   writing   written: ours                       → waiting   – (holder from when the write was sent)
 *             written: released                   → waiting   – (at most OUTVOTED_DEFER_MS)
 *             failed: 409                         → reading   read
 *   waiting   the holder is unreachable by gossip → waiting   – (at most RECHECK_JITTER_MS)
 *             the server recovered from a failure → waiting   – (at most RECHECK_JITTER_MS)
 *   holder    no renewal for RENEW_DEADLINE_MS    → candidate
 *   holder    deadline, and it is outvoted        → writing   write an empty holder, as a candidate
 *   any       failed                              → waiting   –
 *   any       stopped                             → stopped   write an empty holder if we hold the Lease
 *
 * If the first read shows our own name, this host held the Lease before a restart and resumes: at once, or with an extended Lease
 * after the earlier writes have ended. If the Lease is later renewed under our name, another host has the same name: lbd
 * reports that and treats it like any other holder.
 *
 * Every status write must end before the Lease expires, or the next allocator could give its VIP out again. While the API server is
 * slow, requests get extra time (`api-latency.ts`), and the holder writes a duration that has room for it:
 *
 *   renewal sent ── its response, and the next renewal ──► renew deadline ── the last status write ──► the Lease expires
 *                   10 s + 2 × extra                                         5 s + extra
 */

import { unreachable } from '../lib/assert.ts';
import type { EventName } from '../lib/log/log-events.ts';
import type { Random } from '../lib/prng.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
import { type ApiFailure, failureText } from './api-failure.ts';
import {
  type ApiLatency,
  extraTimeInFlightMs,
  extraTimeMs,
  NORMAL_LATENCY,
  withRequestTime,
} from './api-latency.ts';
import { integerOf, recordOf, shortTextOf, textOf } from './raw.ts';

export const LEASE_NAME = 'lbd-allocator';
export const LEASE_DURATION_MS = 15_000;
const RENEW_DEADLINE_MS = 10_000;
/** The timeout of a Lease request. The holder renews 6 s before its deadline, so this leaves time to read the Lease and retry. */
export const REQUEST_TIMEOUT_MS = 2_500;
/** The timeout of a status write. It fits between the renew deadline and the end of the Lease. */
export const STATUS_TIMEOUT_MS = 4_000;
/** How often the holder renews the Lease. Longer than client-go's 2 s, to reduce the load on an idle host and on etcd. */
const RENEW_INTERVAL_MS = 4_000;
/** The retry delay after a failed Lease request, for hosts that do not hold the Lease. */
const CANDIDATE_RETRY_MS = 2_000;
const HOLDER_RETRY_MS = 1_000;
/** The minimum interval at which non-holders read the Lease. They read it more often while gossip cannot reach the holder. */
const CANDIDATE_POLL_MS = 4_000;
/** As in client-go, each delay grows by a random 0 to 1.2 times its length, so that hosts do not all read the Lease at once. */
const JITTER_FACTOR = 1.2;
/** The longest random delay before reading an expired Lease, so that hosts do not all read it at once. */
const EXPIRY_JITTER_MS = 400;
const RECHECK_JITTER_MS = 1_000;
/** A host that may lack the Services' VIP history waits this long before it acquires a free Lease, so that other hosts go first. */
export const DEFER_ACQUIRE_MS = 10_000;
const DEFER_POLL_MS = 1_000;
/** A host whose configuration is in the minority waits this long before it acquires a free Lease. */
export const OUTVOTED_DEFER_MS = 15_000;
/** How long a host with a minority configuration keeps a Lease that the majority left free. The majority may lack API access. */
export const OUTVOTED_KEEP_MS = 600_000;
/** The retry delay after many denied Lease requests. The first retries are faster, because a starting API server denies everyone. */
const DENIED_RETRY_MS = 15_000;
const MAX_FAST_DENIALS = 10;
const MAX_CONFLICT_RETRIES = 3;
/** The longest `leaseDurationSeconds` that lbd honours in a Lease. */
const MAX_LEASE_DURATION_S = 300;

/** The fields of a Lease that lbd reads. */
export type LeaseRecord = {
  readonly resourceVersion: string;
  /** The name of the host that holds the Lease. Empty if the Lease is released. */
  readonly holder: string;
  readonly durationMs: number;
  readonly acquireTime: string | undefined;
  readonly renewTime: string | undefined;
  readonly transitions: number;
};

/** The Lease fields to write. `renewTime` is always the time of the write. */
export type LeaseWrite = {
  readonly holder: string;
  readonly durationSeconds: number;
  /** The Lease's `acquireTime`. Undefined: use the time of the write. */
  readonly acquireTime: string | undefined;
  readonly transitions: number;
};

type Phase =
  | { readonly kind: 'idle' | 'stopped' }
  | { readonly kind: 'reading' }
  | { readonly kind: 'writing'; readonly sentAt: Instant; readonly extraMs: number }
  | { readonly kind: 'waiting'; readonly until: Instant };

export type LeaseState = {
  readonly identity: string;
  readonly phase: Phase;
  readonly attempt: number;
  /** The last Lease that was read, when its content was first seen, and when the content before that was. */
  readonly observedLease:
    | { readonly record: LeaseRecord; readonly since: Instant; readonly previousSince: Instant | undefined }
    | undefined;
  /** When this host loses the Lease unless it renews. Undefined if it is not the holder. */
  readonly holdsUntil: Instant | undefined;
  readonly latency: ApiLatency;
  /** The extra time for a status write that the stored Lease certainly has room for. */
  readonly grantedExtraMs: number;
  /** Since when this host has held the Lease without interruption. */
  readonly heldSince: Instant | undefined;
  /** A write to the Lease got no response, so it may or may not have been applied. */
  readonly isWriteUncertain: boolean;
  /** Consecutive 409 responses. */
  readonly conflictCount: number;
  /** Consecutive 401, 403 or 404 responses. */
  readonly denialCount: number;
  /** The holder is unreachable by gossip, so the Lease may be free soon. */
  readonly isHolderLost: boolean;
  /** Another lbd renews the Lease under this host's name, so acquire it only after it has expired. */
  readonly hasNameConflict: boolean;
  /** This host has a minority configuration, but no other host acquired the Lease. It keeps the Lease until this time. */
  readonly keepsUntil: Instant | undefined;
  readonly error: string | undefined;
};

/** Whether this host's configuration is in the minority. A host with the majority's configuration should then hold the Lease. */
type Outvoted = { readonly isOutvoted?: () => boolean };

export type LeaseEvent =
  | { readonly kind: 'started' }
  | (Outvoted & {
      readonly kind: 'read';
      readonly attempt: number;
      readonly record: LeaseRecord | undefined;
      /** Whether this host lets other hosts acquire a free Lease first. Called only when the Lease is free. */
      readonly shouldDefer?: () => boolean;
    })
  | { readonly kind: 'written'; readonly attempt: number; readonly record: LeaseRecord }
  | {
      readonly kind: 'failed';
      readonly attempt: number;
      readonly verb: 'get' | 'create' | 'patch';
      readonly failure: ApiFailure;
    }
  /** A request of the allocator got its response, or a write timed out, after `tookMs`. */
  | { readonly kind: 'timed'; readonly tookMs: number }
  /** A reflector noticed that the API server responds again. */
  | { readonly kind: 'server-recovered' }
  | (Outvoted & { readonly kind: 'deadline-passed' })
  /** Gossip lost host `name`, or a whole subnet if it is undefined. A lost holder may have released the Lease. */
  | { readonly kind: 'missed'; readonly name: string | undefined }
  | { readonly kind: 'stopped' };

export type LeaseEffect =
  | { readonly kind: 'read'; readonly attempt: number }
  /** Write the Lease, or create it if `resourceVersion` is undefined. */
  | {
      readonly kind: 'write';
      readonly attempt: number;
      readonly resourceVersion: string | undefined;
      readonly lease: LeaseWrite;
    }
  /** This host acquired or lost the Lease. */
  | { readonly kind: 'notify' }
  /** A request has failed with a new error. */
  | { readonly kind: 'status-changed' }
  | {
      readonly kind: 'log';
      readonly level: 'info' | 'warn';
      readonly event: EventName;
      readonly fields: Readonly<Record<string, unknown>>;
    };

export type LeaseStep = { readonly state: LeaseState; readonly effects: readonly LeaseEffect[] };

/** Returns the leader election's initial state. `identity` is this host's name in the Lease, and must be unique. */
export function initialLease(identity: string): LeaseState {
  return {
    identity,
    phase: { kind: 'idle' },
    attempt: 0,
    observedLease: undefined,
    holdsUntil: undefined,
    latency: NORMAL_LATENCY,
    grantedExtraMs: 0,
    heldSince: undefined,
    isWriteUncertain: false,
    conflictCount: 0,
    denialCount: 0,
    isHolderLost: false,
    hasNameConflict: false,
    keepsUntil: undefined,
    error: undefined,
  };
}

/** Parses a Lease object. Never throws. Undefined if it lacks the resourceVersion that a write needs. */
export function leaseRecord(raw: unknown): LeaseRecord | undefined {
  const spec = recordOf(recordOf(raw)['spec']);
  const resourceVersion = shortTextOf(recordOf(recordOf(raw)['metadata'])['resourceVersion'], 64);
  if (resourceVersion === undefined) return undefined;
  const durationS =
    integerOf(spec['leaseDurationSeconds'], 1, Number.MAX_SAFE_INTEGER) ?? LEASE_DURATION_MS / 1_000;
  return {
    resourceVersion,
    holder: textOf(spec['holderIdentity'], 253) ?? '',
    durationMs: Math.min(durationS, MAX_LEASE_DURATION_S) * 1_000,
    acquireTime: shortTextOf(spec['acquireTime'], 40),
    renewTime: shortTextOf(spec['renewTime'], 40),
    transitions: integerOf(spec['leaseTransitions'], 0, 2 ** 31 - 2) ?? 0,
  };
}

/** Whether this host may allocate at `now`: it holds the Lease and has renewed it recently enough. */
export function holdsLease(state: LeaseState, now: Instant): boolean {
  return state.holdsUntil !== undefined && now < state.holdsUntil;
}

export function requestTimeoutMs({ latency }: LeaseState, now: Instant): number {
  return REQUEST_TIMEOUT_MS + extraTimeMs(latency, now);
}

export function statusTimeoutMs({ latency, grantedExtraMs }: LeaseState, now: Instant): number {
  return STATUS_TIMEOUT_MS + Math.min(grantedExtraMs, extraTimeMs(latency, now));
}

function renewDeadline(sentAt: Instant, extraMs: number): Instant {
  return after(sentAt, RENEW_DEADLINE_MS + 2 * extraMs);
}

export function leaseDeadline(state: LeaseState): Instant {
  const wakeAt = state.phase.kind === 'waiting' ? state.phase.until : NEVER;
  return state.phase.kind === 'stopped' ? NEVER : earliest(wakeAt, state.holdsUntil ?? NEVER);
}

/** Applies one event to the leader election, and returns the new state and the effects to run. `random` provides jitter. */
export function stepLease(state: LeaseState, event: LeaseEvent, now: Instant, random: Random): LeaseStep {
  if (state.phase.kind === 'stopped') return { state, effects: [] };
  if ('attempt' in event && event.attempt !== state.attempt) return { state, effects: [] };
  switch (event.kind) {
    case 'started':
      return state.phase.kind === 'idle' ? read(state) : { state, effects: [] };
    case 'read':
      return onRead(state, event, now, random);
    case 'written':
      return onWritten(state, event.record, now);
    case 'failed':
      return onFailed(state, event, now, random);
    case 'timed':
      return { state: { ...state, latency: withRequestTime(state.latency, event.tookMs, now) }, effects: [] };
    case 'server-recovered':
      return onRecovered(state, now, random);
    case 'deadline-passed':
      return onDeadline(state, event, now);
    case 'missed':
      return onHostLost(state, event.name, now, random);
    case 'stopped':
      return onStopped(state, now);
    default:
      return unreachable(event);
  }
}

function read(state: LeaseState): LeaseStep {
  const attempt = state.attempt + 1;
  return { state: { ...state, attempt, phase: { kind: 'reading' } }, effects: [{ kind: 'read', attempt }] };
}

/** Acquires or renews the last observed Lease, or creates it if there was none. */
function write(state: LeaseState, now: Instant): LeaseStep {
  const attempt = state.attempt + 1;
  const record = state.observedLease?.record;
  const isOurs = record?.holder === state.identity;
  const extraMs = extraTimeInFlightMs(state.latency, now);
  const lease: LeaseWrite = {
    holder: state.identity,
    durationSeconds: (LEASE_DURATION_MS + 3 * extraMs) / 1_000,
    acquireTime: isOurs ? record.acquireTime : undefined,
    transitions: record === undefined ? 0 : isOurs ? record.transitions : record.transitions + 1,
  };
  return {
    state: {
      ...state,
      attempt,
      phase: { kind: 'writing', sentAt: now, extraMs },
      // A shorter duration applies at once, because the API server may store it without responding.
      holdsUntil: state.holdsUntil && earliest(state.holdsUntil, renewDeadline(now, extraMs)),
      grantedExtraMs: Math.min(state.grantedExtraMs, extraMs),
    },
    effects: [{ kind: 'write', attempt, resourceVersion: record?.resourceVersion, lease }],
  };
}

function onRead(
  state: LeaseState,
  event: Extract<LeaseEvent, { kind: 'read' }>,
  now: Instant,
  random: Random,
): LeaseStep {
  const { record } = event;
  if (record === undefined) return write({ ...state, observedLease: undefined }, now);
  const previous = state.observedLease?.record;
  const updated = observe(state, record, now);
  if (record.holder === state.identity) {
    if (previous === undefined && !state.isWriteUncertain && record.durationMs > LEASE_DURATION_MS)
      return awaitEarlierWrites(updated, record, now);
    const renewedElsewhere = previous !== undefined && previous.renewTime !== record.renewTime;
    if (!state.hasNameConflict && (!renewedElsewhere || state.isWriteUncertain)) return write(updated, now);
    return onNameConflict(updated, now, random);
  }
  const lost =
    updated.holdsUntil !== undefined
      ? loseLease(updated, `${record.holder || 'no host'} holds it now`)
      : { state: updated, effects: [] };
  const since = lost.state.observedLease?.since ?? now;
  const freeAt = record.holder === '' ? since : after(since, record.durationMs);
  const next = now < freeAt ? wait(lost.state, now, random) : acquireFree(lost.state, freeAt, event, now);
  return {
    state: { ...next.state, error: undefined, hasNameConflict: false },
    effects: [...lost.effects, ...next.effects],
  };
}

/** After a restart with a slow API server, waits until the writes of the previous process have ended. */
function awaitEarlierWrites(state: LeaseState, record: LeaseRecord, now: Instant): LeaseStep {
  const extraMs = (record.durationMs - LEASE_DURATION_MS) / 3;
  const phase = { kind: 'waiting', until: after(now, STATUS_TIMEOUT_MS + extraMs) } as const;
  const latency = withRequestTime(state.latency, extraMs, now);
  return { state: { ...state, phase, latency, isWriteUncertain: true, error: undefined }, effects: [] };
}

/** Handles another host that renews the Lease under our name. Two allocators could assign one VIP to two Services. */
function onNameConflict(state: LeaseState, now: Instant, random: Random): LeaseStep {
  const error = `another lbd is running under the name ${JSON.stringify(state.identity)} and renews lease ${LEASE_NAME}: give each host its own host.name`;
  const lost = state.holdsUntil === undefined ? { state, effects: [] } : loseLease(state, error);
  const since = state.observedLease?.since ?? now;
  if (now >= after(since, state.observedLease?.record.durationMs ?? 0)) return write(lost.state, now);
  const waiting = wait(lost.state, now, random);
  return { state: { ...waiting.state, error, hasNameConflict: true }, effects: lost.effects };
}

/** Stores the Lease that was just read or written. Its expiry timer restarts only if its content changed. */
function observe(state: LeaseState, record: LeaseRecord, now: Instant): LeaseState {
  const previous = state.observedLease;
  const isUnchanged =
    previous !== undefined &&
    previous.record.holder === record.holder &&
    previous.record.renewTime === record.renewTime &&
    previous.record.transitions === record.transitions;
  return {
    ...state,
    observedLease: isUnchanged
      ? { ...previous, record }
      : { record, since: now, previousSince: previous?.since },
    isHolderLost: isUnchanged && state.isHolderLost,
  };
}

function onWritten(state: LeaseState, record: LeaseRecord, now: Instant): LeaseStep {
  if (state.phase.kind !== 'writing') return { state, effects: [] };
  const { sentAt, extraMs } = state.phase;
  if (record.holder !== state.identity) return onReleased(state, record, now);
  const wasHolder = state.holdsUntil !== undefined;
  const next: LeaseState = {
    ...observe(state, record, now),
    // Count the renew deadline from when the write was sent, which is before any other host can have seen the renewal.
    holdsUntil: renewDeadline(sentAt, extraMs),
    grantedExtraMs: extraMs,
    heldSince: state.heldSince ?? now,
    phase: { kind: 'waiting', until: after(sentAt, RENEW_INTERVAL_MS) },
    isWriteUncertain: false,
    conflictCount: 0,
    denialCount: 0,
    hasNameConflict: false,
    error: undefined,
  };
  if (wasHolder) return { state: next, effects: [] };
  const fields = { lease: LEASE_NAME, identity: state.identity };
  return {
    state: next,
    effects: [{ kind: 'notify' }, { kind: 'log', level: 'info', event: 'kube.allocator.acquired', fields }],
  };
}

function onFailed(
  state: LeaseState,
  event: Extract<LeaseEvent, { kind: 'failed' }>,
  now: Instant,
  random: Random,
): LeaseStep {
  const { failure, verb } = event;
  // Another host wrote first. Read again at once, up to MAX_CONFLICTS times in a row.
  if (failure.status === 409 && state.conflictCount < MAX_CONFLICT_RETRIES) {
    return read({ ...state, conflictCount: state.conflictCount + 1 });
  }
  const isWriteUncertain = state.isWriteUncertain || (verb !== 'get' && failure.status === undefined);
  // The Lease was deleted. Read it again, and create it if it is still absent.
  if (failure.status === 404 && verb === 'patch') return read({ ...state, observedLease: undefined });
  const isDenied = failure.status === 401 || failure.status === 403 || failure.status === 404;
  const denialCount = isDenied ? state.denialCount + 1 : 0;
  const error = leaseErrorText(failure, verb);
  const isHolder = state.holdsUntil !== undefined;
  const baseDelayMs = denialCount > MAX_FAST_DENIALS ? DENIED_RETRY_MS : CANDIDATE_RETRY_MS;
  const retryMs = isHolder ? HOLDER_RETRY_MS : baseDelayMs * (1 + JITTER_FACTOR * random());
  const delayMs = Math.max(retryMs, failure.retryAfterMs ?? 0);
  const isNewError = error !== state.error;
  return {
    state: {
      ...state,
      attempt: state.attempt + 1,
      conflictCount: 0,
      denialCount,
      isWriteUncertain,
      error,
      phase: { kind: 'waiting', until: after(now, delayMs) },
    },
    effects: isNewError ? [{ kind: 'status-changed' }] : [],
  };
}

function leaseErrorText(failure: ApiFailure, verb: string): string {
  const text = failureText(failure, verb, 'leases');
  if (failure.status === 403) {
    return `${text}; without the verbs get, create and patch on leases (coordination.k8s.io), this host cannot allocate VIPs`;
  }
  if (failure.status === 404)
    return `${text}; does the namespace of the lease exist (kubernetes.lease_namespace)?`;
  return text;
}

function onDeadline(state: LeaseState, { isOutvoted }: Outvoted, now: Instant): LeaseStep {
  const expired = state.holdsUntil !== undefined && now >= state.holdsUntil;
  const lost = expired ? loseLease(state, state.error ?? 'not renewed in time') : { state, effects: [] };
  const { phase } = lost.state;
  if (phase.kind !== 'waiting' || now < phase.until) return lost;
  const renewing = lost.state.holdsUntil !== undefined && !lost.state.isWriteUncertain;
  const next = renewing ? renew(lost.state, isOutvoted?.() === true, now) : read(lost.state);
  return { state: next.state, effects: [...lost.effects, ...next.effects] };
}

function renew(state: LeaseState, isOutvoted: boolean, now: Instant): LeaseStep {
  const { observedLease, keepsUntil } = state;
  if (!isOutvoted) return write({ ...state, keepsUntil: undefined }, now);
  if (observedLease === undefined || (keepsUntil !== undefined && now < keepsUntil)) return write(state, now);
  const lost = loseLease(state, "more hosts share a different configuration than share this host's");
  const attempt = state.attempt + 1;
  return {
    state: { ...lost.state, attempt, phase: { kind: 'writing', sentAt: now, extraMs: 0 } },
    effects: [...lost.effects, release(attempt, observedLease.record)],
  };
}

function release(attempt: number, record: LeaseRecord): LeaseEffect {
  const { resourceVersion, acquireTime, transitions } = record;
  const lease: LeaseWrite = { holder: '', durationSeconds: 1, acquireTime, transitions };
  return { kind: 'write', attempt, resourceVersion, lease };
}

/** Handles the response after this host released the Lease: it waits, and may acquire the Lease again like any other host. */
function onReleased(state: LeaseState, record: LeaseRecord, now: Instant): LeaseStep {
  const phase = { kind: 'waiting', until: after(now, DEFER_POLL_MS) } as const;
  return {
    state: { ...observe(state, record, now), isWriteUncertain: false, conflictCount: 0, phase },
    effects: [],
  };
}

function loseLease(state: LeaseState, why: string): LeaseStep {
  const fields = { lease: LEASE_NAME, identity: state.identity, why };
  return {
    state: { ...state, holdsUntil: undefined, heldSince: undefined },
    effects: [{ kind: 'notify' }, { kind: 'log', level: 'warn', event: 'kube.allocator.lost', fields }],
  };
}

function wait(state: LeaseState, now: Instant, random: Random): LeaseStep {
  const pollAt = after(
    now,
    (state.isHolderLost ? CANDIDATE_RETRY_MS : CANDIDATE_POLL_MS) * (1 + JITTER_FACTOR * random()),
  );
  const { record, since } = state.observedLease ?? { record: undefined, since: now };
  const expiresAt = after(since, (record?.durationMs ?? LEASE_DURATION_MS) + EXPIRY_JITTER_MS * random());
  const phase = { kind: 'waiting', until: earliest(pollAt, expiresAt) } as const;
  return { state: { ...state, isWriteUncertain: false, phase }, effects: [] };
}

function acquireFree(
  state: LeaseState,
  freeAt: Instant,
  { shouldDefer, isOutvoted }: Extract<LeaseEvent, { kind: 'read' }>,
  now: Instant,
): LeaseStep {
  const outvoted = isOutvoted?.() === true;
  const deferMs = outvoted ? OUTVOTED_DEFER_MS : shouldDefer?.() === true ? DEFER_ACQUIRE_MS : 0;
  const acquireAt = after(freeAt, deferMs);
  if (now >= acquireAt)
    return write({ ...state, keepsUntil: outvoted ? after(now, OUTVOTED_KEEP_MS) : undefined }, now);
  // This host is letting other hosts acquire the Lease first. Read it again soon, because this host may stop deferring early.
  const until = earliest(acquireAt, after(now, DEFER_POLL_MS));
  return { state: { ...state, phase: { kind: 'waiting', until } }, effects: [] };
}

function onHostLost(state: LeaseState, name: string | undefined, now: Instant, random: Random): LeaseStep {
  const { phase, observedLease, holdsUntil, error } = state;
  const isHolder = name === undefined || name === observedLease?.record.holder;
  if (holdsUntil !== undefined || !isHolder) return { state, effects: [] };
  const lostState = { ...state, isHolderLost: true };
  // Read the Lease early only if lbd is idle, not while it backs off after a failure: the API server may be overloaded.
  if (phase.kind !== 'waiting' || error !== undefined) return { state: lostState, effects: [] };
  const until = earliest(phase.until, after(now, RECHECK_JITTER_MS * random()));
  return { state: { ...lostState, phase: { kind: 'waiting', until } }, effects: [] };
}

/** Cuts the backoff short, because the API server has recovered. */
function onRecovered(state: LeaseState, now: Instant, random: Random): LeaseStep {
  const { phase, error } = state;
  if (phase.kind !== 'waiting' || error === undefined) return { state, effects: [] };
  const until = earliest(phase.until, after(now, RECHECK_JITTER_MS * random()));
  return { state: { ...state, denialCount: 0, phase: { kind: 'waiting', until } }, effects: [] };
}

function onStopped(state: LeaseState, now: Instant): LeaseStep {
  const wasHolder = holdsLease(state, now);
  const attempt = state.attempt + 1;
  const record = state.observedLease?.record;
  const stopped: LeaseState = {
    ...state,
    attempt,
    holdsUntil: undefined,
    heldSince: undefined,
    phase: { kind: 'stopped' },
  };
  if (!wasHolder || record === undefined) return { state: stopped, effects: [] };
  return { state: stopped, effects: [release(attempt, record), { kind: 'notify' }] };
}

/** Another host that holds the Lease. `aliveAfter`: it has written the Lease since then. Undefined until this host has seen a change. */
export type OtherHolder = { readonly name: string; readonly aliveAfter: Instant | undefined };

/** Returns the last known holder of the Lease, unless that is this host. */
export function otherHolder({ observedLease, identity }: LeaseState): OtherHolder | undefined {
  const name = observedLease?.record.holder ?? '';
  return name === '' || name === identity ? undefined : { name, aliveAfter: observedLease?.previousSince };
}

/** Returns the last known holder of the Lease, for `lbctl status`. */
export function leaseStatus(
  state: LeaseState,
  now: Instant,
): { readonly holder: string | undefined; readonly self: boolean; readonly error: string | undefined } {
  const holder = state.observedLease?.record.holder;
  return { holder: holder === '' ? undefined : holder, self: holdsLease(state, now), error: state.error };
}
