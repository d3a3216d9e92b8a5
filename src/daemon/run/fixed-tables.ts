import type { Config } from '../../config/types.ts';

/** Configuration tables whose changes require a restart, except for `RELOADABLE_KEYS`. */
export const RESTART_ONLY_TABLES = [
  'host',
  'kubernetes',
  'virtual',
  'gossip',
  'control',
  'metrics',
  'state',
] as const;

/**
 * The keys of those tables that a reload applies, for the manual. Only a stop reads the first, and `toConfig()` keeps the others in
 * `Config.reloadableVirtual`.
 */
export const RELOADABLE_KEYS = [
  'gossip.drain_on_stop',
  'virtual.external_routing',
  'virtual.keep_connections',
  'virtual.relay_mtu_errors',
] as const;

/** Returns the configuration to use after a reload, and the changed tables that are waiting for a restart. */
export function mergeReloaded(
  running: Config,
  reloaded: Config,
): { readonly config: Config; readonly waiting: readonly string[] } {
  const { host, kubernetes, virtual, control, metrics, state } = running;
  const gossip = running.gossip && {
    ...running.gossip,
    drainOnStop: (reloaded.gossip ?? running.gossip).drainOnStop,
  };
  const config = { ...reloaded, host, kubernetes, virtual, gossip, control, metrics, state };
  const waiting = RESTART_ONLY_TABLES.filter(
    (table) => JSON.stringify(reloaded[table]) !== JSON.stringify(config[table]),
  );
  return { config, waiting };
}
