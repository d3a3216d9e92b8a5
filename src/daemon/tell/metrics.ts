import type { TransportCounters } from '../../election/io/transport/transport.ts';
import type { FrameCounters } from '../../iface/io/frame-sockets.ts';
import type { RtnetlinkCounters } from '../../iface/io/netlink/rtnetlink.ts';
import type { AddressStatus } from '../../iface/types.ts';
import type { Allocation, PoolUsage } from '../../ipam/types.ts';
import type { GossipStatistics } from '../facts/gossip-statistics.ts';
import type { RuntimeFigures } from '../facts/runtime-figures.ts';
import type {
  BgpPeerStatus,
  ElectionOverview,
  FamilyFigures,
  MemberStatus,
  PoolStatus,
  Problem,
  StatusDocument,
} from '../types.ts';
import { blockedCount } from './blocked-count.ts';
import { type Metric, metric, metrics } from './metrics-text.ts';

/** All metrics for Prometheus, from snapshots. Pure. docs/monitoring.md lists the names. */

export type MetricSources = {
  readonly lbd: StatusDocument['lbd'];
  readonly runtime: RuntimeFigures;
  readonly kubernetes: StatusDocument['kubernetes'];
  readonly skippedEvents: number;
  readonly isReloaded: boolean;
  readonly allocations: readonly Pick<Allocation, 'kind'>[];
  readonly pools: readonly PoolStatus[];
  readonly addresses: readonly AddressStatus[];
  readonly problems: readonly Pick<Problem, 'severity'>[];
  /** Events of this host's addresses since the start, by kind. */
  readonly addressEvents: ReadonlyMap<string, number>;
  readonly announcements: number;
  /** Repairs of virtual addresses, of their link and of their routes. */
  readonly virtualRepairs: number;
  readonly sourceRoutingRepairs: number;
  /** Services for which lbd asks this host's kube-proxy, by its last answer; undefined when these checks are off. */
  readonly kubeProxy: Readonly<Record<string, number>> | undefined;
  /** Whether the check of each [[address]] passes on this host. */
  readonly checks: ReadonlyMap<string, boolean>;
  /** How often somebody else changed a sysctl that lbd had set. */
  readonly sysctlDrifts: number;
  readonly netlink: RtnetlinkCounters;
  readonly wire: FrameCounters;
  /** How long ago the kernel last confirmed an address, in ms; undefined when it never did. */
  readonly renewalAgeMs: number | undefined;
  readonly lifetimeMs: number;
  /** The BGP peers of this host; undefined without `[bgp]`. */
  readonly routers: readonly BgpPeerStatus[] | undefined;
  readonly gossip: GossipSources | undefined;
  /** Those of the optional features. */
  readonly features: readonly Metric[];
};

export type GossipSources = {
  readonly election: ElectionOverview;
  readonly statistics: GossipStatistics;
  readonly counters: TransportCounters;
  readonly claims: number;
  readonly owned: number;
  readonly homeless: number;
};

export function collectMetrics(sources: MetricSources): readonly Metric[] {
  const { gossip, routers } = sources;
  return [
    ...processMetrics(sources),
    ...kubernetesMetrics(sources),
    ...poolMetrics(sources),
    ...addressMetrics(sources),
    ...(routers === undefined ? [] : bgpMetrics(routers)),
    ...(gossip === undefined
      ? []
      : [
          ...memberMetrics(gossip),
          ...ownershipMetrics(gossip),
          ...sources.features,
          ...trafficMetrics(gossip.counters),
        ]),
  ];
}

