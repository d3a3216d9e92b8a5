import assert from 'node:assert/strict';
import { parseConfig } from '../../../../src/config/parse.ts';
import type { Config, PoolConfig } from '../../../../src/config/types.ts';
import { combineFeatures } from '../../../../src/daemon/controllers/feature.ts';
import type { ReconcilerDeps } from '../../../../src/daemon/controllers/reconciler.ts';
import { ProtectedAddresses } from '../../../../src/daemon/state/protected-addresses/protected-addresses.ts';
import { WITHOUT_GOSSIP } from '../../../../src/election/peers.ts';
import { FormerAddresses } from '../../../../src/ipam/former-addresses.ts';
import { SILENT_LOGGER } from '../../../../src/lib/log/logger.ts';

/** The default configuration without gossip, with these pools. */
export function configWith(
  host: Pick<Config['host'], 'name' | 'node'>,
  pools: readonly PoolConfig[],
): Config {
  const parsed = parseConfig('[[pool]]\nname = "p"\naddresses = ["192.0.2.0/28"]\n', 'lbd.toml', {
    hostName: host.name,
  });
  assert.ok(parsed.ok);
  const { config } = parsed.value;
  return { ...config, host: { ...config.host, ...host }, pools };
}

/** Stand-ins for the reconciler's dependencies: a healthy host that is not the allocator, in an empty cluster, without features. */
export function standInDeps(config: Config): Omit<ReconcilerDeps, 'scheduler' | 'controllers' | 'now'> {
  const former = new FormerAddresses();
  return {
    config: () => config,
    election: () => undefined,
    peers: () => WITHOUT_GOSSIP,
    logger: SILENT_LOGGER,
    cluster: {
      services: () => new Map(),
      endpointSlices: () => new Map(),
      nodes: () => new Map(),
      namespaceLabels: () => undefined,
      rememberedNodes: () => [],
      nodeLabels: () => undefined,
      nodesSteadySince: () => undefined,
      hasKubeconfig: true,
      synced: () => true,
      isLegacyServiceCache: () => false,
      endpointsSynced: () => true,
      areNodesListedOrDenied: () => true,
      isAllocator: () => false,
      mayAllocate: () => false,
      reachable: true,
      hasRequestFailed: false,
      writeStatus: () => assert.fail('this host does not allocate'),
      event: () => {},
    },
    endpointsOf: () => undefined,
    layer2Driver: {
      state: () => 'absent',
      statuses: () => [],
      confirmAllocated: () => {},
      isConfirming: () => false,
      availabilityOf: () => ({ kind: 'usable' }),
      isTakenByOther: () => false,
      isStillServed: () => false,
    },
    routed: { presentVips: () => new Set() },
    vipModes: {
      availabilityOf: () => undefined,
      isRouted: () => false,
      generation: 0,
      classify: () => ({
        isBooting: false,
        isDrained: false,
        whyModeUnknown: { v4: undefined, v6: undefined },
        routeOf: () => undefined,
      }),
    },
    hostAddresses: {
      isNodeListSettled: true,
      wasOnlyNode: false,
      setAllocations: () => {},
      update: () => {},
      availabilityOf: () => undefined,
      whyHostOwned: () => undefined,
      hostIps: () => [],
      withhold: (free) => ({ free, withheld: [] }),
      inAggregates: () => [],
      withHostAddresses: (usage) => usage,
      events: () => [],
    },
    formerAddresses: {
      addresses: former,
      lookups: { former },
      recordCurrentVips: function* () {},
      markComplete: () => {},
    },
    protectedAddresses: {
      list: () => new ProtectedAddresses(),
      isComplete: () => true,
      isStarting: false,
    },
    externalIpam: {
      pools: () => config.pools,
      lacksRecord: () => false,
      refusalFor: () => undefined,
      isTaken: () => false,
      recordedFor: () => [],
      waitingEvents: () => [],
      renumberings: () => undefined,
    },
    hostPool: {
      pools: (pools) => pools,
      isHostVip: () => false,
      areHostVips: () => false,
      poolIps: [],
      availabilityOf: () => ({ kind: 'unknown' }),
      lossReasonOf: () => undefined,
      renumberings: () => new Map(),
      whereIs: () => undefined,
      validForMs: Number.POSITIVE_INFINITY,
    },
    prefixPool: {
      pools: (pools) => pools,
      isRewriting: false,
      withCurrentPrefix: (service) => service,
      areFromHostParts: () => false,
    },
    reassignments: { renumberings: () => new Map(), recordAllocation: () => {} },
    poolHistory: { observe: () => {}, spanOf: () => undefined },
    sourceRecords: { add: (conditions) => conditions },
    savedEndpoints: { recall: () => ({ nodes: new Map(), sharers: new Map(), isReliable: () => false }) },
    nodeWatch: { update: () => new Map() },
    podMoves: {
      usableNodes: (_vip, { ready, terminating }) => {
        const isLastResort = ready.size === 0 && terminating.size > 0;
        return { nodes: isLastResort ? terminating : ready, isLastResort };
      },
    },
    features: combineFeatures([]),
    ciliumNodes: () => new Set(),
    kubeProxyHealth: undefined,
    addressChecks: { advertised: () => new Map(), neverPassedVips: () => new Map() },
    outages: { outage: undefined, fault: undefined },
    standby: { others: (members) => members },
    delayedWithdrawals: { keepsServing: () => false, recheckAt: () => undefined },
    freshTestOf: () => undefined,
    routeClasses: () => undefined,
    bgp: { whyUnsent: () => undefined, awaitsSession: false, peers: () => [] },
  };
}
