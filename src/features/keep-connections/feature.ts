import { setTimeout as sleep } from 'node:timers/promises';
import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import type { PlannedVip } from '../../daemon/plan/vip-plan.ts';
import type { Peer } from '../../election/peers.ts';
import { setStaticNeighbours } from '../../iface/io/static-neighbours.ts';
import type { Ip } from '../../lib/ip.ts';
import { SimpleTable } from '../../nft/io/simple-table.ts';
import { NO_STORE, TableSocket } from '../../nft/io/table-socket.ts';
import type { Gate } from '../common/gate.ts';
import { wakeClients } from '../common/io/wake-clients.ts';
import { PeerHosts } from '../common/peer-hosts.ts';
import { CLOSING_TABLE } from './closing-table.ts';
import { ConntrackWatch } from './io/conntrack-watch.ts';
import { countConnections } from './io/count-connections.ts';
import { endConnections } from './io/end-connections.ts';
import { FormerHostDriver } from './io/former-host-driver.ts';
import { KeptConnections } from './io/kept-connections.ts';
import { probeClients } from './io/probe-clients.ts';
import { servedFlows } from './io/served-flows.ts';
import { StalledConnections } from './io/stalled-connections.ts';
import { testFirewall } from './io/test-firewall.ts';
import { keptConnectionMetrics } from './metrics.ts';
import { ResetConnections } from './reset-connections.ts';
import { sampleClients } from './source-filter/io/sample-clients.ts';
import { SourceFilterTest } from './source-filter/io/source-filter-test.ts';
import { TestPackets } from './source-filter/io/test-packets.ts';

/** How long a drain or a stop waits for the source filter test. That takes a few milliseconds, or 0.4 s behind a filter. */
const MAX_TEST_WAIT_MS = 1_500;
/** A shutdown wakes at most this many idle clients. */
const MAX_RESET_CONNECTIONS = 262_144;

/** The host probes and tests that this feature shares with the ring, `spread` and `egress`, which also forward packets to hosts. */
export type PeerProbes = Pick<KeptConnections, 'mayForward'> &
  Pick<PeerHosts, 'isReachable'> & {
    /** Starts ARP or NDP probes of any of `hosts` whose gossip has stopped. `isReachable()` reports the results. */
    watchHosts(feature: 'spread' | 'egress', hosts: ReadonlySet<Ip>): void;
    /**
     * Registers VIPs whose connections reach this host through other hosts, so that a drain waits for those too. `hasNoRoutes`: lbd is
     * stopping, and has ended its BGP sessions.
     */
    addCountedVips(vips: (hasNoRoutes: boolean) => ReadonlySet<Ip>): void;
    readonly sourceFilter: Pick<SourceFilterTest, 'testNow' | 'testSoon' | 'requestTests'>;
  };

