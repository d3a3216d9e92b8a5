/**
 * How a layer 2 VIP gets from the `VipPlan` onto a NIC.
 *
 *   1. `Layer2Controller.apply()` passes the plan's layer 2 VIPs to `CoordinatorDriver.dispatch()`, which calls `Layer2Coordinator.step()`.
 *   2. The election gets them in `Ownership.planChanged()`. `AddressRules` decides which host owns each (election/ownership/).
 *   3. `GrantedVips` passes the VIPs that this host has won on to `Layer2Vips` (iface/layer2/layer2-vips.ts).
 *   4. `Layer2Vips` picks the NIC, and checks with ARP or NDP probes that no other machine uses the IP. For a new VIP, the result
 *      is usually cached from probing ahead (iface/probing/probe-ahead.ts).
 *   5. `Layer2Driver` adds the VIP over netlink (iface/io/vip-writer.ts), with a lifetime that lbd renews (iface/layer2/lifetime.ts).
 *      When the kernel confirms, `startHolding()` runs (iface/layer2/held-addresses.ts).
 *   6. iface/layer2/announcing.ts schedules the gratuitous ARP or unsolicited NA.
 *   7. `Layer2Driver.send()` sends the frames, which iface/wire/frames.ts encodes.
 *
 * Without gossip, steps 2 and 3 are skipped, and this host holds every VIP that it can.
 */

import type { Config } from '../../config/types.ts';
import type { Election } from '../../election/election.ts';
import type { Member } from '../../election/types.ts';
import type { OrdinarySubnets } from '../../iface/host/nic-rules.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { KernelChanges } from '../../iface/host/observed.ts';
import type { AddressStatus, DesiredAddress } from '../../iface/types.ts';
import type { CoordinatorDriver } from '../../layer2-coordinator/io/coordinator-driver.ts';
import type { Ip } from '../../lib/ip.ts';
import type { Instant } from '../../lib/time.ts';
import { DeadlineTimer } from '../../sys/deadline-timer.ts';
import { problem, problemList } from '../messages/problems/problem.ts';
import { layer2PlanEventOf, type VipPlan } from '../plan/vip-plan.ts';
import { OrdinarySubnetWatch } from '../state/ordinary-subnets.ts';
import { type ClusterNetwork, clusterOverlap } from '../state/subnet-conflicts.ts';
import { reachabilityProblems } from '../status/reachability-problems.ts';
import type { Problem } from '../types.ts';
import type { Context } from './context.ts';
import type { Controller } from './controller.ts';
import { nicRules } from './network/nic-rules.ts';
import type { NetworkSubsystem } from './network/subsystem.ts';

export type Layer2ControllerOptions = {
  readonly coordinator: CoordinatorDriver;
  /** The election of layer 2 VIP owners; undefined on a host without gossip. */
  readonly election: () => Election | undefined;
  readonly config: () => Config;
  /** The networks of Services and pods, which no VIP network may overlap. */
  readonly clusterNetworks: () => readonly ClusterNetwork[];
  /** The InternalIPs of this host's Node; empty while they are not known. */
  readonly nodeIps: () => readonly Ip[];
  /** Returns the VIPs, with `isLeaseLost` set on those whose DHCP lease has expired. */
  readonly markExpiredLeases: (addresses: readonly DesiredAddress[]) => readonly DesiredAddress[];
  readonly now: () => Instant;
  /** Called when the VIP networks or the selected NICs may have changed without a change of the configuration or the kernel. */
  readonly onNetworksChanged: () => void;
};

export class Layer2Controller implements Controller {
  readonly #options: Layer2ControllerOptions;
  /** The layer 2 VIPs that the last `VipPlan` gave to no host, kept for status. */
  #unservedVips: readonly AddressStatus[] = [];
  readonly #subnetWatch = new OrdinarySubnetWatch();
  #ordinarySubnets: OrdinarySubnets = { own: [], ofMembers: [] };
  #appliedSubnets = this.#ordinarySubnets;
  /** The members that the previous process saved. The election has them once it exists. */
  #savedMembers: readonly Member[] = [];
  readonly #subnetTimer = new DeadlineTimer(() => this.#refreshNetworks());

  constructor(options: Layer2ControllerOptions) {
    this.#options = options;
  }

  reconfigure(config: Config): void {
    const { coordinator, clusterNetworks } = this.#options;
    this.#updateSubnets(config);
    this.#appliedSubnets = this.#ordinarySubnets;
    coordinator.layer2Driver.reconfigure(config.local, {
      ...nicRules(config, clusterNetworks()),
      ordinarySubnets: this.#ordinarySubnets,
    });
  }

  kernelChanged(changes: KernelChanges): void {
    this.#options.coordinator.layer2Driver.kernelChanged(changes);
  }

