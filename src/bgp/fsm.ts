/**
 * The BGP state machine for one peer (RFC 4271 8). lbd never listens, so there is no Active state and no connection collision.
 *
 *   idle ──due──► connect ──connected──► open-sent ──OPEN──► open-confirm ──KEEPALIVE──► established
 *    ▲               │                       │                    │                          │
 *    └───────────────┴── fault, NOTIFICATION, timer, closed, stopped ───────────────────────┘
 *
 * Each step returns effects for `PeerSession` to execute in order. `PeerSession` owns the connection and reports its events.
 */

import { unreachable } from '../lib/assert.ts';
import type { Family } from '../lib/ip.ts';
import type { Random } from '../lib/prng.ts';
import { after, earliest, exponentialBackoffMs, type Instant, NEVER } from '../lib/time.ts';
import {
  AFI_IPV4,
  AFI_IPV6,
  BFD_DOWN,
  CEASE,
  CONNECTION_COLLISION,
  CONNECTION_REJECTED,
  FINITE_STATE_MACHINE_ERROR,
  HOLD_TIMER_EXPIRED,
  INVALID_REFRESH_LENGTH,
  MAX_RESTART_TIME_S,
  MAXIMUM_PREFIXES,
  MESSAGE_HEADER_ERROR,
  OPEN_MESSAGE_ERROR,
  ROUTE_REFRESH_MESSAGE_ERROR,
  SAFI_UNICAST,
  SEND_HOLD_TIMER_EXPIRED,
  UNEXPECTED_IN_ESTABLISHED,
  UNEXPECTED_IN_OPEN_CONFIRM,
  UNEXPECTED_IN_OPEN_SENT,
  UPDATE_MESSAGE_ERROR,
} from './constants.ts';
import { finishMessage, KEEPALIVE_MESSAGE, messageCode, type RawMessage, startMessage } from './messages.ts';
import { decodeNotification, encodeNotification } from './notification.ts';
import { decodeOpen, encodeOpen, negotiatedSession, type OwnOpen, type PeerOpen } from './open.ts';
import type { Asn, BgpError, PeerSetting, Session } from './types.ts';
import { updateProblem } from './update.ts';

const CONNECT_TIMEOUT_MS = 5_000;
/** How long to wait for the peer's OPEN. RFC 4271 suggests minutes, for routers that start slowly. */
const OPEN_TIMEOUT_MS = 60_000;
/** The retry delay while lbd takes a session over from another program. The router has no routes through this host meanwhile. */
const TAKE_OVER_RETRY_MS = 100;
const MIN_RETRY_MS = 1_000;
const MAX_RETRY_MS = 10_000;
/** Added to the graceful restart time when estimating how long a router retains routes, because its timer may start after ours. */
const RESTART_TIME_SLACK_MS = 3_000;
/** The reconnect backoff after a peer closed the session for too many prefixes. It is long because each retry moves client traffic. */
const MIN_PREFIX_BACKOFF_MS = 10_000;
const MAX_PREFIX_BACKOFF_MS = 60_000;
/** The retry delay is randomly shortened by up to this fraction, so that sessions that failed together do not reconnect together. */
const RETRY_JITTER = 0.25;
/** The keepalive interval, a third of the hold time, is randomly shortened by up to this fraction (RFC 4271 10). */
const KEEPALIVE_JITTER = 0.25;
/** If the hold timer fires this late, lbd itself has stalled. The timer is extended by as much, so lbd can read the waiting messages. */
const STALL_THRESHOLD_MS = 100;
/** RFC 9687: close the session if the peer reads nothing for this many hold times. */
const SEND_HOLD_FACTOR = 2;

export type SessionSettings = {
  readonly own: OwnOpen;
  /** The ASN that the peer must have; undefined accepts any. */
  readonly peerAsn: Asn | undefined;
  readonly hasPassword?: boolean;
  /** Another program's session with the peer has just ended. */
  readonly isTakingOver?: boolean;
};

