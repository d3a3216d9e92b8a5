import type { Ip } from '../../../lib/ip.ts';
import type { Core, Feature } from '../../controllers/feature.ts';
import { PeerHosts } from '../common/peer-hosts.ts';
import { KeptConnections } from './io/connection-forwarding.ts';
import { ConntrackWatch } from './io/conntrack-watch.ts';
import { countConnections } from './io/count-connections.ts';
import { FormerHostDriver } from './io/former-host-driver.ts';
import { tryForwarding } from './io/try-forwarding.ts';
import { keptMetrics } from './metrics.ts';

/** What connection forwarding offers to the other features that forward packets between hosts. */
export type Peers = Pick<KeptConnections, 'mayForward'> &
  Pick<PeerHosts, 'answers'> & {
    /** Probes those of `hosts` whose gossip has stopped arriving. */
    useAlso(user: 'spread' | 'egress', hosts: ReadonlySet<Ip>): void;
    /** Adds VIPs that other hosts own to the connection count that a drain waits for. */
    countAlso(vips: () => ReadonlySet<Ip>): void;
  };

/** Connection forwarding (`[local] keep_connections`): when a VIP moves, each TCP connection stays on the host where it began. */
export function keptConnectionsFeature(core: Core): Feature & { readonly peers: Peers } {
  const { changes } = core;
  const counted: (() => ReadonlySet<Ip>)[] = [];
  const hosts = new PeerHosts(core);
  const kept = new KeptConnections({
    ...core,
    hosts,
    driver: new FormerHostDriver(core.socket('netfilter')),
    countConnections,
    tryForwarding,
    served: () => new Set(counted.flatMap((vips) => [...vips()])),
    onPaths: changes.emitter('host-answers'),
  });
  changes.onAny(['claims', 'members', 'member-missed'], () => kept.schedule());
  changes.on('moves', (moves) => kept.moved(moves));
  changes.on('host-answers', () => kept.answersChanged());
  return {
    peers: {
      useAlso: (user, ips) => {
        if (user === 'spread') kept.isSpreading = ips.size > 0;
        hosts.watch(user, ips, 'missed');
      },
      answers: (host) => hosts.answers(host),
      mayForward: (vip) => kept.mayForward(vip),
      countAlso: (vips) => counted.push(vips),
    },
    parts: [kept, new ConntrackWatch(core.config)],
    start: () => kept.start(),
    metrics: () => keptMetrics(kept.packets),
    explainAddress: (ip) => {
      const formerHost = kept.formerHostOf(ip);
      return formerHost === undefined ? {} : { formerHost };
    },
    countConnections: () => kept.connections(),
    connectionLoss: () => kept.loss,
  };
}
