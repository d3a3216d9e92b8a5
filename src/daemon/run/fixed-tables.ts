import type { Config } from '../../config/types.ts';

/** Configuration tables whose changes require a restart. */
export const FIXED = ['host', 'kubernetes', 'virtual', 'gossip', 'control', 'metrics', 'state'] as const;

/** Returns the configuration to use after a reload, and the changed tables that are waiting for a restart. */
export function takeReloaded(
  running: Config,
  read: Config,
): { readonly config: Config; readonly waiting: readonly string[] } {
  const waiting = FIXED.filter((table) => JSON.stringify(read[table]) !== JSON.stringify(running[table]));
  const { host, kubernetes, virtual, gossip, control, metrics, state } = running;
  return { config: { ...read, host, kubernetes, virtual, gossip, control, metrics, state }, waiting };
}
