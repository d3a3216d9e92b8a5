import { GossipStatistics } from '../../../../src/daemon/state/gossip-statistics.ts';
import type { GossipSources, MetricSources } from '../../../../src/daemon/status/metrics.ts';
import { silentPodMetric } from '../../../../src/features/dead-nodes/silent-reports.ts';
import { deadNodeMetrics } from '../../../../src/features/dead-nodes/status.ts';
import { egressMetrics } from '../../../../src/features/egress/metrics.ts';
import { keptConnectionMetrics } from '../../../../src/features/keep-connections/metrics.ts';
import { ringMetrics } from '../../../../src/features/routed-connections/metrics.ts';
import { probeMetrics } from '../../../../src/features/service-probe/failures.ts';
import { spreadMetrics } from '../../../../src/features/spread/metrics.ts';
import type { AddressStatus } from '../../../../src/iface/types.ts';
import type { ServiceKey } from '../../../../src/kube/types.ts';
import type { Ip } from '../../../../src/lib/ip.ts';
import { member, overview } from '../../cli/support/election-status.ts';
import { statusDocument } from '../../cli/support/status-document.ts';

export const X = '192.0.2.10' as Ip;

const DAY_MS = 86_400_000;
const TOKEN = {
  account: 'lbd-system/lbd',
  expiresInMs: 300 * DAY_MS,
  renewsInMs: 120 * DAY_MS,
  isLate: false,
  error: undefined,
};

const REFLECTOR = {
  resource: 'services',
  phase: 'watching',
  synced: true,
  objects: 3,
  resourceVersion: '7',
  silentMs: 2_000,
  relists: 0,
  error: undefined,
  doubt: undefined,
} as const;

export function held(ip: Ip, announcements: number): AddressStatus {
  return {
    ip,
    kind: 'local',
    services: ['default/web'],
    state: 'held',
    interface: 'eth0',
    prefixLength: 32,
    lifetimeLeftMs: 28_000,
    heldSinceMs: 60_000,
    announcements,
    unsentFrames: 0,
    repairs: 0,
    reason: undefined,
  };
}

function gossip(): GossipSources {
  const members = [
    member('h1', { isSelf: true }),
    member('h2', { state: 'dead' }),
    member('h3', { drift: 'x' }),
  ];
  return {
    election: overview({ members, removed: ['gone'] }),
    statistics: new GossipStatistics(),
    counters: {
      sent: 4,
      sentBytes: 400,
      received: 5,
      receivedBytes: 500,
      sendFailures: 0,
      sendOverflows: 0,
      oversized: 0,
      late: 0,
      refused: { key: 2, 'malformed-kind': 1 },
      sessions: { proven: 2, unproven: 0, held: 0 },
      connections: { accepted: 1, turnedAway: 0, failed: 0, malformed: 0, undelivered: 0, open: 2 },
    },
    claimCount: 3,
    ownedVipCount: 2,
    unplacedVipCount: 0,
    silentVipCount: 1,
  };
}

/** A host with a value for every metric. */
export function metricSources(change: Partial<MetricSources> = {}): MetricSources {
  const { lbd, kubernetes } = statusDocument();
  return {
    lbd,
    hostName: 'edge-1',
    runtime: {
      residentBytes: 90_000_000,
      cpuSeconds: 1.5,
      startedAtSeconds: 1_800_000_000,
      lagP99Seconds: 0.001,
      lagMaxSeconds: 0.02,
    },
    kubernetes: { ...kubernetes, token: TOKEN, reflectors: [REFLECTOR] },
    droppedEventCount: 3,
    isReloaded: true,
    isDrained: false,
    problems: (['error', 'warning', 'warning'] as const).map((severity) => ({
      severity,
      text: '',
      code: `some-${severity}`,
    })),
    bgpPeers: [
      {
        name: 'tor',
        address: '10.0.0.1' as Ip,
        asn: 64_513,
        state: 'established',
        sinceMs: 1_000,
        sessions: 2,
        advertised: { v4: 3, v6: 1 },
        bfd: { state: 'up', intervalMs: 300, problem: undefined },
        reason: undefined,
      },
      {
        name: 'spine',
        address: '10.0.0.2' as Ip,
        asn: 64_513,
        state: 'idle',
        sinceMs: 1_000,
        sessions: 0,
        advertised: { v4: 0, v6: 0 },
        heldBy: 'MetalLB',
        reason: undefined,
      },
    ],
    allocations: [],
    pendingServiceCount: 2,
    pools: [
      {
        name: 'a',
        addresses: [],
        family: 'v6',
        size: String(2n ** 64n),
        allocated: 1,
        blocked: [],
        families: [],
      },
      {
        name: 'b',
        addresses: [],
        family: 'v4',
        size: '8',
        allocated: 1,
        withheld: '4',
        blocked: [{ ip: X, reason: 'x' }],
        families: [
          { family: 'v4', size: '8', used: 1, reserved: 1, kept: 0, taken: 1, free: '2' },
          { family: 'v6', size: '4', used: 0, reserved: 0, kept: 0, taken: 0, free: '4' },
        ],
      },
    ],
    addresses: [held(X, 3)],
    addressEvents: new Map([['held', 7]]),
    announcements: 21,
    routedRepairs: 2,
    sourceRoutingRepairs: 4,
    sysctlDrifts: 1,
    kubeProxy: { ready: 3, unready: 1 },
    checks: new Map([['control-plane', true]]),
    netlink: {
      notifications: 9,
      ignored: 0,
      malformed: 0,
      resynchronisations: 4,
      interruptedDumps: 0,
      missed: 5,
    },
    wire: { received: 30, sent: 40, unsent: 6, refused: { own: 2 } },
    renewalAgeMs: 1_500,
    lifetimeMs: 30_000,
    gossip: gossip(),
    features: [
      ...keptConnectionMetrics(9),
      ...ringMetrics([]),
      ...spreadMetrics(new Map([['edge-2', { connections: 8, bytes: 4_000 }]])),
      ...egressMetrics({ podCount: 2, portUse: { total: 5, peak: 3 }, portCount: 8_192 }),
      ...deadNodeMetrics({ nodeCount: 1, serviceCount: 2, deletedFlowCount: 3 }),
      silentPodMetric(
        new Map([['shop/web' as ServiceKey, [{ ip: '10.1.0.2' as Ip, node: undefined, silentPort: 8080 }]]]),
      ),
      ...probeMetrics({ accepted: 9, refused: 1, silent: 2 }, [
        { service: 'shop/web', ip: '192.0.2.10' as Ip, host: 'h2' },
        { service: 'shop/api', ip: '192.0.2.11' as Ip },
      ]),
    ],
    ...change,
  };
}
