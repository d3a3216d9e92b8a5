import { servingPools } from '../../config/serving-pools.ts';
import type { Config } from '../../config/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import { addressKey, type KernelChanges } from '../../iface/host/observed.ts';
import { hasRoutedPart } from '../../iface/host/range-placement.ts';
import type { ManagedAddresses } from '../../iface/io/managed-addresses.ts';
import type { Rtnetlink } from '../../iface/io/netlink/rtnetlink.ts';
import { RoutedDriver } from '../../iface/io/routed-driver.ts';
import { IFF_UP } from '../../iface/netlink/netlink-constants.ts';
import { calicoWarning, chooseRoutedLinkName, isCalicoLink } from '../../iface/routed/link-name.ts';
import { chooseRoutedLinkType } from '../../iface/routed/link-type.ts';
import { mayStay } from '../../iface/routed/routed-diff.ts';
import { isRoutedLink } from '../../iface/routed/routed-link.ts';
import type { RoutedLinkStatus } from '../../iface/routed/routed-types.ts';
import type { AddressStatus, Link } from '../../iface/types.ts';
import { FAMILY_BITS, familyOf, formatPrefix, type Ip, type Prefix } from '../../lib/ip.ts';
import type { Logger } from '../../lib/log/logger.ts';
import { routedVipsOf, type VipPlan } from '../plan/vip-plan.ts';
import type { VipModes } from '../state/vip-modes.ts';
import type { Controller } from './controller.ts';
import type { AggregateBypass } from './network/aggregate-bypass.ts';

export type RoutedControllerOptions = {
  readonly config: Config;
  readonly rtnetlink: Rtnetlink;
  readonly managedAddresses: ManagedAddresses;
  readonly host: () => HostView;
  readonly vipModes: Pick<
    VipModes,
    'isRouted' | 'aggregateOf' | 'rulelessAggregates' | 'linkName' | 'isCalicoNode'
  >;
  /** False while routers may still send traffic for a routed VIP to this host. */
  readonly mayRemove: (ip: Ip) => boolean;
  /** Whether a VIP that is not in the `VipPlan` may be removed even before the API server has listed the Services. */
  readonly mayRemoveUnplanned: (ip: Ip) => boolean;
  readonly logger: Logger;
  /** Manages the routing rules that keep other machines inside an aggregate prefix reachable. */
  readonly bypass?: Pick<AggregateBypass, 'setAggregates' | 'withoutRules'>;
  /** Requests a new `VipPlan`. Called when the current one uses an aggregate prefix whose routing rules could not be added. */
  readonly onChange: () => void;
  /** Called when the routed VIPs in the kernel may have changed. */
  readonly onProgrammed?: () => void;
};

/** Applies the routed VIPs of a `VipPlan`: adds those that this host serves to the dummy interface `kube-lb0`. */
export class RoutedController implements Controller {
  readonly #options: RoutedControllerOptions;
  readonly #driver: RoutedDriver;
  #currentConfig: Config;
  /** The latest arguments for `RoutedDriver.plan()`, kept here while the routing rules for aggregates are being added. */
  #driverInput: Parameters<RoutedDriver['plan']> | undefined;

  constructor(options: RoutedControllerOptions) {
    this.#options = options;
    const { config, rtnetlink, managedAddresses, mayRemove, onProgrammed, logger } = options;
    const settings = config.virtual;
    this.#currentConfig = config;
    this.#driver = new RoutedDriver({
      rtnetlink,
      managedAddresses,
      settings,
      // A changed `type` needs a restart.
      chooseLinkType: () =>
        chooseRoutedLinkType({ ...this.#currentConfig, virtual: settings }, options.host()),
      mayRemove,
      onProgrammed,
      logger,
    });
  }

  reconfigure(config: Config): void {
    this.#currentConfig = config;
  }

  kernelChanged(changes: KernelChanges): void {
    this.#driver.kernelChanged(changes);
  }

