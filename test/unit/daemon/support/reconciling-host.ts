import type { FeatureHost } from '../../../../src/daemon/controllers/feature.ts';
import { combineFeatures } from '../../../../src/daemon/controllers/feature.ts';
import { Reconciler, type ReconcilerDeps } from '../../../../src/daemon/controllers/reconciler.ts';
import { EndpointCounts } from '../../../../src/daemon/state/endpoint-counts.ts';
import { PodMoves } from '../../../../src/daemon/state/pod-moves.ts';
import { VipModes } from '../../../../src/daemon/state/vip-modes.ts';
import { WITHOUT_GOSSIP } from '../../../../src/election/peers.ts';
import { cordonFeature } from '../../../../src/features/cordon/feature.ts';
import { isForEgress } from '../../../../src/features/egress/egress-pods.ts';
import { isSpreadAddress } from '../../../../src/features/spread/spread-ports.ts';
import { ChosenNics } from '../../../../src/iface/host/chosen-nics.ts';
import { KernelStateCache } from '../../../../src/iface/host/observed.ts';
import type { Service } from '../../../../src/kube/types.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';
import { Notifier } from '../../../../src/lib/notifier.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import type { ChangingCluster } from './changing-cluster.ts';
import { standInDeps } from './reconciler-deps.ts';

/** The parts of a host that remember the past on purpose. They outlast its reconcilers. */
export class HostHistory {
  readonly podMoves = new PodMoves('h1');
  readonly vipModes: VipModes;

  constructor(cluster: ChangingCluster) {
    const observed = new KernelStateCache();
    this.vipModes = new VipModes({
      config: cluster.config,
      rtnetlink: { observed: () => observed },
      host: () => cluster.host,
      chosenNics: new ChosenNics(),
      forwarding: { restore() {}, facts: {}, savedState: () => ({ hasProxy: false }), isBooting: false },
      election: () => cluster.election,
      peers: () => cluster.election.peers,
      isDrained: () => false,
      rulelessAggregates: () => [],
      logger: SILENT_LOGGER,
      onChange: () => {},
    });
  }
}

/** A `Reconciler` on the allocator of `cluster`. The test runs its stages: `allocate()`, and then `finish()`. */
export class ReconcilingHost implements Disposable {
  readonly reconciler: Reconciler;
  /** What the reconciler has asked for since the last `allocate()`. */
  due: 'nothing' | 'endpoints' | 'all' = 'nothing';
  readonly #history: HostHistory;
  #laterStages: Iterable<unknown> = [];

  constructor(
    cluster: ChangingCluster,
    history: HostHistory,
    changes: (deps: ReconcilerDeps) => Partial<ReconcilerDeps>,
  ) {
    this.#history = history;
    const base = standInDeps(cluster.config);
    const peers = () => cluster.election.peers;
    const counts = new EndpointCounts('h1');
    const soon = () => {
      this.due = 'all';
    };
    const deps: ReconcilerDeps = {
      ...base,
      ...history,
      config: () => cluster.config,
      election: () => cluster.election,
      peers,
      now: () => cluster.now,
      cluster: {
        ...base.cluster,
        services: () => cluster.services,
        endpointSlices: () => cluster.slices,
        endpointsSynced: () => cluster.areEndpointsListed,
        nodes: () => cluster.nodes,
        nodeLabels: () => cluster.labels,
        isAllocator: () => true,
        mayAllocate: () => true,
      },
      endpointsOf: () => counts.count(cluster.slices),
      externalIpam: { ...base.externalIpam, pools: () => cluster.config.pools },
      layer2Driver: { ...base.layer2Driver, state: (ip) => (cluster.held.has(ip) ? 'held' : 'absent') },
      routed: { presentVips: () => cluster.held },
      features: featuresOf(cluster),
      ciliumNodes: () =>
        new Set(peers().all.flatMap(({ node, facts }) => (facts.hasCiliumProxy ? node : []))),
      scheduler: {
        soon,
        later: soon,
        catchUp: soon,
        resume: soon,
        soonForEndpoints: () => {
          if (this.due === 'nothing') this.due = 'endpoints';
        },
        serviceChanged: () => {},
        isServiceFlood: false,
        reconcileWithin: () => {},
        wasInterrupted: false,
        runAllocateStage: (work, then) => then(runAllSteps(work)),
        runLaterStages: (steps) => {
          this.#laterStages = steps;
        },
      },
      controllers: () => [],
    };
    this.reconciler = new Reconciler({ ...deps, ...changes(deps) });
    this.reconciler.start();
  }

  allocate(): void {
    const isForEndpoints = this.due === 'endpoints';
    this.due = 'nothing';
    this.reconciler.reconcile(isForEndpoints);
  }

  finish(): void {
    Array.from(this.#laterStages);
    this.#history.podMoves.forgetUnusedVips();
  }

  [Symbol.dispose](): void {
    this.reconciler.close();
  }
}

function featuresOf(cluster: ChangingCluster) {
  const egress = { isForEgress: (service: Service | undefined) => isForEgress(service, cluster.config) };
  const core = {
    currentConfig: () => cluster.config,
    nodes: () => cluster.nodes,
    changes: new Notifier() as FeatureHost['changes'],
    gossipMeta: () => {},
    peers: () => WITHOUT_GOSSIP,
    election: () => undefined,
  };
  const sourceFilter = { testNow: async () => true };
  return combineFeatures([
    { controllers: [], ...egress, isSpread: (ip, users) => isSpreadAddress(ip, users, cluster.config) },
    cordonFeature(core, { probes: { sourceFilter } }, egress, cluster),
  ]);
}