/** Why the last session or connection attempt ended. */
export type SessionEnd = {
  readonly at: Instant;
  readonly reason: string;
  /** The latest BGP error since a session was last up: the peer's NOTIFICATION or invalid message. `reason` begins with its text. */
  readonly cause: SessionCause | undefined;
  /**
   * Until when the router may retain the last session's routes (RFC 4724). Some routers, such as FRR 10 with `bgp listen range`,
   * reject a new session until then, and then drop the routes.
   */
  readonly routesKeptUntil: Instant;
  /** The current reconnect backoff for exceeding the peer's prefix limit. It is reset to 0 when a session ends for another reason. */
  readonly prefixBackoffMs: number;
};

/**
 * Why a session failed, from a NOTIFICATION or an invalid message. It is remembered until a session is up, because many routers close
 * later connections without a message.
 */
export type SessionCause = { readonly text: string; readonly setting: PeerSetting | undefined };

type CommonState = {
  readonly since: Instant;
  readonly failures: number;
  readonly lastEnd: SessionEnd | undefined;
};

export type SessionState = CommonState &
  (
    | { readonly status: 'idle'; readonly retryAt: Instant }
    | { readonly status: 'connect'; readonly until: Instant }
    | { readonly status: 'open-sent'; readonly until: Instant }
    | ({ readonly status: 'open-confirm' } & NegotiatedState)
    | ({ readonly status: 'established' } & NegotiatedState)
  );

type NegotiatedState = {
  readonly peer: PeerOpen;
  readonly session: Session;
  readonly holdExpiresAt: Instant;
  readonly keepaliveAt: Instant;
  /** When to close the session because the peer is not reading (send hold timer, RFC 9687); `NEVER` while the peer reads. */
  readonly sendHoldExpiresAt: Instant;
};

export type SessionEvent =
  | { readonly kind: 'started' }
  /** lbd is ending the session. `error` is sent as a NOTIFICATION first; without it, the connection is just dropped. */
  | { readonly kind: 'stopped'; readonly error: BgpError | undefined }
  /** The `connect` effect was not executed, because another program has the session. The next `started` begins without a backoff. */
  | { readonly kind: 'deferred' }
  | { readonly kind: 'connected' }
  /** The connection failed or was closed, by the peer or the system. */
  | { readonly kind: 'disconnected'; readonly reason: string }
  | { readonly kind: 'received'; readonly message: RawMessage }
  /** The received bytes are not a BGP message. */
  | { readonly kind: 'malformed'; readonly error: BgpError }
  /** The NIC towards the peer is up again. */
  | { readonly kind: 'link-up' }
  | { readonly kind: 'bfd-down' }
  /** The connection's send buffer is full (`blocked`), or has drained (`unblocked`). */
  | { readonly kind: 'blocked' }
  | { readonly kind: 'unblocked' }
  | { readonly kind: 'time-passed' };

export type SessionEffect =
  | { readonly kind: 'connect' }
  | { readonly kind: 'send'; readonly bytes: Uint8Array }
  /** Close the connection after briefly trying to flush the queued data. */
  | { readonly kind: 'close' }
  | { readonly kind: 'up'; readonly session: Session; readonly peer: PeerOpen }
  | { readonly kind: 'down'; readonly reason: string }
  /** The peer sent a ROUTE-REFRESH for this address family (RFC 2918). */
  | { readonly kind: 'refresh'; readonly family: Family };

export type SessionStep = { readonly state: SessionState; readonly effects: readonly SessionEffect[] };

type StepContext = { readonly now: Instant; readonly random: Random; readonly settings: SessionSettings };

export function initialSession(now: Instant): SessionState {
  return { status: 'idle', retryAt: NEVER, since: now, failures: 0, lastEnd: undefined };
}

