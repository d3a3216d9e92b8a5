import { unreachable } from '../lib/assert.ts';
import type { Family } from '../lib/ip.ts';
import type { Random } from '../lib/prng.ts';
import { after, earliest, type Instant, NEVER } from '../lib/time.ts';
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
import { agreedSession, decodeOpen, encodeOpen, type OwnOpen, type PeerOpen } from './open.ts';
import type { Asn, BgpError, PeerSetting, Session } from './types.ts';
import { updateProblem } from './update.ts';

/**
 * The BGP state machine for one peer (RFC 4271 8). lbd never listens, so there is no Active state and no connection collision.
 *
 *   idle ──due──► connect ──connected──► open-sent ──OPEN──► open-confirm ──KEEPALIVE──► established
 *    ▲               │                       │                    │                          │
 *    └───────────────┴── fault, NOTIFICATION, timer, closed, stopped ───────────────────────┘
 *
 * Each step returns effects for `PeerSession` to execute in order. `PeerSession` owns the connection and reports its events.
 */

const CONNECT_MS = 5_000;
/** How long to wait for the peer's OPEN. RFC 4271 suggests minutes, for routers that start slowly. */
const OPEN_MS = 60_000;
const FIRST_RETRY_MS = 1_000;
const LAST_RETRY_MS = 10_000;
/** lbd keeps retrying every second for this long after the graceful restart time, because the router's timer may have started later. */
const KEPT_SLACK_MS = 3_000;
/**
 * The backoff after a router closes the session for too many prefixes. It doubles, because on each attempt the router installs and
 * drops this host's routes again, which moves client traffic.
 */
const FIRST_PREFIX_PAUSE_MS = 10_000;
const LAST_PREFIX_PAUSE_MS = 60_000;
/** The random share of the retry delay, so that sessions that failed together do not all reconnect at once. */
const RETRY_JITTER = 0.25;
/** RFC 4271 10: a keepalive timer of 75 to 100 % of a third of the hold time. */
const KEEPALIVE_JITTER = 0.25;
/** If the hold timer fires later than this, lbd has stalled. The peer's messages may be waiting in the socket, so read them first. */
const LATE_MS = 100;
/** RFC 9687: close the session if the peer reads nothing for this many hold times. */
const SEND_HOLD_TIMES = 2;

export type SessionSettings = {
  readonly own: OwnOpen;
  /** The ASN that the peer must have; undefined accepts any. */
  readonly peerAsn: Asn | undefined;
  readonly hasPassword?: boolean;
};

/** Why the last session or connection attempt ended. */
export type SessionEnd = {
  readonly at: Instant;
  readonly reason: string;
  /** The underlying cause, if known. `reason` begins with its text. */
  readonly cause: SessionCause | undefined;
  /**
   * Until when the router may retain the last session's routes (RFC 4724). Some routers, such as FRR 10 with `bgp listen range`,
   * reject a new session until then, and then drop the routes.
   */
  readonly keptUntil: Instant;
  /** The last backoff for too many prefixes; 0 once a session has ended for another reason. */
  readonly prefixPauseMs: number;
};

/** A failure's cause, from a peer's message. It is kept until a session is up, because many routers close later connections silently. */
export type SessionCause = { readonly text: string; readonly setting: PeerSetting | undefined };

type Common = {
  readonly since: Instant;
  readonly failures: number;
  readonly lastEnd: SessionEnd | undefined;
};

export type SessionState = Common &
  (
    | { readonly status: 'idle'; readonly retryAt: Instant }
    | { readonly status: 'connect'; readonly until: Instant }
    | { readonly status: 'open-sent'; readonly until: Instant }
    | ({ readonly status: 'open-confirm' } & Alive)
    | ({ readonly status: 'established' } & Alive)
  );

type Alive = {
  readonly peer: PeerOpen;
  readonly session: Session;
  /** When the hold timer expires. */
  readonly holdUntil: Instant;
  readonly keepaliveAt: Instant;
  /** When the send hold timer expires; `NEVER` while the peer is reading. */
  readonly sendUntil: Instant;
};

export type SessionEvent =
  | { readonly kind: 'started' }
  /** Sends `error` as a NOTIFICATION before closing. Without `error`, just drops the connection. */
  | { readonly kind: 'stopped'; readonly error: BgpError | undefined }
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

type Moment = { readonly now: Instant; readonly random: Random; readonly settings: SessionSettings };

export function initialSession(now: Instant): SessionState {
  return { status: 'idle', retryAt: NEVER, since: now, failures: 0, lastEnd: undefined };
}

