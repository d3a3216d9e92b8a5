/** Stage 6: the allocator reports, in conditions and Events on the Services, where each VIP is served or why it is not. */

import type { Layer2Driver } from '../../../iface/io/layer2-driver.ts';
import type { Service } from '../../../kube/types.ts';
import type { Ip } from '../../../lib/ip.ts';
import { valuesOf } from '../../../lib/reuse/listed-map.ts';
import { earliest, type Instant, NEVER } from '../../../lib/time.ts';
import { allowsAnyNode } from '../../../placement/node-choice.ts';
import { nodesWith } from '../../../placement/node-rules.ts';
import { possiblyServingNodes } from '../../state/cluster-hosts.ts';
import type { EndpointState, EndpointsOf } from '../../state/endpoint-counts.ts';
import type { HostAddressWatch } from '../../state/hosts/host-address-watch.ts';
import { WantedConditions } from '../../status/conditions.ts';
import { ownerLookup, predecessorLookup, unplacedLayer2Vips } from '../../status/election-status.ts';
import { failingHostsLookup } from '../../status/failing-hosts.ts';
import { unmatchedPreferences } from '../../status/selector-problems.ts';
import { unadvertisedIn } from '../../status/unadvertised.ts';
import { unplacedVips, whereIs } from '../../status/vip-location.ts';
import type { HostPool } from '../allocation/host-pool.ts';
import type { SourceRecords } from '../allocation/source-records.ts';
import type { BgpController } from '../bgp-controller.ts';
import { type ConditionSource, ConditionWriter } from '../condition-writer.ts';
import { type EventReporter, noTrafficNotes, unplacedVipNotes } from '../event-reporter.ts';
import type { Features } from '../feature.ts';
import type { RoutedController } from '../routed-controller.ts';
import type { AllocateStage, Reconciliation } from './allocate.ts';
import { ChangedServices } from './changed-services.ts';
import type { PlacementStage } from './place-vips.ts';
import type { CommonDeps } from './types.ts';
import type { StatusStage } from './write-statuses.ts';

const HELD = { state: 'held', reason: undefined } as const;

export type ReportDeps = CommonDeps & {
  /** Returns a lookup of each Service's endpoint counts, or undefined until the EndpointSlices are listed. */
  readonly endpointsOf: () => EndpointsOf | undefined;
  readonly layer2Driver: Pick<Layer2Driver, 'state' | 'isStillServed'>;
  readonly routed: Pick<RoutedController, 'presentVips'>;
  readonly bgp: Pick<BgpController, 'whyUnsent'>;
  readonly hostPool: Pick<HostPool, 'whereIs'>;
  readonly hostAddresses: Pick<HostAddressWatch, 'events'>;
  readonly sourceRecords: Pick<SourceRecords, 'add'>;
  readonly features: Pick<Features, 'egressConditions' | 'failsProbe'>;
};

type EarlierStages = { allocation: AllocateStage; statuses: StatusStage; placement: PlacementStage };

export class ReportStage {
  readonly conditions: ConditionWriter;
  readonly #deps: ReportDeps;
  readonly #stages: EarlierStages;
  readonly #events: EventReporter;
  readonly #wantedConditions = new WantedConditions();
  #changedServices = new ChangedServices();

  constructor(deps: ReportDeps, stages: EarlierStages, events: EventReporter) {
    this.#deps = deps;
    this.#stages = stages;
    this.#events = events;
    this.conditions = new ConditionWriter({
      source: () => this.#conditionSource(),
      write: (service, conditions) => stages.statuses.patchStatus(service, { conditions }),
      logger: deps.logger,
      now: deps.now,
    });
  }

