/** Builds all Prometheus metrics from snapshots of the daemon's state. Pure. docs/reference/metrics.md is generated from them. */

import type { TransportCounters } from '../../election/io/transport/transport.ts';
import type { FrameCounters } from '../../iface/io/frame-sockets.ts';
import type { RtnetlinkCounters } from '../../iface/io/netlink/rtnetlink.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { Allocation, PoolUsage } from '../../ipam/types.ts';
import { BOTH_FAMILIES } from '../../lib/ip.ts';
import { withOmitted } from '../messages/problems/problem.ts';
import type { GossipStatistics } from '../state/gossip-statistics.ts';
import type { RuntimeFigures } from '../state/runtime-monitor.ts';
import type {
  BgpPeerStatus,
  ElectionOverview,
  FamilyCounts,
  MemberStatus,
  PoolStatus,
  Problem,
  StatusDocument,
} from '../types.ts';
import { blockedCount } from './blocked-count.ts';
import { labelledMetric, type Metric, metric } from './metrics-text.ts';

const gauge = metric.bind(undefined, 'gauge');
const counter = metric.bind(undefined, 'counter');
const gaugeBy = labelledMetric.bind(undefined, 'gauge');
const counterBy = labelledMetric.bind(undefined, 'counter');

export type MetricSources = {
  readonly lbd: StatusDocument['lbd'];
  readonly hostName: string;
  readonly runtime: RuntimeFigures;
  readonly kubernetes: StatusDocument['kubernetes'];
  readonly droppedEventCount: number;
  readonly isReloaded: boolean;
  readonly isDrained: boolean;
  readonly forwarding?: StatusDocument['host']['forwarding'];
  readonly allocations: readonly Pick<Allocation, 'kind'>[];
  readonly pendingServiceCount: number;
  readonly pools: readonly PoolStatus[];
  readonly addresses: readonly AddressStatus[];
  readonly problems: readonly Problem[];
  /** Counts of this host's VIP events since startup, by kind. */
  readonly addressEvents: ReadonlyMap<string, number>;
  readonly announcements: number;
  /** The VIPs of `Local` Services that have no pods. */
  readonly scaledToZero?: ReadonlySet<string> | undefined;
  /** How often lbd has restored routed VIPs, their link or their routes after another program changed them. */
  readonly routedRepairs: number;
  readonly sourceRoutingRepairs: number;
  /** The number of Services by the last result of their kube-proxy health check; undefined if these checks are off. */
  readonly kubeProxy: Readonly<Record<string, number>> | undefined;
  /** Whether the health check of each [[address]] passes on this host, by name. */
  readonly checks: ReadonlyMap<string, boolean>;
  /** How often another program has changed a sysctl that lbd had set. */
  readonly sysctlDrifts: number;
  readonly netlink: RtnetlinkCounters;
  readonly wire: FrameCounters;
  /** Time since the kernel last acknowledged adding or renewing a VIP; undefined if it never has. */
  readonly renewalAgeMs: number | undefined;
  readonly lifetimeMs: number;
  /** The BGP peers of this host; undefined without `[bgp]`. */
  readonly bgpPeers: readonly BgpPeerStatus[] | undefined;
  readonly gossip: GossipSources | undefined;
  readonly features: readonly Metric[];
};

export type GossipSources = {
  readonly election: ElectionOverview;
  readonly statistics: GossipStatistics;
  readonly counters: TransportCounters;
  readonly claimCount: number;
  readonly ownedVipCount: number;
  readonly unplacedVipCount: number;
  /** The number of VIPs whose owner is alive but does not answer ARP or NDP probes for them. */
  readonly silentVipCount: number;
};

export function collectMetrics(sources: MetricSources): readonly Metric[] {
  return Object.values(metricsByTopic(sources)).flat();
}