/** The state of an established session whose connection was inherited across a restart of lbd. */
export function adoptedSession(
  peer: PeerOpen,
  own: OwnOpen,
  since: Instant,
  now: Instant,
): Extract<SessionState, { status: 'established' }> {
  const session = agreedSession(own, peer);
  const holdUntil = after(now, session.holdTimeMs);
  const alive: Alive = { peer, session, holdUntil, keepaliveAt: now, sendUntil: NEVER };
  return { status: 'established', ...alive, since, failures: 0, lastEnd: undefined };
}

/** When the `time-passed` event is next due. */
export function sessionDeadline(state: SessionState): Instant {
  switch (state.status) {
    case 'idle':
      return state.retryAt;
    case 'connect':
    case 'open-sent':
      return state.until;
    case 'open-confirm':
    case 'established':
      return earliest(state.holdUntil, state.keepaliveAt, state.sendUntil);
    default:
      return unreachable(state);
  }
}

export function stepSession(state: SessionState, event: SessionEvent, moment: Moment): SessionStep {
  switch (event.kind) {
    case 'started':
      return state.status === 'idle' ? connect(state, moment) : { state, effects: [] };
    case 'stopped':
      return onStopped(state, event.error, moment);
    case 'connected':
      return onConnected(state, moment);
    case 'disconnected':
      return state.status === 'idle'
        ? { state, effects: [] }
        : end(state, whyClosed(state, event.reason, moment), moment);
    case 'received':
      return onReceived(state, event.message, moment);
    case 'malformed':
      return state.status === 'idle' ? { state, effects: [] } : refuse(state, event.error, moment);
    case 'link-up':
      return onLinkUp(state, moment);
    case 'bfd-down':
      return state.status === 'established' ? refuse(state, BFD_IS_DOWN, moment) : { state, effects: [] };
    case 'blocked':
    case 'unblocked':
      return { state: withSendHold(state, event.kind, moment), effects: [] };
    case 'time-passed':
      return onTime(state, moment);
    default:
      return unreachable(event);
  }
}

/** Adds a hint to the reason: routers accept a connection from an unconfigured address, then close it without a message. */
function whyClosed(state: SessionState, reason: string, moment: Moment): string {
  if (state.status !== 'open-sent' || state.lastEnd?.cause !== undefined) return reason;
  const mayKeepRoutes = moment.now < keptUntil(state, moment);
  const other = mayKeepRoutes ? ', or wait while it keeps the routes of the last session' : '';
  return `${reason}: the router may not have this host configured as a neighbour${other}`;
}

/** When the router drops the routes that it retains for graceful restart. Even the first attempt may follow a killed lbd's session. */
function keptUntil({ status, since, lastEnd }: SessionState, { now, settings: { own } }: Moment): Instant {
  const keptMs = Math.min(own.restartTimeMs, MAX_RESTART_TIME_S * 1_000) + KEPT_SLACK_MS;
  return status === 'established' ? after(now, keptMs) : (lastEnd?.keptUntil ?? after(since, keptMs));
}

const NO_DATA = new Uint8Array(0);
const BFD_IS_DOWN: BgpError = { code: CEASE, subcode: BFD_DOWN, data: NO_DATA, detail: 'BFD is down' };

function connect(state: SessionState, { now }: Moment): SessionStep {
  const { failures, lastEnd } = state;
  const until = after(now, CONNECT_MS);
  return {
    state: { status: 'connect', until, since: now, failures, lastEnd },
    effects: [{ kind: 'connect' }],
  };
}

function onStopped(state: SessionState, error: BgpError | undefined, moment: Moment): SessionStep {
  if (state.status === 'idle') return { state: { ...state, retryAt: NEVER }, effects: [] };
  const ended = error === undefined ? end(state, 'stopped', moment) : refuse(state, error, moment);
  return { state: { ...ended.state, status: 'idle', retryAt: NEVER }, effects: ended.effects };
}

function onConnected(state: SessionState, { now, settings }: Moment): SessionStep {
  if (state.status !== 'connect') return { state, effects: [] };
  const { failures, lastEnd } = state;
  const until = after(now, OPEN_MS);
  return {
    state: { status: 'open-sent', until, since: now, failures, lastEnd },
    effects: [{ kind: 'send', bytes: encodeOpen(settings.own) }],
  };
}

function onLinkUp(state: SessionState, moment: Moment): SessionStep {
  if (state.status === 'idle' && state.retryAt !== NEVER) return connect(state, moment);
  // If the connection broke while the NIC was down, this KEEPALIVE reveals that now instead of after the hold time.
  if (state.status === 'established') return keepalive(state, moment);
  return { state, effects: [] };
}

