import type { Ip } from '../../../lib/ip.ts';
import type { Core, Feature } from '../../act/feature.ts';
import { ConntrackWatch } from './io/conntrack-watch.ts';
import { countConnections } from './io/count-connections.ts';
import { FormerHostDriver } from './io/former-host-driver.ts';
import { KeptConnections } from './io/kept-connections.ts';
import { tryForwarding } from './io/try-forwarding.ts';
import { keptMetrics } from './metrics.ts';

/** For features that also forward packets to other hosts: one probe of each host serves them all. */
export type Peers = Pick<KeptConnections, 'useAlso' | 'answers' | 'mayForward'> & {
  /** Has a drain count the connections to these VIPs of other hosts, too. */
  countAlso(vips: () => ReadonlySet<Ip>): void;
};

/** `[local] keep_connections`: a TCP connection stays on the host where it began when its VIP moves. */
export function keptConnectionsFeature(core: Core): Feature & { readonly peers: Peers } {
  const { changes } = core;
  const counted: (() => ReadonlySet<Ip>)[] = [];
  const kept = new KeptConnections({
    ...core,
    driver: new FormerHostDriver(core.socket('netfilter')),
    countConnections,
    tryForwarding,
    served: () => new Set(counted.flatMap((vips) => [...vips()])),
    onAnswers: changes.emitter('host-answers'),
  });
  changes.onAny(['claims', 'member-missed'], () => kept.schedule());
  changes.on('moves', (moves) => kept.moved(moves));
  changes.on('frame', (claim) => kept.heard(claim));
  return {
    peers: {
      useAlso: (why, hosts) => kept.useAlso(why, hosts),
      answers: (host) => kept.answers(host),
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