  /** Emits the Events. Calls `onNextEvents` with the time when more Events are due, or `NEVER`. */
  *report(
    { plan, leftAlone, mayAllocate }: Reconciliation,
    onNextEvents: (at: Instant) => void,
  ): Iterable<unknown> {
    const { cluster, config, hostAddresses, routed, now } = this.#deps;
    const { vipPlan, unservedServices } = this.#stages.placement;
    const services = cluster.services();
    if (!mayAllocate) return this.#events.resetAllocatorState();
    yield;
    for (const note of hostAddresses.events()) cluster.event(note);
    const election = this.#deps.election();
    const mayHaveUnseenOwner = this.#unseenOwnerCheck();
    const unplaced = [
      ...(election ? unplacedLayer2Vips(election, now()) : []),
      ...unplacedVips(vipPlan, routed, this.#serviceEndpointsForBgp(), predecessorLookup(election, now())),
    ].filter(({ ip }) => !mayHaveUnseenOwner(ip));
    yield;
    yield* this.#events.emitUnserved([
      ...unplacedVipNotes(unplaced, plan.desired, services),
      ...noTrafficNotes(
        unservedServices.filter(({ isStarting }) => !isStarting),
        services,
      ),
    ]);
    yield* this.#events.emitUnmatchedPreferences(
      vipPlan ? yield* unmatchedPreferences(vipPlan, services) : [],
    );
    const unadvertisedAt = yield* this.#events.emitUnadvertised(unadvertisedIn(vipPlan), services, now());
    const unmanagedAt = yield* this.#events.emitUnmanaged(leftAlone, config().kubernetes, now());
    onNextEvents(earliest(unadvertisedAt, unmanagedAt ?? NEVER));
  }

  /** The Services and their desired conditions. Undefined unless this host is the allocator and knows the owner of each VIP. */
  #conditionSource(): ConditionSource | undefined {
    const { cluster, config, layer2Driver, routed, bgp, hostPool, features, sourceRecords, now } = this.#deps;
    const { allocation, statuses, placement } = this.#stages;
    const { vipPlan } = placement;
    const election = this.#deps.election();
    const isReady = cluster.isAllocator() && cluster.areNodesListedOrDenied() && cluster.endpointsSynced();
    // Conditions record the removed pool ranges that are still in use. Read those first, because a write would erase them.
    if (
      !isReady ||
      vipPlan?.isAllocator !== true ||
      !allocation.hasPoolHistory ||
      !this.#deps.peers().areKnown
    ) {
      this.#changedServices = new ChangedServices();
      return undefined;
    }
    const { host, reloadableVirtual } = config();
    const services = cluster.services();
    const { unservedServices: unserved } = placement;
    const index = this.#changedServices;
    const changed = index.update({
      services: valuesOf(services),
      slices: valuesOf(cluster.endpointSlices()),
      allocations: allocation.last.allocations,
      unserved,
      planned: vipPlan.addresses,
      wanted: valuesOf(vipPlan.wanted.addresses),
      claims: election?.ownership.claims().list() ?? [],
    });
    const routedIps = routed.presentVips();
    const withheld = new Map(vipPlan.unserved.map((status) => [status.ip, status]));
    const locations = {
      host: host.name,
      bgp: this.#serviceEndpointsForBgp(),
      whyUnsent: reloadableVirtual.externalRouting ? undefined : (ip: Ip) => bgp.whyUnsent(ip),
      planned: { get: (ip: Ip) => index.plannedVipAt(ip) },
      addresses: {
        get: (ip: Ip) => (routedIps.has(ip) || layer2Driver.state(ip) === 'held' ? HELD : withheld.get(ip)),
      },
      owners: election && ownerLookup(election, now()),
      predecessorAt: predecessorLookup(election, now()),
      unserved,
      locateHostVip: hostPool.whereIs,
      failingHostsOf: failingHostsLookup(vipPlan),
      failsProbe: features.failsProbe,
      mayHaveHiddenOwner: this.#unseenOwnerCheck(),
    };
    const locationOf = (ip: Ip, { key }: Service) => whereIs(ip, key, locations);
    const egressConditionOf = features.egressConditions();
    return {
      services,
      changed,
      conditionsOf: (service) => {
        if (statuses.writes.hasAttemptFor(service.key)) return undefined;
        const allocated = index.allocationOf(service.key);
        const egress = egressConditionOf(service);
        const wanted = this.#wantedConditions.of(service, allocated, locationOf, statuses.originOf, egress);
        if (wanted === undefined || allocated?.kind !== 'settled') return wanted;
        return sourceRecords.add(wanted, service, allocated.addresses);
      },
    };
  }

  /** Returns a function that checks whether an unreachable host may still serve a VIP. lbd does not report such a VIP as unserved. */
  #unseenOwnerCheck(): (ip: Ip) => boolean {
    const { cluster, layer2Driver } = this.#deps;
    const election = this.#deps.election();
    const wanted = this.#stages.placement.vipPlan?.wanted;
    if (election === undefined || wanted === undefined) return (ip) => layer2Driver.isStillServed(ip);
    const unreachableNodes = possiblyServingNodes(election.peers, cluster.nodes()).difference(
      nodesWith('isExcluded', wanted.nodeRules),
    );
    return (ip) => {
      const { nodes, choice } = wanted.addresses.get(ip) ?? {};
      const suspects = nodes?.intersection(unreachableNodes) ?? unreachableNodes;
      return (
        layer2Driver.isStillServed(ip) ||
        (suspects.size > 0 && allowsAnyNode(choice, wanted.nodeRules.labels, suspects))
      );
    };
  }

  #serviceEndpointsForBgp(): EndpointState | undefined {
    const { config, cluster, endpointsOf } = this.#deps;
    return config().bgp && { services: cluster.services(), endpointsOf: endpointsOf() };
  }
}
