/** Computes how long routers keep this host's routes after lbd has disappeared (ADR 13). */

import { DETECT_MULTIPLIER } from './bfd.ts';

/** The BFD interval during a restart of lbd, which gives a detection time of 3 s. */
export const RESTART_BFD_MS = 1_000;

/** How many ms routers keep this host's routes when lbd restarts, crashes, or goes silent (it hangs or the host is unreachable). */
export type RouteRetention = { readonly restart: number; readonly crash: number; readonly silence: number };

export type SessionTimers = {
  readonly holdTimeMs: number;
  /** The graceful restart time in lbd's OPEN; undefined if the router does not support graceful restart. */
  readonly restartTimeMs: number | undefined;
  /** The BFD interval; undefined unless BFD is up. */
  readonly bfdMs: number | undefined;
};

/** Returns the shortest route retention among the sessions. It is infinite without sessions: another program then advertises the routes. */
export function retentionOf(sessions: readonly SessionTimers[]): RouteRetention {
  const shortest = (timeOf: (session: SessionTimers) => number, minBfdMs = 0) =>
    Math.min(
      ...sessions.map(timeOf),
      ...sessions.flatMap(({ bfdMs }) =>
        bfdMs === undefined ? [] : DETECT_MULTIPLIER * Math.max(bfdMs, minBfdMs),
      ),
    );
  return {
    restart: shortest(({ holdTimeMs }) => holdTimeMs, RESTART_BFD_MS),
    crash: shortest(({ restartTimeMs = 0 }) => restartTimeMs),
    // Use only two thirds of the hold time: up to a third may have passed since lbd's last KEEPALIVE.
    silence: shortest(({ holdTimeMs }) => (holdTimeMs * 2) / 3),
  };
}