/** The state of an established session whose connection was inherited across a restart of lbd. */
export function resumedSession(
  peer: PeerOpen,
  own: OwnOpen,
  since: Instant,
  now: Instant,
): Extract<SessionState, { status: 'established' }> {
  const session = negotiatedSession(own, peer);
  const holdExpiresAt = after(now, session.holdTimeMs);
  const negotiated: NegotiatedState = {
    peer,
    session,
    holdExpiresAt,
    keepaliveAt: now,
    sendHoldExpiresAt: NEVER,
  };
  return { status: 'established', ...negotiated, since, failures: 0, lastEnd: undefined };
}

/** When the session's next timer expires. The caller must then pass a `time-passed` event to `stepSession()`. */
export function sessionDeadline(state: SessionState): Instant {
  switch (state.status) {
    case 'idle':
      return state.retryAt;
    case 'connect':
    case 'open-sent':
      return state.until;
    case 'open-confirm':
    case 'established':
      return earliest(state.holdExpiresAt, state.keepaliveAt, state.sendHoldExpiresAt);
    default:
      return unreachable(state);
  }
}

export function stepSession(state: SessionState, event: SessionEvent, context: StepContext): SessionStep {
  switch (event.kind) {
    case 'started':
      return state.status === 'idle' ? connect(state, context) : { state, effects: [] };
    case 'stopped':
      return onStopped(state, event.error, context);
    case 'deferred':
      return { state: state.status === 'connect' ? initialSession(context.now) : state, effects: [] };
    case 'connected':
      return onConnected(state, context);
    case 'disconnected':
      return state.status === 'idle'
        ? { state, effects: [] }
        : endSession(state, disconnectReason(state, event.reason, context), context);
    case 'received':
      return onReceived(state, event.message, context);
    case 'malformed':
      return state.status === 'idle' ? { state, effects: [] } : notifyAndEnd(state, event.error, context);
    case 'link-up':
      return onLinkUp(state, context);
    case 'bfd-down':
      return state.status === 'established'
        ? notifyAndEnd(state, BFD_IS_DOWN, context)
        : { state, effects: [] };
    case 'blocked':
    case 'unblocked':
      return { state: withSendHold(state, event.kind, context), effects: [] };
    case 'time-passed':
      return onTimerDue(state, context);
    default:
      return unreachable(event);
  }
}

/** Explains a closed connection. A router that closes it before sending OPEN often does not have this host as a neighbour. */
function disconnectReason(state: SessionState, reason: string, context: StepContext): string {
  if (state.status !== 'open-sent' || state.lastEnd?.cause !== undefined) return reason;
  const mayKeepRoutes = context.now < routesKeptUntil(state, context);
  const restartHint = mayKeepRoutes ? ', or wait while it keeps the routes of the last session' : '';
  return `${reason}: the router may not have this host configured as a neighbour${restartHint}`;
}

/**
 * Estimates when the router will drop the routes that it retains for graceful restart. At startup it assumes that there are such
 * routes, because the previous lbd process may have been killed.
 */
function routesKeptUntil(
  { status, since, lastEnd }: SessionState,
  { now, settings: { own } }: StepContext,
): Instant {
  const retentionMs = Math.min(own.restartTimeMs, MAX_RESTART_TIME_S * 1_000) + RESTART_TIME_SLACK_MS;
  return status === 'established'
    ? after(now, retentionMs)
    : (lastEnd?.routesKeptUntil ?? after(since, retentionMs));
}

const NO_DATA = new Uint8Array(0);
const BFD_IS_DOWN: BgpError = { code: CEASE, subcode: BFD_DOWN, data: NO_DATA, detail: 'BFD is down' };

function connect(state: SessionState, { now }: StepContext): SessionStep {
  const { failures, lastEnd } = state;
  const until = after(now, CONNECT_TIMEOUT_MS);
  return {
    state: { status: 'connect', until, since: now, failures, lastEnd },
    effects: [{ kind: 'connect' }],
  };
}

function onStopped(state: SessionState, error: BgpError | undefined, context: StepContext): SessionStep {
  if (state.status === 'idle') return { state: { ...state, retryAt: NEVER }, effects: [] };
  const endStep =
    error === undefined ? endSession(state, 'stopped', context) : notifyAndEnd(state, error, context);
  return { state: { ...endStep.state, status: 'idle', retryAt: NEVER }, effects: endStep.effects };
}

