/**
 * A BFD session (RFC 5880 6.8) in asynchronous mode. This state machine decides which packet to send, how often, and the detection
 * time. A native thread (ADR 12) repeats the packet. The thread reports only timeouts and changes in the peer's packets.
 *
 *            ┌──── peer is Down ────► init ──── peer is Init or Up ────┐
 *   down ────┤                                                          ├──► up
 *            └──────────────── peer is Init ───────────────────────────┘
 *   init, up ──── silence, peer is Down or AdminDown ────► down
 */

import { unreachable } from '../lib/assert.ts';
import { type BfdPacket, type BfdStatus, encodeBfd } from './bfd-codec.ts';

export const DETECT_MULTIPLIER = 3;
/** The minimum packet interval while a session is not up (RFC 5880 6.8.3). */
const MIN_DOWN_INTERVAL_MS = 1_000;

/** The diagnostic codes that lbd sends (RFC 5880 4.1). */
const CONTROL_DETECTION_TIME_EXPIRED = 1;
const NEIGHBOR_SIGNALED_SESSION_DOWN = 3;

export type BfdState = {
  readonly status: Exclude<BfdStatus, 'admin-down'>;
  readonly discriminator: number;
  /** The interval between packets in each direction once the session is up. */
  readonly intervalMs: number;
  readonly diagnostic: number;
  /** The peer's last packet; undefined before the first packet and after a timeout. */
  readonly peer: BfdPacket | undefined;
  /** The last packet interval that the peer confirmed. During a change, lbd sends at the shorter interval and expects the longer one. */
  readonly agreedMs: number;
  readonly isPolling: boolean;
};

export type BfdEvent =
  | { readonly kind: 'received'; readonly packet: BfdPacket }
  /** No packet arrived within the detection time. */
  | { readonly kind: 'silence' }
  /** The desired interval changed, because of a reload or an imminent restart. */
  | { readonly kind: 'interval'; readonly intervalMs: number };

export type BfdEffect =
  /** The peer's packet had the Poll bit: send `bytes`, the reply with the Final bit, once and immediately. */
  | { readonly kind: 'reply'; readonly bytes: Uint8Array }
  | { readonly kind: 'up' }
  /** The session went down. `isDeliberate`: the peer signalled AdminDown, so the path may still work (RFC 5882 3.2). */
  | { readonly kind: 'down'; readonly isDeliberate: boolean; readonly reason: string };

export type BfdStep = { readonly state: BfdState; readonly effects: readonly BfdEffect[] };

/** Tells the native BFD thread which packet to send for one session, how often, and when the peer times out. */
export type BfdSchedule = {
  /** The packet to send now and then every `everyMs`. Jitter shortens the interval by up to 25 % (RFC 5880 6.8.7). */
  readonly bytes: Uint8Array;
  readonly everyMs: number;
  /** The detection time; undefined while no packets are expected. */
  readonly detectMs: number | undefined;
};

/** The state of a new BFD session, which is down. `discriminator` must be non-zero and unique among this host's sessions. */
export function initialBfd(discriminator: number, intervalMs: number): BfdState {
  return {
    status: 'down',
    discriminator,
    intervalMs,
    diagnostic: 0,
    peer: undefined,
    agreedMs: MIN_DOWN_INTERVAL_MS,
    isPolling: false,
  };
}

export function stepBfd(state: BfdState, event: BfdEvent): BfdStep {
  switch (event.kind) {
    case 'received':
      return onReceived(state, event.packet);
    case 'silence':
      return onDetectionTimeout(state);
    case 'interval':
      return { state: withPollIfNeeded({ ...state, intervalMs: event.intervalMs }), effects: [] };
    default:
      return unreachable(event);
  }
}