  apply(plan: VipPlan): void {
    const { vipModes } = this.#options;
    const name = this.#chooseLinkName();
    this.#driver.interface = name;
    const routedVips = routedVipsOf(plan);
    const isUnwanted = (ip: Ip) => !vipModes.isRouted(ip) || this.#options.mayRemoveUnplanned(ip);
    this.#driverInput = [routedVips, plan.areServicesListed, isUnwanted];
    const aggregates = routedVips.filter(mayStay).flatMap(({ ip }) => vipModes.aggregateOf(ip) ?? []);
    const bypassReady = this.#options.bypass?.setAggregates(aggregates, name);
    if (bypassReady === undefined) this.#passPlanToDriver();
    else void bypassReady.then(() => this.#passPlanToDriver());
  }

  #passPlanToDriver(): void {
    // The plan is outdated if routing rules for an aggregate have failed or succeeded since it was made. Request a new plan then.
    const { bypass, vipModes, onChange } = this.#options;
    if (textOf(bypass?.withoutRules) !== textOf(vipModes.rulelessAggregates)) return onChange();
    if (this.#driverInput !== undefined) this.#driver.plan(...this.#driverInput);
  }

  get awaitsKernel(): boolean {
    return this.#driver.isProgramming;
  }

  /** Removes the VIPs that were waiting for routers to drop their routes. */
  removalAllowed(): void {
    this.#driver.removalAllowed();
  }

  /** The routed VIPs in the kernel. Empty while lbd's dummy interface is down. */
  presentVips(): ReadonlySet<Ip> {
    const { links, addresses } = this.#options.rtnetlink.observed();
    if (!links.values().some(isRoutedLinkUp)) return new Set();
    const routedAddresses = addresses.values().filter(({ ifIndex }) => isRoutedLinkUp(links.get(ifIndex)));
    return new Set(routedAddresses.map(({ ip }) => ip));
  }

  /** Whether the VIP is on the dummy interface as a /32 or /128, and the interface is up. Cheaper than `presentVips()` for one VIP. */
  hasHostPrefix(ip: Ip): boolean {
    const { links, addresses } = this.#options.rtnetlink.observed();
    const prefixLength = FAMILY_BITS[familyOf(ip)];
    return links
      .values()
      .some(
        (link) =>
          isRoutedLinkUp(link) && addresses.has(addressKey({ ifIndex: link.index, ip, prefixLength })),
      );
  }

  addresses(): readonly AddressStatus[] {
    return this.#driver.statuses();
  }

  get linkName(): string {
    return this.#driver.interface;
  }

  /** Whether the dummy interface is missing, because its name is taken or the kernel refused to create it. */
  get lacksLink(): boolean {
    return this.#driver.lacksLink;
  }

  linkStatus(): RoutedLinkStatus {
    const status = this.#statusWithCurrentName();
    if (!this.#hasCalico || (status.type === undefined && !this.#mayNeedLink())) return status;
    const isNamed = this.#options.config.virtual.isNamed === true;
    const warning = calicoWarning(status.interface, isNamed, status.addresses > 0);
    return warning === undefined ? status : { ...status, warning };
  }

  /** Until lbd needs the interface, its name can change without a new plan: the link of Calico's first pod causes none. */
  #statusWithCurrentName(): RoutedLinkStatus {
    const status = this.#driver.linkStatus();
    const isUnused = status.type === undefined && status.obstacle === undefined;
    return isUnused ? { ...status, interface: this.#chooseLinkName() } : status;
  }

  get #hasCalico(): boolean {
    return (
      this.#options.vipModes.isCalicoNode ||
      this.#options.rtnetlink.observed().links.values().some(isCalicoLink)
    );
  }

  #chooseLinkName(): string {
    const { config, rtnetlink, vipModes } = this.#options;
    return chooseRoutedLinkName({
      configuredName: config.virtual.interface,
      isNameConfigured: config.virtual.isNamed === true,
      links: rtnetlink.observed().links.values(),
      savedName: vipModes.linkName,
      hasCalico: this.#hasCalico,
    });
  }

  /** Whether this host may need the dummy interface, because a pool has IPs outside its subnets. */
  #mayNeedLink(): boolean {
    const host = this.#options.host();
    return servingPools(this.#currentConfig).some(({ ranges }) =>
      ranges.some((range) => hasRoutedPart(range, host)),
    );
  }

  /** Removes all routed VIPs and the dummy interface. */
  removeAll(): Promise<void> {
    return this.#driver.removeAll();
  }

  /** Leaves the dummy interface and its VIPs on the host. */
  close(): void {
    this.#driver.close();
  }
}

function isRoutedLinkUp(link: Link | undefined): boolean {
  return link !== undefined && isRoutedLink(link) && (link.flags & IFF_UP) !== 0;
}

function textOf(prefixes: readonly Prefix[] = []): string {
  return prefixes.map(formatPrefix).join();
}