/** All metrics, grouped by their heading in docs/reference/metrics.md. */
export function metricsByTopic(sources: MetricSources): Readonly<Record<string, readonly Metric[]>> {
  const { gossip, bgpPeers } = sources;
  return {
    Process: processMetrics(sources),
    Kubernetes: kubernetesMetrics(sources),
    Pools: poolMetrics(sources),
    'VIPs on this host': addressMetrics(sources),
    ...(bgpPeers && { BGP: bgpMetrics(bgpPeers) }),
    ...(gossip && {
      Members: memberMetrics(gossip),
      'Ownership and failover': ownershipMetrics(gossip),
      'Gossip traffic': trafficMetrics(gossip.counters),
    }),
    'Optional features': sources.features,
  };
}

function processMetrics(sources: MetricSources): readonly Metric[] {
  const { lbd, hostName, runtime, isReloaded, isDrained, problems } = sources;
  const { version, commit, node } = lbd;
  return [
    {
      name: 'lbd_build_info',
      help: 'The running version; always 1.',
      type: 'gauge',
      samples: [{ labels: { version, commit, node }, value: 1 }],
    },
    gaugeBy('lbd_host_info', 'The name of this host, as in `lbctl members`; always 1.', 'member', [
      [hostName, 1],
    ]),
    gauge('process_resident_memory_bytes', 'Resident memory.', runtime.residentBytes),
    counter('process_cpu_seconds_total', 'User and system CPU time.', runtime.cpuSeconds),
    gauge(
      'process_start_time_seconds',
      'Start time of lbd, in seconds since the epoch.',
      runtime.startedAtSeconds,
    ),
    gauge(
      'lbd_event_loop_lag_p99_seconds',
      'Event loop lag: the 99th percentile over the last one to two minutes.',
      runtime.lagP99Seconds,
    ),
    gauge(
      'lbd_event_loop_lag_max_seconds',
      'Event loop lag: the maximum over the last one to two minutes.',
      runtime.lagMaxSeconds,
    ),
    gauge(
      'lbd_config_last_reload_successful',
      'Whether the last reload of the configuration and gossip keys succeeded.',
      isReloaded,
    ),
    gauge('lbd_drained', 'Whether this host is drained.', isDrained),
    gaugeBy(
      'lbd_forwarding_failing',
      'Whether this host keeps failing the forwarding test or has a full conntrack table, by IP family.',
      'family',
      BOTH_FAMILIES.map((family) => [`ip${family}`, Number(sources.forwarding?.[family] === 'failing')]),
    ),
    gaugeBy(
      'lbd_problems',
      'Problems that `lbctl status` lists on this host, by severity.',
      'severity',
      (['error', 'warning'] as const).map((severity) => [
        severity,
        problems.filter((problem) => problem.severity === severity).length,
      ]),
    ),
    problemsByCode(problems),
  ];
}

function problemsByCode(problems: readonly Problem[]): Metric {
  const samples = [...Map.groupBy(withOmitted(problems), ({ code = '' }) => code)].map(([code, alike]) => ({
    labels: { code, severity: alike[0]?.severity ?? '' },
    value: alike.reduce((count, { omitted = 1 }) => count + omitted, 0),
  }));
  const help =
    'Problems on this host, by [code](problems.md). A code has a series only while it has a problem.';
  return { name: 'lbd_problems_by_code', help, type: 'gauge', samples };
}