function onReceived(state: SessionState, message: RawMessage, moment: Moment): SessionStep {
  if (state.status === 'idle' || state.status === 'connect') return { state, effects: [] };
  if (message.type === 'notification') return onNotification(state, message, moment);
  if (state.status === 'open-sent') return onOpen(state, message, moment);
  const heard = { ...state, holdUntil: after(moment.now, state.session.holdTimeMs) };
  if (heard.status === 'open-confirm') {
    if (message.type !== 'keepalive')
      return refuse(state, unexpected(UNEXPECTED_IN_OPEN_CONFIRM, message), moment);
    const { peer, session } = heard;
    return {
      state: { ...heard, status: 'established', since: moment.now, failures: 0 },
      effects: [{ kind: 'up', session, peer }],
    };
  }
  switch (message.type) {
    case 'keepalive':
      return { state: heard, effects: [] };
    case 'update': {
      const problem = updateProblem(message.body);
      return problem === undefined ? { state: heard, effects: [] } : refuse(state, problem, moment);
    }
    case 'route-refresh':
      return onRefresh(heard, message, moment);
    case 'open':
      return refuse(state, unexpected(UNEXPECTED_IN_ESTABLISHED, message), moment);
    default:
      return unreachable(message.type);
  }
}

function onNotification(state: SessionState, { body }: RawMessage, moment: Moment): SessionStep {
  const { code, subcode, detail, setting } = decodeNotification(body);
  const text = `the peer closed the session: ${detail}`;
  const isFull = code === CEASE && subcode === MAXIMUM_PREFIXES;
  // These subcodes only say that the router accepts no session now, so they do not replace a known cause.
  const isVague = code === CEASE && (subcode === CONNECTION_REJECTED || subcode === CONNECTION_COLLISION);
  return end(state, text, moment, {
    cause: isVague ? undefined : { text, setting },
    prefixPauseMs: isFull ? nextPrefixPauseMs(state, moment) : undefined,
  });
}

/** Doubles the backoff, or resets it if the session outlasted the maximum backoff, which shows that the routes fitted. */
function nextPrefixPauseMs({ since, lastEnd }: SessionState, { now }: Moment): number {
  const beforeMs = now - since > LAST_PREFIX_PAUSE_MS ? 0 : (lastEnd?.prefixPauseMs ?? 0);
  return Math.min(LAST_PREFIX_PAUSE_MS, Math.max(FIRST_PREFIX_PAUSE_MS, 2 * beforeMs));
}

function onOpen(state: SessionState, message: RawMessage, moment: Moment): SessionStep {
  if (message.type !== 'open') return refuse(state, unexpected(UNEXPECTED_IN_OPEN_SENT, message), moment);
  const { own, peerAsn } = moment.settings;
  const open = decodeOpen(message.body, { own, peerAsn });
  if (!open.ok) return refuse(state, open.error, moment);
  const session = agreedSession(own, open.value);
  const { failures, lastEnd, since } = state;
  const holdUntil = after(moment.now, session.holdTimeMs);
  const alive: Alive = { peer: open.value, session, holdUntil, keepaliveAt: NEVER, sendUntil: NEVER };
  return keepalive({ status: 'open-confirm', ...alive, since, failures, lastEnd }, moment);
}

function onRefresh(state: SessionState, { body }: RawMessage, moment: Moment): SessionStep {
  const [afiHigh = 0, afiLow = 0, subtype, safi] = body;
  // Outbound route filters may follow these fields (RFC 5291). lbd ignores them and sends all routes.
  const isMarker = subtype === BEGIN_OF_REFRESH || subtype === END_OF_REFRESH;
  if (body.length < 4 || (isMarker && body.length > 4)) {
    const detail = `sent a ROUTE-REFRESH with ${body.length} bytes instead of 4`;
    const data = finishMessage(startMessage('route-refresh').bytes(body));
    const error = { code: ROUTE_REFRESH_MESSAGE_ERROR, subcode: INVALID_REFRESH_LENGTH, data, detail };
    return refuse(state, error, moment);
  }
  const family = FAMILY_OF.get((afiHigh << 8) | afiLow);
  // Ignore the markers, because lbd requests no refresh, and subtypes that lbd does not know (RFC 7313 5).
  if (family === undefined || safi !== SAFI_UNICAST || subtype !== 0) return { state, effects: [] };
  return { state, effects: [{ kind: 'refresh', family }] };
}

/** RFC 7313 3: the ROUTE-REFRESH subtypes that mark the beginning and end of a re-advertisement. */
const BEGIN_OF_REFRESH = 1;
const END_OF_REFRESH = 2;

const FAMILY_OF: ReadonlyMap<number, Family> = new Map([
  [AFI_IPV4, 'v4'],
  [AFI_IPV6, 'v6'],
]);

function unexpected(subcode: number, { type }: RawMessage): BgpError {
  const data = Uint8Array.of(messageCode(type));
  return { code: FINITE_STATE_MACHINE_ERROR, subcode, data, detail: `sent an unexpected ${type}` };
}

