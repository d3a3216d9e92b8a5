import { DETECT_MULTIPLIER } from './bfd.ts';

/** Computes how long routers keep this host's routes after lbd has disappeared (ADR 13). */

/** The BFD interval during a restart of lbd, which gives a detection time of 3 s. */
export const RESTART_BFD_MS = 1_000;

/** How long routes survive each kind of outage, in ms. `silence` means that lbd hangs or the host is unreachable. */
export type Retention = { readonly restart: number; readonly crash: number; readonly silence: number };

export type RetainingSession = {
  /** The negotiated hold time. */
  readonly holdTimeMs: number;
  /** The restart time that lbd requested; undefined if the router does not support graceful restart. */
  readonly restartTimeMs: number | undefined;
  /** The BFD interval; undefined unless BFD is up. */
  readonly bfdMs: number | undefined;
};

/** The minimum over all sessions. It is infinite without sessions, because another program then advertises, whether or not lbd runs. */
export function retentionOf(sessions: readonly RetainingSession[]): Retention {
  const shortest = (timeOf: (session: RetainingSession) => number, minBfdMs = 0) =>
    Math.min(
      ...sessions.map(timeOf),
      ...sessions.flatMap(({ bfdMs }) =>
        bfdMs === undefined ? [] : DETECT_MULTIPLIER * Math.max(bfdMs, minBfdMs),
      ),
    );
  return {
    restart: shortest(({ holdTimeMs }) => holdTimeMs, RESTART_BFD_MS),
    crash: shortest(({ restartTimeMs = 0 }) => restartTimeMs),
    // The last KEEPALIVE may be a third of the hold time old.
    silence: shortest(({ holdTimeMs }) => (holdTimeMs * 2) / 3),
  };
}