  apply(plan: VipPlan): void {
    this.#unservedVips = plan.unserved;
    this.#refreshNetworks();
    const { coordinator, election, markExpiredLeases, onNetworksChanged } = this.#options;
    const nodeIps = this.#options.nodeIps();
    if (nodeIps.length > 0 && coordinator.layer2Driver.setNodeIps(nodeIps)) onNetworksChanged();
    const event = layer2PlanEventOf(plan, election());
    coordinator.dispatch({ ...event, plannedVips: markExpiredLeases(event.plannedVips) });
  }

  /**
   * Places the VIP networks by the saved members' subnets. Call before gossip starts: a host that knows no member takes its extra
   * address for an ordinary subnet, and the others would leave that subnet's VIPs to it.
   */
  restoreMembers(members: readonly Member[]): void {
    this.#savedMembers = members;
    this.#refreshNetworks();
  }

  #refreshNetworks(): void {
    const config = this.#options.config();
    if (!this.#updateSubnets(config) && !this.#haveOverlapsChanged()) return;
    this.reconfigure(config);
    this.#options.onNetworksChanged();
  }

  /** Returns whether a member's change affects the VIP networks. The next `apply()` then updates them, outside the election's step. */
  membersChanged(): boolean {
    return this.#updateSubnets(this.#options.config());
  }

  /** Returns whether the subnets with ordinary VIPs have changed since `reconfigure()`, if a pool has `layer2 = true`. */
  #updateSubnets(config: Config): boolean {
    if (config.pools.every(({ layer2 }) => layer2 === undefined)) return false;
    const { coordinator, election, now } = this.#options;
    const members = election()?.persistentState().members ?? this.#savedMembers;
    const inputs = {
      host: coordinator.layer2Driver.host(),
      rules: nicRules(config).vipNetworks ?? [],
      members: members.filter(({ name }) => name !== config.host.name),
    };
    this.#ordinarySubnets = this.#subnetWatch.update(inputs, now());
    this.#subnetTimer.set(this.#subnetWatch.deadline());
    return JSON.stringify(this.#ordinarySubnets) !== JSON.stringify(this.#appliedSubnets);
  }

  /** Whether a VIP network has begun or ceased to overlap a network of the cluster, for example because a Node joined. */
  #haveOverlapsChanged(): boolean {
    const { vipNetworks } = this.#options.coordinator.layer2Driver.host();
    if (vipNetworks === undefined) return false;
    const clusterNetworks = this.#options.clusterNetworks();
    return vipNetworks.some(
      ({ subnet, conflict }) => conflict !== (subnet && clusterOverlap(subnet, clusterNetworks)),
    );
  }

  addresses(): readonly AddressStatus[] {
    return [...this.#options.coordinator.layer2Driver.statuses(), ...this.#unservedVips];
  }

  problems(): readonly Problem[] {
    const { coordinator } = this.#options;
    if (this.#options.config().gossip === undefined)
      return missingNicProblems(coordinator.layer2Driver.host());
    const election = this.#options.election();
    const inputs = {
      ...coordinator.silentVipStatus(),
      silent: coordinator.reachability.silent(),
      nics: coordinator.layer2Driver.host().nics,
    };
    return election === undefined ? [] : reachabilityProblems(election, inputs);
  }

  removeAll(): Promise<void> {
    return this.#options.coordinator.layer2Driver.removeAll();
  }

  close(): void {
    this.#subnetTimer.close();
    this.#options.coordinator.close();
  }
}

/** Without gossip, no other host serves a VIP network for which this one has no NIC. With gossip, the election reports that. */
function missingNicProblems({ vipNetworks = [] }: HostView): readonly Problem[] {
  const missing = vipNetworks.filter(({ nic, conflict }) => nic === undefined && conflict === undefined);
  return problemList(missing, ({ name, whyNoNic }) =>
    problem('network-missing', { network: name, reason: whyNoNic ?? '' }),
  );
}

export function buildLayer2(
  { election, currentConfig, now, changes }: Context,
  {
    network,
    dhcp,
  }: {
    readonly network: NetworkSubsystem;
    readonly dhcp: Pick<Layer2ControllerOptions, 'markExpiredLeases'>;
  },
): Layer2Controller {
  const controller = new Layer2Controller({
    coordinator: network.coordinator,
    election,
    config: currentConfig,
    now,
    onNetworksChanged: changes.emitter('vip-networks'),
    clusterNetworks: network.clusterNetworks,
    nodeIps: network.nodeIps,
    markExpiredLeases: (addresses) => dhcp.markExpiredLeases(addresses),
  });
  changes.on('members', () => {
    if (controller.membersChanged()) changes.emit('plan-input');
  });
  return controller;
}
