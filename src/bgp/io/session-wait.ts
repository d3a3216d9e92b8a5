/**
 * Keeps lbd from connecting while the session with a peer belongs to another program on this host. A router accepts one session per
 * address, so it would refuse lbd or, with graceful restart, close the other session.
 *
 *   the other program                          the session counts as   when that program's session ends
 *   the old load balancer, before the switch   up                      lbd connects at once
 *   the old load balancer, after the switch    down                    lbd connects at once
 *   any other, such as a CNI                   down                    it stays reserved, because the program may be restarting
 *
 * lbd never closes its own session for another program, because the router may refuse that program anyway.
 *
 * Before the switch, the session counts as up so that the VIPs are already on `kube-lb0` at the switch. Afterwards lbd waits again if the old
 * load balancer takes the session back, so that the two do not keep displacing each other. `known-routers.ts` stores the reservations.
 */

import { after, type Instant } from '../../lib/time.ts';
import type { OtherSession } from './other-programs.ts';

/** How often lbd checks the session of the old load balancer. */
export const POLL_EVERY_MS = 25;
/** How often lbd checks the session of any other program. */
export const CONFLICT_POLL_MS = 1_000;
/** How long lbd retries quickly after the other session has ended. Routers refuse connections while they clean it up. */
export const TAKE_OVER_MS = 5_000;
/**
 * If the other program is back this soon, it had only lost the race to reconnect, as after a restart of the router. MetalLB retries at least
 * every 2 minutes.
 */
export const COMEBACK_MS = 180_000;

export type SessionWaitOptions = {
  /** Searches all sockets for another program's session. */
  readonly findOtherSession: () => OtherSession | undefined;
  readonly mayBePredecessor: (program: string) => boolean;
  /** The program for which the session is reserved. The reservation survives a reboot, and the operator ends it. */
  readonly reservedFor: () => string | undefined;
  readonly reserve: (program: string) => void;
  /** Whether lbd has ever had its own session with the peer. */
  readonly hadOwnSession: boolean;
  /** Called when lbd has taken the session over, and with false if the other program was not done with it. */
  readonly onOwnSession: (isTakenOver: boolean) => void;
  /** Called when lbd's own session has ended. */
  readonly onLost: () => void;
  /** Called when `holder` or `awaitedSince` has changed. */
  readonly onChange: () => void;
  readonly now: () => Instant;
};

export type SessionHolder = {
  readonly program: string;
  /** `reserved`: the program has no session at the moment. */
  readonly kind: 'predecessor' | 'connected' | 'reserved';
};

type Wait = SessionHolder & {
  readonly since: Instant;
  /** When the old load balancer's session ended; undefined while it is open. */
  readonly freedAt?: Instant;
};

export class SessionWait {
  readonly #options: SessionWaitOptions;
  #wait: Wait | undefined;
  /** When this process first had the session. */
  #establishedAt: Instant | undefined;
  /** The old load balancer had the session before that. */
  #wasOtherFirst = false;
  #timer: NodeJS.Timeout | undefined;

  constructor(options: SessionWaitOptions) {
    this.#options = options;
  }

  get holder(): SessionHolder | undefined {
    return this.#wait;
  }

  /** Whether the session belongs to another program now. */
  get isBlocked(): boolean {
    return this.#wait !== undefined && this.#wait.freedAt === undefined;
  }

  /** Whether the other session has just ended, and lbd's is not up yet. */
  get isTakingOver(): boolean {
    return this.#wait?.freedAt !== undefined;
  }

  /** When the healthy wait for lbd's first session began. It includes the time to connect, so that no standby reacts to the switch. */
  get awaitedSince(): Instant | undefined {
    const isBeforeSwitch = this.#establishedAt === undefined && !this.#options.hadOwnSession;
    return isBeforeSwitch && this.#wait?.kind === 'predecessor' ? this.#wait.since : undefined;
  }

  /** Call before each connection attempt. If it returns true, do not connect until `onFree` is called. */
  defers(onFree: () => void): boolean {
    return this.isBlocked || this.#awaitHolder(onFree);
  }

  /** Begins or continues to wait, and returns false if the session is free. */
  #awaitHolder(onFree: () => void): boolean {
    const { findOtherSession, mayBePredecessor, reservedFor, reserve, onChange } = this.#options;
    const other = findOtherSession();
    if (other !== undefined && mayBePredecessor(other.program)) {
      this.#awaitPredecessor(other, onFree);
      return true;
    }
    const program = other?.program ?? reservedFor();
    // A reservation may date from before `compat` was set.
    if (program === undefined || mayBePredecessor(program)) return false;
    this.#begin({ program, kind: other === undefined ? 'reserved' : 'connected' }, CONFLICT_POLL_MS, () => {
      // A refusal looks like a completed handshake until the connection closes. So only a connection that outlasts a poll is a session.
      if (other?.isConfirmed && other.isOpen()) {
        if (other.isPrivileged) reserve(program);
      } else if (!this.#awaitHolder(onFree)) {
        this.close();
        onFree();
        onChange();
      }
    });
    return true;
  }

  #awaitPredecessor(other: OtherSession, onFree: () => void): void {
    const { now, onChange, onOwnSession, hadOwnSession } = this.#options;
    if (this.#establishedAt === undefined) this.#wasOtherFirst = !hadOwnSession;
    else if (this.#wasOtherFirst && now() - this.#establishedAt < COMEBACK_MS) {
      this.#establishedAt = undefined;
      onOwnSession(false);
    }
    this.#begin({ program: other.program, kind: 'predecessor' }, POLL_EVERY_MS, (wait) => {
      if (wait.freedAt === undefined && !other.isOpen()) {
        this.#wait = { ...wait, freedAt: now() };
        onFree();
        onChange();
      } else if (wait.freedAt !== undefined && now() >= after(wait.freedAt, TAKE_OVER_MS)) {
        this.close();
        onChange();
      }
    });
  }

  #begin(holder: SessionHolder, pollMs: number, poll: (wait: Wait) => void): void {
    const isSame =
      this.isBlocked && this.#wait?.kind === holder.kind && this.#wait.program === holder.program;
    this.#wait = { ...holder, since: this.#wait?.since ?? this.#options.now() };
    clearInterval(this.#timer);
    this.#timer = setInterval(() => this.#wait && poll(this.#wait), pollMs);
    if (!isSame) this.#options.onChange();
  }

  /** Call when lbd's own session is established or resumed. */
  established(): void {
    this.close();
    this.#establishedAt ??= this.#options.now();
    this.#options.onOwnSession(true);
  }

  /** Call when lbd's own session has ended. */
  lost(): void {
    this.#options.onLost();
  }

  close(): void {
    clearInterval(this.#timer);
    this.#wait = undefined;
  }
}
