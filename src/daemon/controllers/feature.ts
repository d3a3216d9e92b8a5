import type { ElectionView } from '../../election/election-view.ts';
import type { EbpfProxy, MemberName } from '../../election/types.ts';
import type { HostView } from '../../iface/host/nic-selection.ts';
import type { KernelState } from '../../iface/host/observed.ts';
import type { KernelRoute } from '../../iface/types.ts';
import type { KubeCluster } from '../../kube/io/cluster.ts';
import type { EgressCondition, Node, NodeName, ReflectorStatus, Service } from '../../kube/types.ts';
import type { HostProbes } from '../../layer2-coordinator/io/coordinator-driver.ts';
import type { Event } from '../../layer2-coordinator/types.ts';
import type { Ip } from '../../lib/ip.ts';
import type { OwnFacts } from '../../placement/facts/facts.ts';
import type { AddressCheckState, Proof } from '../../placement/types.ts';
import type { ForwardingWatch } from '../evidence/forwarding-test/forwarding-watch.ts';
import type { ProbeFacts } from '../evidence/forwarding-test/probe-facts.ts';
import type { UnservedService } from '../plan/eligible-nodes.ts';
import type { VipPlan } from '../plan/vip-plan.ts';
import type { KnownEndpoints } from '../state/endpoint-record.ts';
import type { HostAddressWatch } from '../state/hosts/host-address-watch.ts';
import type { AddressDetails, Client, ServiceDetails } from '../status/explain.ts';
import type { Metric } from '../status/metrics-text.ts';
import type { ProbeFault } from '../status/vip-location.ts';
import type { FlowCounts, OwnerStatus, ProbeDocument, Problem, StatusDocument } from '../types.ts';
import type { Context } from './context.ts';
import type { Controller } from './controller.ts';

/** The daemon's API for optional features, such as egress IPs. Events arrive through `changes`. Usable from `start()` on. */
export type FeatureHost = Pick<
  Context,
  'config' | 'currentConfig' | 'logger' | 'now' | 'changes' | 'peers' | 'clusterSeed' | 'sendReport'
> &
  Pick<KubeCluster, 'services' | 'endpointSlices' | 'endpointsSynced' | 'pods' | 'event'> & {
    /** Which host owns each layer 2 VIP, and which may. Undefined on a host without gossip, and until gossip starts. */
    readonly election: () => ElectionView | undefined;
    readonly socket: Context['descriptors']['socket'];
    readonly host: () => HostView;
    readonly observed: () => KernelState;
    /** The route that the kernel would use for a packet to the IP; undefined if it has none. */
    readonly routeTo: (ip: Ip) => Promise<KernelRoute | undefined>;
    /** Whether this host holds the layer 2 VIP. */
    readonly isHeld: (ip: Ip) => boolean;
    /** The `valid_lft` with which layer 2 VIPs are added to the kernel; 0 if they are permanent. */
    readonly lifetimeMs: () => number;
    readonly reachability: Pick<HostProbes, 'watch' | 'of'>;
    /** Whether a previous lbd process has verified, since the last boot, that this host can forward traffic to pods. */
    readonly forwardedSinceBoot: () => boolean;
    readonly probeVerdict: Pick<ProbeFacts, 'get' | 'set' | 'setUnproven'>;
    /** The state of each `[[address]]` health check on this host. */
    readonly checkStates: () => ReadonlyMap<string, AddressCheckState>;
    /** The cluster's Nodes; undefined until the API server has listed them. */
    readonly nodes: () => ReadonlyMap<NodeName, Node> | undefined;
    /** The last known endpoints and unhealthy Nodes, from this lbd process or an earlier one. */
    readonly knownEndpoints: () => KnownEndpoints | undefined;
    /** The status of the API server watches. */
    readonly watches: () => readonly ReflectorStatus[];
    readonly nodeAddresses: HostAddressWatch['nodeAddresses'];
    readonly isNode: () => boolean;
    /** The CNI that replaces kube-proxy here, if any. */
    readonly ebpfProxy: () => EbpfProxy | undefined;
    /** Whether kube-proxy is absent from this host; false while lbd does not know yet. */
    readonly lacksKubeProxy: () => boolean;
    readonly ciliumAgent: Pick<ForwardingWatch, 'watchAgent' | 'isAgentDown'>;
    /** Sends an event to `Layer2Coordinator`, the state machine that runs the election and this host's layer 2 VIPs. */
    readonly dispatch: (event: Event) => void;
    /** Gossips this host's metadata. Call this when the result of the feature's `facts()` hook has changed. */
    readonly gossipMeta: () => void;
  };

/** An optional feature, such as egress IPs. The daemon knows it only by these hooks. Add a hook only when a feature needs it. */
export type Feature = Partial<Features> & Pick<Features, 'controllers'>;

