/** Connects the BFD state machine (`bfd.ts`) to the native thread, which repeats each session's packet and detects timeouts. */

import { errorText } from '../../lib/errors.ts';
import { type Family, familyOf, type Ip } from '../../lib/ip.ts';
import {
  AF_INET,
  AF_INET6,
  IP_RECVTTL,
  IP_TOS,
  IP_TTL,
  IPPROTO_IP,
  IPPROTO_IPV6,
  IPV6_RECVHOPLIMIT,
  IPV6_TCLASS,
  IPV6_UNICAST_HOPS,
  IPV6_V6ONLY,
  SOCK_DGRAM,
} from '../../sys/constants.ts';
import { type BfdHandle, loadNative } from '../../sys/native.ts';
import { sockaddrOf } from '../../sys/sockets/sockaddr.ts';
import { RawSocket } from '../../sys/sockets/socket.ts';
import { isSystemError } from '../../sys/system-error.ts';
import { type BfdEvent, type BfdState, bfdSchedule, initialBfd, stepBfd } from '../bfd.ts';
import { BFD_MULTIHOP_PORT, BFD_PACKET_BYTES, BFD_SINGLE_HOP_PORT, decodeBfd } from '../bfd-codec.ts';
import type { BfdSessionRestartState } from '../restart-state.ts';
import { udpPortHolder } from './other-programs.ts';

/** RFC 5881 4: each BFD session has its own source port from this range. */
const FIRST_SOURCE_PORT = 49_152;
const LAST_SOURCE_PORT = 65_535;
/** The DSCP class for routing protocols (internetwork control). */
const DSCP_CS6 = 0xc0;
const MAX_TTL = 255;
/** The delay before retrying after a failure, such as a port that another program is using. */
const RETRY_MS = 10_000;
/** The event types that `takeBfdEvents()` returns for each session (enum session_event in native/bfd.c). */
const PACKET_RECEIVED = 1;
const TIMED_OUT = 2;

export type BfdTarget = {
  readonly key: string;
  readonly ip: Ip;
  /** The index of the NIC, for link-local addresses; 0 otherwise. */
  readonly scopeId: number;
  readonly source: Ip;
  /** True for single-hop BFD (RFC 5881), where the peer is in a subnet of this host; false for multihop (RFC 5883). */
  readonly isSingleHop: boolean;
  readonly intervalMs: number;
};

export type BfdChange =
  | { readonly kind: 'up' }
  | { readonly kind: 'down'; readonly isDeliberate: boolean; readonly reason: string };

export type BfdSessionsOptions = {
  /** Used to pick discriminators and source ports. */
  readonly random: () => number;
  readonly onChange: (key: string, change: BfdChange) => void;
  readonly onThrow: (thrown: unknown) => void;
};

type RunningSession = {
  readonly target: BfdTarget;
  readonly socket: RawSocket;
  readonly port: number;
  state: BfdState;
  /** Why lbd could not send its last reply to the peer's Poll packet; undefined if the reply was sent. */
  replyError: string | undefined;
};

export class BfdSessions {
  readonly #options: BfdSessionsOptions;
  readonly #sessionsByKey = new Map<string, RunningSession>();
  readonly #receiveSockets = new Map<string, RawSocket>();
  readonly #problemsByKey = new Map<string, string>();
  #threadHandle: BfdHandle | undefined;
  #targets: readonly BfdTarget[] = [];
  /** The session keys in the order in which they were passed to the native thread, which reports events by position. */
  #threadSessionKeys: readonly string[] = [];
  /** Why the last attempt to pass the sessions to the native thread failed. */
  #threadProblem: string | undefined;
  #threadEventWaiters: (() => void)[] = [];
  #retryTimer: NodeJS.Timeout | undefined;

  constructor(options: BfdSessionsOptions) {
    this.#options = options;
  }

