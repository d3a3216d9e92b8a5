import assert from 'node:assert/strict';
import { advertisableRoutes } from '../../../src/bgp/routes.ts';
import { planAllocation } from '../../../src/daemon/plan/allocation-plan.ts';
import { RouteInputCache } from '../../../src/daemon/plan/bgp-routes.ts';
import { eligibleNodesOf } from '../../../src/daemon/plan/eligible-nodes.ts';
import { planVips, type VipPlan } from '../../../src/daemon/plan/vip-plan.ts';
import { EndpointCounts } from '../../../src/daemon/state/endpoint-counts.ts';
import type { Claim, Member, MemberName } from '../../../src/election/types.ts';
import { findAffectedServices, planRedirects } from '../../../src/features/dead-nodes/redirects.ts';
import { FormerHosts } from '../../../src/features/keep-connections/former-hosts.ts';
import { spreadFacts } from '../../../src/features/spread/facts.ts';
import { Spreading, type SpreadingOptions } from '../../../src/features/spread/io/spreading.ts';
import type { SpreadPlan } from '../../../src/features/spread/spread-plan.ts';
import { isSpreadAddress, spreadRequirements } from '../../../src/features/spread/spread-ports.ts';
import { EMPTY_HOST, type HostView } from '../../../src/iface/host/nic-selection.ts';
import type { IfIndex } from '../../../src/iface/types.ts';
import type { EndpointSlice, NodeName, Service, ServiceKey } from '../../../src/kube/types.ts';
import { type Ip, prefixContains, prefixOf } from '../../../src/lib/ip.ts';
import { SILENT_LOGGER } from '../../../src/lib/log/logger.ts';
import { runAllSteps } from '../../../src/lib/steps.ts';
import { instant } from '../../../src/lib/time.ts';
import { gossiped } from '../../support/gossip-meta.ts';
import { buildConfig } from '../builders/config.ts';
import { buildElection } from '../builders/election.ts';
import { peersOver } from '../builders/peers.ts';
import { macOf, metaOf, nameOf } from '../election/ownership-cluster.ts';
import { pool, run } from '../ipam/fixtures.ts';

/**
 * Runs the daemon's decisions on host 0 of ten, from Services and EndpointSlices to what the drivers get. Only the election is a stand-in:
 * the first eligible host owns a VIP, and has taken it over from the last host.
 */

export type Objects = { readonly services: readonly Service[]; readonly slices: readonly EndpointSlice[] };
type Services = ReadonlyMap<ServiceKey, Service>;

const SUBNET = prefixOf(metaOf(0).endpoint.ip, 16);
const NIC = { ifIndex: 2 as IfIndex, name: 'eth0', mac: macOf(0), up: true, subnets: [SUBNET] };
const HOST: HostView = {
  ...EMPTY_HOST,
  nics: [NIC],
  selected: { v4: new Set([NIC.ifIndex]), v6: new Set() },
  ownAddresses: new Map([[metaOf(0).endpoint.ip, NIC.name]]),
};
const POOLS = [pool('layer2', ['10.0.16.1-10.0.63.254']), pool('routed', ['10.9.16.1-10.9.63.254'])];
const SELF = nameOf(0);
const CONFIG = buildConfig({ host: { name: SELF }, local: { spread: true }, pools: POOLS, gossip: {} });
const NOW = instant(1_000);

const NAMES = Array.from({ length: 10 }, (_, index) => nameOf(index));
const FACTS = spreadFacts({
  settings: [spreadRequirements(CONFIG).services.settings],
  isNode: true,
  search: 'passes-on',
  verifiedOwners: NAMES,
  blockedOwners: [],
  ownsForNodes: false,
  silentNodes: [],
});
const MEMBERS = new Map<MemberName, Member>(
  NAMES.map((name, index) => {
    const segments = metaOf(index).segments.map((segment) => ({ ...segment, subnet: SUBNET }));
    const meta = metaOf(index, { segments, facts: gossiped(FACTS) });
    return [name, { name, meta, incarnation: 1, state: 'alive', since: instant(0) }];
  }),
);

export const NODES = [...MEMBERS.values()].map(({ meta }) => meta.node);
export const DEAD_NODE = 'dead' as NodeName;

/** Everything that lbd decides for the VIPs of one namespace. */
export async function decisionsFor(namespace: string, { services: list, slices }: Objects) {
  const services = new Map(list.map((service) => [service.key, service]));
  const plan = planOf(services, slices);
  const isOwn = (key: string) => key.startsWith(`${namespace}/`);
  const addresses = plan.addresses.filter((address) => address.services.some(isOwn));
  const vips = new Set(addresses.map(({ ip }) => ip));
  const own = <Entry extends { readonly ip: Ip }>(all: readonly Entry[]) =>
    all.filter(({ ip }) => vips.has(ip));
  const { spread, search } = await spreadRulesOf(plan, services);
  const view = { addresses: plan.addresses, services, slices };
  const dead = new Set([DEAD_NODE]);
  const { redirects } = runAllSteps(
    planRedirects(runAllSteps(findAffectedServices(view, dead)).candidates, dead),
  );
  const trials = Map.groupBy(spread.testPorts, ({ ip }) => ip);
  return {
    addresses,
    wanted: own([...plan.wanted.addresses.values()]),
    spread: own(spread.ports).map((port) => ({
      ...port,
      mappingIndex: spread.bucketMappings[port.mappingIndex],
    })),
    search: own(search.addresses).map((address) => ({
      ...address,
      orderIndex: search.orders[address.orderIndex],
    })),
    // Connectivity tests may run on any VIP. One VIP must have the ports of all hosts.
    trialPorts: Math.max(...trials.values().map(({ length }) => length)),
    redirects: redirects
      .filter(({ vip }) => vips.has(vip))
      .sort((left, right) => left.vip.localeCompare(right.vip)),
    kept: own(keptElementsOf(plan)),
    routes: routesOf(plan, services, slices)
      .filter((route) => route.services.some(isOwn))
      .map(({ prefix, pool: name, endpoints, withholdReason }) => ({
        prefix,
        name,
        endpoints,
        obstacle: withholdReason,
      }))
      .sort((left, right) => left.prefix.network.localeCompare(right.prefix.network)),
  };
}