function kubernetesMetrics(sources: MetricSources): readonly Metric[] {
  const { kubernetes, allocations, pendingServiceCount, droppedEventCount } = sources;
  const { reflectors, reachable, fromCache, allocator, token } = kubernetes;
  const idleSeconds = reflectors.flatMap(({ resource, silentMs }) =>
    silentMs === undefined ? [] : [[resource, silentMs / 1000] as const],
  );
  return [
    gauge('lbd_kubernetes_reachable', 'Whether the API server responded to the last request.', reachable),
    gauge(
      'lbd_kubernetes_from_cache',
      'Whether lbd is serving cached Services because the API server has not responded since startup.',
      fromCache,
    ),
    gaugeBy(
      'lbd_kubernetes_silent_seconds',
      'Time since the last message from the API server, by resource.',
      'resource',
      idleSeconds,
    ),
    gaugeBy(
      'lbd_kubernetes_objects',
      'Watched objects, by resource.',
      'resource',
      reflectors.map(({ resource, objects }) => [resource, objects]),
    ),
    counterBy(
      'lbd_kubernetes_relists_total',
      'Full lists after the first one, by resource.',
      'resource',
      reflectors.map(({ resource, relists }) => [resource, relists]),
    ),
    counter(
      'lbd_kubernetes_events_skipped_total',
      'Kubernetes Events about pending or unserved Services that lbd skipped because more than 256 occurred at once.',
      droppedEventCount,
    ),
    gauge(
      'lbd_kubernetes_token_expiry_seconds',
      'Time until the ServiceAccount token expires; negative once it has expired.',
      token && token.expiresInMs / 1000,
    ),
    gauge(
      'lbd_kubernetes_token_lifetime_seconds',
      'Total lifetime of the ServiceAccount token. lbd renews it halfway through.',
      token && ((token.expiresInMs - token.renewsInMs) * 2) / 1000,
    ),
    gauge('lbd_allocator', 'Whether this host is the allocator.', allocator.self),
    gaugeBy(
      'lbd_services',
      'Services that lbd manages, by allocation state.',
      'allocation',
      tally(allocations.map(({ kind }) => kind)),
    ),
    gauge('lbd_pending_services', 'Services that lbd manages whose status has no VIP.', pendingServiceCount),
  ];
}

function poolMetrics({ pools }: MetricSources): readonly Metric[] {
  const poolGauge = (name: string, help: string, value: (pool: PoolUsage) => number): Metric =>
    gaugeBy(
      name,
      help,
      'pool',
      pools.map((pool) => [pool.name, value(pool)]),
    );
  return [
    poolGauge('lbd_pool_addresses', 'Total addresses in a pool.', ({ size }) => Number(size)),
    poolGauge(
      'lbd_pool_allocated_addresses',
      'Addresses in a pool that are allocated to Services.',
      (pool) => pool.allocated,
    ),
    poolGauge(
      'lbd_pool_blocked_addresses',
      'Addresses in a pool that are skipped because they are in use elsewhere.',
      blockedCount,
    ),
    poolGauge(
      'lbd_pool_free_addresses',
      'Addresses in a pool that are available for allocation.',
      (pool) => Number(pool.size) - pool.allocated - Number(pool.withheld ?? 0) - blockedCount(pool),
    ),
    {
      name: 'lbd_pool_family_addresses',
      help: 'Addresses in a pool, by IP family and state. Only `free` addresses can be allocated.',
      type: 'gauge',
      samples: pools.flatMap(({ name: pool, families = [] }) =>
        families.flatMap((each) => familySamples(pool, each)),
      ),
    },
  ];
}

function familySamples(pool: string, figures: FamilyCounts): Metric['samples'] {
  const family = figures.family === 'v4' ? 'ipv4' : 'ipv6';
  return (['free', 'used', 'reserved', 'kept', 'taken'] as const).map((state) => {
    return { labels: { pool, family, state }, value: Number(figures[state]) };
  });
}