function onConnected(state: SessionState, { now, settings }: StepContext): SessionStep {
  if (state.status !== 'connect') return { state, effects: [] };
  const { failures, lastEnd } = state;
  const until = after(now, OPEN_TIMEOUT_MS);
  return {
    state: { status: 'open-sent', until, since: now, failures, lastEnd },
    effects: [{ kind: 'send', bytes: encodeOpen(settings.own) }],
  };
}

function onLinkUp(state: SessionState, context: StepContext): SessionStep {
  if (state.status === 'idle' && state.retryAt !== NEVER) return connect(state, context);
  // If the connection broke while the NIC was down, this KEEPALIVE reveals that now instead of after the hold time.
  if (state.status === 'established') return keepalive(state, context);
  return { state, effects: [] };
}

function onReceived(state: SessionState, message: RawMessage, context: StepContext): SessionStep {
  if (state.status === 'idle' || state.status === 'connect') return { state, effects: [] };
  if (message.type === 'notification') return onNotification(state, message, context);
  if (state.status === 'open-sent') return onOpen(state, message, context);
  const withHoldReset = { ...state, holdExpiresAt: after(context.now, state.session.holdTimeMs) };
  if (withHoldReset.status === 'open-confirm') {
    if (message.type !== 'keepalive')
      return notifyAndEnd(state, unexpectedMessage(UNEXPECTED_IN_OPEN_CONFIRM, message), context);
    const { peer, session } = withHoldReset;
    return {
      state: { ...withHoldReset, status: 'established', since: context.now, failures: 0 },
      effects: [{ kind: 'up', session, peer }],
    };
  }
  switch (message.type) {
    case 'keepalive':
      return { state: withHoldReset, effects: [] };
    case 'update': {
      const problem = updateProblem(message.body);
      return problem === undefined
        ? { state: withHoldReset, effects: [] }
        : notifyAndEnd(state, problem, context);
    }
    case 'route-refresh':
      return onRefresh(withHoldReset, message, context);
    case 'open':
      return notifyAndEnd(state, unexpectedMessage(UNEXPECTED_IN_ESTABLISHED, message), context);
    default:
      return unreachable(message.type);
  }
}

function onNotification(state: SessionState, { body }: RawMessage, context: StepContext): SessionStep {
  const { code, subcode, detail, setting } = decodeNotification(body);
  const text = `the peer closed the session: ${detail}`;
  const isOverPrefixLimit = code === CEASE && subcode === MAXIMUM_PREFIXES;
  // These Cease subcodes say only that the router rejects the session, not why. Keep reporting the earlier, more specific error.
  const lacksCause = code === CEASE && (subcode === CONNECTION_REJECTED || subcode === CONNECTION_COLLISION);
  return endSession(state, text, context, {
    cause: lacksCause ? undefined : { text, setting },
    prefixPauseMs: isOverPrefixLimit ? nextPrefixBackoffMs(state, context) : undefined,
  });
}

/** The reconnect delay after exceeding the peer's prefix limit. It doubles each time. A long-lived session resets it. */
function nextPrefixBackoffMs({ since, lastEnd }: SessionState, { now }: StepContext): number {
  const previousMs = now - since > MAX_PREFIX_BACKOFF_MS ? 0 : (lastEnd?.prefixBackoffMs ?? 0);
  return Math.min(MAX_PREFIX_BACKOFF_MS, Math.max(MIN_PREFIX_BACKOFF_MS, 2 * previousMs));
}

