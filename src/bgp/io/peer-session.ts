/** Drives one peer's BGP state machine, and sends UPDATEs as fast as its connection accepts them. A slow peer delays no other peer. */

import type { Family, Ip, Prefix } from '../../lib/ip.ts';
import type { EventName } from '../../lib/log/log-events.ts';
import type { Logger } from '../../lib/log/logger.ts';
import type { Random } from '../../lib/prng.ts';
import { after, instant, NEVER } from '../../lib/time.ts';
import { bootTimeMs } from '../../sys/clock.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { AdjRibOut } from '../adj-rib-out.ts';
import {
  initialSession,
  resumedSession,
  type SessionEffect,
  type SessionEvent,
  type SessionSettings,
  type SessionState,
  sessionDeadline,
  stepSession,
} from '../fsm.ts';
import { KEEPALIVE_MESSAGE, MessageStream } from '../messages.ts';
import type { PeerRestartState } from '../restart-state.ts';
import type { BgpError, NextHops, RouteAttributes, Session } from '../types.ts';
import { Connection, type ConnectionListener, type ConnectionTarget } from './connection.ts';
import type { SessionWait } from './session-wait.ts';

/** How long to generate UPDATEs before yielding to the event loop. */
const SEND_SLICE_MS = 10;

export type PeerSessionOptions = {
  /** The peer's name in the log. */
  readonly name: string;
  readonly settings: SessionSettings;
  readonly target: ConnectionTarget;
  readonly maxPrefixes: number | undefined;
  /** Returns this host's current next hops for the session. `localIp` is the connection's source IP. */
  readonly nextHops: (session: Session, localIp: Ip | undefined) => NextHops;
  /** Whether the host currently lacks this IP, as when its NIC is down. The next hops stay unchanged until the IP returns. */
  readonly isIpMissing: (localIp: Ip) => boolean;
  readonly logger: Logger;
  readonly random: Random;
  /** Called when the session goes up or down. */
  readonly onChange: () => void;
  /** Called when all pending UPDATEs have been sent to the peer. */
  readonly onAdvertised: () => void;
  /** Defers connection attempts while another program has the session. */
  readonly wait?: SessionWait | undefined;
  /** The session's state and connection from before a restart of lbd. */
  readonly inherited?: { readonly fd: number; readonly restartState: PeerRestartState } | undefined;
};

/** How long to keep advertising a next hop IP that the host has lost. After a link flap, IPv6 addresses take seconds to return. */
const NEXT_HOP_GRACE_MS = 10_000;
/** How long to wait for queued messages to be sent before the connection is passed to the next lbd process. */
const FLUSH_TIMEOUT_MS = 100;

export class PeerSession {
  readonly #options: PeerSessionOptions;
  readonly #adjRibOut: AdjRibOut;
  readonly #fsmTimer = new DeadlineTimer(() => this.#applyEvent({ kind: 'time-passed' }));
  /** Fires when a next hop IP has been missing from this host for `NEXT_HOP_GRACE_MS`. Its routes are then withdrawn. */
  readonly #nextHopGraceTimer = new DeadlineTimer(() => this.#dropLostNextHops());
  #settings: SessionSettings;
  #state: SessionState = initialSession(bootTimeMs());
  #messageStream = new MessageStream();
  #connection: Connection | undefined;
  #connectionTarget: ConnectionTarget;
  #peerName: string;
  #scheduledSend: NodeJS.Immediate | undefined;
  readonly #pendingRefreshes = new Set<Family>();
  /** Whether the desired routes have been set. Until then, nothing is announced or withdrawn. */
  #hasDesiredRoutes = false;
  /** Whether lbd sent an UPDATE since the last call of `onAdvertised`. */
  #hasSentUpdates = false;
  #establishedCount = 0;

  constructor(options: PeerSessionOptions) {
    this.#options = options;
    this.#settings = options.settings;
    this.#connectionTarget = options.target;
    this.#peerName = options.name;
    this.#adjRibOut = new AdjRibOut(options.maxPrefixes);
    if (options.inherited !== undefined) this.#resumeInherited(options.inherited);
  }

