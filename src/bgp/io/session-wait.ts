/**
 * With `compat`, keeps lbd from connecting while another program on this host has the session with a peer. A router accepts one session
 * per address, so it would refuse lbd or, with graceful restart, close the other session.
 *
 *   lbd's own session with the peer   while another program has the session
 *   never, or only briefly            lbd waits, and that is healthy: the old load balancer still advertises
 *   in this process                   lbd waits, because the two would displace each other for ever. The session counts as down
 *   only in an earlier process        lbd connects, as without `compat`
 */

import { after, type Instant } from '../../lib/time.ts';

/** Each poll looks up one socket by its addresses, so its cost does not depend on the number of sockets. */
export const POLL_EVERY_MS = 25;
/** How long lbd retries quickly after the other session has ended. Routers refuse connections while they clean it up. */
export const TAKE_OVER_MS = 5_000;
/**
 * If the other program is back this soon, it had only lost the race to reconnect, as after a restart of the router. MetalLB retries at least
 * every 2 minutes.
 */
export const COMEBACK_MS = 180_000;

export type SessionWaitOptions = {
  /** Searches all sockets for another program's session. The result tells cheaply whether that session is still open. */
  readonly findOtherSession: () => { isOpen(): boolean } | undefined;
  /** Whether lbd has ever had its own session with the peer. */
  readonly hadOwnSession: boolean;
  /** Called when lbd has taken the session over, and with false if the other program was not done with it. */
  readonly onOwnSession: (isTakenOver: boolean) => void;
  /** Called when the router has just given lbd's session to another program. */
  readonly onTaken?: (() => void) | undefined;
  /** Called when `isBlocked` or `awaitedSince` has changed. */
  readonly onChange: () => void;
  readonly now: () => Instant;
};

type Wait = {
  readonly since: Instant;
  /** When the other session ended; undefined while it is open. */
  readonly freedAt: Instant | undefined;
};

export class SessionWait {
  readonly #options: SessionWaitOptions;
  #wait: Wait | undefined;
  /** When this process first had the session. */
  #establishedAt: Instant | undefined;
  /** The other program had the session before that. */
  #wasOtherFirst = false;
  #pollTimer: NodeJS.Timeout | undefined;

  constructor(options: SessionWaitOptions) {
    this.#options = options;
  }

  /** Whether another program has the session now. */
  get isBlocked(): boolean {
    return this.#wait !== undefined && this.#wait.freedAt === undefined;
  }

  /** Whether the other session has just ended, and lbd's is not up yet. */
  get isTakingOver(): boolean {
    return this.#wait?.freedAt !== undefined;
  }

  /** When the healthy wait for lbd's first session began. It includes the time to connect, so that no standby reacts to the switch. */
  get awaitedSince(): Instant | undefined {
    return this.#establishedAt === undefined ? this.#wait?.since : undefined;
  }

  /** Call before each connection attempt. If it returns true, do not connect until `onFree` is called. */
  defers(onFree: () => void): boolean {
    const { findOtherSession, hadOwnSession, now, onChange } = this.#options;
    if (this.isBlocked) return true;
    const other = hadOwnSession && this.#establishedAt === undefined ? undefined : findOtherSession();
    if (other === undefined) return false;
    if (this.#establishedAt === undefined) this.#wasOtherFirst = true;
    else if (this.#wasOtherFirst && now() - this.#establishedAt < COMEBACK_MS) {
      this.#establishedAt = undefined;
      this.#options.onOwnSession(false);
    }
    const since = this.#wait?.since ?? now();
    this.#wait = { since, freedAt: undefined };
    clearInterval(this.#pollTimer);
    this.#pollTimer = setInterval(() => {
      const freedAt = this.#wait?.freedAt;
      if (freedAt === undefined && !other.isOpen()) {
        this.#wait = { since, freedAt: now() };
        onFree();
        onChange();
      } else if (freedAt !== undefined && now() >= after(freedAt, TAKE_OVER_MS)) {
        this.close();
        onChange();
      }
    }, POLL_EVERY_MS);
    onChange();
    return true;
  }

  /** Call when lbd's own session is established or resumed. */
  established(): void {
    this.close();
    this.#establishedAt ??= this.#options.now();
    this.#options.onOwnSession(true);
  }

  /** Call when lbd's own session has ended. */
  lost(): void {
    if (this.#options.findOtherSession() !== undefined) this.#options.onTaken?.();
  }

  close(): void {
    clearInterval(this.#pollTimer);
    this.#wait = undefined;
  }
}
