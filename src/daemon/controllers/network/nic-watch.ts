import { type PoolsConfig, servingPools } from '../../../config/serving-pools.ts';
import type { Config } from '../../../config/types.ts';
import { DefaultRouteMemory } from '../../../iface/host/default-route-memory.ts';
import type { Nic } from '../../../iface/host/nic.ts';
import { NicHealth } from '../../../iface/host/nic-health.ts';
import { type HostView, interfacesInUse } from '../../../iface/host/nic-selection.ts';
import { servesPool } from '../../../iface/host/range-placement.ts';
import type { IfIndex, KernelRoute, Link } from '../../../iface/types.ts';
import { familyOf } from '../../../lib/ip.ts';
import type { Instant } from '../../../lib/time.ts';
import { nicProblem } from '../../messages/nic-problems.ts';
import { problem } from '../../messages/problems/problem.ts';
import type { Problem } from '../../types.ts';
import type { Controller } from '../controller.ts';

export type NicWatchOptions = {
  readonly config: PoolsConfig;
  readonly host: () => HostView;
  readonly observed: () => {
    readonly links: ReadonlyMap<IfIndex, Pick<Link, 'name' | 'flags'>>;
    readonly routes: readonly Pick<KernelRoute, 'family' | 'destination' | 'gateway' | 'ifIndex'>[];
  };
  readonly now: () => Instant;
  /** The names of the NICs that held VIPs in an earlier run. */
  readonly previousNics: ReadonlySet<string>;
};

/** Reports broken NICs that this host needs, and lost default routes. These are often the root cause of other problems. */
export class NicWatch implements Controller {
  readonly #options: NicWatchOptions;
  readonly #nicHealth: NicHealth;
  readonly #defaultRoutes = new DefaultRouteMemory();
  #servingPools: Config['pools'];
  /** The configured pools, compared by identity to detect a reload. */
  #configuredPools: Config['pools'];
  /** The host's NICs and addresses as `NicHealth` last saw them, to skip updates without a change. */
  #lastView: HostView | undefined;

  constructor(options: NicWatchOptions) {
    this.#options = options;
    this.#servingPools = servingPools(options.config);
    this.#configuredPools = options.config.pools;
    this.#nicHealth = new NicHealth(options.previousNics);
  }

  /** After a reload, forgets which NICs and routes were needed, because an operator may have retired one. */
  reconfigure(config: PoolsConfig): void {
    this.#servingPools = servingPools(config);
    this.#lastView = undefined;
    if (config.pools === this.#configuredPools) return;
    this.#configuredPools = config.pools;
    this.#nicHealth.forget();
    this.#defaultRoutes.forget();
  }

  kernelChanged(): void {
    this.#refresh();
  }

  /** Problems for broken NICs and lost default routes. Not part of `problems()`, because status lists them before all others. */
  faultProblems(): readonly Problem[] {
    const host = this.#refresh();
    const { links } = this.#options.observed();
    const faultProblems = this.#nicHealth.faults(host);
    // Do not report a lost route separately if its NIC is broken: the kernel drops a NIC's routes with its last address.
    const lostRoutes = this.#defaultRoutes
      .lost(this.#options.now())
      .filter(
        ({ ifIndex, family }) =>
          !faultProblems.some(
            (fault) =>
              fault.ifIndex === ifIndex && fault.subnets.every(({ network }) => familyOf(network) === family),
          ),
      );
    return [
      ...faultProblems.map((fault) => nicProblem(fault, links.get(fault.ifIndex))),
      ...lostRoutes.map(({ ifIndex, gateway }) =>
        problem('default-route-lost', { nic: links.get(ifIndex)?.name ?? '', gateway }),
      ),
    ];
  }

  close(): void {}

  #refresh(): HostView {
    const { routes, links } = this.#options.observed();
    this.#defaultRoutes.update(routes, links, this.#options.now());
    const host = this.#options.host();
    if (host === this.#lastView) return host;
    this.#lastView = host;
    const inUse = new Set(interfacesInUse(host));
    this.#nicHealth.update(
      host,
      (nic) => (inUse.has(nic) && servesPool(nic.subnets, this.#servingPools)) || this.#hasDefaultRoute(nic),
    );
    return host;
  }

  /** Whether the NIC has a default route. Undefined if the host has none at all: this NIC may have lost it by failing. */
  #hasDefaultRoute({ ifIndex }: Nic): boolean | undefined {
    const defaults = this.#options.observed().routes.filter(({ destination }) => destination.length === 0);
    return defaults.length === 0 ? undefined : defaults.some((route) => route.ifIndex === ifIndex);
  }
}