function addressMetrics(sources: MetricSources): readonly Metric[] {
  const { addresses, addressEvents, announcements, renewalAgeMs, lifetimeMs, netlink } = sources;
  const { routedRepairs, sourceRoutingRepairs, sysctlDrifts, kubeProxy, checks } = sources;
  const states = tally(
    addresses.map(({ ip, state }) =>
      state === 'unserved' && sources.scaledToZero?.has(ip) ? 'idle' : state,
    ),
  );
  // Always include these states, so that alerts need no special case for an absent series.
  for (const state of ['held', 'conflict', 'failed', 'unserved'] as const)
    states.set(state, states.get(state) ?? 0);
  return [
    gaugeBy(
      'lbd_addresses',
      'VIPs that this host manages, by state. Those of `Local` Services without pods are `idle` instead of `unserved`.',
      'state',
      states,
    ),
    ...heldAddressMetrics(addresses),
    counterBy('lbd_address_events_total', 'VIP events on this host, by event.', 'event', addressEvents),
    counter(
      'lbd_address_announcements_total',
      'Gratuitous ARP packets and unsolicited neighbour advertisements that lbd sent.',
      announcements,
    ),
    ...wireMetrics(sources.wire),
    counterBy(
      'lbd_repairs_total',
      'Changes by other programs that lbd reverted: to layer 2 VIPs (`local`), routed VIPs with their interface and routes (`virtual`), `source-routing` or a `sysctl`.',
      'of',
      [
        ['local', addressEvents.get('repaired') ?? 0],
        ['virtual', routedRepairs],
        ['source-routing', sourceRoutingRepairs],
        ['sysctl', sysctlDrifts],
      ],
    ),
    gaugeBy(
      'lbd_check_passes',
      'Whether the health check of an `[[address]]` passes on this host.',
      'address',
      [...checks].map(([name, passes]) => [name, Number(passes)]),
    ),
    gaugeBy(
      'lbd_kube_proxy_services',
      'Services whose healthCheckNodePort lbd checks on this host, by whether kube-proxy is ready for them.',
      'state',
      Object.entries(kubeProxy ?? {}),
    ),
    counter(
      'lbd_netlink_resynchronisations_total',
      'Full resynchronisations of links, addresses and routes after lost netlink notifications.',
      netlink.resynchronisations,
    ),
    counter(
      'lbd_netlink_missed_total',
      'Changes that had no netlink notification and were found by the check that runs every minute.',
      netlink.missed,
    ),
    gauge(
      'lbd_address_renewal_age_seconds',
      'Time since the kernel last confirmed that it added or renewed a layer 2 VIP.',
      renewalAgeMs === undefined ? undefined : renewalAgeMs / 1000,
    ),
    gauge(
      'lbd_address_lifetime_seconds',
      'How long the kernel keeps a layer 2 VIP that is not renewed; 0 means forever.',
      lifetimeMs / 1000,
    ),
  ];
}

/** Limit on per-VIP series: each costs Prometheus memory, and a host may hold tens of thousands of VIPs. */
const MAX_ADDRESS_SERIES = 1_000;

function heldAddressMetrics(addresses: readonly AddressStatus[]): readonly Metric[] {
  // The VIPs that this host has, including those in an address conflict with another machine.
  const held = addresses.filter(({ heldSinceMs }) => heldSinceMs !== undefined);
  return [
    {
      name: 'lbd_address_info',
      help: `A VIP on this host; \`kind\` is \`local\` (layer 2) or \`virtual\` (routed). Always 1. Only the first ${MAX_ADDRESS_SERIES} have a series.`,
      type: 'gauge',
      samples: held.slice(0, MAX_ADDRESS_SERIES).map(({ ip, kind, interface: nic = '' }) => {
        return { labels: { ip, kind, interface: nic }, value: 1 };
      }),
    },
    gauge(
      'lbd_addresses_unlisted',
      'VIPs on this host that are omitted from lbd_address_info.',
      Math.max(0, held.length - MAX_ADDRESS_SERIES),
    ),
  ];
}

function wireMetrics({ received, sent, unsent, refused }: FrameCounters): readonly Metric[] {
  return [
    counter('lbd_wire_frames_received_total', 'ARP and NDP packets received from other hosts.', received),
    counterBy(
      'lbd_wire_frames_refused_total',
      'ARP and NDP packets that lbd rejected, by reason; `own` means that its own packet was looped back.',
      'reason',
      Object.entries(refused),
    ),
    counter('lbd_wire_frames_sent_total', 'ARP and NDP probes and announcements that lbd sent.', sent),
    counter(
      'lbd_wire_frames_unsent_total',
      'ARP and NDP probes and announcements that lbd could not send.',
      unsent,
    ),
  ];
}