function processMetrics({ lbd, runtime, isReloaded, problems }: MetricSources): readonly Metric[] {
  const { version, commit, node } = lbd;
  return [
    {
      name: 'lbd_build_info',
      help: 'The version that runs; always 1.',
      type: 'gauge',
      samples: [{ labels: { version, commit, node }, value: 1 }],
    },
    metric('gauge', 'process_resident_memory_bytes', 'Memory in RAM.', runtime.residentBytes),
    metric('counter', 'process_cpu_seconds_total', 'Processor time, user and system.', runtime.cpuSeconds),
    metric(
      'gauge',
      'process_start_time_seconds',
      'The time when lbd started, in seconds since the epoch.',
      runtime.startedAtSeconds,
    ),
    metric(
      'gauge',
      'lbd_event_loop_lag_p99_seconds',
      'How late timers fire: the 99th percentile of the last one to two minutes.',
      runtime.lagP99Seconds,
    ),
    metric(
      'gauge',
      'lbd_event_loop_lag_max_seconds',
      'How late timers fire: the worst of the last one to two minutes.',
      runtime.lagMaxSeconds,
    ),
    metric(
      'gauge',
      'lbd_config_last_reload_successful',
      'Whether lbd uses the configuration and the gossip keys that it read last.',
      isReloaded,
    ),
    metrics(
      'gauge',
      'lbd_problems',
      'Problems that `lbctl status` lists on this host, by severity.',
      'severity',
      (['error', 'warning'] as const).map((severity) => [
        severity,
        problems.filter((problem) => problem.severity === severity).length,
      ]),
    ),
  ];
}

function kubernetesMetrics({ kubernetes, allocations, skippedEvents }: MetricSources): readonly Metric[] {
  const { reflectors, reachable, fromCache, allocator, token } = kubernetes;
  const silent = reflectors.flatMap(({ resource, silentMs }) =>
    silentMs === undefined ? [] : [[resource, silentMs / 1000] as const],
  );
  return [
    metric(
      'gauge',
      'lbd_kubernetes_reachable',
      'Whether the API server answered the last request.',
      reachable,
    ),
    metric(
      'gauge',
      'lbd_kubernetes_from_cache',
      'Whether lbd uses the Services from its state directory, because the API server has not answered since the start.',
      fromCache,
    ),
    metrics(
      'gauge',
      'lbd_kubernetes_silent_seconds',
      'Time since the last message from the API server, by resource.',
      'resource',
      silent,
    ),
    metrics(
      'gauge',
      'lbd_kubernetes_objects',
      'Known objects, by resource.',
      'resource',
      reflectors.map(({ resource, objects }) => [resource, objects]),
    ),
    metrics(
      'counter',
      'lbd_kubernetes_relists_total',
      'Full lists after the first one, by resource.',
      'resource',
      reflectors.map(({ resource, relists }) => [resource, relists]),
    ),
    metric(
      'counter',
      'lbd_kubernetes_events_skipped_total',
      'Events about refused or unserved Services that lbd did not write, because more than 256 arose at once.',
      skippedEvents,
    ),
    metric(
      'gauge',
      'lbd_kubernetes_token_expiry_seconds',
      'Time until the ServiceAccount token of the kubeconfig expires; negative when it has.',
      token && token.expiresInMs / 1000,
    ),
    metric(
      'gauge',
      'lbd_kubernetes_token_lifetime_seconds',
      'Time from the issue of this token to its expiry. lbd renews it when half of that is over.',
      token && ((token.expiresInMs - token.renewsInMs) * 2) / 1000,
    ),
    metric('gauge', 'lbd_allocator', 'Whether this host allocates addresses to Services.', allocator.self),
    metrics(
      'gauge',
      'lbd_services',
      'Services that lbd handles, by the state of their allocation.',
      'allocation',
      tally(allocations.map(({ kind }) => kind)),
    ),
  ];
}

function poolMetrics({ pools }: MetricSources): readonly Metric[] {
  const per = (name: string, help: string, value: (pool: PoolUsage) => number): Metric =>
    metrics(
      'gauge',
      name,
      help,
      'pool',
      pools.map((pool) => [pool.name, value(pool)]),
    );
  return [
    per('lbd_pool_addresses', 'Addresses of a pool.', ({ size }) => Number(size)),
    per('lbd_pool_allocated_addresses', 'Addresses of a pool that Services have.', (pool) => pool.allocated),
    per(
      'lbd_pool_blocked_addresses',
      'Addresses of a pool that are skipped, because somebody else has them.',
      blockedCount,
    ),
    per(
      'lbd_pool_free_addresses',
      'Addresses of a pool that can be given.',
      (pool) => Number(pool.size) - pool.allocated - Number(pool.withheld ?? 0) - blockedCount(pool),
    ),
    {
      name: 'lbd_pool_family_addresses',
      help: 'Addresses of a pool, by family and state: those that can be given are `free`.',
      type: 'gauge',
      samples: pools.flatMap(({ name: pool, families = [] }) =>
        families.flatMap((each) => familySamples(pool, each)),
      ),
    },
  ];
}