  /** Starts and stops BFD sessions to match `targets`. A new session resumes from its entry in `restartState`, if it has one. */
  set(targets: readonly BfdTarget[], restartState: readonly BfdSessionRestartState[] = []): void {
    this.#targets = targets;
    const wanted = new Map(targets.map((target) => [target.key, target]));
    for (const [key, entry] of this.#sessionsByKey) {
      const target = wanted.get(key);
      if (target !== undefined && isSameSession(entry.target, target)) continue;
      entry.socket.close();
      this.#sessionsByKey.delete(key);
    }
    for (const target of targets) {
      const existing = this.#sessionsByKey.get(target.key);
      if (existing === undefined)
        this.#startSession(
          target,
          restartState.find(({ key }) => key === target.key),
        );
      else if (existing.target.intervalMs !== target.intervalMs) {
        this.#sessionsByKey.set(target.key, { ...existing, target });
        this.#applyEvent(target.key, { kind: 'interval', intervalMs: target.intervalMs });
      }
    }
    this.#bindReceivers(targets);
    this.#syncThread();
  }

  state(key: string): BfdState | undefined {
    return this.#sessionsByKey.get(key)?.state;
  }

  /** Why the BFD session with this key cannot run; undefined if it can. */
  problem(key: string): string | undefined {
    return this.#problemsByKey.get(key) ?? this.#threadProblem ?? this.#sessionsByKey.get(key)?.replyError;
  }

  restartState(): readonly BfdSessionRestartState[] {
    return [...this.#sessionsByKey.values()].map(({ target, port, state }) => ({
      key: target.key,
      port,
      state,
    }));
  }

  /** Negotiates a new interval with every peer. A slow interval gives lbd time to restart. */
  setInterval(intervalMs: number): void {
    for (const key of this.#sessionsByKey.keys()) this.#applyEvent(key, { kind: 'interval', intervalMs });
    this.#syncThread();
  }

  /** Whether every peer has confirmed lbd's latest change of the BFD packet interval. */
  get isIntervalAgreed(): boolean {
    return [...this.#sessionsByKey.values()].every(({ state }) => !state.isPolling);
  }

  /** Resolves when the native BFD thread next reports a received packet or a timeout, or after `timeoutMs`. */
  nextThreadEvent(timeoutMs: number): Promise<void> {
    return new Promise((resolve) => {
      const timer = setTimeout(resolve, timeoutMs);
      this.#threadEventWaiters.push(() => {
        clearTimeout(timer);
        resolve();
      });
    });
  }

  /** Stops sending without notifying the peers. They time out unless the next lbd process resumes the sessions. */
  close(): void {
    clearTimeout(this.#retryTimer);
    if (this.#threadHandle !== undefined) loadNative().stopBfd(this.#threadHandle);
    this.#threadHandle = undefined;
    for (const { socket } of this.#sessionsByKey.values()) socket.close();
    for (const socket of this.#receiveSockets.values()) socket.close();
    this.#sessionsByKey.clear();
    this.#receiveSockets.clear();
  }

  #startSession(target: BfdTarget, restartState: BfdSessionRestartState | undefined): void {
    const { random } = this.#options;
    this.#problemsByKey.delete(target.key);
    try {
      const { socket, port } = openSender(target, restartState?.port, random);
      const discriminator = 1 + Math.floor(random() * 0xffff_fffe);
      const state = restartState?.state ?? initialBfd(discriminator, target.intervalMs);
      this.#sessionsByKey.set(target.key, { target, socket, port, state, replyError: undefined });
      if (state.intervalMs !== target.intervalMs)
        this.#applyEvent(target.key, { kind: 'interval', intervalMs: target.intervalMs });
    } catch (error) {
      this.#problemsByKey.set(target.key, errorText(error));
      this.#retryLater();
    }
  }

  /** Binds the BFD ports only while a session needs them, because a routing daemon on this host may want them. */
  #bindReceivers(targets: readonly BfdTarget[]): void {
    const targetsByReceiver = new Map(targets.map((target) => [receiverKey(target), target]));
    for (const [key, socket] of this.#receiveSockets) {
      if (targetsByReceiver.has(key)) continue;
      socket.close();
      this.#receiveSockets.delete(key);
    }
    for (const [key, target] of targetsByReceiver) {
      if (this.#receiveSockets.has(key)) continue;
      try {
        this.#receiveSockets.set(key, openReceiver(familyOf(target.ip), portOf(target)));
        for (const other of targets) if (receiverKey(other) === key) this.#problemsByKey.delete(other.key);
      } catch (error) {
        const isInUse = isSystemError(error, 'EADDRINUSE');
        const why = isInUse ? udpPortHolder(portOf(target)) : errorText(error);
        for (const other of targets.filter((each) => receiverKey(each) === key)) {
          this.#problemsByKey.set(other.key, why);
          // A session that was up before a restart would otherwise never time out.
          this.#applyEvent(other.key, { kind: 'silence' });
        }
        this.#retryLater();
      }
    }
  }

  /** Retries starting the BFD sessions after `RETRY_MS`. By then a busy port may be free, or file descriptors available. */
  #retryLater(): void {
    this.#retryTimer ??= setTimeout(() => {
      this.#retryTimer = undefined;
      this.set(this.#targets);
    }, RETRY_MS).unref();
  }

  /** Passes the sessions to the native thread. If that fails, as with EMFILE, the thread keeps its current sessions. */
  #syncThread(): void {
    this.#threadProblem = undefined;
    try {
      this.#passSessionsToThread();
    } catch (error) {
      if (!isSystemError(error)) throw error;
      this.#threadProblem = errorText(error);
      this.#retryLater();
    }
  }

  #passSessionsToThread(): void {
    const native = loadNative();
    if (this.#sessionsByKey.size === 0 && this.#threadHandle === undefined) return;
    this.#threadHandle ??= native.startBfd(() => this.#handleThreadEvents(), this.#options.onThrow);
    // A session that cannot receive stays silent. The router would take its Down packets for those of the program that has the port.
    const running = [...this.#sessionsByKey.values()].filter(({ target }) =>
      this.#receiveSockets.has(receiverKey(target)),
    );
    const sessions = running.map(({ target, socket, state }) => {
      const { bytes, everyMs, detectMs } = bfdSchedule(state);
      return {
        packet: bytes,
        address: sockaddrOf(target.ip, portOf(target), target.scopeId),
        everyMs,
        detectMs: detectMs ?? Number.POSITIVE_INFINITY,
        // RFC 5881 5: a packet with a lower TTL was routed, so it is not from a neighbour.
        minTtl: target.isSingleHop ? MAX_TTL : 0,
        socket: socket.handle,
      };
    });
    const receivers = [...this.#receiveSockets.values()].map(({ handle }) => handle);
    native.setBfdSessions(this.#threadHandle, receivers, sessions);
    this.#threadSessionKeys = running.map(({ target }) => target.key);
  }

  #handleThreadEvents(): void {
    if (this.#threadHandle === undefined) return;
    const events = loadNative().takeBfdEvents(this.#threadHandle);
    let at = 0;
    for (const key of this.#threadSessionKeys) {
      const kind = events[at];
      const packet = events.subarray(at + 1, at + 1 + BFD_PACKET_BYTES);
      at += 1 + BFD_PACKET_BYTES;
      if (kind === TIMED_OUT) this.#applyEvent(key, { kind: 'silence' });
      if (kind !== PACKET_RECEIVED) continue;
      const decoded = decodeBfd(packet);
      if (decoded.ok) this.#applyEvent(key, { kind: 'received', packet: decoded.value });
    }
    this.#syncThread();
    for (const resolve of this.#threadEventWaiters.splice(0)) resolve();
  }

  #applyEvent(key: string, event: BfdEvent): void {
    const entry = this.#sessionsByKey.get(key);
    if (entry === undefined) return;
    const { state, effects } = stepBfd(entry.state, event);
    entry.state = state;
    for (const effect of effects) {
      if (effect.kind !== 'reply') this.#options.onChange(key, effect);
      else entry.replyError = sendPollReply(entry, effect.bytes);
    }
  }
}

/** Sends the reply to a poll, and returns an error text on failure. The peer repeats its poll until it gets a reply. */
function sendPollReply({ target, socket }: RunningSession, bytes: Uint8Array): string | undefined {
  const outcome = socket.send(bytes, sockaddrOf(target.ip, portOf(target), target.scopeId));
  return typeof outcome === 'string' ? undefined : `cannot reply to the router: ${errorText(outcome)}`;
}

function isSameSession(left: BfdTarget, right: BfdTarget): boolean {
  return (
    left.ip === right.ip &&
    left.source === right.source &&
    left.scopeId === right.scopeId &&
    left.isSingleHop === right.isSingleHop
  );
}

function portOf({ isSingleHop }: BfdTarget): number {
  return isSingleHop ? BFD_SINGLE_HOP_PORT : BFD_MULTIHOP_PORT;
}

function receiverKey(target: BfdTarget): string {
  return `${familyOf(target.ip)} ${portOf(target)}`;
}

function openSender(
  { ip, source, scopeId }: BfdTarget,
  port: number | undefined,
  random: () => number,
): { readonly socket: RawSocket; readonly port: number } {
  const family = familyOf(ip);
  const socket = new RawSocket(family === 'v4' ? AF_INET : AF_INET6, SOCK_DGRAM);
  try {
    const [level, ttlOption, tosOption] =
      family === 'v4' ? [IPPROTO_IP, IP_TTL, IP_TOS] : [IPPROTO_IPV6, IPV6_UNICAST_HOPS, IPV6_TCLASS];
    socket.setOption(level, ttlOption, MAX_TTL);
    socket.setOption(level, tosOption, DSCP_CS6);
    const portCount = LAST_SOURCE_PORT - FIRST_SOURCE_PORT + 1;
    const firstPort = port ?? FIRST_SOURCE_PORT + Math.floor(random() * portCount);
    for (let attempt = 0; ; attempt++) {
      const candidate = FIRST_SOURCE_PORT + ((firstPort - FIRST_SOURCE_PORT + attempt) % portCount);
      try {
        socket.bind(sockaddrOf(source, candidate, scopeId));
        return { socket, port: candidate };
      } catch (error) {
        if (!isSystemError(error, 'EADDRINUSE') || attempt === MAX_BIND_ATTEMPTS) throw error;
      }
    }
  } catch (error) {
    socket.close();
    throw error;
  }
}

const MAX_BIND_ATTEMPTS = 64;

/** Binds a UDP socket to a BFD port. Does not set SO_REUSEADDR, which would steal packets from a routing daemon on that port. */
function openReceiver(family: Family, port: number): RawSocket {
  const socket = new RawSocket(family === 'v4' ? AF_INET : AF_INET6, SOCK_DGRAM);
  try {
    if (family === 'v6') socket.setOption(IPPROTO_IPV6, IPV6_V6ONLY, 1);
    if (family === 'v4') socket.setOption(IPPROTO_IP, IP_RECVTTL, 1);
    else socket.setOption(IPPROTO_IPV6, IPV6_RECVHOPLIMIT, 1);
    socket.bind(sockaddrOf((family === 'v4' ? '0.0.0.0' : '::') as Ip, port));
    return socket;
  } catch (error) {
    socket.close();
    throw error;
  }
}
