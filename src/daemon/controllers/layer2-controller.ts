import type { Config } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { FailoverDriver } from '../../failover/io/failover-driver.ts';
import type { ObservedChanges } from '../../iface/host/observed.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import { failoverEventOf, type VipPlan } from '../plan/vip-plan.ts';
import { reachabilityProblems } from '../status/reachability-problems.ts';
import type { Problem } from '../types.ts';
import type { Context } from './context.ts';
import type { Controller } from './controller.ts';
import { nicRules } from './network/nic-rules.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

export type Layer2ControllerOptions = {
  readonly failover: FailoverDriver;
  /** Returns undefined on a host without gossip. */
  readonly election: () => Election | undefined;
  /** Marks the VIPs whose DHCP lease has expired. */
  readonly markLostVips: (addresses: readonly DesiredAddress[]) => readonly DesiredAddress[];
};

/**
 * Applies the layer 2 VIPs of a `VipPlan`. `Failover` elects their owners, and has `Layer2Driver` probe, add and announce those that
 * this host wins. Without gossip, this host holds every VIP that it can.
 */
export class Layer2Controller implements Controller {
  readonly #options: Layer2ControllerOptions;
  /** VIPs that no host may announce. */
  #unserved: readonly AddressStatus[] = [];

  constructor(options: Layer2ControllerOptions) {
    this.#options = options;
  }

  reconfigure(config: Config): void {
    this.#options.failover.local.reconfigure(config.local, nicRules(config));
  }

  kernelChanged(changes: ObservedChanges): void {
    this.#options.failover.local.kernelChanged(changes);
  }

  apply(plan: VipPlan): void {
    this.#unserved = plan.unserved;
    const { failover, election, markLostVips } = this.#options;
    const event = failoverEventOf(plan, election());
    failover.dispatch({ ...event, desired: markLostVips(event.desired) });
  }

  addresses(): readonly AddressStatus[] {
    return [...this.#options.failover.local.statuses(), ...this.#unserved];
  }

  codedProblems(): readonly Problem[] {
    const { failover } = this.#options;
    const election = this.#options.election();
    const inputs = {
      ...failover.silentVipStatus(),
      silent: failover.reachability.silent(),
      nics: failover.local.host().nics,
    };
    return election === undefined ? [] : reachabilityProblems(election, inputs);
  }

  removeAll(): Promise<void> {
    return this.#options.failover.local.removeAll();
  }

  close(): void {
    this.#options.failover.close();
  }
}

export function buildLayer2(
  { election }: Context,
  {
    network,
    dhcp,
  }: { readonly network: NetworkSubsystem; readonly dhcp: Pick<Layer2ControllerOptions, 'markLostVips'> },
): Layer2Controller {
  return new Layer2Controller({
    failover: network.failover,
    election,
    markLostVips: (addresses) => dhcp.markLostVips(addresses),
  });
}
