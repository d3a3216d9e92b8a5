import { DETECT_MULTIPLIER } from './bfd.ts';

/** How long routers keep the routes of this host after lbd has disappeared (ADR 13). Pure. */

/** The BFD interval during a restart of lbd. A router then waits three seconds before it reports a failure. */
export const RESTART_BFD_MS = 1_000;

/** In ms. `silence`: lbd hangs, or the host is unreachable. */
export type Retention = { readonly restart: number; readonly crash: number; readonly silence: number };

export type RetainingSession = {
  /** The negotiated one. */
  readonly holdTimeMs: number;
  /** What lbd asked for; undefined when the router does not support graceful restart. */
  readonly restartTimeMs: number | undefined;
  /** Undefined unless BFD is up. */
  readonly bfdMs: number | undefined;
};

/** By the router that drops them first. Without sessions it is unlimited: another program advertises, whether lbd runs or not. */
export function retentionOf(sessions: readonly RetainingSession[]): Retention {
  const least = (of: (session: RetainingSession) => number, bfdLeastMs = 0) =>
    Math.min(
      ...sessions.map(of),
      ...sessions.flatMap(({ bfdMs }) =>
        bfdMs === undefined ? [] : DETECT_MULTIPLIER * Math.max(bfdMs, bfdLeastMs),
      ),
    );
  return {
    restart: least(({ holdTimeMs }) => holdTimeMs, RESTART_BFD_MS),
    crash: least(({ restartTimeMs = 0 }) => restartTimeMs),
    // The last KEEPALIVE may be a third of the hold time old.
    silence: least(({ holdTimeMs }) => (holdTimeMs * 2) / 3),
  };
}