function familySamples(pool: string, figures: FamilyFigures): Metric['samples'] {
  const family = figures.family === 'v4' ? 'ipv4' : 'ipv6';
  return (['free', 'used', 'reserved', 'kept', 'taken'] as const).map((state) => {
    return { labels: { pool, family, state }, value: Number(figures[state]) };
  });
}

function addressMetrics(sources: MetricSources): readonly Metric[] {
  const { addresses, addressEvents, announcements, renewalAgeMs, lifetimeMs, netlink } = sources;
  const { virtualRepairs, sourceRoutingRepairs, sysctlDrifts, kubeProxy, checks } = sources;
  const states = tally(addresses.map(({ state }) => state));
  // Always include these states, so that an alert on them needs no special case.
  for (const state of ['held', 'conflict', 'failed', 'unserved'] as const)
    states.set(state, states.get(state) ?? 0);
  return [
    metrics('gauge', 'lbd_addresses', 'Addresses that this host should have, by state.', 'state', states),
    ...heldAddressMetrics(addresses),
    metrics(
      'counter',
      'lbd_address_events_total',
      'Events of addresses of this host.',
      'event',
      addressEvents,
    ),
    metric(
      'counter',
      'lbd_address_announcements_total',
      'Gratuitous ARP packets and unsolicited neighbour advertisements that lbd sent.',
      announcements,
    ),
    ...wireMetrics(sources.wire),
    metrics(
      'counter',
      'lbd_repairs_total',
      'Things that others removed or changed and lbd repaired: local addresses; virtual addresses with their link and routes; rules and routes of source routing; sysctls.',
      'of',
      [
        ['local', addressEvents.get('repaired') ?? 0],
        ['virtual', virtualRepairs],
        ['source-routing', sourceRoutingRepairs],
        ['sysctl', sysctlDrifts],
      ],
    ),
    metrics(
      'gauge',
      'lbd_check_passes',
      'Whether the check of an `[[address]]` passes on this host.',
      'address',
      [...checks].map(([name, passes]) => [name, Number(passes)]),
    ),
    metrics(
      'gauge',
      'lbd_kube_proxy_services',
      'Services whose healthCheckNodePort lbd checks on this host, by whether kube-proxy is ready for them.',
      'state',
      Object.entries(kubeProxy ?? {}),
    ),
    metric(
      'counter',
      'lbd_netlink_resynchronisations_total',
      'How often lbd read all links, addresses and routes again because notifications were lost.',
      netlink.resynchronisations,
    ),
    metric(
      'counter',
      'lbd_netlink_missed_total',
      'Changes without a notification, found by the comparison every minute.',
      netlink.missed,
    ),
    metric(
      'gauge',
      'lbd_address_renewal_age_seconds',
      'Time since the kernel last confirmed that it added or renewed an address.',
      renewalAgeMs === undefined ? undefined : renewalAgeMs / 1000,
    ),
    metric(
      'gauge',
      'lbd_address_lifetime_seconds',
      'How long the kernel keeps an address that is not renewed; 0 means forever.',
      lifetimeMs / 1000,
    ),
  ];
}

/** Every series costs Prometheus memory, and a host may hold tens of thousands of addresses. */
const ADDRESSES_LISTED = 1_000;

function heldAddressMetrics(addresses: readonly AddressStatus[]): readonly Metric[] {
  // Also held: an address that another machine claims, too.
  const held = addresses.filter(({ heldSinceMs }) => heldSinceMs !== undefined);
  return [
    {
      name: 'lbd_address_info',
      help: `An address that this host holds; always 1. Only the first ${ADDRESSES_LISTED} have a series.`,
      type: 'gauge',
      samples: held.slice(0, ADDRESSES_LISTED).map(({ ip, kind, interface: nic = '' }) => {
        return { labels: { ip, kind, interface: nic }, value: 1 };
      }),
    },
    metric(
      'gauge',
      'lbd_addresses_unlisted',
      'Addresses that this host holds and that lbd_address_info leaves out.',
      Math.max(0, held.length - ADDRESSES_LISTED),
    ),
  ];
}

