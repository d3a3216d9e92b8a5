import { type PoolsConfig, servingPools } from '../../../config/serving-pools.ts';
import type { Config } from '../../../config/types.ts';
import type { Controller } from '../../../daemon/controllers/controller.ts';
import { problem, truncateProblems } from '../../../daemon/messages/problems/problem.ts';
import { staticAddresses } from '../../../daemon/plan/static-addresses.ts';
import type { VipPlan } from '../../../daemon/plan/vip-plan.ts';
import type { Problem } from '../../../daemon/types.ts';
import type { HostView } from '../../../iface/host/nic-selection.ts';
import type { KernelState } from '../../../iface/host/observed.ts';
import type { ReflectorStatus, Service, ServiceKey } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import type { Logger } from '../../../lib/log/logger.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { after, type Instant, NEVER } from '../../../lib/time.ts';
import { TableLifecycle } from '../../../nft/io/table-lifecycle.ts';
import { runInSlices } from '../../../sys/time-slices.ts';
import {
  closedNicOf,
  isEmpty,
  learnedAddresses,
  type NetworkInput,
  NO_NETWORK_FILTERS,
  networkFilters,
  presentVips,
  whyOpen,
} from '../network-filters.ts';
import {
  changesPorts,
  type FilteredVip,
  type FilterInput,
  filteredVips,
  type VipFilter,
} from '../vip-ports.ts';
import type { CiliumBackends } from './cilium-backends.ts';
import { ARP_TABLE_ONLY, type FilterDriver } from './filter-driver.ts';

/** At startup, wait this long for the API server to list the Services before reporting the port filter as stale. */
export const FIRST_LIST_GRACE_MS = 5_000;

export type PortFilterOptions = {
  readonly currentConfig: () => Pick<Config, 'servicePortsOnly' | 'addresses'> & PoolsConfig;
  readonly host: () => HostView;
  readonly observed: () => Pick<KernelState, 'links' | 'addresses'>;
  readonly nodeIps: () => readonly Ip[];
  readonly services: () => ReadonlyMap<ServiceKey, Service>;
  readonly watches: () => readonly Pick<ReflectorStatus, 'resource' | 'synced' | 'error'>[];
  readonly lacksKubeProxy: () => boolean;
  readonly driver: Pick<FilterDriver, 'hasEarlierRules' | 'hasOutdatedRules' | 'update' | 'remove' | 'close'>;
  readonly backends?: Pick<CiliumBackends, 'update'>;
  readonly logger: Logger;
  readonly now: () => Instant;
};

function isFiltering(error: string | undefined): boolean {
  return error === undefined || error.startsWith(ARP_TABLE_ONLY);
}