function onTime(state: SessionState, moment: Moment): SessionStep {
  const { now } = moment;
  if (now < sessionDeadline(state)) return { state, effects: [] };
  switch (state.status) {
    case 'idle':
      return connect(state, moment);
    case 'connect':
      return end(state, noAnswer(moment.settings), moment);
    case 'open-sent':
      return refuse(state, holdExpired('the peer sent no OPEN'), moment);
    case 'open-confirm':
    case 'established':
      break;
    default:
      return unreachable(state);
  }
  if (now >= state.sendUntil) {
    const detail = 'the peer has read nothing for twice the hold time';
    const error = { code: SEND_HOLD_TIMER_EXPIRED, subcode: 0, data: NO_DATA, detail };
    return refuse(state, error, moment);
  }
  if (now >= state.holdUntil) {
    const isLate = now > after(state.holdUntil, LATE_MS);
    if (isLate) return keepalive({ ...state, holdUntil: after(now, LATE_MS) }, moment);
    const silentS = state.session.holdTimeMs / 1_000;
    return refuse(state, holdExpired(`no message from the peer for ${silentS} s`), moment);
  }
  return keepalive(state, moment);
}

/** A TCP MD5 password mismatch also looks like a timeout, because both kernels drop the packets silently. */
function noAnswer({ hasPassword }: SessionSettings): string {
  const hint = hasPassword ? 'have a different password for this host, or none' : 'expect a password';
  return `no response within ${CONNECT_MS / 1_000} s: the router may be down, or ${hint}`;
}

function holdExpired(detail: string): BgpError {
  return { code: HOLD_TIMER_EXPIRED, subcode: 0, data: NO_DATA, detail };
}

function keepalive(
  state: Extract<SessionState, { status: 'open-confirm' | 'established' }>,
  { now, random }: Moment,
): SessionStep {
  const intervalMs = (state.session.holdTimeMs / 3) * (1 - KEEPALIVE_JITTER * random());
  return {
    state: { ...state, keepaliveAt: after(now, intervalMs) },
    effects: [{ kind: 'send', bytes: KEEPALIVE_MESSAGE }],
  };
}

function withSendHold(state: SessionState, kind: 'blocked' | 'unblocked', { now }: Moment): SessionState {
  if (state.status !== 'established' && state.status !== 'open-confirm') return state;
  if (kind === 'unblocked') return { ...state, sendUntil: NEVER };
  const holdMs = state.session.holdTimeMs * SEND_HOLD_TIMES;
  return { ...state, sendUntil: earliest(state.sendUntil, after(now, holdMs)) };
}

/** Sends a NOTIFICATION and ends the session. */
function refuse(state: SessionState, error: BgpError, moment: Moment): SessionStep {
  const { code, detail, setting } = error;
  const ended = end(state, detail, moment, {
    cause: WRONG_MESSAGES.has(code) ? { text: detail, setting } : undefined,
  });
  const isConnected = state.status !== 'connect' && state.status !== 'idle';
  if (!isConnected) return ended;
  return {
    state: ended.state,
    effects: [{ kind: 'send', bytes: encodeNotification(error) }, ...ended.effects],
  };
}

/** The error codes for an invalid message from the peer. */
const WRONG_MESSAGES: ReadonlySet<number> = new Set([
  MESSAGE_HEADER_ERROR,
  OPEN_MESSAGE_ERROR,
  UPDATE_MESSAGE_ERROR,
]);

type Findings = {
  /** Undefined keeps the previously known cause, if any. */
  readonly cause: SessionCause | undefined;
  /** Set if the peer closed the session for too many prefixes. */
  readonly prefixPauseMs?: number | undefined;
};

function end(
  state: SessionState,
  why: string,
  moment: Moment,
  { cause: found, prefixPauseMs: newPrefixPauseMs }: Findings = { cause: undefined },
): SessionStep {
  const { now, random } = moment;
  const wasUp = state.status === 'established';
  const cause = found ?? (wasUp ? undefined : state.lastEnd?.cause);
  const reason = cause === undefined || cause.text === why ? why : `${cause.text}; since then: ${why}`;
  const kept = keptUntil(state, moment);
  // Back off only after the router's graceful restart timer must have expired.
  const failures = now < kept ? 0 : state.failures + 1;
  const retryMs = Math.min(LAST_RETRY_MS, FIRST_RETRY_MS * 2 ** Math.min(failures, 10));
  const prefixPauseMs = newPrefixPauseMs ?? (wasUp ? 0 : (state.lastEnd?.prefixPauseMs ?? 0));
  const retryAt = after(now, (newPrefixPauseMs ?? retryMs) * (1 - RETRY_JITTER * random()));
  const close: SessionEffect = { kind: 'close' };
  return {
    state: {
      status: 'idle',
      retryAt,
      since: now,
      failures,
      lastEnd: { at: now, reason, cause, keptUntil: kept, prefixPauseMs },
    },
    effects: wasUp ? [close, { kind: 'down', reason }] : [close],
  };
}