function wireMetrics({ received, sent, unsent, refused }: FrameCounters): readonly Metric[] {
  return [
    metric(
      'counter',
      'lbd_wire_frames_received_total',
      'ARP and neighbour discovery packets received from other hosts.',
      received,
    ),
    metrics(
      'counter',
      'lbd_wire_frames_refused_total',
      'Frames that lbd refused, by reason; `own` came back from a loop.',
      'reason',
      Object.entries(refused),
    ),
    metric('counter', 'lbd_wire_frames_sent_total', 'Probes and announcements that lbd sent.', sent),
    metric(
      'counter',
      'lbd_wire_frames_unsent_total',
      'Probes and announcements that lbd could not send.',
      unsent,
    ),
  ];
}

function bgpMetrics(peers: readonly BgpPeerStatus[]): readonly Metric[] {
  const watched = peers.flatMap(({ name, bfd }) =>
    bfd === undefined ? [] : [[name, bfd.state === 'up'] as const],
  );
  return [
    metrics(
      'gauge',
      'lbd_bgp_session_up',
      'Whether a router has a BGP session with this host, by peer.',
      'peer',
      peers.map(({ name, state }) => [name, state === 'established']),
    ),
    metrics(
      'counter',
      'lbd_bgp_sessions_total',
      'Sessions established since lbd started, by peer. A session that continued over a restart of lbd does not count.',
      'peer',
      peers.map(({ name, sessions }) => [name, sessions]),
    ),
    {
      name: 'lbd_bgp_told_routes',
      help: 'Routes that a router has from this host, by peer and family.',
      type: 'gauge',
      samples: peers.flatMap(({ name: peer, told }) => [
        { labels: { peer, family: 'ipv4' }, value: told.v4 },
        { labels: { peer, family: 'ipv6' }, value: told.v6 },
      ]),
    },
    metrics(
      'gauge',
      'lbd_bfd_session_up',
      'Whether the BFD session with a router is up, by peer.',
      'peer',
      watched,
    ),
  ];
}

function memberMetrics({ election, statistics }: GossipSources): readonly Metric[] {
  const { members, segments } = election;
  const states = tally(members.map(({ state }) => state));
  for (const state of MEMBER_STATES) states.set(state, states.get(state) ?? 0);
  const count = (test: (member: MemberStatus) => boolean): number => members.filter(test).length;
  return [
    metrics('gauge', 'lbd_members', 'Known members, including this host, by state.', 'state', states),
    metric(
      'gauge',
      'lbd_members_drifting',
      'Live members whose configuration differs from that of this host.',
      count(({ state, drift }) => state === 'alive' && drift !== undefined),
    ),
    metric(
      'gauge',
      'lbd_members_udp_lost',
      'Neighbours that this host hears only over TCP.',
      count(({ udpLost }) => udpLost),
    ),
    metrics(
      'counter',
      'lbd_member_changes_total',
      'Changes of the state of members, as seen by this host.',
      'change',
      Object.entries(statistics.memberChanges),
    ),
    metrics(
      'counter',
      'lbd_verdicts_total',
      'How often this host decided that a neighbour no longer serves its addresses, by reason.',
      'why',
      Object.entries(statistics.verdicts),
    ),
    metric(
      'counter',
      'lbd_udp_losses_total',
      'How often UDP from a neighbour stopped while TCP still worked.',
      statistics.udpLosses,
    ),
    metrics(
      'gauge',
      'lbd_segment_isolated',
      'Whether this host hears no other host on a subnet.',
      'segment',
      segments.map(({ subnet, isolated }) => [subnet, isolated]),
    ),
    metrics(
      'gauge',
      'lbd_segment_renewing',
      'Whether this host may add and renew addresses of a subnet.',
      'segment',
      segments.map(({ subnet, mayRenew }) => [subnet, mayRenew]),
    ),
    metric(
      'gauge',
      'lbd_subnets_absent',
      'Subnets in which this host takes no addresses, because gossip.bind does not include its own address there, or because it has too many subnets.',
      election.absent?.length ?? 0,
    ),
    metric('counter', 'lbd_isolations_total', 'How often this host became isolated.', statistics.isolations),
    metric(
      'counter',
      'lbd_pauses_total',
      'How often this host was paused, noticed by its own clock or by a neighbour.',
      statistics.pauses,
    ),
    metric(
      'counter',
      'lbd_paused_seconds_total',
      'The total time that this host was paused.',
      statistics.pausedMs / 1000,
    ),
    metric(
      'gauge',
      'lbd_health_score',
      'How slowly this host answers, 0 to 8. The higher, the longer it waits before it declares others dead.',
      election.healthScore,
    ),
  ];
}