function bgpMetrics(peers: readonly BgpPeerStatus[]): readonly Metric[] {
  const bfdStates = peers.flatMap(({ name, bfd }) =>
    bfd === undefined ? [] : [[name, bfd.state === 'up'] as const],
  );
  return [
    gaugeBy(
      'lbd_bgp_session_up',
      'Whether the BGP session is established, by peer.',
      'peer',
      peers.map(({ name, state }) => [name, state === 'established']),
    ),
    gaugeBy(
      'lbd_bgp_session_wait_seconds',
      'How long lbd has waited for the BGP session of the load balancer that it replaces, by peer. Other peers have no series.',
      'peer',
      peers.flatMap(({ name, heldBy, sinceMs = 0 }) =>
        heldBy === undefined ? [] : [[name, sinceMs / 1_000] as const],
      ),
    ),
    counterBy(
      'lbd_bgp_sessions_total',
      'BGP sessions established since lbd started, by peer. Sessions that survived a restart of lbd are not counted.',
      'peer',
      peers.map(({ name, sessions }) => [name, sessions]),
    ),
    {
      name: 'lbd_bgp_told_routes',
      help: 'Routes that this host advertises, by peer and IP family.',
      type: 'gauge',
      samples: peers.flatMap(({ name: peer, advertised }) => [
        { labels: { peer, family: 'ipv4' }, value: advertised.v4 },
        { labels: { peer, family: 'ipv6' }, value: advertised.v6 },
      ]),
    },
    gaugeBy('lbd_bfd_session_up', 'Whether the BFD session is up, by peer.', 'peer', bfdStates),
  ];
}

function memberMetrics({ election, statistics }: GossipSources): readonly Metric[] {
  const { members, segments, removed = [] } = election;
  const states = tally(members.map(({ state }) => state));
  for (const state of MEMBER_STATES) states.set(state, states.get(state) ?? 0);
  const count = (test: (member: MemberStatus) => boolean): number => members.filter(test).length;
  return [
    gaugeBy('lbd_members', 'Known members, including this host, by state.', 'state', states),
    gaugeBy(
      'lbd_member_dead',
      '1 for a dead member, 0 for one whose lbd was stopped. Live members have no series.',
      'member',
      members.flatMap(({ name, state }) =>
        state === 'dead' || state === 'left' ? [[name, state === 'dead'] as const] : [],
      ),
    ),
    gaugeBy(
      'lbd_member_removed',
      '1 for a host that was removed from the members within the last day, 0 if it has rejoined since.',
      'member',
      removed.map((name) => [name, !members.some((member) => member.name === name)] as const),
    ),
    gauge(
      'lbd_members_drifting',
      'Live members whose configuration differs from that of this host.',
      count(({ state, drift }) => state === 'alive' && drift !== undefined),
    ),
    gauge(
      'lbd_members_udp_lost',
      'Neighbours that this host can reach only over TCP.',
      count(({ udpLost }) => udpLost),
    ),
    counterBy(
      'lbd_member_changes_total',
      'Member state changes, as seen by this host.',
      'change',
      Object.entries(statistics.memberChanges),
    ),
    counterBy(
      'lbd_verdicts_total',
      'Neighbour failures that this host detected, by reason.',
      'why',
      Object.entries(statistics.failureReports),
    ),
    counter(
      'lbd_udp_losses_total',
      'How often UDP from a neighbour stopped while TCP still worked.',
      statistics.udpLosses,
    ),
    gaugeBy(
      'lbd_segment_isolated',
      'Whether this host is isolated on a subnet.',
      'segment',
      segments.map(({ subnet, isolated }) => [subnet, isolated]),
    ),
    gaugeBy(
      'lbd_segment_renewing',
      'Whether this host may add and renew VIPs on a subnet.',
      'segment',
      segments.map(({ subnet, mayRenew }) => [subnet, mayRenew]),
    ),
    gauge(
      'lbd_subnets_absent',
      'Subnets where this host serves no VIPs, because gossip.bind does not include its IP there or it has too many subnets.',
      election.absent?.length ?? 0,
    ),
    counter('lbd_isolations_total', 'How often this host became isolated.', statistics.isolations),
    counter(
      'lbd_pauses_total',
      'How often this host was paused, as detected by its own clock or by a neighbour.',
      statistics.pauseCount,
    ),
    counter('lbd_paused_seconds_total', 'Total time that this host was paused.', statistics.pausedMs / 1000),
    gauge(
      'lbd_health_score',
      'Gossip health score, from 0 (healthy) to 8. A host with a higher score waits longer before it declares others dead.',
      election.healthScore,
    ),
  ];
}

const MEMBER_STATES: readonly MemberStatus['state'][] = ['alive', 'suspect', 'dead', 'left'];