function onOpen(state: SessionState, message: RawMessage, context: StepContext): SessionStep {
  if (message.type !== 'open')
    return notifyAndEnd(state, unexpectedMessage(UNEXPECTED_IN_OPEN_SENT, message), context);
  const { own, peerAsn } = context.settings;
  const open = decodeOpen(message.body, { own, peerAsn });
  if (!open.ok) return notifyAndEnd(state, open.error, context);
  const session = negotiatedSession(own, open.value);
  const { failures, lastEnd, since } = state;
  const holdExpiresAt = after(context.now, session.holdTimeMs);
  const negotiated: NegotiatedState = {
    peer: open.value,
    session,
    holdExpiresAt,
    keepaliveAt: NEVER,
    sendHoldExpiresAt: NEVER,
  };
  return keepalive({ status: 'open-confirm', ...negotiated, since, failures, lastEnd }, context);
}

function onRefresh(state: SessionState, { body }: RawMessage, context: StepContext): SessionStep {
  const [afiHigh = 0, afiLow = 0, subtype, safi] = body;
  // Only a begin or end marker must be exactly 4 bytes long. A request may append route filters (RFC 5291), which lbd ignores.
  const isMarker = subtype === BEGIN_OF_REFRESH || subtype === END_OF_REFRESH;
  if (body.length < 4 || (isMarker && body.length > 4)) {
    const detail = `sent a ROUTE-REFRESH with ${body.length} bytes instead of 4`;
    const data = finishMessage(startMessage('route-refresh').bytes(body));
    const error = { code: ROUTE_REFRESH_MESSAGE_ERROR, subcode: INVALID_REFRESH_LENGTH, data, detail };
    return notifyAndEnd(state, error, context);
  }
  const family = FAMILY_BY_AFI.get((afiHigh << 8) | afiLow);
  // Serve only plain requests (subtype 0) for IPv4 or IPv6 unicast. Ignore begin and end markers and unknown subtypes (RFC 7313 5).
  if (family === undefined || safi !== SAFI_UNICAST || subtype !== 0) return { state, effects: [] };
  return { state, effects: [{ kind: 'refresh', family }] };
}

/** RFC 7313 3: the ROUTE-REFRESH subtypes that mark the beginning and end of a re-advertisement. */
const BEGIN_OF_REFRESH = 1;
const END_OF_REFRESH = 2;

const FAMILY_BY_AFI: ReadonlyMap<number, Family> = new Map([
  [AFI_IPV4, 'v4'],
  [AFI_IPV6, 'v6'],
]);

function unexpectedMessage(subcode: number, { type }: RawMessage): BgpError {
  const data = Uint8Array.of(messageCode(type));
  return { code: FINITE_STATE_MACHINE_ERROR, subcode, data, detail: `sent an unexpected ${type}` };
}

function onTimerDue(state: SessionState, context: StepContext): SessionStep {
  const { now } = context;
  if (now < sessionDeadline(state)) return { state, effects: [] };
  switch (state.status) {
    case 'idle':
      return connect(state, context);
    case 'connect':
      return endSession(state, connectTimeoutText(context.settings), context);
    case 'open-sent':
      return notifyAndEnd(state, holdExpiredError('the peer sent no OPEN'), context);
    case 'open-confirm':
    case 'established':
      break;
    default:
      return unreachable(state);
  }
  if (now >= state.sendHoldExpiresAt) {
    const detail = 'the peer has read nothing for twice the hold time';
    const error = { code: SEND_HOLD_TIMER_EXPIRED, subcode: 0, data: NO_DATA, detail };
    return notifyAndEnd(state, error, context);
  }
  if (now >= state.holdExpiresAt) {
    const hasStalled = now > after(state.holdExpiresAt, STALL_THRESHOLD_MS);
    if (hasStalled) return keepalive({ ...state, holdExpiresAt: after(now, STALL_THRESHOLD_MS) }, context);
    const silentS = state.session.holdTimeMs / 1_000;
    return notifyAndEnd(state, holdExpiredError(`no message from the peer for ${silentS} s`), context);
  }
  return keepalive(state, context);
}

/** Describes a connect timeout. It mentions the password, because kernels silently drop packets with a wrong TCP MD5 signature. */
function connectTimeoutText({ hasPassword }: SessionSettings): string {
  const hint = hasPassword ? 'have a different password for this host, or none' : 'expect a password';
  return `no response within ${CONNECT_TIMEOUT_MS / 1_000} s: the router may be down, or ${hint}`;
}