const MEMBER_STATES: readonly MemberStatus['state'][] = ['alive', 'suspect', 'dead', 'left'];

function ownershipMetrics(gossip: GossipSources): readonly Metric[] {
  const { election, statistics, claims, owned, homeless } = gossip;
  return [
    metric('gauge', 'lbd_claims', 'Addresses that a host owns or has released.', claims),
    metric('gauge', 'lbd_owned_addresses', 'Addresses that this host owns.', owned),
    metric('gauge', 'lbd_homeless_addresses', 'Addresses that no host can take now.', homeless),
    metrics(
      'counter',
      'lbd_addresses_taken_total',
      'Addresses that this host took: take-over after a failure of the owner, hand-over by agreement.',
      'how',
      Object.entries(statistics.taken),
    ),
    metric(
      'counter',
      'lbd_addresses_handed_over_total',
      'Addresses that this host handed over to another host.',
      statistics.handedOver,
    ),
    metric(
      'counter',
      'lbd_hand_over_seconds_total',
      'The total duration of hand-overs to other hosts.',
      statistics.handedOverMs / 1000,
    ),
    metric(
      'counter',
      'lbd_addresses_superseded_total',
      'Addresses that this host lost to a newer claim.',
      statistics.superseded,
    ),
    metric(
      'counter',
      'lbd_addresses_released_total',
      'Addresses that this host released, so that any host can take them.',
      statistics.released,
    ),
    metric('gauge', 'lbd_drained', 'Whether this host is drained.', election.drained),
    metric(
      'gauge',
      'lbd_drain_saved',
      'Whether the drain state of this host is stored for the next start of lbd.',
      election.drainProblem === undefined,
    ),
    metric(
      'gauge',
      'lbd_claims_saved',
      'Whether claims and epochs are stored in the state directory.',
      election.stateProblem === undefined,
    ),
  ];
}

function trafficMetrics(counters: TransportCounters): readonly Metric[] {
  const { sessions, connections } = counters;
  const { open, ...ends } = connections;
  const total = (name: string, help: string, value: number): Metric => metric('counter', name, help, value);
  return [
    total('lbd_gossip_sent_packets_total', 'UDP packets sent.', counters.sent),
    total('lbd_gossip_sent_bytes_total', 'Payload of the sent UDP packets.', counters.sentBytes),
    total(
      'lbd_gossip_received_packets_total',
      'UDP packets received, refused ones among them.',
      counters.received,
    ),
    total('lbd_gossip_received_bytes_total', 'Payload of the received UDP packets.', counters.receivedBytes),
    metrics(
      'counter',
      'lbd_gossip_refused_packets_total',
      'UDP packets and TCP connections that lbd refused, by reason.',
      'reason',
      Object.entries(counters.refused),
    ),
    total('lbd_gossip_late_packets_total', 'UDP packets that came too late to mean anything.', counters.late),
    total('lbd_gossip_send_failures_total', 'UDP packets that the kernel refused.', counters.sendFailures),
    total(
      'lbd_gossip_send_overflows_total',
      'UDP packets dropped before the kernel.',
      counters.sendOverflows,
    ),
    total(
      'lbd_gossip_oversized_packets_total',
      'UDP packets so large that a path may have to fragment them.',
      counters.oversized,
    ),
    metrics(
      'gauge',
      'lbd_gossip_sessions',
      'Peers by whether they have proven to be alive; `held` are packets that wait for the proof.',
      'state',
      Object.entries(sessions),
    ),
    metric('gauge', 'lbd_gossip_connections', 'Open TCP connections.', open),
    metrics(
      'untyped',
      'lbd_gossip_connections_total',
      'Events of TCP connections and their messages.',
      'outcome',
      Object.entries(ends),
    ),
  ];
}

function tally(keys: readonly string[]): Map<string, number> {
  const counts = new Map<string, number>();
  for (const key of keys) counts.set(key, (counts.get(key) ?? 0) + 1);
  return counts;
}