/** Connection forwarding (`[local] keep_connections`): when a VIP moves, each TCP connection stays on the host where it began. */
export function keepConnectionsFeature(
  core: FeatureHost,
  gate: Gate,
): Feature & { readonly probes: PeerProbes } {
  const { changes } = core;
  const vipSources: ((hasNoRoutes: boolean) => ReadonlySet<Ip>)[] = [];
  let vips: readonly PlannedVip[] = [];
  let isShuttingDown = false;
  const peerHosts = new PeerHosts(core);
  const resets = new ResetConnections(probeClients);
  const sourceFilter = buildSourceFilterTest(core, () => vips);
  const kept = new KeptConnections({
    ...core,
    gate,
    hosts: peerHosts,
    unansweredMs: (host) => core.reachability.of(host).unansweredMs,
    driver: new FormerHostDriver(core.socket('netfilter')),
    countConnections: (vips) => countConnections(vips, resets),
    testFirewall,
    setStaticNeighbours,
    sleep,
    servedVips: () => new Set(vipSources.flatMap((vips) => [...vips(isShuttingDown)])),
    onPathChange: changes.emitter('host-answers'),
    onForwarded: (receivers) => sourceFilter.requestTests(receivers, 'in-use'),
  });
  const stalled = new StalledConnections({
    ...core,
    tables: new TableSocket(NO_STORE),
    isInUse() {
      const isInRing = core.peers().get(core.config.host.name)?.facts.ringAddresses !== undefined;
      return core.currentConfig().local.keepConnections || isInRing || kept.isSpreading;
    },
  });
  const closing = new SimpleTable({
    socket: new TableSocket(NO_STORE),
    definition: CLOSING_TABLE,
    onRejected: (reason) => core.logger.warn({ reason }, 'connections.not-closed'),
    problems: () => [],
  });
  changes.on('members', () => {
    stalled.apply();
    sourceFilter.membersChanged();
  });
  changes.onAny(['claims', 'members', 'member-missed'], () => kept.schedule());
  gate.onChange(() => kept.schedule());
  changes.on('moves', (moves) => {
    kept.recordMoves(moves);
    const newOwners = new Set(moves.flatMap(({ from, to }) => (from === core.config.host.name ? to : [])));
    const peerOf = (name: string): readonly Peer[] => [core.peers().get(name) ?? []].flat();
    if (newOwners.size > 0) sourceFilter.testSoon([...newOwners].flatMap(peerOf), 'planned');
  });
  changes.on('host-answers', () => kept.onReachabilityChange());
  changes.on('host-report', (frame) => void sourceFilter.receive(frame));
  return {
    probes: {
      watchHosts: (feature, ips) => {
        if (feature === 'spread') kept.isSpreading = ips.size > 0;
        peerHosts.watch(feature, ips, 'missed');
      },
      isReachable: (host) => peerHosts.isReachable(host),
      mayForward: (vip) => kept.mayForward(vip),
      addCountedVips: (vips) => vipSources.push(vips),
      sourceFilter,
    },
    controllers: [
      kept,
      stalled,
      new ConntrackWatch(core.config),
      {
        apply(plan) {
          vips = plan.addresses;
        },
        close() {
          sourceFilter.close();
          return closing.close();
        },
      },
    ],
    start: () => kept.start(),
    async beforeDrain() {
      await Promise.race([sourceFilter.testNow(), sleep(MAX_TEST_WAIT_MS, undefined, { ref: false })]);
    },
    beforeShutdown() {
      isShuttingDown = true;
      const ips = new Set(vips.map(({ ip }) => ip));
      const list = () => servedFlows(ips, { maxConnections: MAX_RESET_CONNECTIONS }).catch(() => undefined);
      return endConnections({
        ...core,
        countReachable: async () => (await kept.connections())?.connections,
        list: async () => (await list())?.connections ?? [],
        reject: (vips) => closing.set(vips),
        wakeClients,
        sleep,
      });
    },
    leave: () => kept.leave(),
    facts: () => ({ ...kept.facts, ...sourceFilter.facts }),
    metrics: () => keptConnectionMetrics(kept.forwardedPackets),
    explainAddress: (ip, owner) => kept.explain(ip, owner),
    countConnections: () => kept.connections(),
    connectionLoss: () => kept.resetReason,
  };
}

function buildSourceFilterTest(core: FeatureHost, vips: () => readonly PlannedVip[]): SourceFilterTest {
  const keepsConnections = (kind: PlannedVip['kind']): boolean => {
    const { local, reloadableVirtual } = core.currentConfig();
    return (kind === 'local' ? local : reloadableVirtual).keepConnections;
  };
  return new SourceFilterTest({
    ...core,
    packets: new TestPackets(core.logger),
    isEnabled: () => keepsConnections('local') || keepsConnections('virtual'),
    sample(cause) {
      const kept = vips().filter(({ kind }) => keepsConnections(kind));
      return sampleClients(kept, cause, { ...core, servedFlows });
    },
  });
}