  #resumeInherited({ fd, restartState }: NonNullable<PeerSessionOptions['inherited']>): void {
    const { nextHops } = this.#options;
    const now = bootTimeMs();
    const { peer, upMs, unfinished, told } = restartState;
    const state = resumedSession(peer, this.#settings.own, instant(now - upMs), now);
    this.#state = state;
    this.#connection = Connection.adopt(fd, this.#newListener());
    this.#options.wait?.established();
    const { session } = state;
    this.#adjRibOut.resume({ session, nextHops: nextHops(session, this.localIp) }, told);
    // Set the TCP MD5 password on the inherited connection, because it may have changed while lbd restarted.
    this.#connection.setPassword(this.#connectionTarget);
    this.#receive(unfinished);
    this.#fsmTimer.set(sessionDeadline(this.#state));
  }

  get establishedCount(): number {
    return this.#establishedCount;
  }

  get wait(): Pick<SessionWait, 'isBlocked' | 'awaitedSince' | 'holder'> | undefined {
    return this.#options.wait;
  }

  /** The connection's source IP; undefined while there is no connection. */
  get localIp(): Ip | undefined {
    return this.#connection?.localIp;
  }

  get state(): SessionState {
    return this.#state;
  }

  get adjRibOut(): AdjRibOut {
    return this.#adjRibOut;
  }

  /** Whether the peer may still have this route. Returns true while the send buffer is full, because a withdrawal may be stuck in it. */
  mayHaveRoute(prefix: string): boolean {
    const isBlocked = this.#state.status === 'established' && this.#state.sendHoldExpiresAt !== NEVER;
    return isBlocked || this.#adjRibOut.has(prefix);
  }

  carriesFamily(family: Family): boolean {
    const state = this.#state;
    if (state.status !== 'established' || !state.session.families.includes(family)) return false;
    return this.#adjRibOut.nextHops?.[family] !== undefined;
  }