export function bfdSchedule(state: BfdState): BfdSchedule {
  const { peer, agreedMs } = state;
  const desiredMs = desiredIntervalMs(state);
  const txMs = state.isPolling ? Math.min(desiredMs, agreedMs) : desiredMs;
  const rxMs = state.isPolling ? Math.max(desiredMs, agreedMs) : desiredMs;
  return {
    bytes: encodeBfd(packetOf(state)),
    everyMs: peer?.requiredRxMs === 0 ? Number.POSITIVE_INFINITY : Math.max(txMs, peer?.requiredRxMs ?? 0),
    detectMs: peer === undefined ? undefined : peer.detectMultiplier * Math.max(rxMs, peer.desiredTxMs),
  };
}

function packetOf(state: BfdState): BfdPacket {
  const intervalMs = desiredIntervalMs(state);
  return {
    diagnostic: state.diagnostic,
    status: state.status,
    isPoll: state.isPolling,
    isFinal: false,
    detectMultiplier: DETECT_MULTIPLIER,
    discriminator: state.discriminator,
    yourDiscriminator: state.peer?.discriminator ?? 0,
    desiredTxMs: intervalMs,
    requiredRxMs: intervalMs,
  };
}

function desiredIntervalMs({ status, intervalMs }: BfdState): number {
  return status === 'up' ? intervalMs : Math.max(intervalMs, MIN_DOWN_INTERVAL_MS);
}

/** Starts a Poll Sequence if the desired interval differs from the agreed interval (RFC 5880 6.5). */
function withPollIfNeeded(state: BfdState): BfdState {
  return { ...state, isPolling: state.status === 'up' && state.agreedMs !== desiredIntervalMs(state) };
}

function onReceived(previous: BfdState, packet: BfdPacket): BfdStep {
  const isForUs = packet.yourDiscriminator === 0 || packet.yourDiscriminator === previous.discriminator;
  if (!isForUs) return { state: previous, effects: [] };
  const isConfirmed = previous.isPolling && packet.isFinal;
  const withPacket: BfdState = {
    ...previous,
    peer: packet,
    ...(isConfirmed ? { isPolling: false, agreedMs: desiredIntervalMs(previous) } : {}),
  };
  const status = nextStatus(previous.status, packet.status);
  const effects: BfdEffect[] = [];
  let state = withPacket;
  if (status !== previous.status) {
    const diagnostic = status === 'down' ? NEIGHBOR_SIGNALED_SESSION_DOWN : 0;
    state = withPollIfNeeded({ ...withPacket, status, diagnostic, agreedMs: MIN_DOWN_INTERVAL_MS });
    const isDeliberate = packet.status === 'admin-down';
    const reason = isDeliberate ? 'the peer disabled BFD' : 'the peer reports that the session is down';
    if (status === 'up') effects.push({ kind: 'up' });
    if (previous.status === 'up') effects.push({ kind: 'down', isDeliberate, reason });
  }
  if (packet.isPoll) {
    const reply = encodeBfd({ ...packetOf(state), isPoll: false, isFinal: true });
    effects.unshift({ kind: 'reply', bytes: reply });
  }
  return { state, effects };
}

/** The state transitions of RFC 5880 6.8.6. */
function nextStatus(local: BfdState['status'], peer: BfdStatus): BfdState['status'] {
  if (peer === 'admin-down') return 'down';
  if (local === 'down') return peer === 'down' ? 'init' : peer === 'init' ? 'up' : 'down';
  if (local === 'init') return peer === 'down' ? 'init' : 'up';
  return peer === 'down' ? 'down' : 'up';
}

function onDetectionTimeout(state: BfdState): BfdStep {
  const timedOut: BfdState = {
    ...state,
    status: 'down',
    peer: undefined,
    diagnostic: state.status === 'down' ? state.diagnostic : CONTROL_DETECTION_TIME_EXPIRED,
    agreedMs: MIN_DOWN_INTERVAL_MS,
    isPolling: false,
  };
  if (state.status !== 'up') return { state: timedOut, effects: [] };
  const reason = `no BFD packet received for ${Math.round(bfdSchedule(state).detectMs ?? 0)} ms`;
  return { state: timedOut, effects: [{ kind: 'down', isDeliberate: false, reason }] };
}
