import { setTimeout as sleep } from 'node:timers/promises';
import { setStaticNeighbours } from '../../../iface/io/static-neighbours.ts';
import type { Ip } from '../../../lib/ip.ts';
import { NO_STORE, TableSocket } from '../../../nft/io/table-socket.ts';
import type { Feature, FeatureHost } from '../../controllers/feature.ts';
import type { Gate } from '../common/gate.ts';
import { PeerHosts } from '../common/peer-hosts.ts';
import { ConntrackWatch } from './io/conntrack-watch.ts';
import { countConnections } from './io/count-connections.ts';
import { FormerHostDriver } from './io/former-host-driver.ts';
import { KeptConnections } from './io/kept-connections.ts';
import { probeClients } from './io/probe-clients.ts';
import { StalledConnections } from './io/stalled-connections.ts';
import { testFirewall } from './io/test-firewall.ts';
import { keptConnectionMetrics } from './metrics.ts';
import { ResetConnections } from './reset-connections.ts';

/** The host probes and firewall tests that this feature shares with `spread` and `egress`, which also forward packets to hosts. */
export type PeerProbes = Pick<KeptConnections, 'mayForward'> &
  Pick<PeerHosts, 'isReachable'> & {
    /** Starts ARP or NDP probes of any of `hosts` whose gossip has stopped. `isReachable()` reports the results. */
    watchHosts(feature: 'spread' | 'egress', hosts: ReadonlySet<Ip>): void;
    /** Registers other hosts' VIPs that this host also serves, so that a drain waits for their connections too. */
    addCountedVips(vips: () => ReadonlySet<Ip>): void;
  };

/** Connection forwarding (`[local] keep_connections`): when a VIP moves, each TCP connection stays on the host where it began. */
export function keepConnectionsFeature(
  core: FeatureHost,
  gate: Gate,
): Feature & { readonly probes: PeerProbes } {
  const { changes } = core;
  const vipSources: (() => ReadonlySet<Ip>)[] = [];
  const peerHosts = new PeerHosts(core);
  const resets = new ResetConnections(probeClients);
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
    servedVips: () => new Set(vipSources.flatMap((vips) => [...vips()])),
    onPathChange: changes.emitter('host-answers'),
  });
  const stalled = new StalledConnections({
    ...core,
    tables: new TableSocket(NO_STORE),
    isInUse() {
      const { local, reloadableVirtual } = core.currentConfig();
      return local.keepConnections || reloadableVirtual.keepConnections || kept.isSpreading;
    },
  });
  changes.on('members', () => stalled.apply());
  changes.onAny(['claims', 'members', 'member-missed'], () => kept.schedule());
  gate.onChange(() => kept.schedule());
  changes.on('moves', (moves) => kept.recordMoves(moves));
  changes.on('host-answers', () => kept.onReachabilityChange());
  return {
    probes: {
      watchHosts: (feature, ips) => {
        if (feature === 'spread') kept.isSpreading = ips.size > 0;
        peerHosts.watch(feature, ips, 'missed');
      },
      isReachable: (host) => peerHosts.isReachable(host),
      mayForward: (vip) => kept.mayForward(vip),
      addCountedVips: (vips) => vipSources.push(vips),
    },
    controllers: [kept, stalled, new ConntrackWatch(core.config)],
    start: () => kept.start(),
    leave: () => kept.leave(),
    facts: () => kept.facts,
    metrics: () => keptConnectionMetrics(kept.forwardedPackets),
    explainAddress: (ip, owner) => kept.explain(ip, owner),
    countConnections: () => kept.connections(),
    connectionLoss: () => kept.resetReason,
  };
}
