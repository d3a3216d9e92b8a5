import type { Config } from '../../../../config/types.ts';
import type { ReflectorStatus, Service, ServiceKey } from '../../../../kube/types.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { after, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { inTurns } from '../../../../sys/in-turns.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import type { Part } from '../../../controllers/part.ts';
import { problem } from '../../../messages/problem.ts';
import { staticAddresses } from '../../../plan/static-addresses.ts';
import type { AddressPlan } from '../../../plan/vip-plan.ts';
import type { Problem } from '../../../types.ts';
import { KernelQueue } from '../../common/io/kernel-work.ts';
import { type FilteredVip, filteredVips } from '../vip-ports.ts';
import type { FilterDriver } from './filter-driver.ts';

/** Delay before retrying rules that the kernel rejected. */
const RETRY_MS = 5_000;
/** At startup, wait this long for the first list of Services before reporting the filter as stale. */
export const FIRST_LIST_MS = 5_000;
const CHECK_EVERY_S = 1;

const STALE =
  'the service_ports_only filter is stale: it drops ports that were added since lbd last read the Services';

export type PortFilterOptions = {
  readonly currentConfig: () => Pick<Config, 'servicePortsOnly' | 'addresses'>;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly watches: () => readonly Pick<ReflectorStatus, 'resource' | 'synced' | 'error'>[];
  readonly lacksKubeProxy: () => boolean;
  readonly driver: Pick<FilterDriver, 'isInherited' | 'update' | 'remove' | 'close'>;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps the kernel's port filter in sync with the plan and the configuration, and reports failures. */
export class PortFilter implements Part {
  readonly #options: PortFilterOptions;
  readonly #work = new KernelQueue(
    () => this.#follow(),
    (reason) => this.#failed(reason),
  );
  readonly #retry = new DeadlineTimer(() => this.#work.schedule());
  #addresses: AddressPlan['addresses'] | undefined;
  #filtered: ReadonlyMap<Ip, FilteredVip> = new Map();
  #refusal: string | undefined;
  #listDueAt: Instant = NEVER;
  #isLoggedAsStale = false;
  #stopChecking: () => void = () => {};

  constructor(options: PortFilterOptions) {
    this.#options = options;
  }

  start(): void {
    this.#listDueAt = after(this.#options.now(), FIRST_LIST_MS);
    this.#stopChecking = pollEvery(CHECK_EVERY_S, () => this.#logStaleness());
    this.#work.open();
    this.#work.schedule();
  }

  reconfigure(): void {
    this.#work.schedule();
  }

  plan({ addresses }: Pick<AddressPlan, 'addresses'>): void {
    this.#addresses = addresses;
    if (this.#options.currentConfig().servicePortsOnly === true) this.#work.schedule();
  }

  codedProblems(): readonly Problem[] {
    if (this.#refusal === undefined) return this.#isStale() ? [problem('port-filter-stale', STALE)] : [];
    const text = `service_ports_only is not in effect: the kernel rejected its rules (${this.#refusal})`;
    return [problem('ports-not-filtered', text)];
  }

  async close(): Promise<void> {
    this.#stopChecking();
    await this.#work.close();
    this.#retry.close();
    await this.#options.driver.close();
  }

  get #watch() {
    return this.#options.watches().find(({ resource }) => resource === 'services');
  }

  #isStale(): boolean {
    const { currentConfig, now } = this.#options;
    if (currentConfig().servicePortsOnly !== true) return false;
    const watch = this.#watch;
    if (watch === undefined) return false;
    return watch.error !== undefined || (!watch.synced && now() >= this.#listDueAt);
  }

  #logStaleness(): void {
    if (this.#isStale() === this.#isLoggedAsStale) return;
    this.#isLoggedAsStale = !this.#isLoggedAsStale;
    if (this.#isLoggedAsStale) this.#options.logger.warn({}, 'ports.stale');
    else this.#options.logger.info({}, 'ports.current');
  }

  async #follow(): Promise<void> {
    const { currentConfig, services, lacksKubeProxy, driver } = this.#options;
    const config = currentConfig();
    if (config.servicePortsOnly !== true) {
      this.#filtered = new Map();
      this.#refusal = undefined;
      return driver.remove();
    }
    // Keep the previous process's rules until the first list arrives: the cache may lack Services whose VIPs this host has.
    if (this.#addresses === undefined || (driver.isInherited && this.#watch?.synced === false)) return;
    this.#filtered = await inTurns(
      filteredVips({
        addresses: this.#addresses,
        services: services(),
        statics: staticAddresses(config.addresses),
        before: this.#filtered,
      }),
    );
    const refusal = await driver.update(this.#filtered, !lacksKubeProxy());
    if (refusal === undefined) this.#refusal = undefined;
    else this.#failed(refusal);
  }

  #failed(reason: string): void {
    if (this.#refusal === undefined) this.#options.logger.warn({ reason }, 'ports.not-filtered');
    this.#refusal = reason;
    this.#retry.set(after(this.#options.now(), RETRY_MS));
  }
}