/** Keeps the kernel's port filter in sync with the Services' VIPs and ports and with the configuration, and reports failures. */
export class PortFilter implements Controller {
  readonly #options: PortFilterOptions;
  readonly #tables = new TableLifecycle({
    sync: () => this.#sync(),
    onRejected: () => this.#options.logger.problemsChanged(),
    problems: (reason) => this.#rejectionProblems(reason),
  });
  #vips: FilterInput['addresses'] | undefined;
  /** Whether `#vips` come from the API server's list of Services, and not from the cache file. */
  #areVipsListed = false;
  /** The Services that `#filteredVips` was computed from. Undefined during that, and if they have changed meanwhile. */
  #syncedServices: readonly Service[] | undefined;
  #filteredVips: ReadonlyMap<Ip, FilteredVip> = new Map();
  #networks = NO_NETWORK_FILTERS;
  #hostSignature = '';
  /** The names of the NICs that the log has last called closed. */
  #loggedClosed: ReadonlySet<string> = new Set();
  #firstListDueAt: Instant = NEVER;

  constructor(options: PortFilterOptions) {
    this.#options = options;
  }

  start(): void {
    this.#firstListDueAt = after(this.#options.now(), FIRST_LIST_GRACE_MS);
    this.#tables.open();
    this.#tables.schedule();
  }

  reconfigure(): void {
    this.#tables.schedule();
  }

  apply({
    addresses,
    areServicesListed,
  }: Pick<FilterInput, 'addresses'> & Pick<VipPlan, 'areServicesListed'>): void {
    const isNewPlan = addresses !== this.#vips || areServicesListed !== this.#areVipsListed;
    this.#vips = addresses;
    this.#areVipsListed = areServicesListed;
    // Replacing the previous process's rules takes long, and the rate limit would delay the next change by a multiple of that.
    if (areServicesListed && this.#options.driver.hasEarlierRules) this.#tables.scheduleNow();
    const { guarded, vipNetworks } = this.#options.host();
    // On a VIP network, the rules also depend on endpoints and Nodes.
    if ((guarded ?? vipNetworks) !== undefined) return this.#tables.schedule();
    if (!this.#isEnabled) return;
    const [synced, services] = [this.#syncedServices, valuesOf(this.#options.services())];
    if (isNewPlan || synced === undefined || changesPorts(synced, services, addresses))
      this.#tables.schedule();
  }

  /** Follows NICs that come, go, or get or lose an address. Call it after the `HostView` may have changed. */
  hostChanged(): void {
    const { signature, vipNetworks, guarded } = this.#options.host();
    if (signature === this.#hostSignature) return;
    this.#hostSignature = signature;
    const mayFilter = this.#filteredVips.size > 0 || (this.#isEnabled && Boolean(this.#vips?.length));
    if ((vipNetworks ?? guarded) !== undefined || !isEmpty(this.#networks) || mayFilter)
      this.#tables.schedule();
  }

  problems(): readonly Problem[] {
    if (this.rejection !== undefined) return this.#isRejectionTolerated ? [] : this.#tables.problems();
    return [
      ...this.#tables.problems(),
      // Status already has the API server's error, and in most outages nobody can add a port.
      ...(this.isBestEffort ? [] : this.#staleProblems()),
      ...truncateProblems(learnedAddresses(this.#options.host(), this.#networks)),
    ];
  }

  bestEffortProblems(): readonly Problem[] {
    if (this.rejection !== undefined) return this.#isRejectionTolerated ? this.#tables.problems() : [];
    return this.isBestEffort ? this.#staleProblems() : [];
  }

  get #isRejectionTolerated(): boolean {
    return this.isBestEffort && !this.#options.driver.hasOutdatedRules;
  }

  #staleProblems(): readonly Problem[] {
    const variant = this.#isEnabled ? 'ports' : 'networks';
    return this.#isStale() ? [problem('port-filter-stale', { variant })] : [];
  }

  /** Why the kernel has rejected the rules that filter ports. */
  get rejection(): string | undefined {
    return isFiltering(this.#tables.error) ? undefined : this.#tables.error;
  }

  /** The ports and NIC to which the kernel limits the VIP; undefined if it does not filter the VIP. */
  filterOf(ip: Ip): VipFilter | undefined {
    return this.rejection === undefined ? this.#filteredVips.get(ip) : undefined;
  }

  /** Whether only the default wants the filter. Status then does not warn while it is missing or stale. */
  get isBestEffort(): boolean {
    return this.#options.currentConfig().servicePortsOnly !== true && !this.#hasNetworks;
  }

  #rejectionProblems(reason: string): readonly Problem[] {
    if (isFiltering(reason))
      return [problem('ports-not-filtered', { variant: 'arp', reason: reason.slice(ARP_TABLE_ONLY.length) })];
    return [problem('ports-not-filtered', { variant: this.#hasNetworks ? 'networks' : 'ports', reason })];
  }

  async close(): Promise<void> {
    await this.#tables.close();
    await this.#options.driver.close();
    for (const name of this.#loggedClosed) this.#options.logger.info({ interface: name }, 'ports.nic-left');
  }

  get #serviceWatch() {
    return this.#options.watches().find(({ resource }) => resource === 'services');
  }

  get #awaitsNodes(): boolean {
    return this.#options
      .watches()
      .some(({ resource, synced, error }) => resource === 'nodes' && !synced && error === undefined);
  }

  get #isEnabled(): boolean {
    return this.#options.currentConfig().servicePortsOnly !== false;
  }

  /** Whether the filter protects the host on a VIP network, which is often public. */
  get #hasNetworks(): boolean {
    const { vipNetworks = [] } = this.#options.host();
    return !isEmpty(this.#networks) || (this.#isEnabled && vipNetworks.some(({ nic }) => nic !== undefined));
  }

  #isStale(): boolean {
    const { now, driver } = this.#options;
    const hasRules =
      this.#filteredVips.size > 0 || this.#networks.closedNics.length > 0 || driver.hasEarlierRules;
    if (!hasRules || this.rejection !== undefined) return false;
    const watch = this.#serviceWatch;
    if (watch === undefined) return false;
    return watch.error !== undefined || (!watch.synced && now() >= this.#firstListDueAt);
  }

  async #sync(): Promise<void> {
    const { currentConfig, services, lacksKubeProxy, driver } = this.#options;
    const config = currentConfig();
    const network = this.#networkInput();
    const networks = networkFilters(network, servingPools(config));
    this.#networks = networks;
    // The previous process knew which NIC has the Node's IP.
    if (driver.hasEarlierRules && network.host.guarded !== undefined && this.#awaitsNodes) return;
    const backends = await this.#options.backends?.update(this.#vips ?? [], networks.closedNics);
    if (!this.#isEnabled && isEmpty(networks)) {
      this.#filteredVips = new Map();
      this.#tables.record(undefined);
      await driver.remove();
      return this.#logClosedNics(network);
    }
    // Keep the previous process's rules until a plan has the listed Services: the cache may lack some whose VIPs this host has.
    if (driver.hasEarlierRules && !this.#areVipsListed) return;
    const present = presentVips(network, networks).map((ip) => ({ ip, services: [] }));
    const listed = valuesOf(services());
    this.#syncedServices = undefined;
    this.#filteredVips = await runInSlices(
      filteredVips({
        // A VIP that is in both lists gets the ports of its later entry.
        addresses: [...present, ...(this.#vips ?? [])],
        hostAddresses: network.host.ownAddresses,
        isEnabled: this.#isEnabled,
        closedNicOf: (ip) => closedNicOf(ip, network.host, networks),
        services: services(),
        statics: staticAddresses(config.addresses),
        previous: this.#filteredVips,
      }),
    );
    if (valuesOf(services()) === listed) this.#syncedServices = listed;
    const error = await driver.update(this.#filteredVips, !lacksKubeProxy(), networks, backends);
    this.#tables.record(error);
    if (isFiltering(error)) this.#logClosedNics(network);
  }

  #logClosedNics({ host }: NetworkInput): void {
    const { logger } = this.#options;
    const closed = new Set(this.#networks.closedNics.map(({ name }) => name));
    for (const name of closed.difference(this.#loggedClosed))
      logger.info({ interface: name }, 'ports.nic-closed');
    for (const name of this.#loggedClosed.difference(closed))
      logger.warn({ interface: name, reason: whyOpen(name, host) }, 'ports.nic-opened');
    this.#loggedClosed = closed;
  }

  #networkInput(): NetworkInput {
    const host = this.#options.host();
    if (host.guarded === undefined) return { host, links: [], addresses: [] };
    const { links, addresses } = this.#options.observed();
    return {
      host,
      links: [...links.values()],
      addresses: [...addresses.values()],
      nodeIps: this.#options.nodeIps(),
    };
  }
}