  /** Explains why the peer lacks some or all routes of the address family. */
  whyNotAdvertised(family: Family): string {
    const name = family === 'v4' ? 'IPv4' : 'IPv6';
    if (this.#state.status !== 'established') return 'it is not connected';
    const { session } = this.#state;
    if (!session.families.includes(family)) return `it does not accept ${name} routes`;
    if (this.#options.nextHops(session, this.localIp)[family] === undefined)
      return `this host has no ${name} address to use as the next hop`;
    return this.#adjRibOut.counts[family] >= this.#adjRibOut.maxPrefixes
      ? `its limit of ${this.#adjRibOut.maxPrefixes} ${name} routes is used up by older Services`
      : 'lbd is advertising the routes to it now';
  }

  start(): void {
    this.#applyEvent({ kind: 'started' });
  }

  /** Sends `error` as a NOTIFICATION and closes. Without `error`, drops the connection as if lbd had crashed. */
  stop(error: BgpError | undefined): void {
    this.#applyEvent({ kind: 'stopped', error });
    this.#options.wait?.close();
    this.#fsmTimer.close();
    this.#nextHopGraceTimer.close();
    clearImmediate(this.#scheduledSend);
  }

  /** The state that the next lbd process needs to resume this session; undefined unless it is established. */
  restartState(key: string): PeerRestartState | undefined {
    const state = this.#state;
    if (state.status !== 'established') return undefined;
    return {
      key,
      own: this.#settings.own,
      peer: state.peer,
      passwordFile: this.#connectionTarget.passwordFile ?? null,
      upMs: Math.max(0, bootTimeMs() - state.since),
      unfinished: this.#messageStream.unfinished,
      told: [...this.#adjRibOut.routes()],
    };
  }

  /**
   * Sends a last KEEPALIVE and passes the connection to `keep`, for the next lbd process. Skips a session that is down or has unsent data.
   */
  async handOver(key: string, keep: (fd: number, restartState: PeerRestartState) => void): Promise<void> {
    clearImmediate(this.#scheduledSend);
    if (this.#state.status === 'established') this.#connection?.send(KEEPALIVE_MESSAGE);
    await this.#connection?.flushed(FLUSH_TIMEOUT_MS);
    // No `await` from here on: anything that the peer sends now must stay in the socket for the next process.
    const fd = this.#connection?.fd;
    const restartState = this.restartState(key);
    if (fd !== undefined && restartState !== undefined) keep(fd, restartState);
    this.#connection?.closeSilently();
    this.#options.wait?.close();
    this.#fsmTimer.close();
    this.#nextHopGraceTimer.close();
  }

  /** Sets the routes that the peer should have. See `AdjRibOut.setDesired()`. */
  setDesired<Desired extends { readonly prefix: Prefix }>(
    routes: ReadonlyMap<string, Desired>,
    attributesOf: (route: Desired, key: string) => RouteAttributes | undefined,
  ): void {
    this.#hasDesiredRoutes = true;
    this.#adjRibOut.setDesired(routes, attributesOf);
    this.#sendUpdates();
  }

  /** Applies reloaded settings that need no new session. If `maxPrefixes` changed, an idle session reconnects at once. */
  reconfigure(name: string, target: ConnectionTarget, maxPrefixes = Number.POSITIVE_INFINITY): void {
    this.#peerName = name;
    const isSamePassword = Buffer.compare(target.password, this.#connectionTarget.password) === 0;
    const isSameFile = target.passwordFile === this.#connectionTarget.passwordFile;
    this.#connectionTarget = target;
    if (!isSamePassword) this.#connection?.setPassword(target);
    // The restart state names the file.
    if (!isSameFile) this.#options.onChange();
    if (maxPrefixes === this.#adjRibOut.maxPrefixes) return;
    this.#adjRibOut.maxPrefixes = maxPrefixes;
    this.start();
  }

  hostChanged(): void {
    const localIp = this.localIp;
    if (this.#state.status !== 'established' || localIp === undefined || this.#options.isIpMissing(localIp))
      return;
    const current = this.#options.nextHops(this.#state.session, localIp);
    const previous = this.#adjRibOut.nextHops ?? current;
    const effectiveNextHops = { v4: current.v4 ?? previous.v4, v6: current.v6 ?? previous.v6 };
    const hasLostNextHop = effectiveNextHops.v4 !== current.v4 || effectiveNextHops.v6 !== current.v6;
    if (!hasLostNextHop) this.#nextHopGraceTimer.set(NEVER);
    else if (this.#nextHopGraceTimer.at === NEVER)
      this.#nextHopGraceTimer.set(after(bootTimeMs(), NEXT_HOP_GRACE_MS));
    this.#adjRibOut.setNextHops(effectiveNextHops);
    this.#sendUpdates();
  }

  #dropLostNextHops(): void {
    this.#nextHopGraceTimer.set(NEVER);
    const localIp = this.localIp;
    if (this.#state.status !== 'established' || localIp === undefined || this.#options.isIpMissing(localIp))
      return;
    this.#adjRibOut.setNextHops(this.#options.nextHops(this.#state.session, localIp));
    this.#sendUpdates();
  }

  linkUp(): void {
    this.#applyEvent({ kind: 'link-up' });
  }

  bfdDown(): void {
    this.#applyEvent({ kind: 'bfd-down' });
  }

  #applyEvent(event: SessionEvent): void {
    const settings = {
      ...this.#settings,
      hasPassword: this.#connectionTarget.password.length > 0,
      isTakingOver: this.#options.wait?.isTakingOver === true,
    };
    const context = { now: bootTimeMs(), random: this.#options.random, settings };
    const { state, effects } = stepSession(this.#state, event, context);
    this.#state = state;
    for (const effect of effects) this.#applyEffect(effect);
    this.#fsmTimer.set(sessionDeadline(this.#state));
  }

  #applyEffect(effect: SessionEffect): void {
    switch (effect.kind) {
      case 'connect':
        return this.#connect();
      case 'send':
        if (this.#connection?.send(effect.bytes) === false) this.#applyEvent({ kind: 'blocked' });
        return;
      case 'close':
        this.#connection?.close();
        this.#connection = undefined;
        return;
      case 'up': {
        this.#establishedCount += 1;
        this.#options.wait?.established();
        const nextHops = this.#options.nextHops(effect.session, this.localIp);
        this.#adjRibOut.begin({ session: effect.session, nextHops });
        // Clear the Restart State flag for later OPEN messages: it applies only to the first session after lbd restarts.
        this.#settings = {
          ...this.#settings,
          own: { ...this.#settings.own, hasRestarted: false, keptForwarding: true },
        };
        this.#log('info', 'bgp.session.up', { asn: effect.peer.asn, families: effect.session.families });
        this.#sendUpdates();
        return this.#options.onChange();
      }
      case 'down':
        this.#options.wait?.lost();
        this.#pendingRefreshes.clear();
        this.#adjRibOut.end();
        this.#log('warn', 'bgp.session.down', { reason: effect.reason });
        return this.#options.onChange();
      case 'refresh':
        this.#pendingRefreshes.add(effect.family);
        return this.#sendUpdatesSoon();
      default:
        effect satisfies never;
    }
  }

  #connect(): void {
    if (this.#options.wait?.defers(() => this.start())) {
      // This host forwards for the other program's routes. A router that retains them (RFC 4724) must not drop them at lbd's OPEN.
      this.#settings = { ...this.#settings, own: { ...this.#settings.own, keptForwarding: true } };
      this.#log('info', 'bgp.session.waiting', {});
      return this.#applyEvent({ kind: 'deferred' });
    }
    this.#messageStream = new MessageStream();
    this.#connection = Connection.open(this.#connectionTarget, this.#newListener());
  }

  /** Creates the callbacks for a connection. They ignore its events once a newer connection has replaced it. */
  #newListener(): ConnectionListener {
    const stream = this.#messageStream;
    const ifCurrent = (action: () => void) => {
      if (this.#messageStream === stream) action();
    };
    return {
      onConnected: () => ifCurrent(() => this.#applyEvent({ kind: 'connected' })),
      onData: (bytes) => ifCurrent(() => this.#receive(bytes)),
      onDrained: () =>
        ifCurrent(() => {
          this.#applyEvent({ kind: 'unblocked' });
          this.#sendUpdates();
        }),
      onClosed: (reason) => ifCurrent(() => this.#applyEvent({ kind: 'disconnected', reason })),
    };
  }

  #receive(bytes: Uint8Array): void {
    const stream = this.#messageStream;
    const error = stream.push(bytes, (message) => {
      this.#applyEvent({ kind: 'received', message });
      return this.#messageStream === stream && this.#state.status !== 'idle';
    });
    if (error !== undefined) this.#applyEvent({ kind: 'malformed', error });
  }

  /** Sends UPDATEs until the peer is up to date, the send buffer is full, or the time slice ends. */
  #sendUpdates(): void {
    if (this.#state.status !== 'established' || this.#state.sendHoldExpiresAt !== NEVER) return;
    if (this.#scheduledSend !== undefined || !this.#hasDesiredRoutes) return;
    const until = bootTimeMs() + SEND_SLICE_MS;
    for (let update = this.#nextUpdate(); update !== undefined; update = this.#nextUpdate()) {
      this.#hasSentUpdates = true;
      if (this.#connection?.send(update) === false) return this.#applyEvent({ kind: 'blocked' });
      if (bootTimeMs() < until) continue;
      return this.#sendUpdatesSoon();
    }
    if (!this.#hasSentUpdates) return;
    this.#hasSentUpdates = false;
    this.#options.onAdvertised();
  }

  #sendUpdatesSoon(): void {
    this.#scheduledSend ??= setImmediate(() => {
      this.#scheduledSend = undefined;
      this.#sendUpdates();
    });
  }

  /** Returns the next UPDATE to send. A ROUTE-REFRESH is served only when the peer is up to date, which merges repeated requests. */
  #nextUpdate(): Uint8Array | undefined {
    const update = this.#adjRibOut.next();
    if (update !== undefined || this.#pendingRefreshes.size === 0) return update;
    for (const family of this.#pendingRefreshes) this.#adjRibOut.readvertise(family);
    this.#pendingRefreshes.clear();
    return this.#adjRibOut.next();
  }

  #log(level: 'info' | 'warn', event: EventName, fields: Readonly<Record<string, unknown>>): void {
    this.#options.logger[level]({ peer: this.#peerName, ...fields }, event);
  }
}