function holdExpiredError(detail: string): BgpError {
  return { code: HOLD_TIMER_EXPIRED, subcode: 0, data: NO_DATA, detail };
}

function keepalive(
  state: Extract<SessionState, { status: 'open-confirm' | 'established' }>,
  { now, random }: StepContext,
): SessionStep {
  const intervalMs = (state.session.holdTimeMs / 3) * (1 - KEEPALIVE_JITTER * random());
  return {
    state: { ...state, keepaliveAt: after(now, intervalMs) },
    effects: [{ kind: 'send', bytes: KEEPALIVE_MESSAGE }],
  };
}

function withSendHold(
  state: SessionState,
  kind: 'blocked' | 'unblocked',
  { now }: StepContext,
): SessionState {
  if (state.status !== 'established' && state.status !== 'open-confirm') return state;
  if (kind === 'unblocked') return { ...state, sendHoldExpiresAt: NEVER };
  const holdMs = state.session.holdTimeMs * SEND_HOLD_FACTOR;
  return { ...state, sendHoldExpiresAt: earliest(state.sendHoldExpiresAt, after(now, holdMs)) };
}

function notifyAndEnd(state: SessionState, error: BgpError, context: StepContext): SessionStep {
  const { code, detail, setting } = error;
  const endStep = endSession(state, detail, context, {
    cause: INVALID_MESSAGE_CODES.has(code) ? { text: detail, setting } : undefined,
  });
  const isConnected = state.status !== 'connect' && state.status !== 'idle';
  if (!isConnected) return endStep;
  return {
    state: endStep.state,
    effects: [{ kind: 'send', bytes: encodeNotification(error) }, ...endStep.effects],
  };
}

const INVALID_MESSAGE_CODES: ReadonlySet<number> = new Set([
  MESSAGE_HEADER_ERROR,
  OPEN_MESSAGE_ERROR,
  UPDATE_MESSAGE_ERROR,
]);

type EndDetails = {
  /** The error that the peer sent or caused. If undefined, the cause of the previous failed attempt is still reported. */
  readonly cause: SessionCause | undefined;
  /** The delay before reconnecting. Set only if the peer closed the session for too many prefixes. */
  readonly prefixPauseMs?: number | undefined;
};

function endSession(
  state: SessionState,
  endReason: string,
  context: StepContext,
  { cause: newCause, prefixPauseMs: newPrefixBackoffMs }: EndDetails = { cause: undefined },
): SessionStep {
  const { now, random } = context;
  const wasUp = state.status === 'established';
  const cause = newCause ?? (wasUp ? undefined : state.lastEnd?.cause);
  const reason =
    cause === undefined || cause.text === endReason ? endReason : `${cause.text}; since then: ${endReason}`;
  const retainedUntil = routesKeptUntil(state, context);
  // While the router may still retain our routes (graceful restart), retry every second. Back off only after that.
  const failures = now < retainedUntil ? 0 : state.failures + 1;
  const backoffMs = exponentialBackoffMs(failures + 1, MIN_RETRY_MS, MAX_RETRY_MS);
  const retryMs = context.settings.isTakingOver && newCause === undefined ? TAKE_OVER_RETRY_MS : backoffMs;
  const prefixBackoffMs = newPrefixBackoffMs ?? (wasUp ? 0 : (state.lastEnd?.prefixBackoffMs ?? 0));
  const retryAt = after(now, (newPrefixBackoffMs ?? retryMs) * (1 - RETRY_JITTER * random()));
  const close: SessionEffect = { kind: 'close' };
  return {
    state: {
      status: 'idle',
      retryAt,
      since: now,
      failures,
      lastEnd: { at: now, reason, cause, routesKeptUntil: retainedUntil, prefixBackoffMs },
    },
    effects: wasUp ? [close, { kind: 'down', reason }] : [close],
  };
}
