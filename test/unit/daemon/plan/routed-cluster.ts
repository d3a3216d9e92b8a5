import assert from 'node:assert/strict';
import type { RuleInput } from '../../../../src/bgp/rules.ts';
import { eligibleNodesOf } from '../../../../src/daemon/plan/eligible-nodes.ts';
import type { SelectorPool } from '../../../../src/daemon/plan/node-choices.ts';
import { type ClassSources, routeClasses } from '../../../../src/daemon/plan/route-classes.ts';
import { planVips, type VipPlan } from '../../../../src/daemon/plan/vip-plan.ts';
import { DelayedWithdrawals } from '../../../../src/daemon/state/delayed-withdrawals.ts';
import type { RoutingFault } from '../../../../src/daemon/state/hosts/outage-watch.ts';
import { LABEL_CHANGE_DELAY_MS } from '../../../../src/election/ownership/failback.ts';
import type { EndpointSlice, Service } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import type { Labels, LabelsByName } from '../../../../src/lib/label-selector.ts';
import { runAllSteps } from '../../../../src/lib/steps.ts';
import { instant, NEVER } from '../../../../src/lib/time.ts';
import type { Facts, OwnFacts } from '../../../../src/placement/facts/facts.ts';
import { UNKNOWN_HOST_FACTS } from '../../../../src/placement/facts/health.ts';
import { nodeRulesOf } from '../../../../src/placement/node-rules.ts';
import type { HostState, PeerReach } from '../../../../src/placement/types.ts';
import { gossiped } from '../../../support/gossip-meta.ts';
import { prefix } from '../../iface/routed-kernel.ts';
import { service } from '../../ipam/fixtures.ts';

/** Three hosts plan one VIP in virtual time. Each has its own copy of the labels, and hears the facts of the others' plans. */

const VIP = '203.0.113.9' as Ip;
const STEP_MS = 250;
export const TEST_MS = 8_000;
/** Facts as other hosts decode them, by their JSON. Few of the many plans differ. */
const decodedFacts = new Map<string, Facts>();
export const DMZ: SelectorPool = { name: 'dmz', rules: { nodeSelector: ['dmz'] } };
export const FAST: SelectorPool = { name: 'fast', rules: { preferNodes: ['fast'] } };

type Host = {
  readonly name: string;
  readonly departures: DelayedWithdrawals;
  pool: SelectorPool;
  labels: LabelsByName | undefined;
  isUp: boolean;
  isDrained: boolean;
  isBooting: boolean;
  fault: RoutingFault | undefined;
  /** It needs the address of the VIP for something else. */
  isNeeded: boolean;
  isHeld: boolean;
  /** Which peers would get each route. Undefined: the host does not say. */
  reach: ((subject: RuleInput) => PeerReach) | undefined;
  /** Its lbd is gone, and the others wait for it. */
  isAbsent: boolean;
  /** It has just started. */
  isUnsure: boolean;
  hasExternalRouting?: boolean;
  /** What it gossips about its forwarding. */
  forwarding?: OwnFacts;
  /** The start of a forwarding test that takes `TEST_MS`. */
  testingSince?: number;
  /** When it last asked for a forwarding test. */
  askedForTestAt?: number;
  /** Set once its BGP sessions have been down for some time. */
  outage?: 'no-router' | undefined;
  plan: VipPlan | undefined;
  deadline: number;
};

/** Gives each label to the named hosts. */
export function labelled(label: string, ...names: readonly string[]): LabelsByName {
  return new Map(
    ['a', 'b', 'c'].map((name): [string, Labels] => [name, names.includes(name) ? { [label]: '' } : {}]),
  );
}

export class Cluster {
  readonly a: Host;
  readonly b: Host;
  readonly c: Host;
  gossips = true;
  hasBgpPeers = false;
  isRouted = true;
  service = service('web');
  /** Further Services, each with a routed VIP of the same pool. */
  others: readonly Service[] = [];
  endpointSlices: ReadonlyMap<string, EndpointSlice> = new Map();
  yielding: ReadonlyMap<string, string> = new Map();
  notReady: ReadonlySet<string> = new Set();
  rules: ClassSources['rules'] = [];
  now = 0;

  constructor(pool: SelectorPool, labels: LabelsByName | undefined) {
    const flags = {
      isUp: true,
      isDrained: false,
      isBooting: false,
      fault: undefined,
      isNeeded: false,
      isHeld: false,
      reach: undefined,
      isAbsent: false,
      isUnsure: false,
    };
    const host = (name: string): Host => {
      return {
        name,
        pool,
        labels,
        ...flags,
        departures: new DelayedWithdrawals(),
        plan: undefined,
        deadline: NEVER,
      };
    };
    [this.a, this.b, this.c] = [host('a'), host('b'), host('c')];
  }

  get hosts(): readonly Host[] {
    return [this.a, this.b, this.c];
  }

