import type { Config } from '../../../../config/types.ts';
import type { ReflectorStatus, Service, ServiceKey } from '../../../../kube/types.ts';
import type { Ip } from '../../../../lib/ip.ts';
import type { Logger } from '../../../../lib/log/logger.ts';
import { after, type Instant, NEVER } from '../../../../lib/time.ts';
import { DeadlineTimer } from '../../../../sys/deadline-timer.ts';
import { pollEvery } from '../../../../sys/poll-every.ts';
import { runInSlices } from '../../../../sys/time-slices.ts';
import type { Controller } from '../../../controllers/controller.ts';
import { problem } from '../../../messages/problem.ts';
import { staticAddresses } from '../../../plan/static-addresses.ts';
import type { VipPlan } from '../../../plan/vip-plan.ts';
import type { Problem } from '../../../types.ts';
import { KernelQueue } from '../../common/io/kernel-queue.ts';
import { type FilteredVip, filteredVips } from '../vip-ports.ts';
import type { FilterDriver } from './filter-driver.ts';

/** Delay before retrying rules that the kernel rejected. */
const RETRY_MS = 5_000;
/** At startup, wait this long for the API server to list the Services before reporting the port filter as stale. */
export const FIRST_LIST_GRACE_MS = 5_000;
const STALE_CHECK_EVERY_S = 1;

const STALE_TEXT =
  'the service_ports_only filter is stale: it drops ports that were added since lbd last read the Services';

export type PortFilterOptions = {
  readonly currentConfig: () => Pick<Config, 'servicePortsOnly' | 'addresses'>;
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly watches: () => readonly Pick<ReflectorStatus, 'resource' | 'synced' | 'error'>[];
  readonly lacksKubeProxy: () => boolean;
  readonly driver: Pick<FilterDriver, 'hasEarlierRules' | 'update' | 'remove' | 'close'>;
  readonly logger: Logger;
  readonly now: () => Instant;
};

/** Keeps the kernel's port filter in sync with the Services' VIPs and ports and with the configuration, and reports failures. */
export class PortFilter implements Controller {
  readonly #options: PortFilterOptions;
  readonly #queue = new KernelQueue(
    () => this.#sync(),
    (reason) => this.#recordFailure(reason),
  );
  readonly #retryTimer = new DeadlineTimer(() => this.#queue.schedule());
  #vips: VipPlan['addresses'] | undefined;
  #filteredVips: ReadonlyMap<Ip, FilteredVip> = new Map();
  #kernelError: string | undefined;
  #firstListDueAt: Instant = NEVER;
  #isLoggedAsStale = false;
  #stopChecking: () => void = () => {};

  constructor(options: PortFilterOptions) {
    this.#options = options;
  }

  start(): void {
    this.#firstListDueAt = after(this.#options.now(), FIRST_LIST_GRACE_MS);
    this.#stopChecking = pollEvery(STALE_CHECK_EVERY_S, () => this.#logStaleness());
    this.#queue.open();
    this.#queue.schedule();
  }

  reconfigure(): void {
    this.#queue.schedule();
  }

  apply({ addresses }: Pick<VipPlan, 'addresses'>): void {
    this.#vips = addresses;
    if (this.#options.currentConfig().servicePortsOnly === true) this.#queue.schedule();
  }

  codedProblems(): readonly Problem[] {
    if (this.#kernelError === undefined)
      return this.#isStale() ? [problem('port-filter-stale', STALE_TEXT)] : [];
    const text = `service_ports_only is not in effect: the kernel rejected its rules (${this.#kernelError})`;
    return [problem('ports-not-filtered', text)];
  }

  async close(): Promise<void> {
    this.#stopChecking();
    await this.#queue.close();
    this.#retryTimer.close();
    await this.#options.driver.close();
  }

  get #serviceWatch() {
    return this.#options.watches().find(({ resource }) => resource === 'services');
  }

  #isStale(): boolean {
    const { currentConfig, now } = this.#options;
    if (currentConfig().servicePortsOnly !== true) return false;
    const watch = this.#serviceWatch;
    if (watch === undefined) return false;
    return watch.error !== undefined || (!watch.synced && now() >= this.#firstListDueAt);
  }

  #logStaleness(): void {
    if (this.#isStale() === this.#isLoggedAsStale) return;
    this.#isLoggedAsStale = !this.#isLoggedAsStale;
    if (this.#isLoggedAsStale) this.#options.logger.warn({}, 'ports.stale');
    else this.#options.logger.info({}, 'ports.current');
  }

  async #sync(): Promise<void> {
    const { currentConfig, services, lacksKubeProxy, driver } = this.#options;
    const config = currentConfig();
    if (config.servicePortsOnly !== true) {
      this.#filteredVips = new Map();
      this.#kernelError = undefined;
      return driver.remove();
    }
    // Keep the previous process's rules until the Services are listed: the cache may lack Services whose VIPs this host has.
    if (this.#vips === undefined || (driver.hasEarlierRules && this.#serviceWatch?.synced === false)) return;
    this.#filteredVips = await runInSlices(
      filteredVips({
        addresses: this.#vips,
        services: services(),
        statics: staticAddresses(config.addresses),
        previous: this.#filteredVips,
      }),
    );
    const error = await driver.update(this.#filteredVips, !lacksKubeProxy());
    if (error === undefined) this.#kernelError = undefined;
    else this.#recordFailure(error);
  }

  #recordFailure(reason: string): void {
    if (this.#kernelError === undefined) this.#options.logger.warn({ reason }, 'ports.not-filtered');
    this.#kernelError = reason;
    this.#retryTimer.set(after(this.#options.now(), RETRY_MS));
  }
}