function ownershipMetrics(gossip: GossipSources): readonly Metric[] {
  const { election, statistics, claimCount, ownedVipCount, unplacedVipCount, silentVipCount } = gossip;
  return [
    gauge('lbd_claims', 'VIPs that any host owns or has released.', claimCount),
    gauge('lbd_owned_addresses', 'Layer 2 VIPs that this host owns.', ownedVipCount),
    gauge(
      'lbd_homeless_addresses',
      'VIPs in the cluster, layer 2 or routed, that no host can currently serve, except those of `Local` Services without pods.',
      unplacedVipCount,
    ),
    gauge(
      'lbd_silent_addresses',
      'Layer 2 VIPs in the cluster that have a live owner but do not answer ARP or NDP probes.',
      silentVipCount,
    ),
    counterBy(
      'lbd_addresses_taken_total',
      'VIPs that this host acquired, by cause: `take-over` is a failover, `hand-over` a planned hand-over.',
      'how',
      Object.entries(statistics.acquisitions),
    ),
    counterBy(
      'lbd_address_moves_total',
      'Moves of layer 2 VIPs between any two hosts, by reason, as seen by this host.',
      'why',
      statistics.moves,
    ),
    counter(
      'lbd_addresses_handed_over_total',
      'VIPs that this host handed over to another host.',
      statistics.handOverCount,
    ),
    counter(
      'lbd_hand_over_seconds_total',
      'Total duration of planned hand-overs to other hosts.',
      statistics.handedOverMs / 1000,
    ),
    counter(
      'lbd_addresses_superseded_total',
      'VIPs that this host lost to a newer claim.',
      statistics.supersededCount,
    ),
    counter(
      'lbd_addresses_released_total',
      'VIPs that this host released for any other host to claim.',
      statistics.releasedCount,
    ),
    gauge(
      'lbd_drain_saved',
      'Whether the drain state of this host is saved for the next start of lbd.',
      election.drainProblem === undefined,
    ),
    gauge(
      'lbd_claims_saved',
      'Whether claims and epochs are saved in the state directory.',
      election.stateProblem === undefined,
    ),
  ];
}

function trafficMetrics(counters: TransportCounters): readonly Metric[] {
  const { sessions, connections } = counters;
  const { open, ...outcomes } = connections;
  return [
    counter('lbd_gossip_sent_packets_total', 'UDP packets sent.', counters.sent),
    counter('lbd_gossip_sent_bytes_total', 'UDP payload bytes sent.', counters.sentBytes),
    counter(
      'lbd_gossip_received_packets_total',
      'UDP packets received, including rejected ones.',
      counters.received,
    ),
    counter('lbd_gossip_received_bytes_total', 'UDP payload bytes received.', counters.receivedBytes),
    counterBy(
      'lbd_gossip_refused_packets_total',
      'UDP packets and TCP connections that lbd rejected, by reason.',
      'reason',
      Object.entries(counters.refused),
    ),
    counter('lbd_gossip_late_packets_total', 'UDP packets that arrived too late to be used.', counters.late),
    counter(
      'lbd_gossip_send_failures_total',
      'UDP packets that the kernel failed to send.',
      counters.sendFailures,
    ),
    counter(
      'lbd_gossip_send_overflows_total',
      'Outgoing UDP packets dropped before they reached the kernel.',
      counters.sendOverflows,
    ),
    counter(
      'lbd_gossip_oversized_packets_total',
      'UDP packets large enough to risk fragmentation.',
      counters.oversized,
    ),
    gaugeBy(
      'lbd_gossip_sessions',
      'Gossip peers, by whether they have proven to be alive; `held` counts packets that are waiting for that proof.',
      'state',
      Object.entries(sessions),
    ),
    gauge('lbd_gossip_connections', 'Open TCP connections.', open),
    labelledMetric(
      'untyped',
      'lbd_gossip_connections_total',
      'TCP connection and message events, by outcome.',
      'outcome',
      Object.entries(outcomes),
    ),
  ];
}

function tally(keys: readonly string[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1);
  return counts;
}