  relabel(labels: LabelsByName, hosts = this.hosts): void {
    for (const host of hosts) host.labels = labels;
  }

  /** The sets of serving hosts during that time, in their order. `''`: none. */
  run(ms: number): readonly string[] {
    const seen: string[] = [];
    for (const end = this.now + ms; this.now < end; this.now += STEP_MS) {
      for (const host of this.hosts) this.#plan(host);
      const serving = this.hosts.flatMap(({ name, isHeld }) => (isHeld ? name : [])).join('');
      if (seen.at(-1) !== serving) seen.push(serving);
    }
    return seen;
  }

  settle(): string | undefined {
    return this.run(2 * LABEL_CHANGE_DELAY_MS).at(-1);
  }

  #plan(host: Host): void {
    if (host.isAbsent) return;
    if (!host.isUp) {
      host.isHeld = false;
      return;
    }
    const all = [this.service, ...this.others];
    const desired = all.map(({ key }, index) => ({
      ip: index === 0 ? VIP : (`203.0.113.${100 + index}` as Ip),
      services: [key],
    }));
    const common = { desired, services: new Map(all.map((each) => [each.key, each])), endpointsSynced: true };
    const wanted = eligibleNodesOf({
      ...common,
      endpointSlices: this.endpointSlices,
      nodes: new Map(),
      labels: host.labels,
      poolOf: () => host.pool,
      isFresh: true,
      excludeLabelled: false,
      excludeNetworkUnavailable: false,
      unhealthyNodes: this.yielding,
      nodesWithHost: () => undefined,
    });
    const place = {
      route: prefix('203.0.113.0/24'),
      reason: undefined,
      reservedReason: undefined,
      isInPool: true,
    };
    const { reach: reachOf } = host;
    const unsure = host.isUnsure ? 'too early' : undefined;
    const planning = planVips({
      ...common,
      withheld: [],
      wanted: {
        ...runAllSteps(wanted),
        nodeRules: nodeRulesOf({ isNotReady: this.notReady, faults: this.yielding, labels: host.labels }),
      },
      host: host.name,
      node: host.name,
      areServicesListed: true,
      ipsToProbe: () => [],
      isAllocator: false,
      hasGossip: this.gossips,
      others: this.hosts.filter((other) => other !== host).map((other) => this.#heard(other)),
      isBooting: host.isBooting,
      isDrained: host.isDrained,
      forwardingFacts: host.forwarding ?? {},
      isTested: (_ip, maxWaitMs) => {
        host.askedForTestAt = this.now;
        return this.now >= (host.testingSince ?? -Infinity) + Math.min(maxWaitMs, TEST_MS);
      },
      outage: host.outage,
      previous: host.plan,
      fault: host.fault,
      hasExternalRouting: host.hasExternalRouting,
      hasBgpPeers: this.hasBgpPeers,
      protectedPeerAt: (ip) => (host.isNeeded && ip === VIP ? 'a router' : undefined),
      whyModeUnknown: { v4: unsure, v6: unsure },
      classOf:
        reachOf && routeClasses({ ...common, rules: this.rules, poolOf: () => host.pool.name, reachOf }),
      routeOf: () => (this.isRouted ? place : undefined),
      isHeld: () => host.isHeld,
      delaysWithdrawal: (ip, departure) => host.departures.keepsServing(ip, departure, instant(this.now)),
    });
    host.plan = runAllSteps(planning);
    host.deadline = host.departures.finish();
    const standing = host.plan.addresses[0]?.placement;
    host.isHeld = standing === 'here' || (standing === 'unknown' && host.isHeld);
  }

  #heard({ name, isUp, isDrained, isBooting, isAbsent, reach, plan, forwarding }: Host): HostState {
    const named = { name, node: name };
    if (!this.gossips)
      return { ...named, isUsable: true, isDrained: false, isBooting: false, facts: UNKNOWN_HOST_FACTS };
    const hasPeers = plan?.hosts.snapshot.routeClasses?.values().some(({ peers }) => peers !== 'none');
    const { servedPoolSelectors, servedServiceSelectors, standbyRoutes, ...routes } = plan?.routeFacts ?? {};
    const own = {
      servedPoolSelectors,
      servedServiceSelectors,
      standbyRoutes,
      ...(reach && routes),
      hasBgpPeers: hasPeers,
      ...forwarding,
    };
    const key = JSON.stringify(own);
    const facts = decodedFacts.get(key) ?? gossiped(own);
    decodedFacts.set(key, facts);
    return {
      ...named,
      isUsable: isUp,
      isAbsent,
      isDrained,
      isBooting,
      facts,
    };
  }
}

export function settled(pool: SelectorPool, labels: LabelsByName, serving: string): Cluster {
  const cluster = new Cluster(pool, labels);
  assert.equal(cluster.settle(), serving);
  return cluster;
}