/** All hooks that a feature can implement. `combineFeatures()` merges the features into one such object. */
export type Features = {
  readonly controllers: readonly Controller[];
  /** Starts the feature. Runs after lbd has read the kernel's links and addresses, and before gossip starts. */
  start(): void | Promise<void>;
  /** Called before a drain or a stop moves VIPs, so that `connectionLoss()` is current. Takes 1.5 s at most. */
  beforeDrain(): Promise<void>;
  /** Called when the whole host shuts down, after its VIPs have left. Takes 20 s at most. */
  beforeShutdown(): Promise<void>;
  /** Called when lbd stops, if the feature's nftables rules will be removed. Gossip is still up, so the feature can warn other hosts. */
  leave(): Promise<void>;
  /** Whether the first BGP route to a routed VIP must wait for the feature's rules. Once false, it stays false. */
  holdsRoute(ip: Ip): boolean;

  // Hooks that the election uses:
  /** The feature's part of the metadata that this host gossips. */
  facts(): OwnFacts;
  /** Whether the layer 2 VIP of these Services is active-active, so that several hosts share its connections. */
  isSpread(ip: Ip, users: readonly Service[]): boolean;
  isForEgress(service: Service | undefined): boolean;
  /** Whether the layer 2 VIP of these Services can move at no cost, so that it avoids cordoned nodes. */
  followsCordon(ip: Ip, users: readonly Service[]): boolean;
  /** What the three hooks above read besides their arguments and the configuration. lbd reuses their results until one of these changes. */
  placementInputs(): readonly unknown[];
  /** Whether gossip must remember this dead member, because the feature still needs its metadata. */
  needsDeadMember(member: MemberName): boolean;
  /** Whether this host must not acquire the VIP yet, because the feature's nftables rules for it are missing. */
  lacksRules(ip: Ip): boolean;
  /** Whether the VIP answers through this host, for an optional move. Begins to probe unless a result is fresh. */
  proofOf(ip: Ip): Proof;

  // Hooks for status, metrics and conditions.
  /** The feature's own fields in status. */
  status(): Pick<StatusDocument, 'ebpf' | 'portFilterError'>;
  /** Adds the feature's details to the VIP owners in status. */
  owners(owners: readonly OwnerStatus[]): readonly OwnerStatus[];
  /** Takes the Services without an endpoint on their VIP's host, and leaves out those that the feature serves anyway. */
  unserved(services: readonly UnservedService[], plan: VipPlan): readonly UnservedService[];
  problems(ownerOf: (ip: Ip) => string | undefined): readonly Problem[];
  failsProbe(ip: Ip, service: string): ProbeFault | undefined;
  /** Probes the VIP's Services, or only one, through each eligible host. Rejects with `ControlRefusal`. */
  probeVip(ip: Ip, service: string | undefined): Promise<ProbeDocument | undefined>;
  metrics(): readonly Metric[];
  explainService(service: Service): ServiceDetails;
  /** What a move of these Services' VIP would cost, if `followsCordon()` is false for them. */
  moveCost(users: readonly Service[]): string | undefined;
  /** The feature's part of `lbctl explain` for a VIP. `client` has the same family as `ip`. */
  explainAddress(ip: Ip, owner: string | undefined, client: Client | undefined): AddressDetails;
  /** Returns a lookup of each Service's `lbd.io/Egress` condition (null for none). Call this once, and use it for all Services. */
  egressConditions(): (service: Service) => EgressCondition | null;
  /** Counts the TCP connections and UDP flows that this host still serves for VIPs that have moved; undefined if unknown. */
  countConnections(): Promise<FlowCounts | undefined>;
  /** Why connections are reset when their VIP moves; undefined if they survive. */
  connectionLoss(): string | undefined;
};

/** Merges the features into one object, whose hooks call those of the features in list order. */
export function combineFeatures(features: readonly Feature[]): Features {
  const mergeResults = <Result extends object>(hook: (feature: Feature) => Result | undefined): Result =>
    Object.assign({}, ...features.map(hook));
  const firstResult = <Result>(hook: (feature: Feature) => Result | undefined): Result | undefined =>
    features
      .values()
      .map(hook)
      .find((result) => result !== undefined);
  const inTurn = (hook: 'start' | 'beforeDrain' | 'beforeShutdown' | 'leave') => async () => {
    for (const feature of features) await feature[hook]?.();
  };
  return {
    controllers: features.flatMap(({ controllers }) => controllers),
    start: inTurn('start'),
    beforeDrain: inTurn('beforeDrain'),
    beforeShutdown: inTurn('beforeShutdown'),
    leave: inTurn('leave'),
    holdsRoute: (ip) => features.some((feature) => feature.holdsRoute?.(ip)),
    facts: () => mergeResults((feature) => feature.facts?.()),
    isSpread: (ip, users) => features.some((feature) => feature.isSpread?.(ip, users)),
    isForEgress: (service) => features.some((feature) => feature.isForEgress?.(service)),
    followsCordon: (ip, users) => features.some((feature) => feature.followsCordon?.(ip, users)),
    placementInputs: () => features.flatMap((feature) => feature.placementInputs?.() ?? []),
    needsDeadMember: (member) => features.some((feature) => feature.needsDeadMember?.(member)),
    proofOf: (ip) => features.find((feature) => feature.proofOf)?.proofOf?.(ip) ?? 'unknown',
    lacksRules: (ip) => features.some((feature) => feature.lacksRules?.(ip)),
    status: () => mergeResults((feature) => feature.status?.()),
    owners: (owners) => features.reduce((known, feature) => feature.owners?.(known) ?? known, owners),
    unserved: (services, plan) =>
      features.reduce((rest, feature) => feature.unserved?.(rest, plan) ?? rest, services),
    problems: (ownerOf) => features.flatMap((feature) => feature.problems?.(ownerOf) ?? []),
    failsProbe: (ip, service) => firstResult((feature) => feature.failsProbe?.(ip, service)),
    probeVip: async (ip, service) => firstResult((feature) => feature.probeVip?.(ip, service)),
    metrics: () => features.flatMap((feature) => feature.metrics?.() ?? []),
    explainService: (service) => mergeResults((feature) => feature.explainService?.(service)),
    moveCost: (users) => firstResult((feature) => feature.moveCost?.(users)),
    explainAddress: (...args) => mergeResults((feature) => feature.explainAddress?.(...args)),
    egressConditions: () => firstResult((feature) => feature.egressConditions?.()) ?? (() => null),
    countConnections: async () => firstResult((feature) => feature.countConnections?.()),
    connectionLoss: () =>
      features.flatMap((feature) => feature.connectionLoss?.() ?? []).join('; ') || undefined,
  };
}
