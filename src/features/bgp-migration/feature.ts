import type { Feature, FeatureHost } from '../../daemon/controllers/feature.ts';
import { NO_STORE, TableSocket } from '../../nft/io/table-socket.ts';
import { StrayPackets } from './io/stray-packets.ts';

/**
 * While lbd takes a BGP session over from the old load balancer, or restarts one with new settings, the router lacks a next hop, and sends
 * packets of open connections to hosts that would reset them. These hosts drop the packets instead, and a retransmission reaches the right host.
 */
export function bgpMigrationFeature(core: FeatureHost): Feature {
  // systemd does not keep the socket, so the rules vanish with this process.
  const delay = new StrayPackets(new TableSocket(NO_STORE), core.logger);
  core.changes.on('session-replaced', () => delay.sessionReplaced());
  return { controllers: [delay] };
}
