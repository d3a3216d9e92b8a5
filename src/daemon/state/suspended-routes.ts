import * as z from 'zod/mini';
import type { Config } from '../../config/types.ts';
import type { Service } from '../../kube/types.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { validItems } from '../../lib/state-schemas.ts';
import { recordText, StateRecord } from '../../sys/files/state-record.ts';

/** The most Services read from `older-services.json`: more than lbd serves. */
const MAX_SAVED_SERVICES = 200_000;
const MAX_FILE_BYTES = 16 * 1_024 * 1_024;

export type SuspendedRoutesOptions = {
  readonly config: Pick<Config, 'suspendedPools' | 'state'>;
  /** At the start, these are the Services that this host has saved. A new host has none. */
  readonly services: () => ReadonlyMap<unknown, Pick<Service, 'uid' | 'ingress'>>;
  /** Whether routers still have routes of the previous process. */
  readonly hasOldRoutes: boolean;
  readonly logger: Logger;
};

/**
 * Withholds new routes of the pools that a misreading suspends (`config/misreadings.ts`). The allocator may not have the faulty file,
 * or may be an older lbd, so new VIPs still appear. Only Services that had a VIP when this host first started with the misreading are
 * advertised. They are saved until it is fixed, so that another restart adds none.
 */
export class SuspendedRoutes {
  readonly #stateFile: StateRecord<readonly string[] | undefined>;
  #pools: readonly string[];
  /** The UIDs of the Services that stay advertised. Undefined while no route is withheld. */
  #olderServices: ReadonlySet<string> | undefined;
  #isSaveDue: boolean;
  readonly #options: SuspendedRoutesOptions;
  /** The UIDs that the previous process saved. Kept, because an error in the ConfigMap's entries shows only after the start. */
  #savedUids: readonly string[] | undefined;
  readonly #hasSavedServices: boolean;

  constructor(options: SuspendedRoutesOptions) {
    const { config, services, logger } = options;
    this.#options = options;
    this.#stateFile = new StateRecord({
      directory: config.state.directory,
      name: 'older-services',
      maxBytes: MAX_FILE_BYTES,
      read: ({ uids }) => (uids === undefined ? undefined : validItems(z.string(), MAX_SAVED_SERVICES, uids)),
      text: () => recordText({ uids: this.#olderServices && [...this.#olderServices] }),
      isWrittenAtOnce: true,
      logger,
    });
    this.#savedUids = this.#stateFile.load();
    this.#hasSavedServices = services().size > 0;
    this.#pools = config.suspendedPools ?? [];
    if (this.#pools.length > 0) this.#olderServices = this.#findOlderServices();
    this.#isSaveDue = (this.#olderServices === undefined) !== (this.#savedUids === undefined);
  }

  /** Call this only once the state directory exists and is locked. */
  start(): void {
    if (this.#isSaveDue) this.#stateFile.changed();
    this.#isSaveDue = false;
  }

  reconfigure({ suspendedPools = [] }: Pick<Config, 'suspendedPools'>): void {
    const [wasSuspended, isSuspended] = [this.#pools.length > 0, suspendedPools.length > 0];
    this.#pools = suspendedPools;
    if (isSuspended === wasSuspended) return;
    this.#olderServices = isSuspended ? this.#findOlderServices() : undefined;
    this.#savedUids = undefined;
    this.#stateFile.changed();
  }

  #findOlderServices(): ReadonlySet<string> | undefined {
    const { services, hasOldRoutes } = this.#options;
    if (this.#savedUids !== undefined) return new Set(this.#savedUids);
    // If the saved Services were lost, lbd cannot tell which routes are new, and must not withdraw the old ones.
    if (!this.#hasSavedServices) return hasOldRoutes ? undefined : new Set();
    return new Set([...services().values()].flatMap(({ uid, ingress }) => (ingress.length > 0 ? uid : [])));
  }

  /** Whether to withhold the route to a VIP of these Services. A static VIP has none, and is advertised. */
  withholds(pool: string | undefined, services: readonly Pick<Service, 'uid'>[]): boolean {
    const older = this.#olderServices;
    if (older === undefined || pool === undefined || !this.#pools.includes(pool)) return false;
    return services.length > 0 && !services.some(({ uid }) => older.has(uid));
  }

  close(): Promise<void> {
    return this.#stateFile.close();
  }
}