function planOf(services: Services, slices: readonly EndpointSlice[]): VipPlan {
  const { allocations } = run(POOLS, services.values());
  const { desired } = runAllSteps(
    planAllocation({
      services,
      allocations,
      hasPendingWrite: () => false,
      belongsTo: () => false,
      mayAllocate: false,
    }),
  );
  const known = { desired, services, endpointsSynced: true };
  const wanted = runAllSteps(
    eligibleNodesOf({
      ...known,
      endpointSlices: new Map(slices.map((slice) => [`${slice.namespace}/${slice.name}`, slice])),
      nodes: new Map(),
      isSpread: (ip, users) => prefixContains(SUBNET, ip) && isSpreadAddress(ip, users, CONFIG),
      isFresh: true,
      excludeLabelled: false,
      excludeNetworkUnavailable: false,
      unhealthyNodes: new Map(),
      nodesWithHost: () => new Set(NODES),
    }),
  );
  const aggregate = {
    route: prefixOf('10.9.0.0' as Ip, 16),
    reason: undefined,
    reservedReason: undefined,
    isInPool: true,
  };
  return runAllSteps(
    planVips({
      ...known,
      wanted,
      withheld: [],
      host: SELF,
      node: metaOf(0).node,
      others: [],
      hasGossip: true,
      areServicesListed: true,
      isAllocator: false,
      isBooting: false,
      isDrained: false,
      ipsToProbe: () => [],
      whyModeUnknown: { v4: undefined, v6: undefined },
      routeOf: (ip) => (prefixContains(SUBNET, ip) ? undefined : aggregate),
    }),
  );
}

function eligible({ nodes }: { readonly nodes: ReadonlySet<string> | undefined }): ReadonlySet<MemberName> {
  return new Set(NAMES.filter((_, index) => nodes?.has(NODES[index] ?? '') !== false));
}

function claimsOf({ electionInput }: VipPlan): readonly Claim[] {
  return [...electionInput.addresses.values()].map((place) => ({
    ip: place.ip,
    owner: [...eligible(place)][0],
    epoch: 1,
  }));
}

async function spreadRulesOf(plan: VipPlan, services: Services): Promise<SpreadPlan> {
  const claims = new Map(claimsOf(plan).map((claim) => [claim.ip, claim]));
  const election = buildElection({
    name: SELF,
    members: MEMBERS.values(),
    claims: claims.values(),
    wanted: plan.electionInput,
  });
  const updated = Promise.withResolvers<SpreadPlan>();
  const done = async () => undefined;
  const spreading: Spreading = new Spreading({
    config: CONFIG,
    election: () => election,
    host: () => HOST,
    observed: () => ({ links: new Map() }),
    isHeld: (ip) => claims.get(ip)?.owner === SELF,
    lifetimeMs: () => 10_000,
    services: () => services,
    isNode: () => true,
    knownEndpoints: () => undefined,
    testRecord: { owners: [], save: () => {}, vips: new Map(), saveVips: () => {}, close: done },
    ebpfProxy: () => undefined,
    clusterSeed: () => 0,
    gossipMeta: () => {},
    checkStates: () => new Map(),
    runTestConnection: done,
    probes: { watchHosts: () => {}, isReachable: () => true, mayForward: () => true },
    nodes: {
      update: () => {},
      all: [],
      isProbingComplete: true,
      unreachableIps: [],
      inSubnet: () => [],
      close: () => {},
    },
    driver: {
      hasEarlierRules: false,
      update: async (spread, search) => void updated.resolve({ spread, search }),
      updateServers: done,
      updateNodePorts: done,
      renew: done,
      remove: async () => updated.reject(new Error('no VIP is spread')),
      close: done,
      takeTraffic: async () => ({ byHost: new Map(), byVip: [] }),
    } as Partial<SpreadingOptions['driver']>,
    logger: {
      ...SILENT_LOGGER,
      problemsChanged: () => spreading.problems().forEach(updated.reject),
    },
    now: () => NOW,
  } as Partial<SpreadingOptions> as SpreadingOptions);
  spreading.apply(plan);
  spreading.start();
  return updated.promise.finally(() => spreading.close());
}

function keptElementsOf(plan: VipPlan) {
  const hosts = new FormerHosts(SELF, () => NIC.ifIndex);
  const claims = claimsOf(plan);
  const added = [];
  for (const owners of [claims.map((claim) => ({ ...claim, owner: NAMES.at(-1) ?? assert.fail() })), claims])
    hosts.update({ peers: peersOver(() => MEMBERS, SELF), claims: owners });
  for (let next = hosts.takeChanges(NOW); next; next = hosts.takeChanges(NOW)) added.push(...next.added);
  return added;
}

function routesOf({ addresses }: VipPlan, services: Services, slices: readonly EndpointSlice[]) {
  const facts = {
    addresses,
    services,
    endpointsOf: new EndpointCounts(metaOf(0).node).count(
      new Map(slices.map((each, index) => [`${index}`, each])),
    ),
    isHeld: () => true,
    poolOf: () => 'routed',
    advertisesLayer2: false,
    isLeaving: false,
  };
  const routed = new RouteInputCache();
  return [...advertisableRoutes(routed.refresh(runAllSteps(routed.read(facts)), facts)).values()];
}
