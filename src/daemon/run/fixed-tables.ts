import type { Config } from '../../config/types.ts';

/** Configuration tables whose changes require a restart. */
export const RESTART_ONLY_TABLES = [
  'host',
  'kubernetes',
  'virtual',
  'gossip',
  'control',
  'metrics',
  'state',
] as const;

/** Returns the configuration to use after a reload, and the changed tables that are waiting for a restart. */
export function mergeReloaded(
  running: Config,
  reloaded: Config,
): { readonly config: Config; readonly waiting: readonly string[] } {
  const waiting = RESTART_ONLY_TABLES.filter(
    (table) => JSON.stringify(reloaded[table]) !== JSON.stringify(running[table]),
  );
  const { host, kubernetes, virtual, gossip, control, metrics, state } = running;
  return { config: { ...reloaded, host, kubernetes, virtual, gossip, control, metrics, state }, waiting };
}
